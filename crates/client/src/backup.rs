//! Receives a backup. It is never retried: a second attempt would be a backup of another moment.

use std::time::Duration;

use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::{BackupRequest, BackupResponse};
use tonic::{Status, Streaming};

use crate::attempt::{Attempts, Operation};
use crate::{ANSWER_BYTES_MAX, CallOptions, Client, Error, Unavailable};

/// The longest wait between two pieces.
const STALL_MAX: Duration = Duration::from_secs(60);

/// See [`Client::backup`].
#[derive(Debug)]
pub struct Backup {
    client: Client,
    attempt: Attempts,
    stream: Streaming<BackupResponse>,
}

impl Client {
    /// Operators: a region's backup file, in pieces. The deadline bounds the wait for the first.
    pub async fn backup(&self, mut request: BackupRequest, options: CallOptions) -> Result<Backup, Error> {
        let region = self.fill_region(&mut request.region, &options)?;
        let request = self.prepare(request, self.audience(&region)?.as_ref());
        let attempt = Attempts::new(Operation::Read("back up region"), region);
        let mut admin = AdminClient::new(self.next_channel().1).max_decoding_message_size(ANSWER_BYTES_MAX);
        let answer = tokio::time::timeout(self.deadline(&options), admin.backup(request)).await;
        match answer.unwrap_or_else(|_| Err(Status::unavailable("no answer"))) {
            Ok(answer) => Ok(Backup { client: self.clone(), attempt, stream: answer.into_inner() }),
            Err(status) => Err(failed(self, &attempt, &status)),
        }
    }
}

impl Backup {
    /// The next piece, or `None` when the backup is complete. After an error, discard all pieces.
    pub async fn next(&mut self) -> Result<Option<BackupResponse>, Error> {
        let next = tokio::time::timeout(STALL_MAX, self.stream.message()).await;
        let next = next.unwrap_or_else(|_| Err(Status::unavailable("nothing came for a minute")));
        next.map_err(|status| failed(&self.client, &self.attempt, &status))
    }
}

fn failed(client: &Client, attempt: &Attempts, status: &Status) -> Error {
    client.classify(status).map_or_else(Error::Refused, |last| {
        // Only one endpoint was tried, so the others are not reported as unreached.
        let permanent = last.tls_refused;
        Unavailable { attempts: 1, unreached: None, permanent, ..attempt.unavailable(client, last) }.into()
    })
}
