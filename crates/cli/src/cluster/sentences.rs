//! Reads the facts of [`pi_cluster_file::reports`] out of the sentences of `pi-region`.
//!
//! Rolling upgrade from 0.15.0: its `pi-region` has no `--json`, and records no damage.

use pi_cluster_file::phrases::{
    ADDS_RETIRED_KEY, CHANGES_BACKUP_DIR, DAMAGED, GATEWAY_NAME, KEEPS_SEAL_KEY, KEY_NOT_CHECKED,
    NEEDS_RESTART, NOT_STARTED, UNTIL_RESTART,
};
use pi_cluster_file::reports::{Installed, Restored, Survey};
use pi_cluster_file::settings::without_login;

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
        node_steps: steps(printed, "node "),
        gateway_steps: steps(printed, GATEWAY_NAME),
    }
}

/// The steps in a dry run's lines "HOST: SERVER would STEP", if SERVER starts with `server`.
fn steps(printed: &Printed, server: &str) -> Vec<String> {
    let out = printed.out.replace(" trusts ", " would trust ");
    let lines = out.lines().filter_map(|line| line.split_once(": ")?.1.split_once(" would "));
    lines.filter(|(name, _)| name.starts_with(server)).map(|(_, step)| step.to_owned()).collect()
}

/// Hides the logins and queries in the issuers' URLs, which `install` has printed whole.
pub(super) fn hide_logins(printed: &mut Printed) {
    let hide = |word: &str| {
        let (url, punctuation) = word.split_at(word.trim_end_matches(['"', ')', '.', ',']).len());
        if url.contains("://") { without_login(url) + punctuation } else { word.to_owned() }
    };
    let in_line = |line: &str| Vec::from_iter(line.split(' ').map(hide)).join(" ") + "\n";
    for text in [&mut printed.out, &mut printed.err] {
        *text = text.lines().map(in_line).collect();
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
/// in an error. It also fails if the node is a majority by itself, and so needs no other voter.
pub(super) fn survey(outcome: Result<Printed>) -> Result<Survey> {
    match outcome {
        Err(failure) if failure.to_string().contains("--accept-loss") => {
            Ok(Survey { voters: Vec::new(), is_interrupted: true })
        }
        Err(failure) if failure.to_string().contains("recovery is not needed") => Ok(Survey::default()),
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
    fn a_dry_run_has_the_steps_of_each_server_and_shows_no_login() {
        let out =
            "a: node 1 of eu would start\na: gateway would write /x\na: gateway: not installed (dry run)\n";
        let mut printed = printed(out, "warning: a: `keys_url` from unset to \"https://token@a/keys\". If\n");
        hide_logins(&mut printed);
        assert_eq!(printed.err, "warning: a: `keys_url` from unset to \"https://***@a/keys\". If\n");

        let Installed { node_steps, gateway_steps, .. } = installed(&printed);
        assert_eq!([node_steps, gateway_steps], [["start"], ["write /x"]]);
    }

    #[test]
    fn the_number_of_damaged_payloads_is_found_among_other_warnings() {
        let warnings = "Warning: node 3\nWarning: 12 payload(s) are damaged, and do";
        assert_eq!(damaged(&printed("", warnings)), Some(12));
        assert_eq!(damaged(&printed("", "Warning: node 3\n")), None);
    }
}
