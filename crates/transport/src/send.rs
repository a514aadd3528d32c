//! Sends a snapshot: a thread reads a view of the state into frames, and a call streams them.
//!
//! At most a few frames are in memory. The reader stops as soon as the call ends, because the
//! call's future owns the other end of the reader's channel.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::StorageError;
use openraft::errors::{StreamingError, Unreachable};
use openraft::network::RPCTypes;
use openraft::raft::SnapshotResponse;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::SnapshotOf;
use pi_proto::raft::v1 as pb;
use pi_proto::raft::v1::snapshot_frame::{Begin, Frame};
use pi_raft::codec::{SnapshotManifest, snapshot_to_proto, vote_from_proto, vote_to_proto};
use pi_raft::store::StateView;
use pi_raft::types::{SnapshotMeta, TypeConfig, Vote};
use pi_raft::{SnapshotSource, Threads};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::error::Elapsed;
use tokio_stream::wrappers::ReceiverStream;

use crate::error::CallError;
use crate::frames::Encoder;
use crate::peer::Peer;

/// Frames read ahead of the network.
const FRAMES_AHEAD: usize = 2;
/// Longest wait for the peer to take one frame. The whole transfer has openraft's deadline.
const STALL_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn snapshot(
    peer: &Peer,
    threads: Threads,
    vote: Vote,
    snapshot: SnapshotOf<TypeConfig, SnapshotSource>,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    let SnapshotSource::Sending(view) = snapshot.snapshot else {
        return Err(
            Unreachable::from_string("cannot send the snapshot: this node has not installed it yet").into()
        );
    };

    let failed = |failure| peer.error(RPCTypes::InstallSnapshot, failure);
    let signature = snapshot.meta.signature();
    let (mut frames, reading) =
        Reader { header: peer.header(), vote, meta: snapshot.meta, view }.start(threads);

    // The first frame needs a pass over the whole state. On a slow disk that takes longer than the
    // peer waits for a frame, so the call begins only afterwards.
    let (body, messages) = mpsc::channel(1);
    if let Some(begin) = frames.recv().await {
        _ = body.try_send(pb::SnapshotFrame { frame: Some(begin) });
    }

    // The call and the frames that feed it must make progress together.
    let lease = peer.lease().map_err(CallError::from)?;
    let mut client = lease.client();
    let mut call = pin!(client.install_snapshot(ReceiverStream::new(messages)));
    let answer = tokio::select! {
        biased;
        // An answer before the last frame is a refusal or a higher vote.
        answer = &mut call => answer,
        forwarded = forward(frames, body) => {
            forwarded.map_err(|_| failed(peer.timed_out(&lease, STALL_MAX)))?;
            // Report a local read error first: the peer would only report an incomplete stream.
            let unfinished = |error| io::Error::other(format!("the task that reads the snapshot did not finish: {error}"));
            if let Err(error) = reading.await.map_err(unfinished).flatten() {
                let cause = TypeConfig::err_from_error(&error);
                return Err(StorageError::read_snapshot(Some(signature), cause).into());
            }
            call.await
        }
    };

    let answer = answer.map_err(|status| failed(peer.failed(&lease, status)))?;
    peer.channels.succeeded(&lease);
    let vote = answer.into_inner().vote.ok_or_else(|| peer.bad_answer("the vote field is missing"))?;
    Ok(SnapshotResponse::new(vote_from_proto(&vote)))
}

/// Moves frames from the reader to the call until either ends, then closes both channels.
async fn forward(
    mut frames: mpsc::Receiver<Frame>,
    body: mpsc::Sender<pb::SnapshotFrame>,
) -> Result<(), Elapsed> {
    while let Some(frame) = frames.recv().await {
        let message = pb::SnapshotFrame { frame: Some(frame) };
        if tokio::time::timeout(STALL_MAX, body.send(message)).await?.is_err() {
            // The call's answer has the reason.
            break;
        }
    }
    Ok(())
}

/// Reads a view into frames.
struct Reader {
    header: pb::Peer,
    vote: Vote,
    meta: SnapshotMeta,
    view: Arc<dyn StateView>,
}

impl Reader {
    fn start(self, threads: Threads) -> (mpsc::Receiver<Frame>, JoinHandle<io::Result<()>>) {
        if let Threads::Inline = threads {
            // On a single thread the reader cannot wait for the call, so it reads everything first.
            let mut all = Vec::new();
            let result = self.read(|frame| {
                all.push(frame);
                Ok(())
            });
            let (sender, frames) = mpsc::channel(all.len().max(1));
            all.into_iter().for_each(|frame| _ = sender.try_send(frame));
            return (frames, tokio::spawn(std::future::ready(result)));
        }
        let (sender, frames) = mpsc::channel(FRAMES_AHEAD);
        let reading = tokio::task::spawn_blocking(move || {
            // A closed channel means that the call has ended, which is not a storage failure.
            let mut closed = false;
            let result = self.read(|frame| {
                closed = sender.blocking_send(frame).is_err();
                if closed { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
            });
            if closed { Ok(()) } else { result }
        });
        (frames, reading)
    }

    /// Sends `End` only if everything was read without error.
    fn read(self, mut send: impl FnMut(Frame) -> io::Result<()>) -> io::Result<()> {
        let Self { header, vote, meta, view } = self;
        let (keys, digest) = view.totals()?;
        if view.meta() != &meta {
            return Err(io::Error::other("the snapshot's content does not match its metadata"));
        }
        let cluster = header.cluster.clone();
        let region = header.region.clone();
        let manifest = SnapshotManifest { cluster, region, meta, snapshot_id: String::new(), keys, digest };
        let meta = Some(snapshot_to_proto(&manifest));
        let begin = Begin { peer: Some(header), vote: Some(vote_to_proto(&vote)), meta };
        let mut encoder = Encoder::new(&begin);
        send(Frame::Begin(begin))?;
        view.visit(&mut |key, value| {
            encoder.pair(key, value).map_err(io::Error::other)?.map_or(Ok(()), &mut send)
        })?;
        let (last, end) = encoder.end();
        last.into_iter().chain([end]).try_for_each(send)
    }
}
