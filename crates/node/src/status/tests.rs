//! Checks the code, reason, text and details of the status for each failure.

use std::sync::Arc;
use std::time::Duration;

use pi_auth::jwt;
use pi_health::disk::Full;
use pi_health::plan::Refusal;
use pi_proto::status::{Details, decode};
use pi_runtime::rate::Exceeded;
use pi_types::authorize::{Action, Caller};
use pi_types::{Namespace, Uid};

use super::*;
use crate::sealing;

fn info() -> RequestInfo {
    RequestInfo {
        region: "us-central1".into(),
        tenant: Some("acme".into()),
        request_id: Some("0190163d-8694-739b-aea5-966c26f8ad91".into()),
        secret: Some(("default".parse().unwrap(), "db".parse().unwrap())),
        leader: Some(7),
        ..RequestInfo::default()
    }
}

fn shown(failure: Failure) -> Details {
    decode(&to_status(&failure, &info()))
}

fn full(refuses_deletes: bool) -> Failure {
    let nodes = vec![(1, 130 << 20), (3, 40 << 20)];
    Failure::StorageFull(Arc::new(Full { nodes, voters: 3, floor: 512 << 20, refuses_deletes }))
}

/// (failure, code, reason, parts of the text, certainly not proposed)
type Row = (Failure, Code, &'static str, &'static [&'static str], bool);

fn rejections() -> Vec<Row> {
    let uid = Uid::from_bytes([7; 16]);
    let reject = Failure::Rejected;
    vec![
        (
            reject(Reject::AlreadyExists),
            Code::AlreadyExists,
            reason::SECRET_EXISTS,
            &[
                "secret \"db\" already exists in region us-central1, namespace default",
                "`pi secret update db --from-file=FILE -n default -r us-central1`",
            ],
            false,
        ),
        (
            reject(Reject::NotFound),
            Code::NotFound,
            reason::SECRET_NOT_FOUND,
            &["secret \"db\" not found in region us-central1", "`pi secret list -A -r us-central1`"],
            false,
        ),
        (
            reject(Reject::QuotaExceeded { used: 8, quota: 8 }),
            Code::ResourceExhausted,
            reason::QUOTA_EXCEEDED,
            &[
                "quota reached: tenant acme has 8 of 8 secrets in region us-central1, across all namespaces",
                "`pi secret list -A -r us-central1`",
            ],
            false,
        ),
        (
            reject(Reject::PayloadTooLarge { bytes: 4_097 }),
            Code::InvalidArgument,
            reason::PAYLOAD_TOO_LARGE,
            &["4096 bytes", "has 4097"],
            false,
        ),
        (
            reject(Reject::PreconditionFailed { uid, revision: 9 }),
            Code::Aborted,
            reason::PRECONDITION_FAILED,
            &["07070707-0707", "revision 9", "`pi secret get db -n default -r us-central1 -o yaml`"],
            false,
        ),
        (
            reject(Reject::RequestTooOld { age_ms: 600_001 }),
            Code::InvalidArgument,
            reason::REQUEST_TOO_OLD,
            &["pi-request-id", "10 minutes old", "new id", "refuses changes until"],
            false,
        ),
        (
            reject(Reject::RequestLate { age_ms: 600_001 }),
            Code::InvalidArgument,
            reason::REQUEST_TOO_OLD,
            &["10 minutes old", "Nothing was changed", "Check it against a trusted time source"],
            false,
        ),
        (
            reject(Reject::RequestFromFuture { ahead_ms: 60_001 }),
            Code::InvalidArgument,
            reason::REQUEST_FROM_FUTURE,
            &["60001 ms", "60000 ms", "clock"],
            false,
        ),
        (
            reject(Reject::RequestReused),
            Code::InvalidArgument,
            reason::REQUEST_REUSED,
            &["Nothing was changed", "new UUIDv7"],
            false,
        ),
        (
            reject(Reject::RequestTableFull),
            Code::ResourceExhausted,
            reason::REQUEST_TABLE_FULL,
            &["tenant acme", "65536", "10 minutes", "same request id"],
            false,
        ),
        (
            reject(Reject::Invalid { field: "labels".into(), reason: "no".into() }),
            Code::InvalidArgument,
            reason::INVALID_ARGUMENT,
            &["labels: no"],
            false,
        ),
    ]
}

fn credential_failures() -> Vec<Row> {
    let reject = Failure::Rejected;
    let active = pi_types::SeedId::NONE;
    let again: &[&str] = &["modified concurrently", "Try again"];
    let aborted =
        |reject| (Failure::Rejected(reject), Code::Aborted, reason::PRECONDITION_FAILED, again, false);
    vec![
        (
            jwt::Error::Disabled.into(),
            Code::Unauthenticated,
            reason::UNAUTHENTICATED,
            &["this credential is disabled", "ask an operator"],
            false,
        ),
        (
            reject(Reject::CallerUnknown),
            Code::Unauthenticated,
            reason::UNAUTHENTICATED,
            &["invalid credential", "check the access key and the secret key"],
            false,
        ),
        (
            reject(Reject::CallerDisabled),
            Code::Unauthenticated,
            reason::UNAUTHENTICATED,
            &["this credential is disabled"],
            false,
        ),
        (
            reject(Reject::NotPermitted),
            Code::PermissionDenied,
            reason::PERMISSION_DENIED,
            &["roles in region us-central1 have changed"],
            false,
        ),
        (
            Exceeded { per_s: 2_000, retry_after: Duration::from_millis(7) }.into(),
            Code::ResourceExhausted,
            reason::RATE_LIMITED,
            &["more than 2000 requests per second", "Try again in 7 ms"],
            false,
        ),
        (
            reject(Reject::CredentialExists),
            Code::AlreadyExists,
            reason::CREDENTIAL_EXISTS,
            &["a different public key, principal or permissions", "pi credential list"],
            false,
        ),
        (
            reject(Reject::CredentialWasDeleted),
            Code::AlreadyExists,
            reason::CREDENTIAL_EXISTS,
            &["deleted operator credential", "pi credential create"],
            false,
        ),
        (
            reject(Reject::CredentialNotFound),
            Code::NotFound,
            reason::CREDENTIAL_NOT_FOUND,
            &["no credential with this access key", "pi credential list"],
            false,
        ),
        (
            reject(Reject::CredentialsFull { limit: 100_000 }),
            Code::ResourceExhausted,
            reason::CREDENTIALS_FULL,
            &["the region has reached its limit of 100000 credentials", "pi credential list"],
            false,
        ),
        (
            reject(Reject::TenantCredentialsFull { limit: 64 }),
            Code::ResourceExhausted,
            reason::CREDENTIALS_FULL,
            &["the tenant has reached its limit of 64 credentials", "pi credential list"],
            false,
        ),
        (
            reject(Reject::SeedsFull { limit: 16 }),
            Code::ResourceExhausted,
            reason::QUOTA_EXCEEDED,
            &["limit of 16 encryption seeds", "re-encrypted"],
            false,
        ),
        aborted(Reject::SeedMoved { active }),
        aborted(Reject::SeedInUse { payloads: 1, active: false }),
        aborted(Reject::ResealMissed),
    ]
}

fn all() -> impl Iterator<Item = Row> {
    rejections().into_iter().chain(outcomes()).chain(credential_failures()).chain(other_failures())
}

fn outcomes() -> Vec<Row> {
    vec![
        (
            ProposeError::NotLeader { leader: Some(2) }.into(),
            Code::Unavailable,
            reason::NO_LEADER,
            &["to node 2"],
            true,
        ),
        (
            ProposeError::NotLeader { leader: None }.into(),
            Code::Unavailable,
            reason::NO_LEADER,
            &["has no known leader", "Nothing was changed"],
            true,
        ),
        (
            ProposeError::Overloaded.into(),
            Code::Unavailable,
            reason::OVERLOADED,
            &["Nothing was changed"],
            true,
        ),
        (
            ProposeError::Unknown("x".into()).into(),
            Code::Unavailable,
            reason::OUTCOME_UNKNOWN,
            &["unknown", "pi-request-id 0190163d-8694-739b-aea5-966c26f8ad91", "10 minutes"],
            false,
        ),
        (ProposeError::Stopped.into(), Code::Unavailable, reason::SHUTTING_DOWN, &["shutting down"], true),
        (
            ReadError::NotLeader { leader: Some(3) }.into(),
            Code::Unavailable,
            reason::NO_LEADER,
            &["to node 3"],
            true,
        ),
        (
            ReadError::Timeout.into(),
            Code::Unavailable,
            reason::REGION_UNAVAILABLE,
            &["majority", "STALE"],
            true,
        ),
        (
            ReadError::Overloaded.into(),
            Code::Unavailable,
            reason::OVERLOADED,
            &["too many pending reads", "STALE"],
            true,
        ),
        (ReadError::Stopped.into(), Code::Unavailable, reason::SHUTTING_DOWN, &["shutting down"], true),
        (Failure::Contended, Code::DeadlineExceeded, reason::OVERLOADED, &["Nothing was changed"], true),
        (
            Failure::AuditUnavailable { cause: "disk".into() },
            Code::Unavailable,
            reason::AUDIT_UNAVAILABLE,
            &["region us-central1", "can still list and delete secrets", "notify an operator"],
            false,
        ),
        (
            sealing::Error::Unavailable("the KMS was last well 200 s ago".into()).into(),
            Code::Unavailable,
            reason::SEAL_UNAVAILABLE,
            &["region us-central1", "can still list and delete secrets", "ask an operator"],
            false,
        ),
        (
            Kind::ShuttingDown(()).into(),
            Code::Unavailable,
            reason::SHUTTING_DOWN,
            &["Try another node"],
            true,
        ),
        (
            full(false),
            Code::ResourceExhausted,
            reason::STORAGE_FULL,
            &[
                "region us-central1 refuses changes that need more disk space: 2 of its 3 nodes",
                "less than 512 MiB of free disk space (node 1: 130 MiB, node 3: 40 MiB)",
                "Nothing was changed. Reads and deletes still work",
                "pi cluster status -r us-central1",
            ],
            false,
        ),
        (
            full(true),
            Code::ResourceExhausted,
            reason::STORAGE_FULL,
            &["refuses all changes", "Reads still work"],
            false,
        ),
        (
            Kind::NotBootstrapped(()).into(),
            Code::Unavailable,
            reason::NOT_BOOTSTRAPPED,
            &["not a member of region us-central1", "pi.admin.v1.Admin/Bootstrap"],
            true,
        ),
        (
            Kind::MembersAbsent(problem::Unreached { members: vec!["node 3 at h:1: refused".into()] }).into(),
            Code::Unavailable,
            reason::NOT_BOOTSTRAPPED,
            &["was not formed", "node 3 at h:1: refused", "pi-region serve"],
            true,
        ),
        (
            Kind::AlreadyBootstrapped(()).into(),
            Code::FailedPrecondition,
            reason::ALREADY_BOOTSTRAPPED,
            &["is already formed", "pi cluster status"],
            false,
        ),
        (
            Failure::Status(std::io::Error::other("x")),
            Code::Unavailable,
            reason::REGION_UNAVAILABLE,
            &["Try again"],
            false,
        ),
    ]
}

fn other_failures() -> Vec<Row> {
    let caller = Box::new(Caller::Operator { name: "root".parse().unwrap() });
    let action = Action::AccessSecret;
    vec![
        (
            Failure::NoCredentialForImage {
                image: "127.0.0.1:5000/app".parse().unwrap(),
                namespaces: vec!["prod".parse().unwrap()],
                skipped: Vec::new(),
                secrets: vec!["a".parse().unwrap(), "b".parse().unwrap()],
            },
            Code::NotFound,
            reason::NO_CREDENTIAL_FOR_IMAGE,
            &[
                "none of the requested secrets (a, b) in region us-central1, namespace prod, has a login for 127.0.0.1:5000/app",
                "--docker-server=127.0.0.1:5000 --docker-username=USER -n prod -r us-central1`",
            ],
            false,
        ),
        (
            Failure::NoCredentialForImage {
                image: "alpine".parse().unwrap(),
                namespaces: vec![Namespace::default()],
                skipped: Vec::new(),
                secrets: Vec::new(),
            },
            Code::NotFound,
            reason::NO_CREDENTIAL_FOR_IMAGE,
            &["no secret in region us-central1", "--docker-server=https://index.docker.io/v1/ "],
            false,
        ),
        (
            ProposeError::TooNew { needed: 7, allowed: 6 }.into(),
            Code::FailedPrecondition,
            reason::UPGRADE_NOT_FINAL,
            &["not finalized", "Nothing was changed", "`pi cluster upgrade finalize -r us-central1`"],
            false,
        ),
        (
            Kind::WrongRegion(()).into(),
            Code::InvalidArgument,
            reason::WRONG_REGION,
            &["serves region us-central1", "pi region list"],
            false,
        ),
        (
            Kind::RegionRequired(()).into(),
            Code::InvalidArgument,
            reason::WRONG_REGION,
            &["region: Required value"],
            false,
        ),
        (
            pi_auth::Error::Missing.into(),
            Code::Unauthenticated,
            reason::UNAUTHENTICATED,
            &["authorization: Bearer"],
            false,
        ),
        (
            Failure::Denied { caller, action },
            Code::PermissionDenied,
            reason::PERMISSION_DENIED,
            &["operators cannot access the payload", "`pi config get-contexts`"],
            false,
        ),
        (
            Failure::invalid("name", "Required value"),
            Code::InvalidArgument,
            reason::INVALID_ARGUMENT,
            &["invalid request: name: Required value"],
            false,
        ),
        (
            Kind::WatchTooOld(problem::History { revision: 3, oldest: 5, other_namespaces: false }).into(),
            Code::OutOfRange,
            reason::WATCH_TOO_OLD,
            &["revision 3", "5", "without a resume_token"],
            false,
        ),
        (
            Kind::TenantWatchesFull(reached(64_u64, &info())).into(),
            Code::ResourceExhausted,
            reason::OVERLOADED,
            &["tenant acme has reached its limit of 64 watches"],
            false,
        ),
        (Kind::NodeWatchesFull(9).into(), Code::Unavailable, reason::OVERLOADED, &["9 watches"], true),
        (Kind::SlowWatcher(()).into(), Code::Unavailable, reason::OVERLOADED, &["too slow"], false),
        (
            Kind::WatchDeadline(()).into(),
            Code::DeadlineExceeded,
            reason::REGION_UNAVAILABLE,
            &["resume_token"],
            false,
        ),
        (
            sealing::Error::DoesNotOpen(pi_seal::OpenError::DoesNotOpen).into(),
            Code::DataLoss,
            reason::PAYLOAD_UNREADABLE,
            &["secret \"db\"", "cannot decrypt", "pi secret update db"],
            false,
        ),
        (
            pi_state::Fatal::Corrupt { key: "00".into(), why: "x" }.into(),
            Code::Unavailable,
            reason::REGION_UNAVAILABLE,
            &["Retry"],
            true,
        ),
        (Failure::UnexpectedOutcome, Code::Unavailable, reason::REGION_UNAVAILABLE, &["Retry"], false),
        (
            Refusal::Quorum { voters: 3, fit: 1, unfit: vec![3] }.into(),
            Code::FailedPrecondition,
            reason::QUORUM_AT_RISK,
            &[
                "1 of 3 voters",
                "2 are required",
                "Nothing was changed",
                "`pi cluster replace-node 3 -r us-central1`",
            ],
            false,
        ),
        (
            Refusal::Quorum { voters: 2, fit: 1, unfit: vec![] }.into(),
            Code::FailedPrecondition,
            reason::QUORUM_AT_RISK,
            &["1 of 2 voters", "2 are required", "`pi cluster add-node -r us-central1`"],
            false,
        ),
        (
            Refusal::NotReady("node 4 sleeps".into()).into(),
            Code::FailedPrecondition,
            reason::NODE_NOT_READY,
            &["region us-central1: node 4 sleeps"],
            false,
        ),
    ]
}

#[test]
fn every_failure_has_its_code_reason_and_text() {
    for (failure, code, reason, parts, not_proposed) in all() {
        let name = format!("{failure:?}");
        let details = shown(failure);
        assert_eq!(details.code, code, "{name}");
        assert_eq!(details.reason.as_deref(), Some(reason), "{name}");
        assert_eq!(details.not_proposed, not_proposed, "{name}");
        assert_eq!(details.metadata.get("region").map(String::as_str), Some("us-central1"), "{name}");
        assert_eq!(details.problem.expect(&name).to_string(), details.message);
        for part in parts {
            assert!(details.message.contains(part), "{name}: {} does not contain {part:?}", details.message);
        }
    }
}

#[test]
fn a_late_unknown_outcome_is_deadline_exceeded() {
    let late = RequestInfo { late: Lateness::Late, ..info() };
    let unknown = Failure::Propose(ProposeError::Unknown("x".into()));
    let details = decode(&to_status(&unknown, &late));
    assert_eq!(details.code, Code::DeadlineExceeded);
    assert_eq!(details.metadata["request_id"], "0190163d-8694-739b-aea5-966c26f8ad91");
    assert!(!details.not_proposed, "an unknown outcome is never marked not-proposed");
    let refused = Failure::Propose(ProposeError::NotLeader { leader: None });
    assert_eq!(decode(&to_status(&refused, &late)).code, Code::Unavailable);
}

#[test]
fn a_timeout_before_proposing_is_marked_not_proposed() {
    let late = RequestInfo { late: Lateness::Late, ..info() };
    let details = decode(&to_status(&Failure::Propose(ProposeError::Overloaded), &late));
    assert_eq!((details.code, details.not_proposed), (Code::DeadlineExceeded, true));
    assert!(details.message.contains("the deadline passed"), "{}", details.message);
}

#[test]
fn overload_errors_name_the_leader() {
    for failure in [
        ProposeError::Overloaded.into(),
        ReadError::Overloaded.into(),
        Kind::NodeWatchesFull(9).into(),
        Failure::Contended,
    ] {
        let details = shown(failure);
        assert_eq!(details.reason.as_deref(), Some(reason::OVERLOADED));
        assert_eq!((details.not_proposed, details.leader), (true, Some(7)));
    }
}

#[test]
fn internal_causes_stay_out_of_the_details() {
    for failure in [
        Failure::SealUnavailable { cause: "canary".into() },
        Failure::AuditUnavailable { cause: "canary".into() },
        Failure::Status(std::io::Error::other("canary")),
        ProposeError::Unknown("canary".into()).into(),
        pi_state::Fatal::Corrupt { key: "canary".into(), why: "canary" }.into(),
    ] {
        let details = format!("{:?}", shown(failure));
        assert!(!details.contains("canary"), "{details}");
    }
}

#[test]
fn no_text_names_a_command_that_this_version_lacks() {
    for (failure, ..) in all() {
        let message = shown(failure).message;
        for command in message.split("pi cluster ").skip(1) {
            let known = [
                "add-node",
                "replace-node",
                "remove-node",
                "form",
                "set-quota",
                "status",
                "undrain",
                "upgrade finalize",
            ]
            .iter()
            .any(|known| command.starts_with(known));
            assert!(known, "{message}");
        }
    }
}

#[test]
fn details_carry_the_quota_the_fields_and_the_leader() {
    let details = shown(Failure::Rejected(Reject::QuotaExceeded { used: 9, quota: 8 }));
    assert_eq!(details.quotas[0].subject, "tenant:acme region:us-central1");
    assert_eq!((details.quotas[0].metric.as_str(), details.quotas[0].limit), ("secrets", 8));
    assert_eq!((details.metadata["used"].as_str(), details.metadata["quota"].as_str()), ("9", "8"));

    let details = shown(Failure::Invalid(vec![Violation::new("name", "a"), too_large(4_097)]));
    assert_eq!(details.reason.as_deref(), Some(reason::PAYLOAD_TOO_LARGE), "the specific reason wins");
    let fields: Vec<_> = details.violations.iter().map(|v| v.field.as_str()).collect();
    assert_eq!(fields, ["name", "payload"]);

    let details = shown(ProposeError::NotLeader { leader: Some(2) }.into());
    assert_eq!((details.leader, details.retry_after), (Some(2), Some(Duration::from_millis(200))));
}

#[test]
fn a_full_listener_reports_overload_and_not_proposed() {
    let details = decode(&overloaded("us-central1", 4_096, Some(2)));
    assert_eq!((details.code, details.reason.as_deref()), (Code::Unavailable, Some(reason::OVERLOADED)));
    assert!(details.not_proposed && details.retry_after.is_some());
    assert_eq!(details.leader, Some(2));
    assert!(details.message.contains("4096 concurrent requests"));
}
