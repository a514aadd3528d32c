//! Checks that `Debug` hides the sensitive fields of messages.

use bytes::Bytes;
use pi_proto::admin::v1::BackupResponse;
use pi_proto::raft::v1::{
    AppendRequest, Command, CreateSecret, Entry, SealedPayload, SnapshotFrame, command, entry, snapshot_frame,
};
use pi_proto::secrets::v1::{AccessImageResponse, AccessResponse, CreateRequest, UpdateRequest};
use pi_proto::{pods::v1 as pods, raft::v1 as raft};
use prost::Message;

const CANARY: &[u8] = b"canary";

fn assert_hidden(message: &impl std::fmt::Debug) {
    for text in [format!("{message:?}"), format!("{message:#?}")] {
        assert!(!text.contains("canary"), "{text}");
        // `Vec<u8>` would print the canary as numbers.
        assert!(!text.contains("99, 97, 110"), "{text}");
        assert!(text.contains("bytes]"), "{text}");
    }
}

#[test]
fn payloads_are_not_printed() {
    assert_hidden(&CreateRequest { payload: CANARY.to_vec(), ..Default::default() });
    assert_hidden(&UpdateRequest { payload: Some(CANARY.to_vec()), ..Default::default() });
    assert_hidden(&AccessResponse { payload: CANARY.to_vec(), ..Default::default() });
    let (username, password) = ("canary".to_owned(), "canary".to_owned());
    assert_hidden(&AccessImageResponse { username, password, ..Default::default() });
    let sealed = SealedPayload { sealed: Bytes::from_static(CANARY), ..Default::default() };
    let create = CreateSecret { payload: Some(sealed), ..Default::default() };
    let command = Command { kind: Some(command::Kind::CreateSecret(create)), ..Default::default() };
    assert_hidden(&command);
    let entry = Entry {
        payload: Some(entry::Payload::Command(command.encode_to_vec().into())),
        ..Default::default()
    };
    assert_hidden(&entry);
    assert_hidden(&AppendRequest { entries: vec![entry.encode_to_vec().into()], ..Default::default() });
    let chunk = snapshot_frame::Chunk { data: Bytes::from_static(CANARY), ..Default::default() };
    assert_hidden(&SnapshotFrame { frame: Some(snapshot_frame::Frame::Chunk(chunk)) });
}

#[test]
fn manifests_seeds_and_relayed_bytes_are_not_printed() {
    assert_hidden(&pods::CreateRequest { manifest: "canary".into(), ..Default::default() });
    assert_hidden(&pods::Pod { manifest: "canary".into(), ..Default::default() });
    assert_hidden(&raft::CreatePod { manifest: "canary".into(), ..Default::default() });
    assert_hidden(&raft::PutSeed { wrapped: CANARY.into(), ..Default::default() });
    let annotations = [("key".to_owned(), CANARY.into())].into();
    assert_hidden(&raft::WrappedSeed { ciphertext: CANARY.into(), annotations, ..Default::default() });
    let headers = vec![raft::RelayHeader { name: "authorization".into(), value: CANARY.into() }];
    assert_hidden(&raft::RelayRequest { headers, body: CANARY.into(), ..Default::default() });
    assert_hidden(&raft::RelayAnswer { body: CANARY.into(), ..Default::default() });
}

#[test]
fn a_backup_is_not_printed() {
    assert_hidden(&BackupResponse { data: CANARY.to_vec(), ..Default::default() });
}
