//! The YAML credential file that `pi credential create` writes for users and kubelets.
//!
//! It holds both keys and the grant (the permissions), so that `--resume` can register the
//! credential in regions that were down. It has mode 0600 and is refused if other users can access
//! it. The file of a credential with an issuer holds no secret, so it may have any mode.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use pi_auth::jwt::Signer;
use pi_auth::{AccessKeyId, DeclaredName, Grant, PublicKey, SecretKey};
use pi_runtime::files::{self, Existing};
use pi_types::credential::{RawRestrictions, Role, Scope};
use pi_types::{ClusterName, Namespace, PrincipalName};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::credential::Credential;
use crate::hidden::Hidden;
use crate::model::keyless::{Keyless, LoginCommand};
use crate::model::unknown::{self, Known, Section, UnknownFields, WithUnknown};
use crate::model::{read_yaml, syntax_error};
use crate::private_file::{FILE_BYTES_MAX, PrivateFile, plain};
use crate::tokens::Issued;

const KIND: &str = "Credential";
const OTHER_KIND: &str = "not a credential file from `pi credential create`. Expected `kind: Credential` and \
                          the fields `access-key`, `secret-key` and `principal`. One of the fields \
                          `tenant`, `kubelet` and `operator` is also required";

const TOP: Section = Section {
    place: "at the top level",
    fields: &[
        "kind",
        "access-key",
        "secret-key",
        "principal",
        "tenant",
        "roles",
        "namespaces",
        "namespace-from-token",
        "expires",
        "issuer",
        "claims",
        "audience",
        "exec",
        "kubelet",
        "region",
        "operator",
        "connection",
    ],
};
const CONNECTION: Section = Section {
    place: "in \"connection\"",
    fields: &["server", "cluster-name", "certificate-authority-data", "region"],
};

/// An unusable credential file. The text quotes no value, which could be a misplaced secret key.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct KeyFileError(String);

impl KeyFileError {
    fn io(doing: &str, path: &Path, cause: &io::Error) -> Self {
        Self(format!("error {doing} {}: {}", path.display(), plain(cause)))
    }

    fn cannot_make(cause: impl std::fmt::Display) -> Self {
        Self(format!("cannot generate a key: {cause}"))
    }
}

/// An API credential with its secret key. No `Debug`.
///
/// If the credential logs in through an OIDC issuer, the secret key is random and never stored.
pub struct KeyFile {
    /// The credential's public id.
    pub access_key: AccessKeyId,
    secret_key: SecretKey,
    /// The holder's name.
    pub principal: PrincipalName,
    /// The holder's permissions.
    pub grant: Grant,
    /// Connection settings, which let the holder work without a configuration file.
    pub connection: Option<Connection>,
    keyless: Keyless,
    /// The names and places of the harmless unknown fields that the parsed text had.
    pub(crate) ignored: Vec<String>,
}

/// The settings for connecting to a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Connection {
    /// Gateway addresses, `host:port`, separated by commas.
    pub server: String,
    /// The cluster's name.
    pub cluster_name: String,
    /// The CA certificates for verifying the gateway, as PEM. `None` means plaintext.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority_data: Option<String>,
    /// The holder's default regions, separated by commas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

impl Known for Connection {
    const SECTION: &'static Section = &CONNECTION;
}

/// The serialized form of [`KeyFile`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Fields {
    kind: String,
    access_key: String,
    #[serde(skip_serializing_if = "Hidden::is_empty")]
    secret_key: Hidden,
    principal: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    roles: Option<String>,
    /// The fields that older programs must not ignore. [`UnknownFields`] reads the list back.
    #[serde(skip_deserializing, skip_serializing_if = "Vec::is_empty")]
    requires: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespaces: Option<Vec<String>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    namespace_from_token: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    issuer: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    claims: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    audience: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exec: Option<LoginCommand>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kubelet: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    operator: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    connection: Option<WithUnknown<Connection>>,
}

impl Known for Fields {
    const SECTION: &'static Section = &TOP;
}

impl Fields {
    fn set_restrictions(&mut self, raw: RawRestrictions) -> Result<(), KeyFileError> {
        let expires = raw.expire_time_ms.map(jiff::Timestamp::from_millisecond).transpose();
        self.expires = expires.map_err(KeyFileError::cannot_make)?.map(|time| time.to_string());
        self.namespaces = Some(raw.namespaces).filter(|names| !names.is_empty());
        self.namespace_from_token = raw.namespace_from_token;
        self.issuer = raw.issuer;
        self.claims = raw.claims;

        let present = [
            ("namespaces", self.namespaces.is_some()),
            ("namespace-from-token", self.namespace_from_token),
            ("expires", self.expires.is_some()),
            ("issuer", self.issuer.is_some()),
            ("claims", !self.claims.is_empty()),
        ];
        self.requires = present.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect();
        Ok(())
    }

    fn restrictions(&self) -> Result<RawRestrictions, String> {
        if self.namespaces.as_ref().is_some_and(Vec::is_empty) {
            return Err("namespaces: must not be empty".to_owned());
        }
        let expires = self.expires.as_deref().map(str::parse::<jiff::Timestamp>).transpose();
        let expires = expires.map_err(|_| "expires: must be a time such as 2027-03-01T12:00:00Z")?;
        Ok(RawRestrictions {
            namespaces: self.namespaces.clone().unwrap_or_default(),
            namespace_from_token: self.namespace_from_token,
            expire_time_ms: expires.map(jiff::Timestamp::as_millisecond),
            issuer: self.issuer.clone(),
            claims: self.claims.clone(),
        })
    }

    fn set_keyless(&mut self, keyless: Keyless) {
        self.requires.extend(keyless.present_fields());
        self.audience = keyless.audience;
        self.exec = keyless.command;
    }

    fn keyless(&self) -> Result<Keyless, String> {
        let keyless = Keyless { audience: self.audience.clone(), command: self.exec.clone() };
        if let (Some(field), None) = (keyless.present_fields().first(), &self.issuer) {
            return Err(format!("the field {field:?} is only for a credential that uses an OIDC issuer"));
        }
        keyless.check()?;
        Ok(keyless)
    }

    fn secret_key(&self) -> Result<SecretKey, String> {
        match (&self.issuer, self.secret_key.expose()) {
            (None, text) => SecretKey::parse(text).map_err(|error| format!("secret-key: {error}")),
            (Some(_), "") => {
                pi_auth::credential::generate().map(|(_, unused)| unused).map_err(|error| error.to_string())
            }
            (Some(_), _) => {
                Err("secret-key: must not be set for a credential that uses an OIDC issuer".to_owned())
            }
        }
    }
}

impl WithUnknown<Fields> {
    /// Refuses unknown fields that are mistakes or may restrict access. Returns the harmless ones.
    fn check_unknown_fields(&self, text: &str) -> Result<Vec<String>, String> {
        let connection = self.known.connection.as_ref().map(|connection| (&CONNECTION, &connection.unknown));

        let mut ignored = Vec::new();
        for (section, unknown) in [(&TOP, &self.unknown)].into_iter().chain(connection) {
            unknown.check_spelling(section, &[&TOP, &CONNECTION], section.place, text)?;
            unknown.check_supported(section, section.place)?;
            ignored.extend(unknown.ignored(section.place));
        }
        Ok(ignored)
    }
}

impl KeyFile {
    /// Generates a credential with new keys.
    pub fn generate(principal: PrincipalName, grant: Grant) -> Result<Self, KeyFileError> {
        let (access_key, secret_key) = pi_auth::credential::generate().map_err(KeyFileError::cannot_make)?;
        let access_key = grant.tenant().map_or(access_key, |tenant| access_key.marked_for(tenant));
        let keyless = Keyless::default();
        Ok(Self { access_key, secret_key, principal, grant, connection: None, keyless, ignored: Vec::new() })
    }

    /// The warning about harmless unknown fields, which the program prints or logs.
    pub fn warning(&self, path: &Path) -> Option<String> {
        unknown::warning(path, &self.ignored)
    }

    /// The signing key. The caller must not log it or leave unwiped copies.
    pub const fn secret_key(&self) -> &SecretKey {
        &self.secret_key
    }

    /// The key that regions store to verify tokens.
    pub fn public_key(&self) -> PublicKey {
        self.secret_key.public_key()
    }

    /// The access key and the secret key as text, for the configuration file.
    pub fn keys(&self) -> (String, Hidden) {
        (self.access_key.to_string(), Hidden::new(self.secret_key.to_text().as_str()))
    }

    /// The audience and the login command of a credential that uses an issuer.
    pub const fn keyless(&self) -> &Keyless {
        &self.keyless
    }

    /// Sets the audience and the login command. They are ignored unless the grant names an issuer.
    pub fn set_keyless(&mut self, keyless: Keyless) {
        if self.grant.binding().is_some() {
            self.keyless = keyless;
        }
    }

    /// The credential's name in a token's audience: that from its manifest, or else its access key.
    pub(crate) fn audience_name(&self) -> String {
        let declared = DeclaredName::of(&self.access_key, self.principal.as_str(), &self.grant);
        declared.map_or_else(|| self.access_key.to_string(), |name| name.to_string())
    }

    /// The holder's default namespace, if the credential is limited to some. A credential that can
    /// write in several has none, because a change must not go to a guessed namespace.
    pub(crate) fn default_namespace(&self) -> Option<Namespace> {
        match self.namespaces() {
            [only] => Some(only.clone()),
            _ if self.grant.roles().allow(Role::Writer) => None,
            _ => self.pull_namespace(),
        }
    }

    /// The credential's first namespace, if it cannot use the namespace `default`.
    pub(crate) fn pull_namespace(&self) -> Option<Namespace> {
        let namespaces = self.namespaces();
        namespaces.first().filter(|_| !namespaces.contains(&Namespace::default())).cloned()
    }

    /// The namespaces to which the credential is limited. Empty if it has no such list.
    fn namespaces(&self) -> &[Namespace] {
        match self.grant.restrictions().map(|restrictions| restrictions.scope()) {
            Some(Scope::Only(namespaces)) => namespaces.as_slice(),
            _ => &[],
        }
    }

    /// A credential that signs tokens for `cluster`, or finds those of its issuer. It never runs
    /// the file's login command.
    pub fn credential(&self, cluster: ClusterName) -> Credential {
        if self.grant.binding().is_some() {
            let var = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
            let audience = self.keyless.audience.clone();
            return Issued::by_platform(Some(self.audience_name()), audience, &var).credential(cluster);
        }
        Credential::Signer { signer: Arc::new(Signer::new(self.access_key, &self.secret_key)), cluster }
    }

    /// Serializes the file, including the secret key. Fails if it would be too large to read.
    pub fn to_yaml(&self) -> Result<Zeroizing<String>, KeyFileError> {
        let (access_key, secret_key) = self.keys();
        let mut fields = Fields {
            kind: KIND.to_owned(),
            access_key,
            secret_key: if self.grant.binding().is_none() { secret_key } else { Hidden::default() },
            principal: self.principal.to_string(),
            connection: self
                .connection
                .clone()
                .map(|known| WithUnknown { known, unknown: UnknownFields::default() }),
            ..Fields::default()
        };
        match &self.grant {
            Grant::Tenant { tenant, roles } | Grant::Restricted { tenant, roles, .. } => {
                fields.tenant = Some(tenant.to_string());
                fields.roles = Some(roles.to_string());
            }
            Grant::Kubelet { node_name, region } => {
                fields.kubelet = Some(node_name.to_string());
                fields.region = Some(region.to_string());
            }
            Grant::Operator => fields.operator = true,
        }
        if let Some(restrictions) = self.grant.restrictions() {
            fields.set_restrictions(restrictions.to_raw())?;
            fields.set_keyless(self.keyless.clone());
        }
        let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
        let text = serde_saphyr::to_string_with_options(&fields, options);
        let text = text.map(Zeroizing::new).map_err(KeyFileError::cannot_make)?;

        if text.len() as u64 > FILE_BYTES_MAX {
            return Err(KeyFileError(format!(
                "the credential file would have {} bytes, and the limit is {FILE_BYTES_MAX}. Use a CA file with \
                 only the gateway's CA",
                text.len()
            )));
        }
        Ok(text)
    }

    /// Creates the file with mode 0600. Fails if it exists.
    pub fn write(&self, path: &Path) -> Result<(), KeyFileError> {
        let written = files::create_private(path, self.to_yaml()?.as_bytes());
        written.map_err(|cause| Self::not_written(path, &cause))
    }

    /// Like [`Self::write`]. If Git would take the file, this adds it to `.gitignore`, or else
    /// warns on stderr.
    pub fn write_outside_git(&self, path: &Path) -> Result<(), KeyFileError> {
        let written = files::write_key(path, self.to_yaml()?.as_bytes(), Existing::Refuse);
        written.map_err(|cause| Self::not_written(path, &cause))
    }

    fn not_written(path: &Path, cause: &io::Error) -> KeyFileError {
        let error = KeyFileError::io("writing", path, cause);
        match cause.kind() {
            io::ErrorKind::AlreadyExists => KeyFileError(format!(
                "{error}. It may hold the only copy of another key, so it was kept. Choose another file"
            )),
            _ => error,
        }
    }

    /// Reads a credential file and checks its mode.
    pub fn read(path: &Path) -> Result<Self, KeyFileError> {
        let file = PrivateFile::read(path, "file")
            .map_err(KeyFileError)?
            .ok_or_else(|| KeyFileError::io("reading", path, &io::Error::from_raw_os_error(2)))?;
        let parsed = file.parse(Self::parse).map_err(KeyFileError)?;
        if parsed.has_secret() {
            file.check_mode().map_err(KeyFileError)?;
        }
        Ok(parsed)
    }

    /// False for a credential with an OIDC issuer. Its file holds no key, so any mode is accepted.
    pub(crate) fn has_secret(&self) -> bool {
        self.grant.binding().is_none()
    }

    /// Parses a credential file. Errors quote no value, which could be a misplaced secret key.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parsed = match read_yaml::<WithUnknown<Fields>>(text) {
            Ok(parsed) if parsed.known.kind == KIND => parsed,
            Err(error) if has_kind_line(text) => {
                let what = "invalid credential file: the YAML is malformed, or a field has the wrong type";
                return Err(syntax_error(&error, text, what));
            }
            _ => return Err(format!("{OTHER_KIND}{}", pi_types::text::paste_hint(text))),
        };
        let ignored = parsed.check_unknown_fields(text)?;
        let fields = parsed.known;

        let access_key = fields.access_key.parse().map_err(|error| format!("access-key: {error}"))?;
        let secret_key = fields.secret_key()?;
        let restrictions = fields.restrictions()?;
        let keyless = fields.keyless()?;
        let principal =
            fields.principal.parse().map_err(|_| "principal: must be a lower-case RFC 1123 label")?;
        let grant = match (fields.tenant, fields.roles, fields.kubelet, fields.region, fields.operator) {
            (Some(tenant), Some(roles), None, None, false) => {
                let tenant = tenant.parse().map_err(|_| "tenant: must be a lower-case RFC 1123 label")?;
                let roles = roles.parse().map_err(|error| format!("roles: {error}"))?;
                // The error's reason is left out, because it could quote a value.
                Grant::for_tenant(tenant, roles, restrictions)
                    .map_err(|invalid| format!("{}: not valid for this credential", invalid.field))?
            }
            _ if restrictions != RawRestrictions::default() => {
                return Err(
                    "only a tenant's credential can have namespaces, an expiry time or an OIDC issuer"
                        .to_owned(),
                );
            }
            (None, None, Some(node), Some(region), false) => Grant::Kubelet {
                node_name: node.parse().map_err(|_| {
                    "kubelet: the machine name must be a lower-case RFC 1123 subdomain".to_owned()
                })?,
                region: region
                    .parse()
                    .map_err(|_| "region: must be a lower-case RFC 1123 label".to_owned())?,
            },
            (None, None, None, None, true) => Grant::Operator,
            _ => {
                return Err(
                    "the credential file must describe either a tenant (fields `tenant` and `roles`), a \
                     kubelet (fields `kubelet` and `region`) or an operator (`operator: true`)"
                        .to_owned(),
                );
            }
        };
        let connection = fields.connection.map(|connection| connection.known);
        Ok(Self { access_key, secret_key, principal, grant, connection, keyless, ignored })
    }
}

/// Whether `text` is a credential file as `pi credential create` writes it.
pub fn is_key_file(text: &str) -> bool {
    #[derive(Deserialize)]
    struct Kind {
        kind: String,
    }
    // The substring check avoids parsing an ordinary configuration twice on every run.
    text.contains(KIND)
        && read_yaml::<Kind>(text).map_or_else(|_| has_kind_line(text), |file| file.kind == KIND)
}

/// Recognizes a credential file that is not valid YAML.
fn has_kind_line(text: &str) -> bool {
    text.lines().any(|line| line.strip_prefix("kind:").is_some_and(|kind| kind.trim() == KIND))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_credential_round_trips() {
        let grants = [
            Grant::Tenant { tenant: "acme".parse().unwrap(), roles: "admin,access".parse().unwrap() },
            Grant::Kubelet { node_name: "m1.example".parse().unwrap(), region: "eu".parse().unwrap() },
            Grant::Operator,
        ];
        for grant in grants {
            let mut made = KeyFile::generate("alice".parse().unwrap(), grant.clone()).unwrap();
            made.connection = Some(Connection { server: "g:1".to_owned(), ..Connection::default() });
            let read = KeyFile::parse(&made.to_yaml().unwrap()).unwrap();
            assert_eq!((read.access_key, read.public_key()), (made.access_key, made.public_key()));
            assert_eq!((read.principal, read.grant), (made.principal.clone(), grant));
            assert_eq!(read.connection, made.connection);
        }
    }

    #[test]
    fn a_file_with_a_ca_bundle_is_readable_or_is_not_written() {
        let dir = tempfile::tempdir().unwrap();
        for (bytes, is_written) in [(250_000, true), (1024 * 1024, false)] {
            let mut made = KeyFile::generate("alice".parse().unwrap(), Grant::Operator).unwrap();
            let certificate_authority_data = Some("x".repeat(bytes));
            made.connection = Some(Connection { certificate_authority_data, ..Connection::default() });

            let path = dir.path().join(bytes.to_string());
            assert_eq!(
                [made.write(&path).is_ok(), path.exists(), KeyFile::read(&path).is_ok()],
                [is_written; 3]
            );
        }
    }

    #[test]
    fn restrictions_round_trip_and_a_file_with_an_issuer_holds_no_secret() {
        let scoped = RawRestrictions {
            namespaces: vec!["no".to_owned()],
            expire_time_ms: Some(1_800_000_000_123),
            ..RawRestrictions::default()
        };
        let claims =
            [("project_id", "007"), ("ref_protected", "true")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        let issued =
            RawRestrictions { issuer: Some("gitlab".to_owned()), claims: claims.into(), ..scoped.clone() };

        for (raw, is_public) in [(scoped, false), (issued, true)] {
            let grant = Grant::for_tenant("acme".parse().unwrap(), "pull".parse().unwrap(), raw).unwrap();
            let text = KeyFile::generate("ci".parse().unwrap(), grant.clone()).unwrap().to_yaml().unwrap();
            let read = KeyFile::parse(&text).unwrap();
            assert_eq!((&read.grant, read.default_namespace()), (&grant, "no".parse().ok()));
            assert_eq!((!read.has_secret(), !text.contains("pisk_")), (is_public, is_public));
            assert!(text.contains("requires:"), "{}", *text);
        }
    }

    #[test]
    fn an_invalid_file_is_refused_without_being_quoted() {
        let grant = Grant::Tenant { tenant: "acme".parse().unwrap(), roles: "read".parse().unwrap() };
        let good = KeyFile::generate("alice".parse().unwrap(), grant).unwrap().to_yaml().unwrap();
        let cases = [
            (good.replace("kind: Credential", "kind: Canary"), "kind: Credential"),
            (good.replace("secret-key: pisk_", "secret-key: canary_"), "secret-key: "),
            (good.replace("principal: alice", "principal: a canary"), "principal: "),
            (good.replace("roles: read", "roles: canary"), "roles: "),
            (good.replace("roles: read", "operator: true"), "`tenant` and `roles`"),
            (format!("{}pisk_canary: x\n", *good), "unknown field at the top level"),
        ];
        for (text, expected) in cases {
            let message = KeyFile::parse(&text).err().expect(expected);
            assert!(message.contains(expected) && !message.to_lowercase().contains("canary"), "{message}");
        }
    }
}
