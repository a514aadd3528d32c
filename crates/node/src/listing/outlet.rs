//! The channel from a watch's task to its watcher, and the checks that end a watch.
//!
//! A watch ends when this node stops leading, its credential is revoked or another watch displaces
//! it at a limit of `watches.rs` (it loses its *permit*), whether it is busy, idle or blocked by a
//! watcher that does not read.

use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pi_proto::problem::Kind;
use pi_raft::ReadError;
use pi_state::Fatal;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::error::Elapsed;
use tokio::time::{self, sleep_until};
use tokio_stream::Stream;
use tonic::Status;

use super::watches::{UNIT_BYTES, WatchPermit};
use crate::core::{Call, Core};
use crate::{Failure, Result};

/// Few, because a watch that is not read keeps them in memory.
const CHANNEL_MESSAGES: usize = 4;
/// How often a watch rechecks leadership and permission.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The maximum age of the last proof of leadership. The health task pauses 500 ms between probes,
/// and a probe takes at most 1.5 s.
const CONFIRMED_WITHIN: Duration = Duration::from_millis(2_000);

/// A response stream: its messages, then the error that ended it, if any.
///
/// The error has its own channel, so a full message buffer cannot drop it. A lost error would make
/// the stream look complete.
pub(crate) struct Messages<A> {
    messages: Arc<Mutex<mpsc::Receiver<A>>>,
    reason: oneshot::Receiver<Status>,
}

impl<A> Messages<A> {
    pub(crate) fn new(capacity: usize) -> (Self, mpsc::Sender<A>, oneshot::Sender<Status>) {
        let (sender, messages) = mpsc::channel(capacity);
        let (end, reason) = oneshot::channel();
        (Self { messages: Arc::new(Mutex::new(messages)), reason }, sender, end)
    }
}

impl<A> Stream for Messages<A> {
    type Item = Result<A, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.messages.lock().poll_recv(context));
        // The producer must send its error before it drops the message sender.
        Poll::Ready(next.map(Ok).or_else(|| self.reason.try_recv().ok().map(Err)))
    }
}

/// Why a watch ends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum End {
    #[error("the watcher disconnected")]
    Disconnected,
    #[error("the watch client is too slow to keep up with events")]
    Slow(#[from] Elapsed),
    #[error(transparent)]
    Fatal(#[from] Fatal),
    #[error(transparent)]
    Failed(#[from] Failure),
}

pub(crate) struct Outlet<A> {
    core: Arc<Core>,
    call: Call,
    permit: WatchPermit,
    sender: mpsc::Sender<A>,
    /// The other end of `sender`, from which an ended watch takes its unsent messages back.
    queued: Weak<Mutex<mpsc::Receiver<A>>>,
    reason: oneshot::Sender<Status>,
    /// On tokio's clock. If the system clock lagged behind it, as in simulation, a watch would spin
    /// between an expired timer and a check that is not due yet.
    next_check: time::Instant,
}

impl<A: Message> Outlet<A> {
    pub(crate) fn new(core: Arc<Core>, call: Call, permit: WatchPermit) -> (Self, Messages<A>) {
        let (messages, sender, reason) = Messages::new(CHANNEL_MESSAGES);
        let next_check = time::Instant::now() + CHECK_EVERY;
        let queued = Arc::downgrade(&messages.messages);
        (Self { core, call, permit, sender, queued, reason, next_check }, messages)
    }

    /// When a progress message is due, counted from now.
    pub(crate) fn next_progress(&self) -> Instant {
        Instant::now() + self.permit.watches.progress_every
    }

    /// Waits until the next check is due. Fails at shutdown, disconnect, the watch's deadline and
    /// the loss of its permit.
    pub(crate) async fn idle(&self) -> Result<(), End> {
        let own_deadline = async {
            match self.call.watch_until {
                Some(until) => sleep_until(until.into()).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = sleep_until(self.next_check) => Ok(()),
            () = self.permit.watches.shutdown.requested() => Err(End::Failed(Kind::ShuttingDown(()).into())),
            failure = self.permit.displaced() => Err(End::Failed(failure)),
            () = self.sender.closed() => Err(End::Disconnected),
            () = own_deadline => Err(End::Failed(Kind::WatchDeadline(()).into())),
        }
    }

    /// Waits for `pause`, as long as the watch may continue.
    pub(crate) async fn pause(&mut self, pause: Duration) -> Result<(), End> {
        let until = time::Instant::now() + pause;
        while let Ok(idle) = time::timeout_at(until, self.idle()).await {
            idle?;
            self.check_if_due()?;
        }
        Ok(())
    }

    /// Checks leadership and permission, at most every [`CHECK_EVERY`]. Every loop of a watch must
    /// call it, because changes may come so fast that no timer fires.
    pub(crate) fn check_if_due(&mut self) -> Result<()> {
        self.permit.check()?;
        let now = time::Instant::now();
        if now < self.next_check {
            return Ok(());
        }
        self.next_check = now + CHECK_EVERY;
        let leader = self.core.replica().leader();
        if leader != Some(self.core.node_id()) {
            return Err(Failure::Read(ReadError::NotLeader { leader }));
        }
        if !self.core.confirmed_within(CONFIRMED_WITHIN) {
            return Err(Failure::Read(ReadError::NotLeader { leader: None }));
        }
        self.core.authorize_again(&self.call)
    }

    /// Sends messages in order. Until it returns, they count against the node's budget for unsent
    /// messages, so the caller must hold no other objects meanwhile.
    pub(crate) async fn send(&mut self, messages: Vec<A>) -> Result<(), End> {
        self.permit.set_unsent(messages.iter().map(Message::encoded_len).sum());
        for message in messages {
            let is_large = message.encoded_len() >= UNIT_BYTES;
            self.until_room_for(1).await?;
            self.sender.try_send(message).map_err(|_| End::Disconnected)?;
            // A large message must not stay in the channel, where the budget would not count it.
            if is_large {
                self.until_room_for(CHANNEL_MESSAGES).await?;
            }
        }
        self.permit.set_unsent(0);
        Ok(())
    }

    /// Waits for room in the channel as long as the watch may continue.
    async fn until_room_for(&mut self, messages: usize) -> Result<(), End> {
        loop {
            self.check_if_due()?;
            tokio::select! {
                room = self.sender.reserve_many(messages) => {
                    return room.map(drop).map_err(|_| End::Disconnected);
                }
                idle = self.idle() => idle?,
            }
        }
    }

    /// Sends the final status, unless the watcher has disconnected.
    pub(crate) fn close(self, ended: Result<(), End>) {
        // The budget will no longer count these messages, and the watcher may never take them.
        if self.permit.has_unsent()
            && let Some(queued) = self.queued.upgrade()
        {
            let mut queued = queued.lock();
            while queued.try_recv().is_ok() {}
        }

        let failure = match ended {
            Ok(()) | Err(End::Disconnected) => return,
            Err(End::Slow(_)) => Kind::SlowWatcher(()).into(),
            Err(End::Fatal(fatal)) => fatal.into(),
            Err(End::Failed(failure)) => failure,
        };
        _ = self.reason.send(self.core.refuse(&self.call, &failure));
    }
}

#[cfg(test)]
mod tests {
    use pi_proto::secrets::v1 as wire;

    use super::*;

    #[tokio::test]
    async fn the_final_error_follows_the_messages_even_if_the_buffer_is_full() {
        use tokio_stream::StreamExt as _;

        let (mut messages, sender, end) = Messages::new(CHANNEL_MESSAGES);
        for revision in 0..CHANNEL_MESSAGES as u64 {
            let message = wire::WatchResponse { revision, ..Default::default() };
            sender.try_send(message).unwrap();
        }
        assert!(sender.try_reserve().is_err(), "the message buffer is full");
        end.send(Status::unavailable("why")).unwrap();
        drop(sender);
        for revision in 0..CHANNEL_MESSAGES as u64 {
            assert_eq!(messages.next().await.unwrap().unwrap().revision, revision);
        }
        assert_eq!(messages.next().await.unwrap().unwrap_err().message(), "why");
        assert!(messages.next().await.is_none());
    }
}
