//! A configuration together with the fields that this version does not know, so that a program can
//! warn of them, refuse the entries that they restrict, and write them back.
//!
//! `config.rs` has the known fields, and `unknown.rs` has the rule for the others.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize, Serializer};
use zeroize::Zeroizing;

use crate::config::{
    self, Cluster, Config, Context, NamedCluster, NamedContext, NamedUser, REDACTED, User, null_is_empty,
};
use crate::settings::{Options, Settings, Side, Unusable, Var};
use crate::unknown::{self, Known, Section, UnknownFields, WithUnknown};
use crate::{Hidden, KeyFile};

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
const CLUSTER: Section = Section {
    place: "in a cluster",
    fields: &[
        "certificate-authority",
        "certificate-authority-data",
        "cluster-name",
        "insecure-plaintext",
        "server",
    ],
};
const CONTEXT: Section = Section {
    place: "in a context",
    fields: &["cluster", "login-secret", "namespace", "pull-secrets", "region", "user"],
};
const USER: Section = Section {
    place: "in a user",
    fields: &["access-key", "secret-key", "insecure-operator", "insecure-tenant", "region", "token"],
};
/// A field of a cluster. It is kept with the unknown fields, because [`Cluster`] cannot get a new
/// one.
const PROXY_URL: &str = "proxy-url";
const SECTIONS: [&Section; 4] = [&TOP, &CLUSTER, &CONTEXT, &USER];

/// A configuration file, including the fields of later versions.
#[derive(Debug, Clone, Default)]
pub struct ConfigFile {
    /// The known fields, for showing and editing. To connect, call [`ConfigFile::settings`]:
    /// [`Settings::merge`] cannot see the fields that restrict an entry.
    ///
    /// Unknown fields belong to an entry's name, and are written only if that entry exists. After
    /// renaming an entry, call [`ConfigFile::copy_unknown_fields`].
    pub config: Config,
    top: UnknownFields,
    entries: EntryFields,
    /// The names and places of the harmless unknown fields that the parsed text had.
    ignored: Vec<String>,
    /// Whether the parsed text was a credential file.
    is_key_file: bool,
}

/// One of the three lists of a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum EntryKind {
    /// An entry of `clusters`.
    Cluster,
    /// An entry of `contexts`.
    Context,
    /// An entry of `users`.
    User,
}

impl EntryKind {
    fn section(self) -> &'static Section {
        match self {
            Self::Cluster => &CLUSTER,
            Self::Context => &CONTEXT,
            Self::User => &USER,
        }
    }

    /// Refuses the entry `name` if it has a field that only a later version supports.
    fn check_supported(self, name: &str, fields: &UnknownFields) -> Result<(), String> {
        let fields = if self == Self::Cluster { &fields.without_text(PROXY_URL) } else { fields };
        fields.check_supported(self.section(), &self.place(name))
    }

    /// For messages: `in user "ci"`.
    fn place(self, name: &str) -> String {
        match self {
            Self::Cluster => format!("in cluster {name:?}"),
            Self::Context => format!("in context {name:?}"),
            Self::User => format!("in user {name:?}"),
        }
    }
}

impl ConfigFile {
    /// Reads the file like [`config::load`], but with [`ConfigFile::parse`].
    pub fn load(path: &Path, explain: impl Fn(&str) -> Option<String>) -> Result<Self, Unusable> {
        config::load_with(path, Self::parse, explain)
    }

    /// Reads a configuration or a credential file. Refuses mistakes anywhere, and unsupported
    /// fields at the top level. An unsupported entry is refused only when it is used. Errors quote
    /// no value, because it may be a key.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        if config::is_key_file(text) {
            let file = KeyFile::parse(text)?;
            let config = Config::of_key_file(&file)?;
            return Ok(Self { config, ignored: file.ignored, is_key_file: true, ..Self::default() });
        }

        let WithUnknown { known: layout, unknown: top } = Layout::parse(text)?;
        if layout.kind != "Config" {
            return Err(format!("kind is {:?}, expected \"Config\"", layout.kind));
        }
        top.check_spelling(&TOP, &SECTIONS, TOP.place, text)?;
        top.check_supported(&TOP, TOP.place)?;

        let mut ignored = top.ignored(TOP.place);
        let mut entries = EntryFields::default();
        for (kind, name, fields) in layout.unknown_fields() {
            let place = kind.place(name);
            fields.check_spelling(kind.section(), &SECTIONS, &place, text)?;
            ignored.extend(fields.ignored(&place));
            entries.push(kind, name, fields.clone());
        }

        Ok(Self { config: layout.into_config(), top, entries, ignored, is_key_file: false })
    }

    /// Merges like [`Settings::merge`]. Fails if the chosen cluster, context or user has a field
    /// that only a later version supports.
    pub fn settings(&self, options: &Options, var: Var<'_>, side: Side) -> Result<Settings, Unusable> {
        let mut settings = Settings::merge_checked(options, var, &self.config, side, |kind, name| {
            let Some(fields) = self.entries.first(kind, name) else { return Ok(()) };

            kind.check_supported(name, fields).map_err(|reason| {
                Unusable::configured(format!(
                    "configuration: {reason}. You can still use the other contexts in the configuration file"
                ))
            })
        })?;

        let proxy = self
            .entries
            .first(EntryKind::Cluster, &settings.entry)
            .and_then(|cluster| cluster.text(PROXY_URL));
        settings.is_from_key_file = self.is_key_file;
        settings.proxy = settings.proxy.or(proxy.map(Hidden::new));
        Ok(settings)
    }

    /// Fails if any cluster, context or user has a field that only a later version supports.
    pub fn check_all_supported(&self) -> Result<(), String> {
        for ((kind, name), list) in &self.entries.0 {
            list.iter().try_for_each(|fields| kind.check_supported(name, fields))?;
        }
        Ok(())
    }

    /// Whether a cluster has a proxy, which a [`Config`] alone would lose.
    pub(crate) fn has_proxy(&self) -> bool {
        self.entries.0.values().flatten().any(|fields| fields.text(PROXY_URL).is_some())
    }

    /// The names and places of the harmless unknown fields that the parsed text had.
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// The warning about harmless unknown fields, which the program prints to standard error.
    pub fn warning(&self, path: &Path) -> Option<String> {
        unknown::warning(path, &self.ignored)
    }

    /// Replaces the unknown fields of the entry `name` with those of `source_name` in `source`.
    pub fn copy_unknown_fields(&mut self, kind: EntryKind, name: &str, source: &Self, source_name: &str) {
        let fields = source.entries.first(kind, source_name).cloned();
        self.entries.0.insert((kind, name.to_owned()), fields.into_iter().collect());
    }

    /// Resolves relative paths against the directory of `file`.
    #[must_use]
    pub fn resolved(self, file: &Path) -> Self {
        Self { config: self.config.resolved(file), ..self }
    }

    /// A copy like [`Config::redacted`] that also hides the values of unknown fields.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut shown = Self { config: self.config.redacted(), ..self.clone() };
        for fields in shown.entries.0.values_mut().flatten().chain([&mut shown.top]) {
            fields.redact(REDACTED);
        }
        shown
    }

    /// Serializes the file, including its secrets and unknown fields.
    pub fn to_yaml(&self) -> Result<Zeroizing<String>, Unusable> {
        config::to_yaml(self)
    }
}

impl Serialize for ConfigFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let known = Layout::new(self.config.clone(), self.entries.clone());
        WithUnknown { known, unknown: self.top.clone() }.serialize(serializer)
    }
}

/// The unknown fields of each entry. A file may repeat a name, so each name has a list in the
/// file's order. Only the first entry of a name is ever used.
#[derive(Debug, Clone, Default)]
struct EntryFields(BTreeMap<(EntryKind, String), VecDeque<UnknownFields>>);

impl EntryFields {
    fn push(&mut self, kind: EntryKind, name: &str, fields: UnknownFields) {
        self.0.entry((kind, name.to_owned())).or_default().push_back(fields);
    }

    fn first(&self, kind: EntryKind, name: &str) -> Option<&UnknownFields> {
        self.0.get(&(kind, name.to_owned()))?.front()
    }

    /// Moves the next unknown fields of this name to `known`.
    fn attach<T>(&mut self, kind: EntryKind, name: &str, known: T) -> WithUnknown<T> {
        let fields = self.0.get_mut(&(kind, name.to_owned())).and_then(VecDeque::pop_front);
        WithUnknown { known, unknown: fields.unwrap_or_default() }
    }
}

/// [`Config`] as a file has it, with the unknown fields inside their entries.
#[derive(Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Layout {
    #[serde(rename = "apiVersion")]
    api_version: String,
    #[serde(deserialize_with = "null_is_empty")]
    clusters: Vec<ClusterEntry>,
    #[serde(deserialize_with = "null_is_empty")]
    contexts: Vec<ContextEntry>,
    current_context: String,
    kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    operator_context: String,
    #[serde(skip_serializing)]
    preferences: IgnoredAny,
    #[serde(deserialize_with = "null_is_empty")]
    users: Vec<UserEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterEntry {
    name: String,
    cluster: WithUnknown<Cluster>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ContextEntry {
    name: String,
    context: WithUnknown<Context>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct UserEntry {
    name: String,
    user: WithUnknown<User>,
}

impl Layout {
    fn new(config: Config, mut fields: EntryFields) -> Self {
        let clusters = config.clusters.into_iter().map(|NamedCluster { name, cluster }| ClusterEntry {
            cluster: fields.attach(EntryKind::Cluster, &name, cluster),
            name,
        });
        let clusters = clusters.collect();

        let contexts = config.contexts.into_iter().map(|NamedContext { name, context }| ContextEntry {
            context: fields.attach(EntryKind::Context, &name, context),
            name,
        });
        let contexts = contexts.collect();

        let users = config.users.into_iter().map(|NamedUser { name, user }| UserEntry {
            user: fields.attach(EntryKind::User, &name, user),
            name,
        });
        let users = users.collect();

        let Config { api_version, current_context, kind, operator_context, preferences, .. } = config;
        Self { api_version, clusters, contexts, current_context, kind, operator_context, preferences, users }
    }

    fn parse(text: &str) -> Result<WithUnknown<Self>, String> {
        serde_saphyr::from_str(text).map_err(|error| {
            let place = error.location().map(|at| format!("line {}, column {}: ", at.line(), at.column()));
            let hint = if text.contains('\u{a0}') {
                ". The file contains a non-breaking space: replace it with a normal space"
            } else {
                ""
            };
            format!(
                "{}invalid pi configuration: a field is unknown or has the wrong type (expected kind Config \
                 with clusters, contexts and users). Only these three are lists, and each of their entries \
                 begins with `- name:`{hint}",
                place.unwrap_or_default()
            )
        })
    }

    /// The kind, name and unknown fields of each entry.
    fn unknown_fields(&self) -> impl Iterator<Item = (EntryKind, &String, &UnknownFields)> {
        let clusters =
            self.clusters.iter().map(|entry| (EntryKind::Cluster, &entry.name, &entry.cluster.unknown));
        let contexts =
            self.contexts.iter().map(|entry| (EntryKind::Context, &entry.name, &entry.context.unknown));
        let users = self.users.iter().map(|entry| (EntryKind::User, &entry.name, &entry.user.unknown));
        clusters.chain(contexts).chain(users)
    }

    fn into_config(self) -> Config {
        let cluster = |ClusterEntry { name, cluster }| NamedCluster { name, cluster: cluster.known };
        let context = |ContextEntry { name, context }| NamedContext { name, context: context.known };
        let user = |UserEntry { name, user }| NamedUser { name, user: user.known };

        Config {
            api_version: self.api_version,
            clusters: self.clusters.into_iter().map(cluster).collect(),
            contexts: self.contexts.into_iter().map(context).collect(),
            current_context: self.current_context,
            kind: self.kind,
            operator_context: self.operator_context,
            preferences: self.preferences,
            users: self.users.into_iter().map(user).collect(),
        }
    }
}

impl Default for Layout {
    fn default() -> Self {
        Self::new(Config::default(), EntryFields::default())
    }
}

impl Known for Layout {
    const SECTION: &'static Section = &TOP;
}

impl Known for Cluster {
    const SECTION: &'static Section = &CLUSTER;
}

impl Known for Context {
    const SECTION: &'static Section = &CONTEXT;
}

impl Known for User {
    const SECTION: &'static Section = &USER;
}
