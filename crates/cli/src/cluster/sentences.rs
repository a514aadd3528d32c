//! Reads the facts of [`pi_cluster_file::reports`] out of the sentences of `pi-region`.
//!
//! Rolling upgrade from 0.15.0: its `pi-region` has no `--json`, and records no damage.

use pi_cluster_file::phrases::{
    ADDS_RETIRED_KEY, CHANGES_BACKUP_DIR, DAMAGED, GATEWAY_NAME, KEEPS_SEAL_KEY, KEY_NOT_CHECKED,
    NEEDS_RESTART, NOT_STARTED, UNTIL_RESTART,
};
use pi_cluster_file::reports::{Installed, Restored, Survey};

use super::pi_region;
use super::program::Printed;
use crate::failure::{Failure, Result};

pub(super) fn installed(printed: &Printed) -> Installed {
    let of_gateway = format!("{GATEWAY_NAME} {NEEDS_RESTART}");
    Installed {
        node_needs_restart: printed
            .out
            .lines()
            .any(|it| it.contains(NEEDS_RESTART) && !it.contains(&of_gateway)),
        gateway_needs_restart: printed.out.contains(&of_gateway),
        drops_region: printed.err.contains(UNTIL_RESTART),
        keeps_seal_key: KEEPS_SEAL_KEY.iter().any(|phrase| printed.err.contains(phrase)),
        changes_backup_dir: printed.out.contains(CHANGES_BACKUP_DIR),
    }
}

/// Removes the warnings that `install --for-restore` leaves out.
pub(super) fn hide_warnings_of_restore(printed: &mut Printed) {
    let is_shown = |line: &&str| !line.contains(ADDS_RETIRED_KEY) && !line.contains(NOT_STARTED);
    printed.err = printed.err.split_inclusive('\n').filter(is_shown).collect();
}

/// Reads a dry run of `restore`.
pub(super) fn restored(printed: &Printed) -> Result<Restored> {
    if !printed.out.contains("would restore") {
        return Err(Failure::local("the connection has ended without an answer"));
    }
    Ok(Restored {
        key_failure: printed.err.lines().find(|it| it.contains(KEY_NOT_CHECKED)).map(str::to_owned),
    })
}

/// The number of damaged payloads in the warnings of `restore`.
pub(super) fn damaged(printed: &Printed) -> Option<u64> {
    printed.err.split_once(DAMAGED)?.0.split_whitespace().next_back()?.parse().ok()
}

/// Reads a dry run of `recover`. Only after an interrupted recovery does it ask for `--accept-loss`
/// in an error.
pub(super) fn survey(outcome: Result<Printed>) -> Result<Survey> {
    match outcome {
        Err(failure) if failure.to_string().contains("--accept-loss") => {
            Ok(Survey { voters: Vec::new(), is_interrupted: true })
        }
        outcome => pi_region::description(&outcome?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(out: &str, err: &str) -> Printed {
        Printed { out: out.to_owned(), err: err.to_owned() }
    }

    #[test]
    fn only_the_gateways_own_line_shows_that_it_waits_for_a_restart() {
        let parse = |out, err| installed(&printed(out, err));
        assert_eq!(parse("a: gateway: installed, reloaded\n", ""), Installed::default());
        assert_eq!(
            parse("a: gateway: unchanged\na: node 1 of eu needs a restart for x.\n", ""),
            Installed { node_needs_restart: true, ..Installed::default() }
        );
        assert_eq!(
            parse("a: gateway needs a restart for listen.\n", ""),
            Installed { gateway_needs_restart: true, ..Installed::default() }
        );
        assert!(parse("", "warning: it serves eu until its next restart\n").drops_region);
    }

    #[test]
    fn the_number_of_damaged_payloads_is_found_among_other_warnings() {
        let warnings = "Warning: node 3\nWarning: 12 payload(s) are damaged, and do";
        assert_eq!(damaged(&printed("", warnings)), Some(12));
        assert_eq!(damaged(&printed("", "Warning: node 3\n")), None);
    }
}
