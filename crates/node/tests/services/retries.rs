//! Request ids make a retried mutation apply exactly once.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pi_proto::secrets::v1::CreateRequest;
use tonic::Code;
use uuid::{NoContext, Timestamp, Uuid};

use crate::harness::*;

fn id_at(shift_s: i64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let at = now.checked_add_signed(shift_s).unwrap();
    Uuid::new_v7(Timestamp::from_unix(NoContext, at, 0)).to_string()
}

#[tokio::test]
async fn concurrent_and_later_retries_of_a_create_get_the_first_answer() {
    let node = Harness::start().await;
    let id = new_id();
    let create = || async {
        let request = with_id(&id, tenant("acme", create_request("db")));
        node.secrets().create(request).await.unwrap().into_inner()
    };
    let mut answers = futures::future::join_all((0..16).map(|_| create())).await;
    answers.extend([create().await, create().await]);
    assert!(answers.iter().all(|answer| *answer == answers[0]), "the same uid, revision and count");
    assert_eq!(answers[0].quota_used, 1);
    let other = with_id(&new_id(), tenant("acme", create_request("db")));
    assert_eq!(reason(node.secrets().create(other).await), "SECRET_EXISTS");
}

#[tokio::test]
async fn retries_get_their_stored_answers_after_the_secret_is_deleted() {
    let node = Harness::start().await;
    let mut secrets = node.secrets();
    node.create("db").await.unwrap();
    let update_id = new_id();
    let update = || with_id(&update_id, tenant("acme", password_request("db", "new")));
    let updated = secrets.update(update()).await.unwrap().into_inner();
    assert_eq!(secrets.update(update()).await.unwrap().into_inner(), updated, "the stored answer");

    let delete_id = new_id();
    let delete = || with_id(&delete_id, tenant("acme", delete_request("db")));
    let deleted = secrets.delete(delete()).await.unwrap().into_inner();
    assert_eq!(secrets.delete(delete()).await.unwrap().into_inner(), deleted);
    assert_eq!(secrets.update(update()).await.unwrap().into_inner(), updated);
}

#[tokio::test]
async fn refusals_are_stored_and_request_ids_are_per_tenant() {
    let node = Harness::start().await;
    let mut secrets = node.secrets();
    node.create("db").await.unwrap();
    let id = new_id();
    let create = |tenant_name: &str| with_id(&id, tenant(tenant_name, create_request("db")));
    assert_eq!(reason(secrets.create(create("acme")).await), "SECRET_EXISTS");
    secrets.delete(tenant("acme", delete_request("db"))).await.unwrap();
    assert_eq!(reason(secrets.create(create("acme")).await), "SECRET_EXISTS", "the stored answer");
    assert!(secrets.create(create("other")).await.is_ok());
}

#[tokio::test]
async fn malformed_reused_old_and_future_request_ids_are_refused() {
    let node = Harness::start().await;
    let mut secrets = node.secrets();
    let v4 = Uuid::new_v4().to_string();
    for id in ["", "nonsense", v4.as_str(), "0190163d8694739baea5966c26f8ad91"] {
        let refused = secrets.create(with_id(id, tenant("acme", create_request("db")))).await;
        let details = assert_refused(refused, Code::InvalidArgument, "INVALID_ARGUMENT");
        assert_eq!(details.violations[0].field, "pi-request-id", "{id}");
    }
    let id = new_id();
    secrets.create(with_id(&id, tenant("acme", create_request("db")))).await.unwrap();
    let refused = secrets.create(with_id(&id, tenant("acme", create_request("other")))).await;
    assert_refused(refused, Code::InvalidArgument, "REQUEST_REUSED");
    for (shift_s, reason) in [(-601, "REQUEST_TOO_OLD"), (120, "REQUEST_FROM_FUTURE")] {
        let request = with_id(&id_at(shift_s), tenant("acme", create_request("late")));
        assert_refused(secrets.create(request).await, Code::InvalidArgument, reason);
    }
}

#[tokio::test]
async fn a_deadline_that_passed_is_an_error_and_a_malformed_one_is_refused() {
    let node = Harness::start().await;
    let mut request = tenant("acme", create_request("db"));
    request.set_timeout(Duration::from_nanos(1));
    // Either the node or the transport reports the timeout. The call must not succeed.
    assert!(node.secrets().create(request).await.is_err());
    let mut request = tenant("acme", CreateRequest { validate_only: true, ..create_request("db") });
    request.metadata_mut().insert("grpc-timeout", "soon".parse().unwrap());
    let details = refusal(node.secrets().create(request).await);
    assert_eq!(details.violations[0].field, "grpc-timeout");
}

/// The stored answer must not report success for content that was never applied.
#[tokio::test]
async fn an_id_that_was_used_for_other_content_is_refused() {
    let node = Harness::start().await;
    let mut secrets = node.secrets();
    let id = new_id();
    let create = |password: &str, labels: &[(&str, &str)]| {
        let request =
            CreateRequest { payload: payload(password), labels: map(labels), ..create_request("db") };
        with_id(&id, tenant("acme", request))
    };
    let created = secrets.create(create("one", &[])).await.unwrap().into_inner();
    for other in [create("two", &[]), create("longer", &[]), create("one", &[("team", "a")])] {
        assert_eq!(reason(secrets.create(other).await), "REQUEST_REUSED");
    }
    assert_eq!(secrets.create(create("one", &[])).await.unwrap().into_inner(), created);

    let id = new_id();
    let update = |password: &str| with_id(&id, tenant("acme", password_request("db", password)));
    secrets.update(update("new")).await.unwrap();
    assert_eq!(reason(secrets.update(update("old")).await), "REQUEST_REUSED");
    secrets.update(update("new")).await.unwrap();
}
