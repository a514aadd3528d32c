//! Tests `pi` on a pseudo-terminal provided by util-linux's `script`.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::Command;
use std::time::Duration;

use crate::fake::Fake;
use crate::home::home_of;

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
