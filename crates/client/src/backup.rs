//! Receives a backup. It is never retried: a second attempt would be a backup of another moment.

use std::time::Duration;

use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::{BackupRequest, BackupResponse};
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::attempt::{Attempts, Failed, Operation};
use crate::{ANSWER_BYTES_MAX, CallOptions, Client, Error};

/// The longest wait between two messages of the backup stream.
const STALL_MAX: Duration = Duration::from_secs(60);
const OPERATION: Operation = Operation::Read("back up region");

/// See [`Client::backup`].
#[derive(Debug)]
pub struct Backup {
    client: Client,
    region: String,
    started: Instant,
    stream: Streaming<BackupResponse>,
}

impl Client {
    /// Operators: a region's backup file, in pieces. The deadline bounds the wait for the first.
    pub async fn backup(&self, mut request: BackupRequest, options: CallOptions) -> Result<Backup, Error> {
        let region = self.fill_region(&mut request.region, &options)?;
        let audience = self.audience(&region)?;
        let mut attempts = Attempts::new(OPERATION, region.clone());
        let deadline = attempts.started + self.deadline(&options);
        let holder = match self.with_issued_token(audience.as_ref(), deadline).await {
            Ok(holder) => holder,
            Err(failure) => return Err(self.without_token(attempts, failure)),
        };

        let send = |channel| {
            let request = holder.prepare(request.clone(), audience.as_ref());
            let mut admin = AdminClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
            async move { admin.backup(request).await }
        };
        match self.attempt(&mut attempts, audience.as_ref(), deadline, send).await {
            Ok((stream, _)) => Ok(Backup { client: self.clone(), region, started: attempts.started, stream }),
            Err(failed) => Err(error(self, attempts, failed)),
        }
    }
}

impl Backup {
    /// The next piece, or `None` when the backup is complete. After an error, discard all pieces.
    pub async fn next(&mut self) -> Result<Option<BackupResponse>, Error> {
        let next = tokio::time::timeout(STALL_MAX, self.stream.message()).await;
        let next = next.unwrap_or_else(|_| {
            Err(Status::unavailable("timed out: no backup data received for one minute"))
        });
        next.map_err(|status| {
            let failed = self.client.classify(&status, None).map_or_else(Failed::Refused, Failed::Undecided);
            let mut attempts = Attempts::new(OPERATION, self.region.clone());
            (attempts.started, attempts.count) = (self.started, 1);
            error(&self.client, attempts, failed)
        })
    }
}

fn error(client: &Client, mut attempts: Attempts, failed: Failed) -> Error {
    match failed {
        Failed::Refused(refusal) => Error::Refused(refusal),
        Failed::Undecided(failure) => {
            attempts.record(failure);
            attempts.unavailable(client).into()
        }
    }
}
