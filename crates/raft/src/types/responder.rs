//! Returns the outcome of a proposal to its proposer.
//!
//! `Replica::propose` passes a `Responder` to openraft with each command. Unlike a plain channel,
//! it also owns the resources that must live for as long as openraft works on the entry.

use std::sync::Arc;

use opentelemetry::Context;
use opentelemetry::global::{self, BoxedSpan};
use opentelemetry::trace::{TraceContextExt as _, Tracer as _};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::{Decoded, LogId, TypeConfig};

/// A proposal's share of the limits on pending proposals: their count and their bytes.
pub(crate) type Permits = [OwnedSemaphorePermit; 2];

/// Carries a proposal's outcome to its proposer. openraft drops it when the entry is applied,
/// discarded or refused, so a proposer that times out does not release the permits early.
pub struct Responder<T> {
    sender: oneshot::Sender<T>,
    permits: Permits,
    /// Keeps the decoded command alive. The log entry has only a weak reference to it, through
    /// which the proposer applies the entry without decoding it again.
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
        // Dropping the span "replicate" ends it.
        self.trace = self.trace.take().map(|(request, _replicate)| start_span("apply", request));
    }

    fn on_complete(self, result: T) {
        // Release the permits first, so that they are free for the proposer's next request.
        drop((self.permits, self.trace));
        // Fails if the proposer has already timed out.
        let _ = self.sender.send(result);
    }
}
