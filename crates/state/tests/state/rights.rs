//! Tests what a tenant's credential may do at its command's place in the log: its expiry, its
//! namespaces, and the credentials that it manages.

use std::cell::Cell;

use pi_state::memory::MemoryState;
use pi_state::{
    Cache, Caller, Command, CommandKind, Fatal, NewCredential, NewPod, Outcome, Read, Reject, Txn, Visit,
    query,
};
use pi_types::credential::{AccessKeyId, Grant, PublicKey, RawRestrictions};

use crate::region::{Region, create, pod, put_credential, user};
use crate::support::{EPOCH_MS, access_key, parse};

const EXPIRY_MS: i64 = EPOCH_MS + 1_000;

fn expiring(roles: &str, time_ms: i64) -> Grant {
    let raw = RawRestrictions { expire_time_ms: Some(time_ms), ..Default::default() };
    Grant::for_tenant(parse("acme"), parse(roles), raw).unwrap()
}

/// A region in which credential 1 has this grant.
fn region_with(grant: Grant) -> Region {
    let mut region = Region::new();
    region.run("acme", put_credential(1, grant));
    region
}

/// Applies a command of credential 1 for the tenant `acme`, and returns why it was refused.
fn refusal(region: &mut Region, kind: CommandKind) -> Option<Reject> {
    let command = region.command("acme", kind);
    let command =
        Command { tenant: Some(parse("acme")), caller: Caller::Credential(access_key(1)), ..command };
    if let (Outcome::Rejected(reject), _) = region.apply(&command) { Some(reject) } else { None }
}

fn credential(access_key_id: AccessKeyId, grant: Grant) -> NewCredential {
    NewCredential {
        access_key_id,
        public_key: PublicKey::from_bytes([1; 32]),
        principal: parse("alice"),
        grant,
    }
}

#[test]
fn a_credential_is_refused_from_its_expiry_on() {
    for (ago_ms, is_refused) in [(-1, false), (0, true), (7, true)] {
        let mut region = region_with(expiring("write", EXPIRY_MS));
        region.now_ms = EXPIRY_MS + ago_ms;
        assert_eq!(refusal(&mut region, create(1)), is_refused.then_some(Reject::CallerExpired { ago_ms }));
    }
}

#[test]
fn a_credential_writes_only_in_its_namespaces() {
    let raw = RawRestrictions { namespaces: vec!["dev".to_owned()], ..Default::default() };
    let mut region = region_with(Grant::for_tenant(parse("acme"), parse("write"), raw).unwrap());

    for (namespace, expected) in [("dev", None), ("default", Some(Reject::NotPermitted))] {
        let new = NewPod { namespace: parse(namespace), ..*pod(1) };
        assert_eq!(refusal(&mut region, CommandKind::CreatePod(Box::new(new))), expected);
    }
    assert_eq!(refusal(&mut region, create(1)), Some(Reject::NotPermitted));
}

#[test]
fn of_the_regions_commands_only_a_change_of_a_credential_may_name_a_tenant() {
    let refusal = refusal(&mut region_with(Grant::Operator), CommandKind::SetHistory { enabled: false });
    assert!(matches!(&refusal, Some(Reject::Invalid { field, .. }) if field == "tenant"), "{refusal:?}");
}

/// Counts the reads of credentials.
struct Counting<'a>(&'a MemoryState, Cell<u32>);

impl Read for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Fatal> {
        self.1.update(|reads| reads + u32::from(key.starts_with(b"\x08")));
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), Fatal> {
        self.0.scan(from, to, visit)
    }
}

#[test]
fn callers_that_take_turns_are_read_once_for_all_transactions() {
    let mut region = region_with(user("acme", "write"));
    region.run("acme", put_credential(2, user("acme", "write")));

    let (mut cache, mut reads) = (Cache::default(), Vec::new());
    for (index, caller) in (100..).zip([1, 2, 1, 2]) {
        let command = Command {
            caller: Caller::Credential(access_key(caller)),
            ..region.command("acme", create(index))
        };
        let state = Counting(&region.state, Cell::new(0));
        let mut txn = Txn::begin_with(&state, cache).unwrap();
        txn.apply(index, &command).unwrap();
        let applied = txn.finish().unwrap();

        reads.push(state.1.get());
        region.state.apply_ops(&applied.ops);
        cache = applied.cache;
    }
    assert_eq!(reads, [1, 1, 0, 0]);
}

#[test]
fn a_tenant_creates_credentials_only_within_its_own_rights() {
    // A tenant may register only access keys that are marked with a hash of its name.
    let marked = access_key(2).marked_for(&parse("acme"));
    for (access_key_id, grant, refused_for) in [
        (marked, expiring("pull", EXPIRY_MS), None),
        (marked, expiring("pull", EXPIRY_MS + 1), Some("must not outlive")),
        (marked, user("acme", "pull"), Some("must not outlive")),
        (marked, expiring("pull,write", EXPIRY_MS), Some("cannot grant the role write")),
        (marked, expiring("manage", EXPIRY_MS), Some("only an operator")),
        (marked, user("zeta", "pull"), Some("only for tenant acme")),
        (marked, Grant::Operator, Some("only for tenant acme")),
        (access_key(2), expiring("pull", EXPIRY_MS), Some("not generated for tenant acme")),
    ] {
        let mut region = region_with(expiring("access,manage", EXPIRY_MS));
        match (
            refusal(&mut region, CommandKind::PutCredential(credential(access_key_id, grant))),
            refused_for,
        ) {
            (None, None) => {}
            (Some(Reject::BeyondOwnRights { cause }), Some(part)) if cause.contains(part) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_tenant_revokes_any_of_its_credentials_but_gives_none_more_than_its_own_rights() {
    let mut region = region_with(user("acme", "read,manage"));
    region.run("acme", put_credential(2, user("acme", "admin")));
    region.run("zeta", put_credential(3, user("zeta", "read")));
    let disable = |number, disabled| CommandKind::SetCredentialDisabled {
        access_key_id: access_key(number),
        disabled,
        keep_an_operator: false,
        signed: None,
    };
    let set_roles =
        |roles| CommandKind::SetCredentialRoles { access_key_id: access_key(2), roles: parse(roles) };

    assert_eq!(refusal(&mut region, disable(3, true)), Some(Reject::CredentialNotFound));
    assert_eq!(refusal(&mut region, disable(2, true)), None);
    for beyond in [disable(2, false), set_roles("write")] {
        assert!(matches!(refusal(&mut region, beyond), Some(Reject::BeyondOwnRights { .. })));
    }
    assert_eq!([set_roles("read"), disable(2, false)].map(|kind| refusal(&mut region, kind)), [None, None]);
}

#[test]
fn a_declared_credential_gets_new_restrictions_only_on_request_or_if_they_narrow_it() {
    let stored = credential(access_key(1), expiring("pull", EXPIRY_MS));
    let with_grant = |grant| NewCredential { grant, ..stored.clone() };
    let later = with_grant(expiring("pull", EXPIRY_MS + 1));
    let earlier = with_grant(expiring("pull", EXPIRY_MS - 1));

    // The change comes 5 ms after the creation. `age_ms` is the credential's age afterwards, which
    // new restrictions reset to 0. It is `None` if the change is refused.
    for (new, replace, disabled, age_ms) in [
        (stored.clone(), false, false, Some(5)),
        (with_grant(expiring("read", EXPIRY_MS)), false, true, Some(5)),
        (later.clone(), true, false, Some(0)),
        (later.clone(), false, false, None),
        (later, true, true, None),
        (earlier.clone(), false, false, Some(0)),
        (earlier, false, true, Some(0)),
        (with_grant(expiring("access", EXPIRY_MS - 1)), false, false, None),
        (with_grant(user("zeta", "pull")), true, false, None),
        (NewCredential { principal: parse("bob"), ..stored.clone() }, true, false, None),
        (NewCredential { public_key: PublicKey::NONE, ..stored.clone() }, true, false, None),
    ] {
        let mut region = region_with(stored.grant.clone());
        let access_key_id = stored.access_key_id;
        region.run(
            "acme",
            CommandKind::SetCredentialDisabled {
                access_key_id,
                disabled,
                keep_an_operator: false,
                signed: None,
            },
        );
        region.now_ms += 5;
        let refusal =
            region.refusal("acme", CommandKind::ApplyCredential { credential: new.clone(), replace });
        assert_eq!(refusal, age_ms.is_none().then_some(Reject::CredentialExists), "{new:?}");

        let now = query::credential(&region.state, &access_key_id).unwrap().unwrap();
        let expected = age_ms.map_or((&stored.grant, 5), |age_ms| (&new.grant, age_ms));
        assert_eq!(((&now.grant, region.now_ms - now.created_ms), now.disabled), (expected, disabled));
    }
}

#[test]
fn narrowing_without_replace_and_removing_a_quota_need_format_11() {
    for (format, refusal, tenants) in [(10, Some(Reject::CredentialExists), 2), (11, None, 1)] {
        let mut region = Region::in_format(format);
        let put = CommandKind::PutCredential(credential(access_key(1), expiring("pull", EXPIRY_MS)));
        region.run("acme", put);

        let credential = credential(access_key(1), expiring("pull", EXPIRY_MS - 1));
        assert_eq!(
            region.refusal("acme", CommandKind::ApplyCredential { credential, replace: false }),
            refusal
        );

        region.run("zeta", CommandKind::SetQuota { secrets_max: Some(50), pods_max: None });
        region.run("zeta", CommandKind::SetQuota { secrets_max: Some(8), pods_max: Some(20) });
        assert_eq!(query::tenants(&region.state, None, 9).unwrap().0.len(), tenants);
    }
}
