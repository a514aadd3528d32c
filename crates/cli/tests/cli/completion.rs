//! Tests completion in a real bash on a pseudo-terminal. `habits.rs` tests the names that come from
//! a cluster.

use std::io::Write;

use crate::home::Home;

/// Types `keys` and Tab in bash, and returns the completed line without running it.
fn completed(home: &Home, keys: &str) -> String {
    home.file("bashrc", "PATH=${PI%/*}:$PATH\neval \"$(pi completion bash)\"\n", 0o600);
    let mut bash = home.start_on_terminal("bash --noprofile --rcfile bashrc");

    // Ctrl-A moves the cursor to the start of the line, and Ctrl-E to its end.
    let input = format!("{keys}\t\x01echo >line '\x05'; exit\n");
    let mut keyboard = bash.stdin.take().unwrap();
    keyboard.write_all(input.as_bytes()).unwrap();
    let screen = bash.wait_with_output().unwrap();
    assert!(screen.status.success(), "{screen:?}");
    home.read("line").trim_end().to_owned()
}

#[test]
fn bash_completes_in_and_after_words_with_an_equals_sign_a_colon_or_a_tilde() {
    if pi_test_report::lacks(&["script", "bash"]) {
        return;
    }
    let home = Home::new();
    home.file("other.yaml", "contexts: [{name: staging, context: {cluster: pi, user: bob}}]", 0o600);
    for context in ["production", "eu:test"] {
        let ran = home.run(&format!("config set-context {context} --cluster pi --user alice"));
        assert_eq!(ran.code, pi_test_support::Exit::Success, "{ran:?}");
    }

    for (typed, added) in [
        ("pi --context prod", "uction"),
        ("pi --context=prod", "uction"),
        ("pi --context=\"prod", "uction\""),
        ("pi --context eu:", "test"),
        ("pi --context=eu:t", "est"),
        ("pi --namespace=shop config use-context prod", "uction"),
        ("pi --server 127.0.0.1:7100 config use-context prod", "uction"),
        ("pi --config=other.yaml config use-context sta", "ging"),
        ("pi --config ~/other.yaml --context=", "staging"),
        ("pi --config $HOME/other.yaml --context sta", "ging"),
        ("pi --config ~/oth", "er.yaml"),
    ] {
        assert_eq!(completed(&home, typed), format!("{typed}{added}"));
    }

    // Ctrl-B moves the cursor back, to the end of `sta`.
    let later = " --config=other.yaml";
    let keys = format!("pi --context=sta{later}{}", "\x02".repeat(later.len()));
    assert_eq!(completed(&home, &keys), format!("pi --context=staging{later}"));
}
