//! Reads and checks refusals and streams.

use pi_proto::secrets::v1::WatchResponse;
use pi_proto::secrets::v1::watch_response::Kind;
use pi_proto::status::{Details, decode};
use tonic::{Code, Status, Streaming};

use super::PATIENCE;

/// Decodes the error. Panics if the call succeeded.
pub fn refusal<T>(result: Result<T, Status>) -> Details {
    decode(&result.err().expect("a refusal"))
}

/// The reason of the error. Panics if the call succeeded.
pub fn reason<T>(result: Result<T, Status>) -> String {
    refusal(result).reason.expect("a reason")
}

#[track_caller]
pub fn assert_reason(details: &Details, code: Code, reason: &str) {
    assert_eq!((details.code, details.reason.as_deref()), (code, Some(reason)), "{}", details.message);
}

/// Asserts that a call was refused with this code and reason, and returns the details.
#[track_caller]
pub fn assert_refused<T>(result: Result<T, Status>, code: Code, reason: &str) -> Details {
    let details = refusal(result);
    assert_reason(&details, code, reason);
    details
}

/// Asserts that the caller lacks the permission, and returns the details.
#[track_caller]
pub fn assert_forbidden<T>(result: Result<T, Status>) -> Details {
    assert_refused(result, Code::PermissionDenied, "PERMISSION_DENIED")
}

/// Asserts that permission was denied, with `cause` in the message.
#[track_caller]
pub fn assert_denied<T>(result: Result<T, Status>, cause: &str) {
    let refused = refusal(result);
    assert!(refused.code == Code::PermissionDenied && refused.message.contains(cause), "{refused:?}");
}

/// The next message of a watch.
pub async fn next_message<T>(stream: &mut Streaming<T>) -> T {
    let message = tokio::time::timeout(PATIENCE, stream.message()).await.expect("a message in time");
    message.unwrap().expect("the stream stays open")
}

/// Skips a watch's messages until one has this kind.
pub async fn next_of_kind(stream: &mut Streaming<WatchResponse>, kind: Kind) -> WatchResponse {
    loop {
        let message = next_message(stream).await;
        if message.kind() == kind {
            return message;
        }
    }
}

/// Reads a watch to its end, which must be an error.
pub async fn final_status<T>(stream: &mut Streaming<T>) -> Status {
    loop {
        match stream.message().await {
            Ok(message) => assert!(message.is_some(), "the watch ended without an error"),
            Err(status) => return status,
        }
    }
}
