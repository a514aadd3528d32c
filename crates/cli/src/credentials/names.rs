//! Finds the credentials that a command line names. Names need not be unique, so a name is accepted
//! only if exactly one access key has it in the command's regions.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use pi_auth::{AccessKeyId, DeclaredName};
use pi_client::admin::Credential;
use pi_types::{Namespace, PrincipalName, RegionName, TenantId};

use super::fetch::{only_tenant, stored};
use super::list::{grant, roles, user};
use super::restrictions::login;
use super::{by_key, full_name};
use crate::failure::{Cause, Failure, Result, Tally};
use crate::session::{Region, Session};

/// The error for an ambiguous name lists at most this many credentials.
const CANDIDATES_MAX: usize = 10;

/// How a command line names an API credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CredentialName {
    AccessKey(AccessKeyId),
    /// `TENANT:NAME`. Despite the type, this also names credentials that no manifest declares.
    InTenant(DeclaredName),
    /// A name in any tenant, or of an operator or a pi-kubelet.
    Anywhere(PrincipalName),
}

impl FromStr for CredentialName {
    type Err = String;

    /// The error does not quote the text, which could be a secret key.
    fn from_str(text: &str) -> Result<Self, String> {
        const LOOK_UP: &str = "To look it up: `pi credential list`";

        // `-o name` prints this prefix.
        let text = text.strip_prefix("credential/").unwrap_or(text);
        if text.starts_with("PIAK") {
            return text.parse().map(Self::AccessKey).map_err(|invalid| format!("{invalid}. {LOOK_UP}"));
        }

        // The name of a stored credential is a DNS label, like a namespace.
        let anywhere = || text.parse::<Namespace>().and(text.parse()).map(Self::Anywhere);
        (text.parse().map(Self::InTenant).or_else(|_| anywhere()))
            .map_err(|_| format!("expected a credential's NAME, TENANT:NAME or access key. {LOOK_UP}"))
    }
}

impl fmt::Display for CredentialName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AccessKey(key) => key.fmt(f),
            Self::InTenant(name) => name.fmt(f),
            Self::Anywhere(name) => name.fmt(f),
        }
    }
}

/// A credential of the command line.
#[derive(Clone)]
pub(crate) struct Resolved {
    pub key: AccessKeyId,
    /// What the output calls it: the access key if the user gave one, or else its full name.
    pub label: String,
}

/// What to do if a region does not answer. It may have another credential with the same name.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Unanswered {
    Refuse,
    /// Continue without the region, and count it as failed.
    Skip,
    /// Like `Skip`, and ask the regions even if the command line has only access keys.
    AlwaysAsk,
}

/// The credentials of each region that answered.
pub(crate) type Answers = Vec<(RegionName, Vec<Credential>)>;

/// What [`resolve`] has found.
#[derive(Default)]
pub(crate) struct Lookup {
    pub credentials: Vec<Resolved>,
    /// A failure for each name that is unknown or ambiguous.
    pub unresolved: Vec<Failure>,
    /// Empty if no region was asked.
    pub answers: Answers,
    /// Counts the regions that have not answered.
    pub tally: Tally,
    /// Whether one of those regions is down, and has not merely refused the caller.
    pub is_outage: bool,
}

/// Finds the access keys of `names`. Needs no request if all of them are access keys.
pub(crate) async fn resolve(
    names: &[CredentialName],
    unanswered: Unanswered,
    session: &mut Session,
) -> Result<Lookup> {
    let needs_lookup = unanswered == Unanswered::AlwaysAsk
        || names.iter().any(|name| !matches!(name, CredentialName::AccessKey(_)));
    let lookup = if needs_lookup { look_up(names, unanswered, session).await? } else { Lookup::default() };

    let directory = Directory::new(&lookup.answers);
    let find = |name: &CredentialName| match name {
        CredentialName::AccessKey(key) => Ok(Resolved { key: *key, label: key.to_string() }),
        _ => {
            let credential = directory.only(name, session)?;
            let invalid = |why| Failure::local(format!("the region returned an invalid access key: {why}"));
            Ok(Resolved {
                key: credential.access_key_id.parse().map_err(invalid)?,
                label: full_name(credential),
            })
        }
    };
    let (mut credentials, mut unresolved) = (Vec::new(), Vec::new());
    for name in names {
        match find(name) {
            Ok(credential) => credentials.push(credential),
            Err(failure) => unresolved.push(failure),
        }
    }
    Ok(Lookup { credentials, unresolved, ..lookup })
}

/// Reads the credentials that `names` could mean, and resolves none. Drops the regions that fail
/// from the session.
pub(crate) async fn look_up(
    names: &[CredentialName],
    unanswered: Unanswered,
    session: &mut Session,
) -> Result<Lookup> {
    let tenant = only_tenant(names.iter().map(tenant));
    let is_outage = Cell::new(false);
    let note = |failure: &Failure| is_outage.set(is_outage.get() || failure.retryable());
    let list = async |region: Region<'_>| stored(region, tenant).await.inspect_err(note);
    let (answers, tally) = session.read_each(list).await;
    if answers.is_empty() {
        return Err(Cause::Counted(tally).into());
    }

    session.targets.regions.retain(|region| answers.iter().any(|(answered, _)| answered == region));
    if tally.failed == 0 || unanswered != Unanswered::Refuse {
        return Ok(Lookup { answers, tally, is_outage: is_outage.get(), ..Lookup::default() });
    }

    Err(Failure::local("the name could mean another credential in a region that failed")
        .no_effect()
        .advise(format!("Use the access key, or select the other regions: -r {}", session.targets.join(","))))
}

/// The records of some regions under their access keys and under their principals, so that a
/// command with many names does not scan all records for each.
pub(crate) struct Directory<'a>(BTreeMap<&'a str, Vec<&'a Credential>>);

impl<'a> Directory<'a> {
    pub(crate) fn new(answers: &'a Answers) -> Self {
        let mut records = BTreeMap::<&str, Vec<_>>::new();
        for record in answers.iter().flat_map(|(_, records)| records) {
            records.entry(&record.access_key_id).or_default().push(record);
            records.entry(&record.principal).or_default().push(record);
        }
        Self(records)
    }

    /// The one credential that `name` means, as the first region that has it stores it.
    pub(crate) fn only(&self, name: &CredentialName, session: &Session) -> Result<&'a Credential> {
        let entry = match name {
            CredentialName::AccessKey(key) => key.as_str(),
            CredentialName::InTenant(name) => name.principal().as_str(),
            CredentialName::Anywhere(name) => name.as_str(),
        };
        let named = self.0.get(entry).into_iter().flatten().copied().filter(|it| is_named(it, name));

        match Vec::from_iter(by_key(named).into_values()).as_slice() {
            [only] => Ok(only),
            [] => {
                let cause = format!("credential \"{name}\" not found in {}", session.targets.join(", "));
                Err(Failure::local(cause).advise("To list all credentials: `pi credential list`"))
            }
            several => Err(ambiguous(name, several)),
        }
    }
}

fn ambiguous(name: &CredentialName, several: &[&Credential]) -> Failure {
    let line = |it: &&Credential| {
        format!("\n  {}   {}   {}   {}", it.access_key_id, grant(it), roles(it).join(","), login(it))
    };
    let lines: String = several.iter().take(CANDIDATES_MAX).map(line).collect();
    let cause = format!("{} credentials are named \"{name}\"", several.len());
    Failure::local(cause).advise(format!(
        "Use an access key, or TENANT:NAME if the tenants differ. To compare them: `pi credential \
         list`{lines}"
    ))
}

fn is_named(credential: &Credential, name: &CredentialName) -> bool {
    match name {
        CredentialName::AccessKey(key) => credential.access_key_id == key.as_str(),
        CredentialName::Anywhere(name) => credential.principal == name.as_str(),
        CredentialName::InTenant(name) => {
            credential.principal == name.principal().as_str()
                && user(credential).is_some_and(|user| user.tenant == name.tenant().as_str())
        }
    }
}

/// The tenant that a name includes.
pub(crate) fn tenant(name: &CredentialName) -> Option<&TenantId> {
    if let CredentialName::InTenant(name) = name { Some(name.tenant()) } else { None }
}
