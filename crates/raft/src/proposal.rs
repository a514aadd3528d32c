//! Encodes a command for the log, and decodes it for the state machine.
//!
//! The proposer decodes the bytes that it encoded, because an undecodable entry would stop every
//! node. Apply reuses that result, so the leader decodes once and applies exactly what followers
//! decode. The proposal's `Responder` owns the decoded command, and the log entry has only a weak
//! reference. So the command is freed when the proposal ends, even if the entry stays in memory.

use std::sync::Arc;

use pi_state::Command;

use crate::codec;
use crate::fatal::chain;
use crate::options::COMMAND_BYTES_MAX;
use crate::types::{Decoded, EncodedCommand};

impl EncodedCommand {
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

#[cfg(test)]
mod tests {
    use pi_state::CommandKind;

    use super::*;
    use crate::tests::command_of;

    /// The codec changes this command on purpose: it decodes with a quota of 0 secrets, because log
    /// formats before 4 encoded that quota as no field. A node never proposes it: the handler
    /// refuses a request that sets neither quota.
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
