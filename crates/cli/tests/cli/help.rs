//! What `pi` prints about itself: the help, the completions and the reference page. Also tests the
//! global options that the help pages omit.

use std::path::Path;

use pi_test_support::Exit;

use crate::home::Home;

#[test]
fn every_way_to_ask_for_help_shows_the_same_page() {
    let home = Home::new();
    let page = home.pi(&["secret", "update", "--help"]).out;
    assert!(page.contains("Examples:") && !page.contains("--request-timeout"), "{page}");

    home.pi(&["secret", "update", "-h"]).prints(&page);
    home.pi(&["help", "secret", "update"]).prints(&page);
    home.pi(&["-r", "eu", "secret", "update", "--merge", "--help"]).prints(&page);

    // A missing subcommand is a usage error that shows the page.
    home.pi(&[]).fails(Exit::Usage, &home.pi(&["--help"]).out);
    home.pi(&["secret"]).fails(Exit::Usage, &home.pi(&["secret", "--help"]).out);
}

#[test]
fn global_options_work_in_every_position() {
    let home = Home::new();
    let command = ["pod", "create", "web", "--image=nginx", "--dry-run=client", "--output=yaml"];

    for position in 0..=command.len() {
        let (before, after) = command.split_at(position);
        let ran = home.pi(&[before, &["-n", "prod"], after].concat());
        assert!(ran.code == Exit::Success && ran.out.contains("namespace: prod"), "{position}: {ran:?}");
    }
}

#[test]
fn shell_completion_offers_the_global_options() {
    let home = Home::new().var("PI_COMPLETE", "fish");
    let ran = home.pi(&["--", "pi", "secret", "list", "--"]);

    for option in ["--region", "--namespace", "--request-timeout", "--selector"] {
        assert!(ran.out.lines().any(|line| line.starts_with(option)), "{option}: {ran:?}");
    }
}

#[test]
fn completion_and_version_print_to_stdout() {
    let home = Home::new();
    home.pi(&["version"]).prints(concat!("pi ", env!("CARGO_PKG_VERSION"), "\n"));
    for shell in ["bash", "zsh", "fish"] {
        let ran = home.pi(&["completion", shell]);
        assert!(ran.code == Exit::Success && ran.out.contains("COMPLETE="), "{shell}: {ran:?}");
    }
}

#[test]
fn the_reference_page_is_up_to_date() {
    let path = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"))
        .join("../../docs/reference/cli.md");
    let page = std::fs::read_to_string(&path).unwrap_or_default();
    let expected = Home::new().pi(&["internal-docs"]).out;
    assert!(page == expected, "refresh it: pi internal-docs > docs/reference/cli.md");
}
