//! A whole configuration for other programs.
//! Compatibility with 0.2.0: [`Config`] has only the fields of that release, so this type keeps the
//! complete private `Model`, and offers the other fields through methods.
//!
//! A [`ConfigFile`] has two parts, and neither is complete alone. Its `Config` is authoritative for
//! the fields that `Config` has, because callers edit them there. Its `Model` is authoritative for
//! all other fields. `ConfigFile::model` combines both, for connecting and for writing the file.

use std::path::Path;

use serde::{Serialize, Serializer};
use zeroize::Zeroizing;

use crate::config::Config;
use crate::key_file::KeyFile;
use crate::load;
use crate::model::entries::{Entry, EntryKind, find, put};
use crate::model::keyless::Keyless;
use crate::model::unknown::{self, WithUnknown};
use crate::model::{self, Model};
use crate::options::{Options, Unusable, Var};
use crate::settings::{Settings, Side};

/// A configuration file with all its fields, including those of later versions.
#[derive(Debug, Clone, Default)]
pub struct ConfigFile {
    /// A view for showing and editing. To connect, call [`ConfigFile::settings`]:
    /// [`Settings::merge`] cannot see the fields that the view lacks.
    ///
    /// Those fields belong to an entry's name, and are written only if that entry exists. After
    /// renaming an entry, call [`ConfigFile::copy_unknown_fields`].
    pub config: Config,
    /// The configuration without the edits made to `config`. [`ConfigFile::model`] applies them.
    base: Model,
}

impl ConfigFile {
    fn of(model: Model) -> Self {
        Self { config: Config::of(&model), base: model }
    }

    fn model(&self) -> Model {
        self.config.applied_to(&self.base)
    }

    /// Reads the file like [`crate::config::load`], but with [`ConfigFile::parse`]. Its login
    /// commands may run if it belongs to this user or to root, and is not a credential file.
    pub fn load(path: &Path, explain: impl Fn(&str) -> Option<String>) -> Result<Self, Unusable> {
        load::file(path, |_| Ok(()), explain).map(Self::of)
    }

    /// Reads a configuration or a credential file. Refuses mistakes anywhere, and unsupported
    /// fields at the top level. An unsupported entry is refused only when it is used. Errors quote
    /// no value, because it may be a key.
    ///
    /// The text's login commands run only after [`ConfigFile::allowing_commands`].
    pub fn parse(text: &str) -> Result<Self, String> {
        load::text(text).map(Self::of)
    }

    /// Lets the login commands of this file run. Call it only if the user has accepted them.
    #[must_use]
    pub fn allowing_commands(mut self) -> Self {
        self.base.allows_commands = true;
        self
    }

    /// Merges like [`Settings::merge`]. Fails if the chosen cluster, context or user has a field
    /// that only a later version supports.
    pub fn settings(&self, options: &Options, var: Var<'_>, side: Side) -> Result<Settings, Unusable> {
        Settings::of(options, var, &self.model(), side)
    }

    /// Fails if any cluster, context or user has a field that only a later version supports.
    pub fn check_all_supported(&self) -> Result<(), String> {
        self.base.check_all_supported()
    }

    /// The names and places of the harmless unknown fields that the parsed text had.
    pub fn ignored(&self) -> &[String] {
        &self.base.ignored
    }

    /// The warning about harmless unknown fields, which the program prints to standard error.
    pub fn warning(&self, path: &Path) -> Option<String> {
        unknown::warning(path, self.ignored())
    }

    /// The audience and the login command of the user `name`.
    pub fn keyless(&self, name: &str) -> Keyless {
        find(&self.base.fields.users, name).map(|user| user.known.keyless()).unwrap_or_default()
    }

    /// Replaces the audience and the login command of the user `name`, and adds that user if it is
    /// missing. The command will run, so one from another file needs the user's consent.
    pub fn set_keyless(&mut self, name: &str, keyless: Keyless) {
        self.config.user_entry(name);
        self.put_keyless(name, keyless);
    }

    fn put_keyless(&mut self, name: &str, keyless: Keyless) {
        let users = &mut self.base.fields.users;
        let mut user = find(users, name).cloned().unwrap_or_default();
        user.set_keyless(keyless);
        put(users, name, user);
    }

    /// Gives the user `name` the credential and the audience of `file`, but not its login command.
    /// The user keeps its region.
    pub fn set_user(&mut self, name: &str, file: &KeyFile) {
        file.write_user(self.config.user_entry(name));
        self.put_keyless(name, Keyless { command: None, ..file.keyless().clone() });
    }

    /// Gives the entry `name` the fields of `source_name` in `source` that [`Config`] lacks, known
    /// or not. A login command is never copied: see [`ConfigFile::set_keyless`].
    pub fn copy_unknown_fields(&mut self, kind: EntryKind, name: &str, source: &Self, source_name: &str) {
        fn copy<E: Entry>(to: &mut Vec<E>, name: &str, from: &[E], source_name: &str) {
            put(to, name, find(from, source_name).cloned().unwrap_or_default());
        }

        let (to, from) = (&mut self.base.fields, &source.base.fields);
        match kind {
            EntryKind::Cluster => copy(&mut to.clusters, name, &from.clusters, source_name),
            EntryKind::Context => copy(&mut to.contexts, name, &from.contexts, source_name),
            EntryKind::User => {
                copy(&mut to.users, name, &from.users, source_name);
                let keyless = self.keyless(name);
                if keyless.command.is_some() {
                    self.put_keyless(name, Keyless { command: None, ..keyless });
                }
            }
        }
    }

    /// Resolves relative paths against the directory of `file`.
    #[must_use]
    pub fn resolved(self, file: &Path) -> Self {
        let mut model = self.model();
        model.resolve(file);
        Self::of(model)
    }

    /// A copy like [`Config::redacted`]. It also hides proxies, the arguments and variables of
    /// login commands, and the values of unknown fields.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut model = self.model();
        model.redact();
        Self::of(model)
    }

    /// Serializes the file, including its secrets and unknown fields.
    pub fn to_yaml(&self) -> Result<Zeroizing<String>, Unusable> {
        model::to_yaml(self)
    }
}

impl Serialize for ConfigFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Model { fields: known, unknown, .. } = self.model();
        WithUnknown { known, unknown }.serialize(serializer)
    }
}
