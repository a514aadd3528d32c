//! Recognizes the causes that released servers report only in words ([`pi_types::phrases`]).

use pi_proto::problem::Kind;
use pi_proto::status::Details;
use pi_types::phrases::{
    ANY_ACCESS_KEY, CONTACTS_SETTING, DISABLED_CREDENTIAL, GATEWAY_NAME_SERVERS, INVALID_CREDENTIAL,
    LOGINS_PATH, REMOVED_DATE,
};

use crate::clock::kind;
use crate::{Error, Unavailable};

/// Whether the region has no credential with the caller's keys.
pub(crate) fn is_unknown_credential(refusal: &Details) -> bool {
    matches!(kind(refusal), Some(Kind::Unauthenticated(cause)) if cause == INVALID_CREDENTIAL)
}

/// Whether the region has the caller's credential, and has disabled it.
pub fn is_disabled_credential(error: &Error) -> bool {
    let kind = error.details().and_then(kind);
    matches!(kind, Some(Kind::Unauthenticated(cause)) if cause.starts_with(DISABLED_CREDENTIAL))
}

/// Whether the gateway's contacts (the setting `seeds`) name servers outside the region, which may
/// itself be up.
pub fn has_wrong_seeds(unavailable: &Unavailable) -> bool {
    unavailable.cause.contains(CONTACTS_SETTING)
}

/// Whether the gateway cannot resolve the names of the region's nodes, which may themselves be up.
pub(crate) fn gateway_lacks_dns(unavailable: &Unavailable) -> bool {
    unavailable.cause.contains(GATEWAY_NAME_SERVERS)
}

/// Whether a region's warning is about a login in the payload that the caller has sent.
pub fn is_about_a_login(warning: &str) -> bool {
    warning.starts_with(&format!("{LOGINS_PATH}["))
}

/// Whether a region's warning reports that a write has removed the expiry date of a login.
pub fn is_about_a_removed_date(warning: &str) -> bool {
    warning.contains(REMOVED_DATE)
}

/// Replaces `ACCESS_KEY` with `name` in a region's message about the audience that it expects.
pub(crate) fn with_credential_name(text: &str, name: &str) -> String {
    text.replace(&format!("/{ANY_ACCESS_KEY}"), &format!("/{name}"))
}
