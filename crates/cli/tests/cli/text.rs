//! Tests that text from users stays text: on the terminal, and in suggested commands.

use pi_test_support::Exit;
use pi_types::terminal::is_control;

use crate::fake::Fake;
use crate::home::{Home, home_of};

const HOSTILE: &str = "a\u{1b}[2J\r\u{7}\u{7f}\u{9b}\u{202e}z";

#[test]
fn no_output_has_a_control_character() {
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    let annotation = format!("--annotation=note={HOSTILE}\nExpires: never");
    let create = ["secret", "create", "x", "--docker-username=bob", "--docker-password-stdin", &annotation];
    home.pi_stdin(&create, "pw").prints("secret/x created\n");

    let described = home.pi(&["describe", "secret", "x"]).out;
    let expected =
        "Annotations:  note: a^[[2J\\r\\u{7}\\u{7f}\\u{9b}\\u{202e}z\n                Expires: never\n";
    assert!(described.contains(expected), "{described}");

    let yaml = home.pi(&["get", "secret", "x", "-o=yaml"]).out;
    assert!(yaml.contains(r"a\e[2J\r\a\x7F\x9B"), "{yaml}");

    // Programs get the value unchanged.
    home.pi(&["get", "secret", "x", "-o=jsonpath={.metadata.annotations.note}"])
        .prints(&format!("{HOSTILE}\nExpires: never"));

    for args in [
        &["get", "secret", "x", "-o=json"][..],
        &["apply", "-f", HOSTILE],
        &["get", "secrets", "--request-timeout", HOSTILE],
        &["config", "set-context", HOSTILE, "--region=r"],
        &["config", "get-contexts"],
        &["config", "get-contexts", "-o=name"],
        &["config", "delete-context", HOSTILE],
    ] {
        let ran = home.pi(args);
        let all = ran.out + &ran.err;
        assert!(all.contains("202e") && !all.contains(|c| is_control(c) && c != '\n'), "{args:?}: {all:?}");
    }
}

#[test]
fn names_and_paths_in_suggested_commands_are_quoted() {
    let home = Home::new();
    home.pi(&["config", "set-cluster", "c", "--server=127.0.0.1:1", "--insecure-plaintext"]);
    home.pi(&["config", "set-credentials", "u", "--token=insecure:acme"]);
    home.pi(&["config", "set-context", "prod (eu)", "--cluster=c", "--user=u"]);

    home.pi(&["--context=prod (eu)", "secret", "list"])
        .fails(Exit::Usage, "config set-context 'prod (eu)' --region REGION`");
    home.pi(&["config", "set-credentials", "it's me"])
        .fails(Exit::Usage, r"delete-credentials 'it'\''s me'`");
    home.pi(&["apply", "-f", "https://127.0.0.1:1/a&b"])
        .fails(Exit::Usage, "`curl -fsS 'https://127.0.0.1:1/a&b' |");
    // A query can contain a token.
    home.pi(&["apply", "-f", "https://127.0.0.1:1/a?b&c"]).fails(Exit::Usage, "`curl -fsS URL |");
}
