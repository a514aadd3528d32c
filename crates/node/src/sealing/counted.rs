//! Wraps a KMS to count and time its calls, so that monitoring shows a slow KMS before it fails.

use std::sync::Arc;

use pi_net::monitor::count::Requests;
use pi_seal::kms::{Error, Kms, Status, Wrapped};
use pi_seal::{Seed, WrappedSeed};
use tonic::Code;

/// The values of the metric label `operation`.
pub(crate) const OPERATIONS: [&str; 3] = [STATUS, WRAP, UNWRAP];
const STATUS: &str = "status";
const WRAP: &str = "wrap";
const UNWRAP: &str = "unwrap";

pub(crate) struct Counted {
    pub kms: Arc<dyn Kms>,
    pub requests: Arc<Requests>,
}

impl Counted {
    async fn count<T>(
        &self,
        operation: &str,
        answer: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let running = self.requests.begin(operation);
        let answer = answer.await;
        running.end(answer.as_ref().map_or_else(code, |_| Code::Ok));
        answer
    }
}

/// A KMS may be a key file without gRPC codes, so this only tells retryable errors from others.
fn code(error: &Error) -> Code {
    match error {
        Error::Unavailable { .. } | Error::Unhealthy { .. } => Code::Unavailable,
        _ => Code::FailedPrecondition,
    }
}

#[tonic::async_trait]
impl Kms for Counted {
    fn name(&self) -> &'static str {
        self.kms.name()
    }

    async fn status(&self) -> Result<Status, Error> {
        self.count(STATUS, self.kms.status()).await
    }

    fn loaded_keys(&self) -> Vec<String> {
        self.kms.loaded_keys()
    }

    async fn wrap(&self, seed: &Seed) -> Result<Wrapped, Error> {
        self.count(WRAP, self.kms.wrap(seed)).await
    }

    async fn unwrap(&self, wrapped: &WrappedSeed) -> Result<Seed, Error> {
        self.count(UNWRAP, self.kms.unwrap(wrapped)).await
    }
}
