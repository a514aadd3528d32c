//! The advice that `pi` and a pod's status share.

use crate::Refused;

/// For the status 400 in answer to a login, which ECR gives to a token of another region.
pub const BAD_LOGIN: &str = "Check that the password is complete, and was issued for this registry. An \
    ECR token is valid only in its own AWS region";

/// Follows [`BAD_LOGIN`] if the request was for an image, which may be the cause instead.
pub const OR_BAD_IMAGE: &str =
    ". If the password is right, check the image's name and the registry's policies";

/// A further sentence for the statuses 403 and 429, which a locked account gives to the right
/// password too. Empty for any other status.
pub fn on_lock(code: u16) -> &'static str {
    match code {
        403 | 429 => ". The account may be locked after failed logins, and each attempt can prolong that",
        _ => "",
    }
}

/// For [`Refused::Unasked`] with the status 401 or 403.
pub fn unasked(code: u16) -> &'static str {
    if code == 401 {
        "The registry's answer does not say how to log in: its header WWW-Authenticate must name Basic, or \
         Bearer with a valid URL as its realm. Check the registry's settings, and any proxy in front of it"
    } else {
        "The registry refused the request before it asked for a login. Check that its firewall, and any \
         proxy, allow this machine"
    }
}

/// A further sentence for a test without a tag, if the registry may have refused only the list of
/// tags. A pull-only login at ECR or ACR may not read that list.
pub fn on_tags(refused: &Refused) -> Option<&'static str> {
    matches!(refused, Refused::Status(400..=405 | 501) | Refused::Unasked(400..=405 | 501)).then_some(
        ". Without a tag, the test lists the repository's tags, which can need more rights than a pull. To \
         test a pull, name a tag",
    )
}

/// The message of [`Refused::Unreachable`] for a reader who may see the server's address.
pub fn with_address(why: &str, address: &str) -> String {
    format!("{why} (that server is {address})")
}
