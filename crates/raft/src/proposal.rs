//! Carries a command from its proposer through openraft to apply, and the response back.
//!
//! The proposer decodes the bytes that it encoded, because an undecodable entry would stop every
//! node. Apply reuses that result, so the leader decodes once and applies exactly what followers
//! decode. The [`Responder`] owns the decoded command and the log entry has only a weak reference.
//! So the command is freed with the proposal's permits, even if the entry stays in memory.

use std::fmt;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use opentelemetry::Context;
use opentelemetry::global::{self, BoxedSpan};
use opentelemetry::trace::{TraceContextExt as _, Tracer as _};
use pi_state::Command;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::codec;
use crate::fatal::chain;
use crate::options::COMMAND_BYTES_MAX;
use crate::types::{LogId, TypeConfig};

/// A command in the log. A follower stores it without decoding it.
#[derive(Clone)]
pub struct EncodedCommand {
    /// A `pi.raft.v1.Command`.
    pub(crate) bytes: Bytes,
    decoded: Weak<Decoded>,
}

/// Boxed, because a [`Weak`] keeps the memory of the value that it points to allocated.
pub(crate) struct Decoded(Box<Command>);

impl EncodedCommand {
    /// Wraps bytes from the disk or from a peer.
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes, decoded: Weak::new() }
    }

    /// Encodes a proposal. Fails with the reason if it is too large or does not decode.
    pub(crate) fn checked(command: Command) -> Result<(Self, Arc<Decoded>), String> {
        let bytes = codec::encode_command(command);
        if bytes.len() > COMMAND_BYTES_MAX {
            return Err(format!(
                "the command is too large: {} bytes (limit {COMMAND_BYTES_MAX})",
                bytes.len()
            ));
        }
        let command = codec::decode_command(&bytes).map_err(|error| chain(&error))?;
        let decoded = Arc::new(Decoded(Box::new(command)));
        Ok((Self { bytes, decoded: Arc::downgrade(&decoded) }, decoded))
    }

    /// Passes the command to `visit`. Decodes it unless this node's pending proposal already has.
    pub fn with_decoded<T>(&self, visit: impl FnOnce(&Command) -> T) -> Result<T, codec::Error> {
        match self.decoded.upgrade() {
            Some(decoded) => Ok(visit(&decoded.0)),
            None => Ok(visit(&codec::decode_command(&self.bytes)?)),
        }
    }
}

impl PartialEq for EncodedCommand {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl fmt::Debug for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Never the content: even a sealed payload must not reach a log line.
        write!(f, "EncodedCommand({} bytes)", self.bytes.len())
    }
}

impl fmt::Display for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A proposal's share of the limits on pending proposals: their count and their bytes.
pub(crate) type Permits = [OwnedSemaphorePermit; 2];

/// Carries a proposal's outcome to its proposer. openraft drops it when the entry is applied,
/// discarded or refused, so a proposer that times out does not release the permits early.
pub struct Responder<T> {
    sender: oneshot::Sender<T>,
    permits: Permits,
    _decoded: Arc<Decoded>,
    /// If the request is traced: its context and the open child span, "replicate" and then "apply".
    trace: Option<(Context, BoxedSpan)>,
}

impl<T> Responder<T> {
    pub(crate) fn new(sender: oneshot::Sender<T>, permits: Permits, decoded: Arc<Decoded>) -> Self {
        let is_traced = |request: &Context| request.span().span_context().is_sampled();
        let request = Context::map_current(|request| is_traced(request).then(|| request.clone()));
        let trace = request.map(|request| start_span("replicate", request));
        Self { sender, permits, _decoded: decoded, trace }
    }
}

fn start_span(name: &'static str, request: Context) -> (Context, BoxedSpan) {
    let span = global::tracer("pi-raft").start_with_context(name, &request);
    (request, span)
}

impl<T: Send + 'static> openraft::raft::responder::Responder<TypeConfig, T> for Responder<T> {
    fn on_commit(&mut self, _: LogId) {
        self.trace = self.trace.take().map(|(request, _replicate)| start_span("apply", request));
    }

    fn on_complete(self, result: T) {
        drop((self.permits, self.trace));
        // Fails if the proposer has already timed out.
        let _ = self.sender.send(result);
    }
}

#[cfg(test)]
mod tests {
    use pi_state::CommandKind;

    use super::*;
    use crate::codec::tests::command_of;

    /// The codec changes this command: it decodes with a quota of 0 secrets.
    fn empty_quota() -> Command {
        command_of(CommandKind::SetQuota { secrets_max: None, pods_max: None })
    }

    #[test]
    fn the_leader_reuses_a_decoded_command_equal_to_the_followers() {
        let (proposed, decoded) = EncodedCommand::checked(empty_quota()).unwrap();
        let (leader, follower) = (proposed.clone(), EncodedCommand::new(proposed.bytes));
        let text = |entry: &EncodedCommand| entry.with_decoded(|command| format!("{command:?}")).unwrap();
        assert!(leader.with_decoded(|command| std::ptr::eq(command, &*decoded.0)).unwrap());
        assert_eq!(text(&leader), text(&follower));
        assert_ne!(text(&leader), format!("{:?}", empty_quota()));

        drop(decoded);
        assert!(leader.decoded.upgrade().is_none(), "the entry does not keep the command in memory");
        assert_eq!(text(&leader), text(&follower));
    }

    #[test]
    fn a_command_that_does_not_decode_is_refused() {
        assert!(EncodedCommand::checked(Command { tenant: None, ..empty_quota() }).is_err());
    }
}
