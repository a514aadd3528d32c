//! The files that programs read whole: their size limits, the causes that errors name, and paths in
//! suggested commands.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use pi_e2e::Exit;
use pi_e2e::command::{assert_has, execute, path_with_programs};

const CLUSTER_FILE: &str = "name = 'pi'\ngateways = ['127.0.0.1']\n[regions.eu]\nnodes.1 = '127.0.0.1'\n";

/// Runs a line of the shell in `dir`. Returns its exit code and its output.
fn run(dir: &Path, line: &str) -> (Exit, String) {
    let mut command = Command::new("sh");
    command
        .args(["-c", line])
        .current_dir(dir)
        .env_clear()
        .env("PATH", path_with_programs())
        .env("HOME", dir);
    let ran = execute(&mut command);
    (ran.code, ran.printed())
}

#[track_caller]
fn refusal(dir: &Path, line: &str) -> String {
    let (code, printed) = run(dir, line);
    assert_ne!(code, Exit::Success, "{line}: {printed}");
    printed
}

fn write_private(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

#[test]
fn a_huge_file_is_refused_with_its_limit() {
    let dir = tempfile::tempdir().unwrap();
    File::create(dir.path().join("huge")).unwrap().set_len(1 << 40).unwrap();

    for (line, limit_mib) in [
        ("pi-gateway --config huge --dump-config", 16),
        ("pi-gateway --config /dev/zero --dump-config", 16),
        ("pi-kubelet --config huge --dump-config", 16),
        ("pi-region serve --config huge --dump-config", 16),
        ("pi-region generate huge", 16),
        ("pi-region install huge --root root", 16),
        ("pi-region install - --root root <huge", 16),
        ("pi-region audit verify --dir . --heads huge", 256),
        ("pi cluster apply -f huge", 16),
    ] {
        assert_has(&refusal(dir.path(), line), &[&format!("limit of {} bytes", limit_mib << 20)]);
    }
}

#[test]
fn a_code_fence_a_non_breaking_space_and_changed_line_ends_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "listen = '127.0.0.1:0'\nmonitor_listen = ''\n";
    let configuration = "kind: Config\nclusters:\n- name: a\n  cluster:\n    server: 127.0.0.1:1\n";

    for (line, text) in [
        ("pi-gateway --config file --dump-config", settings),
        ("pi-kubelet --config file --dump-config", settings),
        ("pi-region serve --config file --dump-config", settings),
        ("pi-region generate file", CLUSTER_FILE),
        ("pi cluster apply -f file", CLUSTER_FILE),
        ("pi-region audit verify --dir . --heads file", "{\"node\": 1}\n{}\n"),
        ("pi --config file config view", configuration),
    ] {
        let mut variants = vec![
            (format!("```\n{text}```\n"), "Markdown code fence"),
            (text.replace(' ', "\u{a0}"), "non-breaking space"),
        ];
        // YAML accepts every kind of line end.
        if text != configuration {
            variants.push((text.replace('\n', "\r"), "carriage return"));
        }

        for (damaged, cause) in variants {
            write_private(&dir.path().join("file"), &damaged);
            assert_has(&refusal(dir.path(), line), &[cause]);
        }
    }
}

#[test]
fn the_damage_in_a_pasted_key_or_certificate_is_named() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("cluster.toml"), CLUSTER_FILE).unwrap();
    let (code, printed) = run(dir.path(), "pi-region generate cluster.toml --new");
    assert_eq!(code, Exit::Success, "{printed}");

    for (name, from, to, cause) in [
        ("keys/ca/ca.key", " ", "\u{a0}", "non-breaking space"),
        ("keys/ca/ca.crt", " ", "\u{a0}", "non-breaking space"),
        ("keys/root.yaml", "kind: ", "```\nkind: ", "code fence"),
        ("keys/regions/eu/seal.keys", "pi-secrets-keys", "```\npi-secrets-keys", "code fence"),
        ("keys/regions/eu/seal.keys", "\n", "\r", "carriage return"),
    ] {
        let path = dir.path().join(name);
        let intact = fs::read_to_string(&path).unwrap();
        write_private(&path, &intact.replace(from, to));

        let line = match name {
            "keys/root.yaml" => "pi config import keys/root.yaml",
            _ => "pi-region generate cluster.toml --renew",
        };
        assert_has(&refusal(dir.path(), line), &[cause]);
        write_private(&path, &intact);
    }
}

#[test]
fn suggested_commands_work_in_a_directory_with_a_space_and_a_quote() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("bob's files");
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("cluster.toml"), CLUSTER_FILE).unwrap();

    let generate = "pi-region generate \"bob's files/cluster.toml\" --renew";
    let follow_advice = |start: &str| {
        let error = refusal(dir.path(), generate);
        let advice =
            error.split('`').find(|part| part.starts_with(start)).unwrap_or_else(|| panic!("{error}"));
        let (code, printed) = run(dir.path(), advice);
        assert_eq!(code, Exit::Success, "{advice}: {printed}");
    };

    assert_has(&refusal(dir.path(), generate), &["repeat the command with --new"]);
    assert_eq!(run(dir.path(), &format!("{generate} --new")).0, Exit::Success);
    for key in ["keys/ca/ca.key", "keys/regions/eu/seal.keys"] {
        fs::set_permissions(folder.join(key), Permissions::from_mode(0o644)).unwrap();
        follow_advice("chmod");
    }
    assert_eq!(run(dir.path(), generate).0, Exit::Success);
    assert_has(&refusal(dir.path(), "pi-dev status --dir 'a b'"), &["`pi-dev up --dir 'a b'`"]);
}
