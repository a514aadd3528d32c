//! Tests `pi` on a pseudo-terminal provided by util-linux's `script`.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::Command;
use std::time::Duration;

use pi_test_support::Exit;

use crate::fake::Fake;
use crate::home::{Home, home_of};

#[test]
fn password_stdin_on_a_terminal_prompts_and_does_not_echo() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    let line = "tty; \"$PI\" secret create typed -r us-central1 --insecure-plaintext \
                --docker-server=127.0.0.1:5000 --docker-username=bob --docker-password-stdin";
    let mut script = home.start_on_terminal(line);
    let mut output = BufReader::new(script.stdout.take().unwrap());
    let mut terminal = String::new();
    output.read_line(&mut terminal).unwrap();
    let echo_is_off = (0..1_000).any(|_| {
        std::thread::sleep(Duration::from_millis(30));
        let modes = Command::new("stty").args(["-a", "-F", terminal.trim()]).output().unwrap().stdout;
        String::from_utf8_lossy(&modes).split_whitespace().any(|mode| mode == "-echo")
    });
    script.stdin.take().unwrap().write_all(b"canary\n").unwrap();
    let mut screen = String::new();
    output.read_to_string(&mut screen).unwrap();
    assert!(script.wait().unwrap().success() && echo_is_off, "{screen}");
    assert!(
        screen.contains("Password for bob at 127.0.0.1:5000: ") && !screen.contains("canary"),
        "{screen}"
    );
    assert!(home.pi(&["secret", "get", "typed", "--reveal"]).out.contains(r#""password":"canary""#));
}

#[test]
fn the_prompt_of_an_update_names_the_secrets_registry() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    crate::home::create(&home, "x", &["--docker-server=r.io"]).succeeded();

    let (screen, _) = paste(&home, "secret update x 2>notes", "typed\r");
    assert!(screen.contains("Password for bob at r.io: "), "{screen}");
    assert!(home.pi(&["secret", "get", "x", "--reveal"]).out.contains(r#""password":"typed""#));
}

/// Pastes `text` into the prompt of a command. Returns the screen, and what the shell reads next.
fn paste(home: &Home, command: &str, text: &str) -> (String, String) {
    let line = format!("\"$PI\" {command}; echo \"exit code $?\"; stty -a; echo ready; head -n 1 >rest");
    let mut script = home.start_on_terminal(&line);
    let mut input = script.stdin.take().unwrap();
    let mut output = BufReader::new(script.stdout.take().unwrap());

    let mut screen = Vec::new();
    let mut await_text = |text: &str| {
        while !screen.ends_with(text.as_bytes()) {
            let mut byte = [0];
            output.read_exact(&mut byte).unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&screen)));
            screen.extend(byte);
        }
    };
    await_text(": ");
    input.write_all(text.as_bytes()).unwrap();
    await_text("ready");
    input.write_all(b"next\n").unwrap();

    assert!(script.wait().unwrap().success());
    (String::from_utf8(screen).unwrap(), home.read("rest"))
}

#[test]
fn a_paste_of_several_lines_is_refused_and_does_not_reach_the_shell() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    let create = "secret create typed --docker-server=r.io --docker-username=bob";
    let with_stdin = format!("{create} --docker-password-stdin");
    let long_key = format!("{{\r{}}}\r", "\"a\": \"canary\",\r".repeat(500));

    for (command, text) in [
        (create, "{\r  \"private_key\": \"canary\"\r}"),
        (&with_stdin, &long_key),
        (create, "canary\r\ncanary\r\n"),
        (create, "\rcanary\r"),
        (create, "{\r"),
        ("config set-credentials bob -e PIAKAAAAAAAAAAAAAAAAAAAA", "kind: Credential\rsecret-key: canary\r"),
    ] {
        let (screen, rest) = paste(&home, command, text);
        assert!(screen.contains("has several lines") && screen.contains("exit code 1"), "{screen}");
        assert!(screen.contains(" icanon ") && screen.contains(" echo "), "{screen}");
        assert_eq!((screen.contains("canary"), rest.as_str()), (false, "next\n"), "{screen}");
    }

    // Ctrl-C during the wait for further lines stores nothing, and restores the terminal.
    let (screen, rest) = paste(&home, create, "canary\r\x03");
    let is_restored = ["isig", "icanon"].iter().all(|mode| screen.split_whitespace().any(|it| it == *mode));
    assert!(screen.contains("interrupted by Ctrl-C") && is_restored, "{screen}");
    assert_eq!(rest, "next\n");

    // Blank lines after a password are no second line.
    let (screen, rest) = paste(&home, create, "canary\r\n \r\n");
    assert_eq!((screen.contains("exit code 0"), rest.as_str()), (true, "next\n"), "{screen}");
    assert!(home.pi(&["secret", "get", "typed", "--reveal"]).out.contains(r#""password":"canary""#));
}

#[test]
fn ctrl_c_at_a_prompt_restores_the_terminal() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home_of(&fake);
    let create = "secret create typed --docker-server=r.io --docker-username=bob";

    for (command, text) in [
        (create, "\x03"),
        (create, "canary\x1b[\x03"),
        ("config set-credentials bob -e PIAKAAAAAAAAAAAAAAAAAAAA", "canary\x03"),
    ] {
        let (screen, rest) = paste(&home, command, text);
        for mode in ["echo", "icanon", "isig"] {
            assert!(screen.split_whitespace().any(|it| it == mode), "{mode}: {screen}");
        }

        // A test that runs as a background job ignores the signal, and so does its `pi`.
        assert!(screen.contains("exit code 130") || screen.contains("interrupted by Ctrl-C"), "{screen}");
        assert_eq!((screen.contains("canary"), rest.as_str()), (false, "next\n"), "{screen}");
    }
    home.run("secret get typed").fails(Exit::Error, "not found");
}
