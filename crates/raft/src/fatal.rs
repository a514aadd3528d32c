//! The signal that this node must stop: tripped once, never reset.
//!
//! A storage error is never retried (a failed fsync may have dropped the pages it reports) and never survived: whoever
//! meets one trips this signal, and the process ends with a non-zero exit code. Ending it is left to the binary, which
//! waits on [`crate::Replica::fatal`].

use std::sync::Arc;
use std::{fmt, io};

use tokio::sync::watch;

/// Why the node must stop; cheap to clone, all clones are one signal.
#[derive(Clone, Debug, Default)]
pub struct FatalSignal {
    reason: watch::Sender<Option<Arc<str>>>,
}

impl FatalSignal {
    /// Trips the signal. The first reason stays.
    pub fn trip(&self, reason: impl fmt::Display) {
        let first = self.reason.send_if_modified(|current| {
            let first = current.is_none();
            current.get_or_insert_with(|| reason.to_string().into());
            first
        });
        if first {
            tracing::error!(%reason, "this node must stop");
        }
    }

    /// The reason, when tripped.
    pub fn tripped(&self) -> Option<Arc<str>> {
        self.reason.borrow().clone()
    }

    /// Trips the signal if `result`, the outcome of `action`, is an error.
    pub(crate) fn on_error<T>(&self, action: &str, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| self.trip(format!("could not {action}: {}", chain(error))))
    }

    /// Waits until tripped.
    pub async fn wait(&self) -> Arc<str> {
        // `self` holds a sender, so the channel cannot close.
        let _ = self.reason.subscribe().wait_for(Option::is_some).await;
        self.tripped().expect("the signal is never reset")
    }
}

/// An error and everything it came from, on one line, for a log line or a stop reason.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
