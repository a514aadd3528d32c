//! The complete model of a configuration: every field that this version knows, and beside them the
//! fields that it does not know. A new setting is added here.
//!
//! The model is private, so it can grow. The public structs of [`crate::config`] cannot, and are
//! views of it. Each of these files uses only those before it: `options.rs`, `model.rs`,
//! `tokens.rs`, `private_file.rs`, `key_file.rs`, `load.rs`, `config.rs`, `identity.rs`,
//! `settings.rs`, `config_file.rs`.

pub(crate) mod entries;
pub(crate) mod keyless;
pub(crate) mod unknown;

use std::path::Path;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use zeroize::Zeroizing;

use self::entries::{ClusterEntry, ContextEntry, Entry, EntryKind, UserEntry};
use self::unknown::{Known, Section, UnknownFields, WithUnknown};
use crate::options::Unusable;

/// Replaces secret keys and tokens in `pi config view`, as in kubectl.
pub const REDACTED: &str = "REDACTED";

const TOP: Section = Section {
    place: "at the top level",
    fields: &[
        "apiVersion",
        "clusters",
        "contexts",
        "current-context",
        "kind",
        "operator-context",
        "preferences",
        "users",
    ],
};
const SECTIONS: [&Section; 4] = [&TOP, &entries::CLUSTER, &entries::CONTEXT, &entries::USER];

/// A configuration, and what is known about the file that it came from.
#[derive(Debug, Clone, Default)]
pub(crate) struct Model {
    pub fields: Fields,
    /// The unknown fields at the top level.
    pub unknown: UnknownFields,
    /// The names and places of the harmless unknown fields that the parsed text had.
    pub ignored: Vec<String>,
    /// Whether the parsed text was a credential file, which `pi config` cannot edit.
    pub is_key_file: bool,
    /// The namespace for plugins, if the parsed text was a credential file that excludes `default`.
    pub pull_namespace: Option<pi_types::Namespace>,
    /// Whether login commands may run. They may not, unless the user has written or accepted them.
    pub allows_commands: bool,
}

/// The known fields at the top level.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Fields {
    #[serde(rename = "apiVersion")]
    pub api_version: String,
    #[serde(deserialize_with = "null_is_empty")]
    pub clusters: Vec<ClusterEntry>,
    #[serde(deserialize_with = "null_is_empty")]
    pub contexts: Vec<ContextEntry>,
    pub current_context: String,
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub operator_context: String,
    /// Written by kubectl; accepted and ignored.
    #[serde(skip_serializing)]
    pub preferences: IgnoredAny,
    #[serde(deserialize_with = "null_is_empty")]
    pub users: Vec<UserEntry>,
}

impl Default for Fields {
    fn default() -> Self {
        Self {
            api_version: "v1".to_owned(),
            clusters: Vec::new(),
            contexts: Vec::new(),
            current_context: String::new(),
            kind: "Config".to_owned(),
            operator_context: String::new(),
            preferences: IgnoredAny,
            users: Vec::new(),
        }
    }
}

impl Known for Fields {
    const SECTION: &'static Section = &TOP;
}

impl Model {
    /// Reads a file of the kind `Config`. Refuses mistakes anywhere, and unsupported fields at the
    /// top level. Errors quote no value, because it may be a key.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let WithUnknown::<Fields> { known: fields, unknown } = serde_saphyr::from_str(text).map_err(|error| {
            let what = "invalid pi configuration: a field is unknown or has the wrong type (expected kind \
                        Config with clusters, contexts and users). Only these three are lists, and each of \
                        their entries begins with `- name:`";
            syntax_error(&error, text, what)
        })?;
        if fields.kind != "Config" {
            return Err(format!("kind is {:?}, expected \"Config\"", fields.kind));
        }
        unknown.check_spelling(&TOP, &SECTIONS, TOP.place, text)?;
        unknown.check_supported(&TOP, TOP.place)?;

        let mut ignored = unknown.ignored(TOP.place);
        for (kind, name, unknown) in fields.unknown_of_entries() {
            let place = kind.place(name);
            unknown.check_spelling(kind.section(), &SECTIONS, &place, text)?;
            ignored.extend(unknown.ignored(&place));
        }
        Ok(Self { fields, unknown, ignored, ..Self::default() })
    }

    /// Fails if any cluster, context or user has a field that only a later version supports.
    pub(crate) fn check_all_supported(&self) -> Result<(), String> {
        let mut entries = self.fields.unknown_of_entries();
        entries
            .try_for_each(|(kind, name, unknown)| unknown.check_supported(kind.section(), &kind.place(name)))
    }

    /// Resolves relative paths against the directory of `file`.
    pub(crate) fn resolve(&mut self, file: &Path) {
        let directory = file.parent().unwrap_or(Path::new(""));
        for cluster in self.fields.clusters.iter_mut().map(Entry::known_mut) {
            cluster.certificate_authority =
                cluster.certificate_authority.take().map(|path| directory.join(path));
        }
        for user in self.fields.users.iter_mut().map(Entry::known_mut) {
            user.exec = user.exec.take().map(|command| command.resolved(file));
        }
    }

    /// Replaces every value that may be a secret with [`REDACTED`].
    pub(crate) fn redact(&mut self) {
        self.unknown.redact(REDACTED);
        for ClusterEntry { cluster, .. } in &mut self.fields.clusters {
            cluster.known.redact();
            cluster.unknown.redact(REDACTED);
        }
        for ContextEntry { context, .. } in &mut self.fields.contexts {
            context.unknown.redact(REDACTED);
        }
        for UserEntry { user, .. } in &mut self.fields.users {
            user.known.redact();
            user.unknown.redact(REDACTED);
        }
    }
}

impl Fields {
    /// The kind, name and unknown fields of each entry.
    fn unknown_of_entries(&self) -> impl Iterator<Item = (EntryKind, &str, &UnknownFields)> {
        fn of<E: Entry>(entry: &E) -> (EntryKind, &str, &UnknownFields) {
            (E::KIND, entry.name(), &entry.fields().unknown)
        }
        self.clusters.iter().map(of).chain(self.contexts.iter().map(of)).chain(self.users.iter().map(of))
    }
}

/// The message for a YAML syntax error. The parser's own message could quote a secret key.
pub(crate) fn syntax_error(error: &serde_saphyr::Error, text: &str, what: &str) -> String {
    let place = error.location().map(|at| format!("line {}, column {}: ", at.line(), at.column()));
    let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t');
    let mut hint = pi_types::text::paste_hint(text);
    if let Some(index) = text.lines().position(has_tab).filter(|_| hint.is_empty()) {
        hint = format!(". Line {} is indented with a tab: use spaces", index + 1);
    }
    format!("{}{what}{hint}", place.unwrap_or_default())
}

/// Reads `null` as an empty list, because kubectl writes `users: null`.
pub(crate) fn null_is_empty<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    list: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Option::<Vec<T>>::deserialize(list)?.unwrap_or_default())
}

pub(crate) fn to_yaml(config: &impl Serialize) -> Result<Zeroizing<String>, Unusable> {
    let options = serde_saphyr::ser_options! { compact_list_indent: true, prefer_block_scalars: false };
    let text = serde_saphyr::to_string_with_options(config, options);
    text.map(Zeroizing::new).map_err(|error| Unusable::configured(format!("cannot write YAML: {error}")))
}
