//! `Admin/Backup`: streams the current state to an operator.
//!
//! The leader serves it. Without a leader, any node serves its own state. Writes continue
//! meanwhile. A view of the state stays pinned only as long as the client keeps reading and keeps
//! its permission.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use pi_proto::admin::v1::{BackupRequest, BackupResponse};
use pi_proto::problem::Kind;
use pi_raft::ReadError;
use pi_runtime::time::now_ms;
use pi_state::Header;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use super::file::Confirmation;
use crate::core::{Call, Core};
use crate::listing::Messages;
use crate::operations::Operations;
use crate::validate::Freshness;
use crate::{Failure, Result};

/// The most backup bytes in one message. A slow link must carry one within [`STALL_MAX`].
const PIECE_BYTES_MAX: usize = 64 * 1024;
/// Messages that are buffered for the client.
const PIECES_AHEAD: usize = 16;
/// The stream is aborted if the client reads nothing for this long.
const STALL_MAX: Duration = Duration::from_secs(30);

impl Operations {
    pub(crate) async fn stream_backup(
        &self,
        call: &mut Call,
        _: BackupRequest,
    ) -> Result<Messages<BackupResponse>> {
        let time_ms = now_ms();
        let (view, confirmation) = match self.core.view(call).await {
            // Without a leader, back up this node's own state: a backup is needed most when the
            // region is about to be lost.
            Err(Failure::Read(ReadError::NotLeader { leader: None } | ReadError::Timeout)) => {
                (self.core.view_with(call, Freshness::Stale).await?, Confirmation::Unconfirmed)
            }
            view => (view?, Confirmation::Confirmed),
        };
        let revision = Header::read(&*view)?.revision;
        call.revision = Some(revision);

        // Reading the whole state blocks, so a separate thread feeds the stream.
        let permit = self.backups.enter()?;
        let (pieces, sender, end) = Messages::new(PIECES_AHEAD);
        let backups = Arc::clone(&self.backups);
        let call = call.clone();
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let core = &*backups.core;
            let piece = BackupResponse { data: Vec::new(), revision };
            // Lives until the error is sent, because the stream ends when `sender` is dropped.
            let mut outgoing = Outgoing { core, call: &call, piece, sender, refused: None };
            let Err(error) = backups.write(time_ms, confirmation, &mut outgoing) else { return };

            // If neither the client nor a shutdown stopped the backup, the state is unreadable.
            let failure = match outgoing.refused.take() {
                Some(failure) => failure,
                None if backups.shutdown.is_requested() => Kind::ShuttingDown(()).into(),
                None => {
                    core.fatal().trip(format!("cannot read the node's database for a backup: {error}"));
                    Failure::Status(error)
                }
            };
            _ = end.send(core.refuse(&call, &failure));
        });
        Ok(pieces)
    }
}

/// Cuts the backup into pieces and sends them. Only the first piece has the revision.
struct Outgoing<'a> {
    core: &'a Core,
    call: &'a Call,
    piece: BackupResponse,
    sender: mpsc::Sender<BackupResponse>,
    /// Why sending stopped.
    refused: Option<Failure>,
}

impl Write for Outgoing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(PIECE_BYTES_MAX - self.piece.data.len());
        self.piece.data.extend_from_slice(&bytes[..taken]);
        if self.piece.data.len() == PIECE_BYTES_MAX {
            self.flush()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.piece.data.is_empty() {
            return Ok(());
        }
        let sent = self.core.authorize_again(self.call).and_then(|()| {
            let send = self.sender.send_timeout(std::mem::take(&mut self.piece), STALL_MAX);
            Handle::current().block_on(send).map_err(|_| Kind::BackupAbandoned(()).into())
        });
        sent.map_err(|failure| {
            self.refused = Some(failure);
            io::ErrorKind::BrokenPipe.into()
        })
    }
}
