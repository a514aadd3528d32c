//! Tests two refusals that need care because of retries:
//!
//! - A client's gRPC library retries a change, and that retry is refused. The first attempt may
//!   have succeeded, so the gateway must report an unknown outcome. The exception is a refusal that
//!   *settles* it: one that the first attempt would have got too, such as invalid content.
//! - A node refuses a bootstrap and names the members that it cannot reach. The client must get
//!   that message, so the gateway must not retry at another node.

use pi_proto::problem::{Kind, Problem, Unreached};
use pi_proto::reason;
use pi_proto::secrets::v1::CreateRequest;
use tonic::{Code, Request};

use super::{Part, create, gateway, is, kind, nodes, refused};
use crate::support::get;

/// A request as a gRPC library repeats it.
fn repeated<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("grpc-previous-rpc-attempts", "1".parse().unwrap());
    request
}

#[tokio::test]
async fn a_librarys_retry_of_a_change_has_an_unknown_outcome_unless_its_answer_settles_it() {
    let all = nodes::<1>().await;
    let mut raw = gateway(&all, &[]).await;

    for (code, of_node, expected) in [
        (Code::Unavailable, reason::REGION_UNAVAILABLE, reason::OUTCOME_UNKNOWN),
        (Code::Unavailable, reason::NO_LEADER, reason::OUTCOME_UNKNOWN),
        (Code::Unavailable, reason::NOT_BOOTSTRAPPED, reason::OUTCOME_UNKNOWN),
        (Code::ResourceExhausted, reason::STORAGE_FULL, reason::OUTCOME_UNKNOWN),
        (Code::Unauthenticated, reason::UNAUTHENTICATED, reason::OUTCOME_UNKNOWN),
        (Code::AlreadyExists, reason::SECRET_EXISTS, reason::SECRET_EXISTS),
        (Code::InvalidArgument, reason::INVALID_ARGUMENT, reason::INVALID_ARGUMENT),
    ] {
        all[0].script(vec![refused(code, of_node); 3]);
        let status = raw.create(repeated(create())).await.unwrap_err();
        assert_eq!(kind(&status), is(code, expected), "{of_node}");
        assert_eq!(status.message().contains("refused by the test"), of_node == expected, "{status}");

        // A first attempt and a read keep their refusal.
        assert_eq!(kind(&raw.create(create()).await.unwrap_err()), is(code, of_node));
        assert_eq!(kind(&raw.get(repeated(get())).await.unwrap_err()), is(code, of_node));
    }
    raw.create(repeated(create())).await.unwrap();

    // The gateway itself refuses this one. Another gateway may know the region.
    let elsewhere = CreateRequest { region: "us".to_owned(), ..create() };
    let status = raw.create(repeated(elsewhere)).await.unwrap_err();
    assert_eq!(kind(&status).1.as_deref(), Some(reason::OUTCOME_UNKNOWN));
}

#[tokio::test]
async fn the_refusal_that_names_unreachable_members_is_not_retried() {
    let all = nodes::<3>().await;
    let mut raw = gateway(&all, &[]).await;
    let absent = Kind::MembersAbsent(Unreached { members: vec!["node 3 at h:7102".to_owned()] });
    let refusal = Problem::in_region("eu", absent).into_details().not_proposed(None).build();
    all[0].script([vec![Part::Ended(refusal)]]);

    let status = raw.create(create()).await.unwrap_err();
    assert!(status.message().contains("node 3 at h:7102"), "{status}");
    assert_eq!(all.map(|node| node.seen().len()), [1, 0, 0]);
}
