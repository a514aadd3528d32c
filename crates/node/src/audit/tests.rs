//! Tests which requests are audited, the content of their records, and a trail that fails.

use std::path::PathBuf;
use std::time::Duration;

use pi_audit::{Options, Origin};
use pi_proto::raft::v1::AuditPosition;
use pi_state::Reject;
use pi_transport::{AuditFilter, AuditSearch};

use super::*;
use crate::failure::RequestInfo;
use crate::status::to_status;

struct Trail {
    dir: tempfile::TempDir,
    recorder: Recorder,
}

impl Trail {
    fn new(names: Names) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let recorder = recorder(dir.path().to_owned(), names);
        Self { dir, recorder }
    }

    /// Stops the trail and returns its records, except those about the trail itself.
    async fn records(self) -> Vec<serde_json::Value> {
        self.recorder.trail().stop().await;
        let segments = pi_audit::files::segments(self.dir.path()).unwrap();
        let text: String = segments.iter().map(|s| std::fs::read_to_string(&s.path).unwrap()).collect();
        let values = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        values.filter(|value| !value["action"].as_str().unwrap().starts_with("audit_")).collect()
    }
}

fn recorder(dir: PathBuf, names: Names) -> Recorder {
    let options = Options { segment_bytes: 256 * 1024, ..Options::new(dir) };
    let origin = Origin { region: "us-central1".into(), node: 1 };
    Recorder::new(Audit::start(options, origin).unwrap(), names, "us-central1", 1)
}

fn tenant() -> Caller {
    Caller::Tenant {
        tenant: "acme".parse().unwrap(),
        name: "ci".parse().unwrap(),
        roles: pi_auth::Roles::ALL,
        namespaces: None,
    }
}

static NO_NOTES: Notes =
    Notes { tenant: None, credential: None, detail: None, shown_key: None, generation: None };

fn context<'a>(action: Action, caller: &'a Caller, info: &'a RequestInfo) -> AuditContext<'a> {
    AuditContext { action, caller: Some(caller), info, notes: &NO_NOTES }
}

fn db() -> RequestInfo {
    RequestInfo {
        secret: Some(("default".parse().unwrap(), "db".parse().unwrap())),
        request_id: Some("0190163d-8694-739b-aea5-966c26f8ad91".to_owned()),
        ..RequestInfo::default()
    }
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

#[tokio::test]
async fn accesses_and_changes_are_audited_but_metadata_reads_are_not() {
    let trail = Trail::new(Names::Clear);
    let (principal, secret) = (tenant(), db());
    for action in Action::ALL.iter().copied() {
        trail.recorder.done(context(action, &principal, &secret), Some(7), soon()).await.unwrap();
    }
    let records = trail.records().await;
    let actions: Vec<_> = records.iter().map(|record| record["action"].as_str().unwrap()).collect();
    assert_eq!(
        actions,
        [
            "create_secret",
            "access_secret",
            "access_image",
            "update_secret",
            "delete_secret",
            "rollback_secret",
            "create_pod",
            "delete_pod",
            "register_node",
            "delete_node",
            "bootstrap",
            "set_quota",
            "list_registry_users",
            "set_history",
            "create_credential",
            "change_credential",
            "delete_credential",
            "rotate_key",
            "change_membership",
            "backup",
            "report_backup"
        ]
    );
    let access = &records[1];
    assert_eq!(access["principal"], "tenant:acme/ci");
    assert_eq!(
        access["resource"],
        serde_json::json!({"tenant": "acme", "namespace": "default", "name": "db"})
    );
    assert_eq!((&access["outcome"], &access["revision"]), (&"OK".into(), &7.into()));
    assert_eq!((&access["region"], &access["node"]), (&"us-central1".into(), &1.into()));
    assert_eq!(access["request_id"], "0190163d-8694-739b-aea5-966c26f8ad91");
}

#[tokio::test]
async fn hashed_names_do_not_appear_in_cleartext() {
    let names = Names::Hashed(pi_audit::NameKey::new([7; 32].into()));
    let expected = names.hashed("acme", "default", "db").unwrap();
    let trail = Trail::new(names);
    let (principal, secret) = (tenant(), db());
    trail.recorder.done(context(Action::AccessSecret, &principal, &secret), Some(7), soon()).await.unwrap();
    let records = trail.records().await;
    assert_eq!(records[0]["resource"], serde_json::json!({"tenant": "acme", "secret": expected}));
}

#[tokio::test]
async fn every_refusal_is_recorded_or_counted_under_its_callers_name() {
    let trail = Trail::new(Names::Clear);
    let (principal, secret) = (tenant(), db());
    let refuse = |action, failure: Failure| {
        let answer = to_status(&failure, &RequestInfo::default());
        trail.recorder.refused(context(action, &principal, &secret), &failure, &answer);
    };
    let denied = |action| Failure::Denied { caller: Box::new(tenant()), action };
    refuse(Action::GetSecret, denied(Action::GetSecret));
    refuse(Action::SetQuota, denied(Action::SetQuota));
    refuse(Action::AccessSecret, Failure::Rejected(Reject::NotFound));
    refuse(Action::GetSecret, Failure::Rejected(Reject::NotFound));
    refuse(Action::CreateSecret, Failure::Rejected(Reject::AlreadyExists));
    refuse(Action::UpdateSecret, Failure::Propose(ProposeError::Unknown("lost".into())));
    refuse(Action::UpdateSecret, Failure::Propose(ProposeError::NotLeader { leader: None }));
    refuse(Action::CreateSecret, Failure::invalid("name", "too long"));
    refuse(Action::AccessSecret, Failure::AuditUnavailable { cause: "full".into() });
    let info = RequestInfo { secret: None, peer: Some([127, 0, 0, 1].into()), ..db() };
    let unknown = AuditContext { caller: None, ..context(Action::AccessSecret, &principal, &info) };
    let failure = Failure::Unauthenticated(pi_auth::Error::Malformed);
    trail.recorder.refused(unknown, &failure, &to_status(&failure, &RequestInfo::default()));
    let (counts, records): (Vec<_>, Vec<_>) =
        trail.records().await.into_iter().partition(|record| record["action"] == "denials_suppressed");
    let outcomes: Vec<_> = records
        .iter()
        .map(|record| (record["action"].as_str().unwrap(), record["outcome"].as_str().unwrap()))
        .collect();
    assert_eq!(
        outcomes,
        [
            ("get_secret", "PERMISSION_DENIED"),
            ("set_quota", "PERMISSION_DENIED"),
            ("access_secret", "SECRET_NOT_FOUND"),
            ("create_secret", "SECRET_EXISTS"),
            ("update_secret", "OUTCOME_UNKNOWN"),
            ("create_secret", "INVALID_ARGUMENT"),
            ("access_secret", "UNAUTHENTICATED"),
        ]
    );
    assert_eq!(
        (&records[6]["principal"], &records[6]["peer"]),
        (&serde_json::Value::Null, &"127.0.0.1".into())
    );
    let counts: Vec<_> = counts.iter().map(|it| (&it["principal"], &it["detail"])).collect();
    let detail = serde_json::json!({ "records": 1, "outcomes": { "AUDIT_UNAVAILABLE": 1 } });
    assert_eq!(counts, [(&"tenant:acme/ci".into(), &detail)]);
}

#[tokio::test]
async fn a_record_has_the_changed_values_or_the_authentication_failure() {
    let trail = Trail::new(Names::Clear);
    let (principal, secret) = (tenant(), db());
    let detail = serde_json::json!({ "change": "disabled", "holder": "alice" });
    let notes = Notes { detail: Some(detail.clone()), ..Notes::default() };
    let set = AuditContext { notes: &notes, ..context(Action::ChangeCredential, &principal, &secret) };
    trail.recorder.done(set, None, soon()).await.unwrap();
    let key: AccessKeyId = "PIAKAAAAAAAAAAAAAAAAAAAA".parse().unwrap();
    let notes = Notes { shown_key: Some(key), ..Notes::default() };
    let unknown =
        AuditContext { caller: None, notes: &notes, ..context(Action::GetSecret, &principal, &secret) };
    let claimed = AuditContext { notes: &NO_NOTES, ..unknown };
    for (context, failure) in [
        (unknown, Failure::Token(pi_auth::jwt::Error::Disabled)),
        (claimed, Failure::Unauthenticated(pi_auth::Error::InsecureRefused)),
    ] {
        trail.recorder.refused(context, &failure, &to_status(&failure, &RequestInfo::default()));
    }
    let records = trail.records().await;
    let details: Vec<_> = records.iter().map(|record| record["detail"].clone()).collect();
    let disabled = serde_json::json!({ "cause": "disabled", "shown_key": key.as_str() });
    assert_eq!(details, [detail, disabled, serde_json::json!({ "cause": "insecure_refused" })]);
}

#[tokio::test]
async fn an_unwritable_trail_refuses_only_accesses() {
    let recorder = recorder(PathBuf::from("/proc/nowhere"), Names::Clear);
    let (principal, secret) = (tenant(), db());
    for action in Action::ALL.iter().copied() {
        let done = recorder.done(context(action, &principal, &secret), Some(7), soon()).await;
        match action {
            Action::AccessSecret | Action::AccessImage => {
                assert!(matches!(done, Err(Failure::AuditUnavailable { .. })))
            }
            _ => assert!(done.is_ok(), "{action:?}"),
        }
    }
}

#[tokio::test]
async fn a_tenants_search_shows_counted_refusals_with_their_outcome_and_number() {
    let trail = Trail::new(Names::Clear);
    let (principal, secret) = (tenant(), db());
    let failure = Failure::AuditUnavailable { cause: "full".into() };
    for _ in 0..3 {
        let answer = to_status(&failure, &RequestInfo::default());
        trail.recorder.refused(context(Action::AccessSecret, &principal, &secret), &failure, &answer);
    }
    trail.recorder.trail().stop().await;

    let tenant = "acme".parse().unwrap();
    let filter =
        AuditFilter { tenant, namespace: None, name: None, credential: None, since_ms: 0, until_ms: None };
    let wanted = AuditSearch { filter, from: AuditPosition::default(), limit: Duration::from_secs(20) };
    let rows = trail.recorder.search(&wanted, &search::KnownSecrets::new(), || false).page.unwrap().rows;

    assert!(rows.iter().all(|row| row.event.as_ref().unwrap().outcome == "AUDIT_UNAVAILABLE"), "{rows:?}");
    assert_eq!(rows.iter().map(|row| row.count).sum::<u64>(), 3);
}
