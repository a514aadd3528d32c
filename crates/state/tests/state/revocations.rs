//! Signed revocations: which ones a region keeps, and when one from another region applies.

use pi_state::query::{self, InventoryBuilder};
use pi_state::{Caller, Command, Outcome, Read as _, Reject};
use pi_types::credential::{CredentialRecord, Grant};

use crate::region::{Region, delete_credential, put_credential, revoke, set_disabled, user};
use crate::support::access_key;

const OPERATOR: u64 = 1;
const MANAGER: u64 = 2;
const KEY: u64 = 3;

fn region() -> Region {
    let mut region = Region::new();
    region.run("acme", put_credential(OPERATOR, Grant::Operator));
    region.run("acme", put_credential(MANAGER, user("acme", "manage")));
    region.run("acme", put_credential(KEY, user("acme", "pull")));
    region
}

fn record(region: &Region, number: u64) -> CredentialRecord {
    query::credential(&region.state, &access_key(number)).unwrap().unwrap()
}

/// Applies a revocation from another region as the leader proposes it, and returns the refusal.
fn carry(region: &mut Region, number: u64, author: u64, time_ms: i64) -> Option<Reject> {
    let tenant = record(region, author).grant.tenant().cloned();
    let command = region.command("acme", revoke(number, author, time_ms, true));
    let command = Command { tenant, caller: Caller::Credential(access_key(author)), ..command };
    if let (Outcome::Rejected(reject), _) = region.apply(&command) { Some(reject) } else { None }
}

/// Whether the credential is disabled, and the time of its revocation if one is in force.
fn status(region: &Region, number: u64) -> (bool, Option<i64>) {
    pi_state::check::check(&region.state).unwrap();
    let (all, _) = query::revocations(&region.state, None, 100).unwrap();
    let listed = all.iter().find(|it| it.access_key_id == access_key(number));
    (record(region, number).disabled, listed.map(|it| it.time_ms))
}

#[test]
fn a_region_keeps_the_latest_revocation_and_reports_it_as_a_change() {
    let mut region = region();
    region.run("acme", set_disabled(KEY, true));
    assert_eq!(status(&region, KEY), (true, None));

    for (time_ms, kept_ms) in [(20, 20), (10, 20), (30, 30)] {
        let command = region.command("acme", revoke(KEY, OPERATOR, time_ms, false));
        let (_, applied) = region.apply(&command);
        assert_eq!(applied.credentials.len(), usize::from(time_ms == kept_ms));
        assert_eq!(status(&region, KEY), (true, Some(kept_ms)));
    }

    region.run("acme", set_disabled(KEY, true));
    assert_eq!(status(&region, KEY), (true, Some(30)));
}

#[test]
fn after_an_enable_only_a_later_carried_revocation_applies() {
    let mut region = region();
    region.run("acme", revoke(KEY, OPERATOR, 20, false));
    region.run("acme", set_disabled(KEY, false));

    for time_ms in [i64::MIN, 19, 20] {
        assert_eq!(carry(&mut region, KEY, OPERATOR, time_ms), None);
        assert_eq!(status(&region, KEY), (false, None));
    }
    assert_eq!(carry(&mut region, KEY, OPERATOR, 21), None);
    assert_eq!(status(&region, KEY), (true, Some(21)));
}

#[test]
fn a_request_disables_even_if_its_revocation_is_too_old_to_keep() {
    let mut region = region();
    region.run("acme", revoke(KEY, OPERATOR, 20, false));
    region.run("acme", set_disabled(KEY, false));

    region.run("acme", revoke(KEY, OPERATOR, 10, false));
    assert_eq!(status(&region, KEY), (true, None));
}

#[test]
fn a_credential_that_is_created_again_ignores_its_old_revocation() {
    let mut region = region();
    region.run("acme", revoke(KEY, OPERATOR, 20, false));
    region.run("acme", revoke(MANAGER, OPERATOR, 10, false));
    region.run("acme", delete_credential(KEY));
    region.run("acme", delete_credential(MANAGER));

    region.run("acme", put_credential(KEY, user("acme", "pull")));
    region.run("acme", put_credential(4, user("other", "pull")));
    for number in [KEY, 4] {
        assert_eq!(carry(&mut region, number, OPERATOR, 20), None);
    }
    assert_eq!([status(&region, KEY), status(&region, 4)], [(false, None), (true, Some(20))]);

    assert_eq!(carry(&mut region, KEY, OPERATOR, 21), None);
    assert_eq!(status(&region, KEY), (true, Some(21)));
}

#[test]
fn a_carried_revocation_ignores_the_clock_and_stores_no_answer() {
    let mut region = region();
    let command = region.command("acme", revoke(KEY, OPERATOR, 1, true));
    region.apply(&command);
    assert!(!query::is_answered(&region.state, &command).unwrap());

    assert_eq!(carry(&mut region, MANAGER, OPERATOR, i64::MAX), None);
    assert_eq!([status(&region, KEY), status(&region, MANAGER)], [(true, Some(1)), (true, Some(i64::MAX))]);
}

#[test]
fn a_carried_revocation_needs_its_authors_rights_and_spares_the_last_operator() {
    let mut region = region();
    region.run("acme", put_credential(4, user("other", "pull")));
    let last = Reject::LastOperator { access_key: access_key(OPERATOR).to_string() };

    for (number, author, refusal) in [
        (MANAGER, KEY, Reject::NotPermitted),
        (4, MANAGER, Reject::CredentialNotFound),
        (OPERATOR, MANAGER, Reject::CredentialNotFound),
        (OPERATOR, OPERATOR, last),
    ] {
        assert_eq!(carry(&mut region, number, author, 1), Some(refusal));
        assert_eq!(status(&region, number), (false, None));
    }

    // A refusal leaves no time, so the same revocation applies once its author may make it.
    region.run("acme", set_disabled(MANAGER, true));
    assert_eq!(carry(&mut region, KEY, MANAGER, 1), Some(Reject::CallerDisabled));
    region.run("acme", set_disabled(MANAGER, false));
    assert_eq!(carry(&mut region, KEY, MANAGER, 1), None);
    assert_eq!(status(&region, KEY), (true, Some(1)));
}

#[test]
fn a_restore_that_enables_an_operator_withdraws_its_revocation() {
    let mut region = region();
    region.run("acme", put_credential(4, Grant::Operator));
    region.run("acme", revoke(OPERATOR, 4, 20, false));

    let mut backup = InventoryBuilder::default();
    let mut add = |key: &[u8], value: &[u8]| {
        backup.add(key, value);
        Ok(std::ops::ControlFlow::Continue(()))
    };
    region.state.scan(&[0x01], &[0x80], &mut add).unwrap();

    let enabled = CredentialRecord { disabled: false, ..record(&region, OPERATOR) };
    region.state.absorb(backup.amend(&[&enabled], &[]).unwrap());
    assert_eq!(carry(&mut region, OPERATOR, 4, 20), None);
    assert_eq!(status(&region, OPERATOR), (false, None));
}
