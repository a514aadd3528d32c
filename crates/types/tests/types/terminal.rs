//! Tests escaping for terminals and quoting for shells.

use std::process::Command;

use pi_types::terminal::{escaped, escaped_lines, in_backticks, is_control, shell_word};

#[test]
fn control_characters_become_text() {
    assert_eq!(escaped("\u{1b}[33mé\u{1b}[m\r\n\t"), r"^[[33mé^[[m\r\n\t");
    assert_eq!(escaped("\u{7}\u{7f}\u{9b}\u{202e}\\"), r"\u{7}\u{7f}\u{9b}\u{202e}\");
    assert_eq!(escaped_lines("a\r\n\tb\u{8}"), "a\\r\n\tb\\u{8}");
}

#[test]
fn a_command_is_quoted_with_backticks() {
    assert_eq!(in_backticks("chmod 600 a"), "`chmod 600 a`");
    assert_eq!(in_backticks("chmod 600 'a b'"), "`chmod 600 'a b'`");
}

#[test]
fn a_shell_reads_a_quoted_word_back_unchanged() {
    let words =
        ["", "a-b/c:1=2", "prod (eu)", "it's", "$HOME `id` *", "~", "#", "=ls", "é", "a\n'\\\u{1b}1\u{9b}"];
    let quoted = words.map(shell_word).join(" ");
    assert!(!quoted.contains(is_control) && quoted.starts_with("'' a-b/c:1=2 'prod (eu)' "), "{quoted}");

    let printed = Command::new("bash").args(["-c", &format!("printf '%s|' {quoted}")]).output().unwrap();
    assert_eq!(String::from_utf8(printed.stdout).unwrap(), words.join("|") + "|");
}

#[test]
fn only_the_control_characters_of_a_word_are_written_in_octal() {
    assert_eq!(shell_word("é\n'"), r"$'é\012\''");
}
