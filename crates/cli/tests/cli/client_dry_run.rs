//! What `--dry-run=client` builds from options and files, and what it refuses.

use std::path::Path;

use pi_test_support::Exit;

use crate::home::{Home, create};

#[test]
fn client_dry_run_prints_what_kubectl_printed_in_both_spellings() {
    let directory =
        Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("tests/cli/kubectl");
    let mut vectors = 0;
    for entry in std::fs::read_dir(&directory).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|it| it != "args") {
            continue;
        }
        let args = std::fs::read_to_string(&path).unwrap();
        let expected = std::fs::read_to_string(path.with_extension("out")).unwrap();
        for spelling in [&["create", "secret", "docker-registry"][..], &["secret", "create"]] {
            let all: Vec<&str> =
                spelling.iter().copied().chain(args.lines()).chain(["--dry-run=client"]).collect();
            let ran = Home::new().pi_with(&all, "", &directory);
            assert_eq!((ran.code, &ran.out), (Exit::Success, &expected), "{}: {}", path.display(), ran.err);
        }
        vectors += 1;
    }
    assert!(vectors >= 15, "only {vectors} recorded vectors found");
}

#[test]
fn only_a_password_on_the_command_line_causes_a_warning() {
    let home = Home::new();
    let create = [
        "secret",
        "create",
        "x",
        "--docker-server=r.io",
        "--docker-username=bob",
        "--dry-run=client",
        "-oyaml",
    ];
    let with = |more: &[&'static str]| create.iter().copied().chain(more.iter().copied()).collect::<Vec<_>>();
    let argv = home.pi(&with(&["--docker-password=pw"]));
    assert_eq!(argv.err.matches("Warning: ").count(), 1, "{}", argv.err);
    argv.reports("process list");

    let stdin = home.pi_stdin(&with(&["--docker-password-stdin"]), "pw\n");
    home.file("password", "pw\n", 0o600);
    let file = home.pi(&with(&["--docker-password-file=password"]));
    for ran in [stdin, file] {
        ran.prints(&argv.out);
        assert_eq!(ran.err, "");
    }
    home.pi(&with(&["--docker-password-file=missing"]))
        .fails(Exit::Error, "error: error reading the file in --docker-password-file: no such file");
    home.pi(&with(&[])).fails(Exit::Usage, "--docker-password-stdin");
}

#[test]
fn a_token_too_long_for_kubectls_form_is_written_with_auth_alone() {
    let home = Home::new();
    let create =
        ["secret", "create", "ecr", "--docker-username=AWS", "--docker-password-stdin", "--dry-run=client"];
    let ran = home.pi_stdin(&create, &"x".repeat(2_714));
    ran.prints("secret/ecr created (dry run)\n");
    ran.reports("note: the generated .dockerconfigjson was too large (6422 bytes");
    ran.reports("limit 4096), so it was rewritten");
    home.pi_stdin(&create, &"x".repeat(4_100)).fails(Exit::Error, "the limit is 4096");
}

#[test]
fn files_no_kubelet_could_use_are_refused() {
    let home = Home::new();
    home.file("helper.json", r#"{"auths":{"quay.io":{}},"credsStore":"desktop"}"#, 0o600);
    home.file("text", "not json", 0o600);
    home.file(
        "long.json",
        &format!("{{\"auths\":{{\"q.io\":{{\"auth\":\"{}\"}}}}}}", "eDp4".repeat(2_000)),
        0o600,
    );
    for file in ["helper.json", "text", "long.json"] {
        let from = format!("--from-file={file}");
        home.pi(&["secret", "create", "x", &from, "--dry-run=client"]).fails(Exit::Error, "error: ");
    }
}

#[test]
fn manifests_are_checked_before_anything_is_sent() {
    let home = Home::new();
    let good = create(&home, "a", &["--dry-run", "-o", "yaml"]);
    home.file("m/1.yaml", &good.out, 0o644);
    home.file(
        "m/2.json",
        &home.pi(&["create", "-f", "m/1.yaml", "--dry-run=client", "-o", "json"]).out,
        0o644,
    );
    home.file("m/notes.txt", "not a manifest", 0o644);
    home.pi(&["create", "-f", "m", "--dry-run=client"])
        .prints("secret/a created (dry run)\nsecret/a created (dry run)\n");
    home.pi_stdin(&["apply", "-f", "-", "--dry-run=client", "-o", "yaml"], &good.out).prints(&good.out);

    home.file("bad.yaml", &format!("{}---\nkind: Pod\napiVersion: v1\n", good.out), 0o644);
    home.pi(&["create", "-f", "m", "-f", "bad.yaml", "--dry-run=client"])
        .fails(Exit::Error, "error: bad.yaml: document 2: metadata.name: Required value\nbad.yaml: document 2: spec: Required value");
    let pod =
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: p\nspec:\n  containers:\n  - image: i\n    name: c\n";
    home.file("both.yaml", &format!("{}---\n{pod}", good.out), 0o644);
    home.pi(&["create", "-f", "both.yaml", "--dry-run=client"])
        .prints("secret/a created (dry run)\npod/p created (dry run)\n");
    home.file("type.yaml", &good.out.replace("kubernetes.io/dockerconfigjson", "Opaque"), 0o644);
    home.pi(&["apply", "-f", "type.yaml"])
        .fails(Exit::Error, "error: type.yaml: document 1: type: \"Opaque\" is not supported");
    home.file("ns.yaml", &good.out.replace("  name: a", "  name: a\n  namespace: one"), 0o644);
    home.pi(&["create", "-f", "ns.yaml", "-n", "two", "--dry-run=client"]).fails(
        Exit::Error,
        "the namespace from the provided object \"one\" does not match the namespace \"two\"",
    );
    home.pi(&["create", "-f", "missing.yaml"])
        .fails(Exit::Error, "error: the path \"missing.yaml\" does not exist\n");
}
