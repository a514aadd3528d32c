//! Compares the names of a gateway's certificates, for `generate`, `install` and `deploy`.

use std::collections::BTreeSet;

/// Lists those of the `old` hosts for which a certificate with the `new` names is not valid. `None`
/// if there are none.
pub fn lost<'a>(old: impl IntoIterator<Item = &'a String>, new: &BTreeSet<String>) -> Option<String> {
    let has = |name: &str| new.iter().any(|it| it.eq_ignore_ascii_case(name));
    let has_wildcard =
        |name: &str| name.split_once('.').is_some_and(|(_, domain)| has(&format!("*.{domain}")));

    let lost = old.into_iter().map(String::as_str).filter(|name| !has(name) && !has_wildcard(name));
    Some(Vec::from_iter(lost).join(", ")).filter(|lost| !lost.is_empty())
}
