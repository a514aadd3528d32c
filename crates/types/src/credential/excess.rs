//! Compares two grants, to find out whether a change only takes rights away.
//!
//! The state machine applies this rule, so another answer for existing grants needs a new log
//! format.

use super::{Grant, Restrictions, Role, Scope};

/// Names the first right that `wanted` has and `stored` lacks. `None` means that `wanted` is equal
/// or narrower.
pub fn excess(wanted: &Grant, stored: &Grant) -> Option<&'static str> {
    if wanted.tenant().is_none() || stored.tenant().is_none() {
        return (wanted != stored).then_some("other rights");
    }

    let is_added = |role: Role| wanted.roles().contains(role) && !stored.roles().allow(role);
    let expiry = |grant: &Grant| grant.expire_time_ms().unwrap_or(i64::MAX);
    let is_in_scope = match [wanted, stored].map(|grant| grant.restrictions().map(Restrictions::scope)) {
        [_, None | Some(Scope::All)] => true,
        [Some(Scope::Only(some)), Some(Scope::Only(all))] => {
            some.as_slice().iter().all(|it| all.contains(it))
        }
        [wanted, stored] => wanted == stored,
    };

    // A further claim only narrows who can log in.
    let has_all_claims = match (wanted.binding(), stored.binding()) {
        (Some(wanted), Some(stored)) => {
            let is_required = |(name, value)| wanted.claims().get(name) == Some(value);
            wanted.issuer() == stored.issuer() && stored.claims().iter().all(is_required)
        }
        (wanted, stored) => wanted == stored,
    };

    let differences = [
        (wanted.tenant() != stored.tenant(), "another tenant"),
        (Role::ALL.into_iter().any(is_added), "more roles"),
        (!is_in_scope, "more namespaces"),
        (expiry(wanted) > expiry(stored), "a later expiry"),
        (!has_all_claims, "another issuer or other claims"),
    ];
    differences.into_iter().find_map(|(differs, name)| differs.then_some(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credential::RawRestrictions;

    #[test]
    fn dropping_a_restriction_exceeds_the_record() {
        let grant = |raw| Grant::for_tenant("acme".parse().unwrap(), "pull".parse().unwrap(), raw).unwrap();
        let claims = [("sub".to_owned(), "job".to_owned())].into();
        let open = RawRestrictions { issuer: Some("ci".to_owned()), claims, ..RawRestrictions::default() };
        let mut on_main = open.clone();
        on_main.claims.insert("ref".to_owned(), "main".to_owned());

        for (stored, difference) in [
            (RawRestrictions { namespaces: vec!["dev".to_owned()], ..open.clone() }, "more namespaces"),
            (RawRestrictions { namespace_from_token: true, ..open.clone() }, "more namespaces"),
            (RawRestrictions { expire_time_ms: Some(1_000), ..open.clone() }, "a later expiry"),
            (on_main, "another issuer or other claims"),
        ] {
            let stored = grant(stored);
            assert_eq!(excess(&grant(open.clone()), &stored), Some(difference));
            assert_eq!(excess(&stored, &stored), None);
            assert_eq!(excess(&stored, &grant(open.clone())), None);
        }
    }
}
