//! Starts the plugins. This makes `cargo test` build them, also for the end-to-end tests.

use std::io::Write as _;
use std::process::{Command, Stdio};

#[test]
fn each_plugin_prints_its_version_without_a_configuration() {
    for (program, name) in [
        (env!("CARGO_BIN_EXE_docker-credential-pi"), "docker-credential-pi (Pi Secrets)"),
        (env!("CARGO_BIN_EXE_pi-credential-provider"), "pi-credential-provider"),
    ] {
        let output = Command::new(program).arg("--version").env_clear().output().unwrap();

        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            format!("{name} {}\n", env!("CARGO_PKG_VERSION"))
        );
    }
}

#[test]
fn no_error_shows_a_misplaced_key_or_token() {
    let key = format!("pisk_canary{}", "A".repeat(37));
    let hidden = "<a secret key, not shown>";
    for (program, line, expected) in [
        (env!("CARGO_BIN_EXE_pi-credential-provider"), "PI_TOKEN=canary".to_owned(), "belong under `env`"),
        (env!("CARGO_BIN_EXE_docker-credential-pi"), format!("--context {key} list"), hidden),
        (env!("CARGO_BIN_EXE_docker-credential-pi"), format!("--region {key} list"), hidden),
        (env!("CARGO_BIN_EXE_docker-credential-pi"), format!("--{key} get"), hidden),
    ] {
        let mut plugin = Command::new(program);
        let output = plugin.args(line.split(' ')).env_clear().env("HOME", "/nonexistent").output().unwrap();

        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(shown.contains(expected) && !shown.contains("canary"), "{line}: {shown}");
    }
}

#[test]
fn the_report_of_a_failed_logout_hides_a_secret_key_in_the_registrys_name() {
    // Without a CA, the logout fails before it contacts the server.
    let mut helper = Command::new(env!("CARGO_BIN_EXE_docker-credential-pi"));
    helper.arg("erase").env_clear().env("PI_SERVER", "127.0.0.1:1").env("PI_REGION", "eu");
    helper.env("PI_TOKEN", "token").env("PI_LOGIN_SECRET", "logins");
    let mut helper = helper.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    write!(helper.stdin.take().unwrap(), "r.test/pisk_canary{}", "a".repeat(37)).unwrap();
    let output = helper.wait_with_output().unwrap();

    let report = String::from_utf8(output.stderr).unwrap();
    let expected = "docker-credential-pi: secret logins may still contain a login for \
                    r.test/<a secret key, not shown>: no CA certificate is set";
    assert!(output.status.success(), "{report}");
    assert!(report.starts_with(expected) && !report.contains("canary"), "{report}");
}

#[test]
fn a_configuration_without_a_current_context_gets_the_command_that_chooses_one() {
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&config, "current-context:\ncontexts: [{name: a, context: {region: eu}}]\n").unwrap();

    let mut helper = Command::new(env!("CARGO_BIN_EXE_docker-credential-pi"));
    let output = helper.arg("list").env_clear().env("PI_CONFIG", config.path()).output().unwrap();

    let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(shown.contains("run `pi config use-context NAME`"), "{shown}");
}
