//! The phrases of `pi-region` that `pi cluster` knows. A cluster's machines may have other releases
//! than the operator's, so none of them may change. A new fact belongs in [`crate::reports`].

/// Starts the error for an unexpected argument or an unrecognized subcommand. clap writes it.
pub const USAGE_ERROR: &str = "error: un";
/// Starts the output of a `generate` that has written nothing.
pub const NOTHING_CHANGED: &str = "Nothing changed";

// Rolling upgrade from 0.15.0: its `pi` reads the phrases below, and its `pi-region` has no
// `--json`.

/// From `install`: names a gateway, directly before [`NEEDS_RESTART`].
pub const GATEWAY_NAME: &str = "gateway";
/// From `install`: a setting takes effect only at the server's next start.
pub const NEEDS_RESTART: &str = "needs a restart";
/// From `install`: a gateway still serves a region that has left its file.
pub const UNTIL_RESTART: &str = "until its next restart";
/// From `install`: the node gets a key back that a backup needs.
pub const ADDS_RETIRED_KEY: &str = "the file adds the retired seal key";
/// From `install`: the server stays stopped.
pub const NOT_STARTED: &str = "is disabled, so it was not started";
/// From `restore`: the key file or the KMS is unavailable.
pub const KEY_NOT_CHECKED: &str = "cannot check whether the key opens the backup";
/// From `restore`: follows the number of payloads that do not open.
pub const DAMAGED: &str = "payload(s) are damaged";
/// From `install`: the node still has a seal key that its file lacks, for one of two reasons.
pub const KEEPS_SEAL_KEY: [&str; 2] =
    ["the node stops encrypting with the retired seal key", "the node keeps the seal key"];
/// From `install --dry-run`: the node gets another directory for its backups, or none.
pub const CHANGES_BACKUP_DIR: &str = "would change `backup.dir` from";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_phrases_do_not_change() {
        assert_eq!(USAGE_ERROR, "error: un");
        assert_eq!(NOTHING_CHANGED, "Nothing changed");
        assert_eq!(GATEWAY_NAME, "gateway");
        assert_eq!(NEEDS_RESTART, "needs a restart");
        assert_eq!(UNTIL_RESTART, "until its next restart");
        assert_eq!(ADDS_RETIRED_KEY, "the file adds the retired seal key");
        assert_eq!(NOT_STARTED, "is disabled, so it was not started");
        assert_eq!(KEY_NOT_CHECKED, "cannot check whether the key opens the backup");
        assert_eq!(DAMAGED, "payload(s) are damaged");
        assert_eq!(KEEPS_SEAL_KEY[0], "the node stops encrypting with the retired seal key");
        assert_eq!(KEEPS_SEAL_KEY[1], "the node keeps the seal key");
        assert_eq!(CHANGES_BACKUP_DIR, "would change `backup.dir` from");
    }
}
