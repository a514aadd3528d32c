//! The causes that released servers report only in words. No other file of the client or of `pi`
//! looks into a server's text, and servers must keep these words.

use pi_proto::problem::Kind;
use pi_proto::status::Details;

use crate::Unavailable;
use crate::clock::kind;

/// The text for an unknown credential. All refused logins share one reason code.
const UNKNOWN_KEY: &str = "invalid credential: check the access key and the secret key";

/// Whether the region has no credential with the caller's keys.
pub(crate) fn is_unknown_credential(refusal: &Details) -> bool {
    matches!(kind(refusal), Some(Kind::Unauthenticated(cause)) if cause == UNKNOWN_KEY)
}

/// Whether the gateway's `seeds` setting names servers outside the region, which may itself be up.
pub fn has_wrong_seeds(unavailable: &Unavailable) -> bool {
    unavailable.cause.contains("`seeds`")
}

/// Whether the gateway cannot resolve the names of the region's nodes, which may themselves be up.
pub(crate) fn gateway_lacks_dns(unavailable: &Unavailable) -> bool {
    unavailable.cause.contains("the gateway's name servers")
}

/// Whether a region's warning is about a login in the payload that the caller has sent.
pub fn is_about_a_login(warning: &str) -> bool {
    warning.starts_with("payload.auths[")
}

/// Whether a region's warning reports that a write has removed the expiry date of a login.
pub fn is_about_a_removed_date(warning: &str) -> bool {
    warning.contains("the expiry date of the login for ")
}

/// The registry and the cause in a warning of `docker-credential-pi list` before 0.5.0.
pub fn left_out_registry(warning: &str) -> Option<(String, String)> {
    warning.split_once(" is left out: ").map(|(registry, cause)| (registry.to_owned(), cause.to_owned()))
}

/// Replaces `ACCESS_KEY` with `name` in a region's message about the audience that it expects.
pub(crate) fn with_credential_name(text: &str, name: &str) -> String {
    text.replace("/ACCESS_KEY", &format!("/{name}"))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_cause_for_an_unknown_credential_is_stable() {
        assert_eq!(pi_auth::jwt::Error::UnknownKey.to_string(), super::UNKNOWN_KEY);
    }
}
