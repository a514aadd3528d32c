//! Receives a snapshot, with one frame in memory at a time.
//!
//! The pairs are staged apart from the node's state. openraft gets the snapshot only when it is
//! complete and verified, and decides whether to install it.

use std::sync::Arc;
use std::time::Duration;

use openraft::Snapshot;
use pi_proto::raft::v1 as pb;
use pi_proto::raft::v1::snapshot_frame::{Begin, Frame};
use pi_raft::codec::{SnapshotManifest, snapshot_from_proto};
use pi_raft::store::{ReceivedSnapshot, TotalsMismatch};
use pi_raft::types::Vote;
use pi_raft::{SnapshotSource, Threads};
use tokio::sync::Semaphore;
use tonic::{Request, Streaming};

use crate::convert;
use crate::error::Error;
use crate::frames::{self, Decoder};
use crate::identity::Identity;
use crate::local::{CheckRoom, IncomingData, LocalNode};

/// Longest wait for the next frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);

/// Receives and installs a snapshot, holding a permit of `receiving`. Returns this node's vote.
pub(crate) async fn snapshot(
    node: &LocalNode,
    receiving: &Semaphore,
    check_room: &CheckRoom,
    request: Request<Streaming<pb::SnapshotFrame>>,
) -> Result<Vote, Error> {
    let (_, connection, mut stream) = request.into_parts();
    let begin = frames::expect_begin(next_frame(&mut stream).await?)?;
    let from = node.sender(&connection, begin.peer.as_ref())?;
    let vote = convert::leader_vote("snapshot", begin.vote.as_ref(), from)?;
    let manifest = checked_manifest(&node.identity, &begin, &vote)?;
    node.join_group_of(from, begin.peer.as_ref())?;

    // Answer a deposed leader with the higher vote now, so that it does not send a whole state.
    let own_vote = node.metrics(|now| now.vote);
    if own_vote > vote {
        return Ok(own_vote);
    }

    let _permit = receiving.try_acquire().map_err(|_| Error::Busy)?;
    let meta = manifest.meta.clone();
    let received = store_pairs(node, check_room, stream, Decoder::new(&begin), manifest).await?;

    // openraft asserts that a snapshot ahead of the committed position is ahead in index too.
    if let (Some(last), Some(committed)) = (meta.last_log_id, node.metrics(|now| now.local_committed))
        && last > committed
        && last.index <= committed.index
    {
        let reason = "the snapshot conflicts with this node's committed Raft log, so it must come from \
                      another Raft group";
        return Err(Error::malformed("snapshot", reason));
    }

    let snapshot = Snapshot { meta, snapshot: SnapshotSource::Received(received) };
    Ok(node.raft.install_full_snapshot(vote, snapshot).await?.vote)
}

fn checked_manifest(identity: &Identity, begin: &Begin, vote: &Vote) -> Result<SnapshotManifest, Error> {
    let malformed = |reason| Error::malformed("snapshot manifest", reason);
    let manifest =
        snapshot_from_proto(begin.meta.as_ref().ok_or_else(|| malformed("the manifest is missing"))?)?;
    if manifest.cluster != identity.cluster.as_str() || manifest.region != identity.region.as_str() {
        return Err(Error::WrongPeer("the snapshot was taken in another cluster or region".to_owned()));
    }
    // openraft asserts the next two conditions, and a peer's mistake must not stop this node.
    let last = manifest
        .meta
        .last_log_id
        .ok_or_else(|| malformed("the snapshot does not specify its last Raft log entry"))?;
    if *last.leader_id > vote.leader_id.term {
        return Err(malformed("the snapshot's Raft term must not exceed the leader's term"));
    }
    Ok(manifest)
}

/// Makes the rest of the stream durable. After an error, dropping the receiver removes the pairs.
async fn store_pairs(
    node: &LocalNode,
    check_room: &CheckRoom,
    mut stream: Streaming<pb::SnapshotFrame>,
    mut decoder: Decoder,
    SnapshotManifest { meta, keys, digest, .. }: SnapshotManifest,
) -> Result<ReceivedSnapshot, Error> {
    let store = Arc::clone(&node.store);
    let receiver = blocking(node.threads, move || store.receive()).await?;
    let mut receiver = receiver.map_err(Error::storage("preparing to receive a snapshot"))?;

    // Disk space is checked for each frame, because a snapshot can be large.
    while let Some(frame) = next_frame(&mut stream).await? {
        check_room(IncomingData::Snapshot)?;
        let put = move || match decoder.frame(frame, &mut |key, value| receiver.put(key, value)) {
            Ok(_) => Ok((decoder, receiver)),
            Err(frames::Error::Put(source)) => Err(Error::Storage { doing: "receiving a snapshot", source }),
            Err(invalid) => Err(invalid.into()),
        };
        (decoder, receiver) = blocking(node.threads, put).await??;
    }

    let complete = decoder.finish();
    tracing::debug!(complete = complete.is_ok(), "snapshot stream ended");
    complete?;

    let received = blocking(node.threads, move || receiver.finish(meta, keys, digest)).await?;
    received.map_err(|source| match TotalsMismatch::of(&source) {
        // The sender's mistake, which must not stop this node.
        Some(mismatch) => Error::malformed("snapshot", mismatch.to_string()),
        None => Error::Storage { doing: "completing a received snapshot", source },
    })
}

/// `None` at the end of the stream.
async fn next_frame(stream: &mut Streaming<pb::SnapshotFrame>) -> Result<Option<Frame>, Error> {
    match tokio::time::timeout(FRAME_TIMEOUT, stream.message()).await {
        Ok(Ok(Some(pb::SnapshotFrame { frame: Some(frame) }))) => Ok(Some(frame)),
        Ok(Ok(Some(_))) => Err(Error::malformed("snapshot stream", "a frame is empty")),
        Ok(Ok(None)) => Ok(None),
        Ok(Err(status)) => Err(Error::from_stream("snapshot stream", &status)),
        Err(_) => Err(Error::Stalled(FRAME_TIMEOUT)),
    }
}

async fn blocking<T: Send + 'static>(
    threads: Threads,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    threads.blocking(move || Ok(work())).await.map_err(Error::storage("receiving a snapshot"))
}
