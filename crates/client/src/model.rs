//! The content of a configuration: every field that this version knows, and beside them the fields
//! that it does not know. A new setting is added here. [`crate::config`] exports the types.

pub(crate) mod entries;
pub(crate) mod keyless;
pub(crate) mod unknown;

use std::path::Path;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize};
use serde_saphyr::ExternalMessageSource;
use zeroize::Zeroizing;

use self::entries::{
    Cluster, Context, Entry, EntryKind, NamedCluster, NamedContext, NamedUser, User, find, find_or_insert,
};
use self::unknown::{Extensible as _, Known, Section, UnknownFields, WithUnknown};
use crate::options::Unusable;
use crate::yaml_syntax;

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

/// The content of a configuration file. [`crate::ConfigFile`] reads it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Config {
    /// Always `v1`.
    #[serde(rename = "apiVersion", deserialize_with = "null_is_empty")]
    pub api_version: String,
    /// Connection settings for each cluster.
    #[serde(deserialize_with = "null_is_empty")]
    pub clusters: Vec<NamedCluster>,
    /// Which user works in which cluster, region and namespace.
    #[serde(deserialize_with = "null_is_empty")]
    pub contexts: Vec<NamedContext>,
    /// The default context; empty for none.
    #[serde(deserialize_with = "null_is_empty")]
    pub current_context: String,
    /// Always `Config`.
    #[serde(deserialize_with = "null_is_empty")]
    pub kind: String,
    /// The default context for operator commands. If empty, they use the current context.
    #[serde(deserialize_with = "null_is_empty", skip_serializing_if = "String::is_empty")]
    pub operator_context: String,
    /// Written by kubectl; accepted and ignored.
    #[serde(skip_serializing)]
    pub preferences: IgnoredAny,
    /// Credentials.
    #[serde(deserialize_with = "null_is_empty")]
    pub users: Vec<NamedUser>,
    #[serde(flatten, skip_deserializing)]
    pub(crate) unknown: UnknownFields,
}

impl Default for Config {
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
            unknown: UnknownFields::default(),
        }
    }
}

impl Known for Config {
    const SECTION: &'static Section = &TOP;
}

impl Config {
    /// Looks up a cluster.
    pub fn cluster(&self, name: &str) -> Option<&Cluster> {
        find(&self.clusters, name)
    }

    /// Looks up a context.
    pub fn context(&self, name: &str) -> Option<&Context> {
        find(&self.contexts, name)
    }

    /// Looks up a user.
    pub fn user(&self, name: &str) -> Option<&User> {
        find(&self.users, name)
    }

    /// Looks up a cluster, and inserts it if it is missing.
    pub fn cluster_entry(&mut self, name: &str) -> &mut Cluster {
        find_or_insert(&mut self.clusters, name)
    }

    /// Looks up a context, and inserts it if it is missing.
    pub fn context_entry(&mut self, name: &str) -> &mut Context {
        find_or_insert(&mut self.contexts, name)
    }

    /// Looks up a user, and inserts it if it is missing.
    pub fn user_entry(&mut self, name: &str) -> &mut User {
        find_or_insert(&mut self.users, name)
    }

    /// Writes the only cluster's name into contexts that omit it. Call it before adding a cluster.
    pub fn name_only_cluster(&mut self) {
        if let [only] = self.clusters.as_slice() {
            for named in self.contexts.iter_mut().filter(|named| named.context.cluster.is_empty()) {
                named.context.cluster.clone_from(&only.name);
            }
        }
    }

    /// Resolves relative paths against the directory of `file`.
    #[must_use]
    pub fn resolved(mut self, file: &Path) -> Self {
        let directory = file.parent().unwrap_or(Path::new(""));
        for NamedCluster { cluster, .. } in &mut self.clusters {
            cluster.certificate_authority =
                cluster.certificate_authority.take().map(|path| directory.join(path));
        }
        for NamedUser { user, .. } in &mut self.users {
            user.exec = user.exec.take().map(|command| command.resolved(file));
        }
        self
    }

    /// A copy in which [`REDACTED`] replaces every value that may be a secret: keys, tokens,
    /// proxies, the arguments and variables of login commands, and the values of unknown fields.
    #[must_use]
    pub fn redacted(&self) -> Self {
        let mut copy = self.clone();
        copy.unknown.redact(REDACTED);
        copy.clusters.iter_mut().for_each(|entry| entry.cluster.redact());
        copy.contexts.iter_mut().for_each(|entry| entry.context.unknown.redact(REDACTED));
        copy.users.iter_mut().for_each(|entry| entry.user.redact());
        copy
    }

    /// Serializes the configuration, including its secrets and unknown fields.
    pub fn to_yaml(&self) -> Result<Zeroizing<String>, Unusable> {
        let options = serde_saphyr::ser_options! { compact_list_indent: true, prefer_block_scalars: false };
        let text = serde_saphyr::to_string_with_options(self, options);
        text.map(Zeroizing::new).map_err(|error| Unusable::configured(format!("cannot write YAML: {error}")))
    }

    /// Reads a file of the kind `Config`. Refuses mistakes anywhere, and unsupported fields at the
    /// top level. Errors quote no value, because it may be a key.
    pub(crate) fn from_yaml(text: &str) -> Result<Self, String> {
        let WithUnknown::<Self> { known, unknown } = read_yaml(text).map_err(|error| {
            let what = "invalid pi configuration: a field is unknown or has the wrong type (expected kind \
                        Config with clusters, contexts and users). Only these three are lists, and each of \
                        their entries begins with `- name:`";
            syntax_error(&error, text, what)
        })?;
        if !["Config", ""].contains(&known.kind.as_str()) {
            return Err(format!("kind is {:?}, expected \"Config\"", known.kind));
        }
        unknown.check_spelling(&TOP, &SECTIONS, TOP.place, text)?;
        unknown.check_supported(&TOP, TOP.place)?;

        for (kind, name, unknown) in known.unknown_of_entries() {
            unknown.check_spelling(kind.section(), &SECTIONS, &kind.place(name), text)?;
        }
        Ok(Self { unknown, kind: Self::default().kind, ..known })
    }

    /// The names and places of the harmless unknown fields.
    pub(crate) fn ignored(&self) -> Vec<String> {
        let of_entries =
            self.unknown_of_entries().flat_map(|(kind, name, unknown)| unknown.ignored(&kind.place(name)));
        self.unknown.ignored(TOP.place).into_iter().chain(of_entries).collect()
    }

    /// Fails if any cluster, context or user has a field that only a later version supports.
    pub(crate) fn check_all_supported(&self) -> Result<(), String> {
        let mut entries = self.unknown_of_entries();
        entries
            .try_for_each(|(kind, name, unknown)| unknown.check_supported(kind.section(), &kind.place(name)))
    }

    /// The kind, name and unknown fields of each entry.
    fn unknown_of_entries(&self) -> impl Iterator<Item = (EntryKind, &str, &UnknownFields)> {
        fn of<E: Entry>(entry: &E) -> (EntryKind, &str, &UnknownFields) {
            (E::KIND, entry.name(), entry.fields().unknown())
        }
        self.clusters.iter().map(of).chain(self.contexts.iter().map(of)).chain(self.users.iter().map(of))
    }
}

/// Reads a configuration or a credential file. It takes `"true"` for `true`, because templates
/// quote their values. As in kubectl, empty documents do not count.
pub(crate) fn read_yaml<T: DeserializeOwned>(text: &str) -> Result<T, serde_saphyr::Error> {
    let options = || {
        serde_saphyr::options! {
            coerce_quoted_scalars: true,
            // Many contexts may share one anchor. Other limits still bound what aliases expand to.
            budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        }
    };

    match <[T; 1]>::try_from(serde_saphyr::from_multiple_with_options(text, options())?) {
        Ok([only]) => Ok(only),
        // This reports a second document with its position.
        Err(_) => serde_saphyr::from_str_with_options(text, options()),
    }
}

/// The message for a YAML syntax error. The parser's own message could quote a secret key.
pub(crate) fn syntax_error(error: &serde_saphyr::Error, text: &str, what: &str) -> String {
    let what = match error.without_snippet() {
        serde_saphyr::Error::ExternalMessage { source, .. }
            if let ExternalMessageSource::Parser(error) = &**source =>
        {
            &*yaml_syntax::cause(error, text)
        }
        serde_saphyr::Error::MultipleDocuments { .. } => "the file must have only one YAML document",
        serde_saphyr::Error::DuplicateMappingKey { .. } => "a field is given twice. Remove one of the two",
        _ => what,
    };
    let place = error.location().map(|at| format!("line {}, column {}: ", at.line(), at.column()));
    let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t');
    let mut hint = pi_types::text::paste_hint(text);
    if let Some(index) = text.lines().position(has_tab).filter(|_| hint.is_empty()) {
        hint = format!(". Line {} is indented with a tab: use spaces", index + 1);
    }
    format!("{}{what}{hint}", place.unwrap_or_default())
}

/// Reads a field without a value as empty, as kubectl does. It writes `users: null` itself.
pub(crate) fn null_is_empty<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    field: D,
) -> Result<T, D::Error> {
    Ok(Option::<T>::deserialize(field)?.unwrap_or_default())
}

/// Reads `""` as an unset field, as kubectl does. A template writes it for a missing value.
pub(crate) fn empty_is_unset<'de, D: Deserializer<'de>, T: Default + PartialEq + Deserialize<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    Ok(Option::<T>::deserialize(field)?.filter(|value| *value != T::default()))
}
