//! The one rule by which clients choose between two regions' logins for one address.

use crate::secrets::v1::ReplacedLogin;

/// Whether a rotation in a later region has made the first region's login outdated.
///
/// `by_later` is the later region's record of the first region's login, and `by_first` the reverse.
/// A plain update does not count, because regions may differ on purpose. If each region has
/// replaced the other's login, as with two accounts that take turns, the later replacement decides.
pub fn is_rotated_away(by_later: Option<&ReplacedLogin>, by_first: Option<&ReplacedLogin>) -> bool {
    by_later.is_some_and(|rotation| {
        rotation.by_rotation && by_first.is_none_or(|reverse| reverse.time_ms < rotation.time_ms)
    })
}
