//! The settings of an issuer of OIDC tokens.
//!
//! An issuer, such as GitHub Actions, signs tokens with which jobs log in. A token's audience
//! (`aud`) selects one of Pi's credentials, and that credential lists the claims that the token
//! must have. One must be an *owner claim*, or any other user of the issuer could log in too.
//!
//! Issuers are set in a node's configuration and not through the API, so no caller can make a node
//! fetch a URL.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use pi_auth::declared;
use pi_auth::oidc::{Kind as IssuerKind, Trust};
use pi_net::https::Url;
use pi_runtime::config::{Problem, Problems};
use pi_types::credential::IssuerName;
use serde::{Deserialize, Serialize};

/// Limited, because each issuer has a task and a row in the node's status.
const ISSUERS_MAX: usize = 64;
/// A token cannot be revoked at its issuer, so even an operator cannot allow much more than a day.
/// Entra's tokens for managed identities last a day and a few minutes.
const LIFETIME_S_MAX: u32 = 90_000;
/// Limited, because the node's status lists the audiences of all its issuers.
const AUDIENCES_MAX: usize = 256;
const AUDIENCE_BYTES_MAX: usize = 256;

/// An issuer of OIDC tokens, which let jobs and pods log in without a stored key. All nodes of a
/// region need the same issuers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Issuer {
    /// The issuer's name, as used in `pi credential create --issuer`.
    pub name: IssuerName,
    /// The issuer's platform: "github", "gitlab", "kubernetes" or "other". It determines which
    /// claims identify a token's owner.
    pub kind: IssuerKind,
    /// The exact value of the claim `iss`. The node finds the keys through
    /// `<url>/.well-known/openid-configuration`, unless `keys_url` or `keys_file` is set. For
    /// SPIFFE tokens without `iss`, it is the trust domain: `spiffe://example.org`.
    pub url: String,
    /// The HTTPS address of the issuer's keys, for an issuer that nodes cannot reach at `url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_url: Option<String>,
    /// A file with the issuer's keys (JWKS or a SPIFFE bundle), used instead of fetching them. It
    /// is reloaded at SIGHUP, and when a token is signed with an unknown key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_file: Option<PathBuf>,
    /// CA certificates (PEM) that verify the issuer's server. Default: the system's CA
    /// certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// A file with a bearer token for fetching the keys, which a Kubernetes API server requires.
    /// The token is sent only to the server in `keys_url`, or in `url` if `keys_url` is not set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// The claims that identify a token's owner; only for the kind "other". Each credential must
    /// require a value for one of them. Empty means `sub`.
    #[serde(default)]
    pub owner_claims: Vec<String>,
    /// The longest accepted lifetime of a token, in seconds: 60 to 90000. Default: 3600.
    #[serde(default = "one_hour")]
    pub lifetime_max_s: u32,
    /// For an issuer that cannot put a credential into a token's audience: each key is an audience
    /// of its tokens, such as a client id, and its value is the one credential that it selects.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub audiences: BTreeMap<String, String>,
}

fn one_hour() -> u32 {
    3_600
}

impl Issuer {
    /// Checks all issuers of a node.
    pub(crate) fn check_all(issuers: &[Self], problems: &mut Problems) {
        if issuers.len() > ISSUERS_MAX {
            problems.push(Problem::found("issuers", issuers.len(), format!("at most {ISSUERS_MAX} issuers")));
        }
        let mut names = BTreeSet::new();
        for issuer in issuers {
            if !names.insert(&issuer.name) {
                problems.push(Problem::found("issuers.name", &issuer.name, "a unique issuer name"));
            }
            issuer.check(problems);
        }
        Self::check_audiences(issuers, problems);
    }

    fn check_audiences(issuers: &[Self], problems: &mut Problems) {
        const KEY: &str = "issuers.audiences";
        let all = || issuers.iter().flat_map(|issuer| issuer.audiences.iter().map(move |it| (issuer, it)));
        if all().count() > AUDIENCES_MAX {
            let expected = format!("at most {AUDIENCES_MAX} audiences of all issuers together");
            return problems.push(Problem::found(KEY, all().count(), expected));
        }

        let mut assigned = BTreeSet::new();
        for (Self { name, url, .. }, (audience, credential)) in all() {
            let is_text = audience.bytes().all(|byte| byte.is_ascii_graphic());
            // The value is not quoted: it could be a client secret or a secret key.
            let reason = if !is_text || !(1..=AUDIENCE_BYTES_MAX).contains(&audience.len()) {
                format!(
                    "an audience of issuer {name} is invalid: it must be 1 to {AUDIENCE_BYTES_MAX} printable \
                     ASCII characters without spaces"
                )
            } else if declared::access_key(credential).is_none() {
                format!(
                    "the audience {audience} of issuer {name} needs a credential's access key as its value, or the \
                     name from its manifest: audiences = {{ \"{audience}\" = \"TENANT:NAME\" }}"
                )
            } else if !assigned.insert((url, audience)) {
                format!(
                    "issuer {name} and another one with the same url both have the audience {audience}, but \
                     it can select only one credential. Remove it from one of them"
                )
            } else {
                continue;
            };
            problems.push(Problem::new(KEY, reason));
        }
    }

    fn check(&self, problems: &mut Problems) {
        let is_https = |text: &str| {
            Url::parse(text).is_ok_and(|url| url.scheme() == "https" && url.password().is_none())
        };
        let expected = "a URL that starts with https://, without a password";
        let is_discovered = self.keys_url.is_none() && self.keys_file.is_none();
        if self.url.is_empty() || (is_discovered && !is_https(&self.url)) {
            problems.push(Problem::new("issuers.url", format!("issuer {} needs {expected}", self.name)));
        }
        if self.keys_url.as_deref().is_some_and(|url| !is_https(url)) {
            problems.push(Problem::new("issuers.keys_url", format!("issuer {} needs {expected}", self.name)));
        }
        if self.keys_url.is_some() && self.keys_file.is_some() {
            let reason = format!("issuer {} has both keys_file and keys_url; remove one of them", self.name);
            problems.push(Problem::new("issuers.keys_file", reason));
        }

        for (key, file) in [("issuers.keys_file", &self.keys_file), ("issuers.ca", &self.ca)] {
            file.iter().for_each(|file| problems.absolute(key, file));
        }
        // The value is not quoted, because it could be the token itself.
        if self.token_file.as_ref().is_some_and(|file| !file.is_absolute()) {
            let reason = format!("issuer {} needs the absolute path of a file with the token", self.name);
            problems.push(Problem::new("issuers.token_file", reason));
        }

        if self.kind != IssuerKind::Other && !self.owner_claims.is_empty() {
            let reason = format!(
                "`owner_claims` is only allowed with `kind = \"other\"`. Remove `owner_claims` from token \
                 issuer {}",
                self.name
            );
            problems.push(Problem::new("issuers.owner_claims", reason));
        }
        problems.within("issuers.lifetime_max_s", self.lifetime_max_s.into(), 60..=LIFETIME_S_MAX.into());
    }

    /// The settings that the token verifier needs, with defaults applied and names of credentials
    /// converted to their ids (access keys).
    pub(super) fn trust(&self) -> Trust {
        let owner_claims = match self.owner_claims.as_slice() {
            [] => self.kind.owner_claims().iter().map(|claim| (*claim).to_owned()).collect(),
            configured => configured.to_vec(),
        };
        let assigned =
            |(audience, name): (&String, &String)| Some((audience.clone(), declared::access_key(name)?));
        Trust {
            name: self.name.clone(),
            kind: self.kind,
            url: self.url.clone(),
            owner_claims,
            lifetime_max_s: self.lifetime_max_s.into(),
            audiences: self.audiences.iter().filter_map(assigned).collect(),
        }
    }

    /// Names the issuer and the source of its keys. Saved keys are ignored once this changes.
    pub(super) fn origin(&self) -> String {
        let file = self.keys_file.as_ref().map(|file| file.display().to_string());
        match self.keys_url.clone().or(file) {
            Some(source) => format!("{} with keys from {source}", self.url),
            None => self.url.clone(),
        }
    }

    /// The settings on which the nodes of a region must agree.
    pub(super) fn summary(&self) -> String {
        let Trust { kind, owner_claims, lifetime_max_s, .. } = self.trust();
        let origin = self.origin();
        let owners = owner_claims.join(" or ");
        let assigned = |(audience, credential)| format!(", audience {audience} for {credential}");
        let audiences: String = self.audiences.iter().map(assigned).collect();
        format!("{origin} ({kind:?}, owner {owners}, tokens up to {lifetime_max_s} s{audiences})")
    }
}
