//! Valid commands that the user probably did not mean. They are refused if they would lose a login,
//! and otherwise get a warning.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use pi_test_support::Exit;

use crate::home::{Home, secret_manifest, two_regions};

const LOGIN: &str = "--docker-server=r.io --docker-username=bob --docker-password-stdin";
const LOOKS_LIKE: &str = "looks like";
const UNDO: &str = "`pi secret rollback db -n default -r us-central1`";

/// A tenant with the secret `db`.
fn home() -> Home {
    let home = two_regions();
    assert_eq!(home.run_stdin(&format!("secret create db {LOGIN}"), "good").err, "");
    home
}

fn manifest(password: &str) -> String {
    let payload = serde_json::json!({"auths": {"r.io": {"username": "bob", "password": password}}});
    secret_manifest("db", &payload.to_string())
}

#[test]
fn an_unlikely_password_replaces_no_login_and_a_new_secret_gets_a_warning() {
    let home = home();
    let update = |password| home.run_stdin(&format!("secret update db {LOGIN}"), password);
    for odd in
        ["$PW", "${pw}", "${{ secrets.PW }}", "{{ .pw }}", "<pw>", "%PW%", "null", "a\nb", "\"a\"", "TOKEN=a"]
    {
        update(odd).fails(Exit::Error, "error: the password for r.io ");
    }
    assert!(home.run("secret get db --reveal").out.contains("good"));
    for real in ["$ecret1", "$2y$10$abc", "a<b>", "QUJD==", "{\n \"type\": \"key\"\n}"] {
        assert_eq!(update(real).err, "", "{real}");
    }

    home.run_stdin("apply -f -", &manifest("${PW}")).fails(Exit::Error, "unexpanded variable");
    let created = home.run_stdin(&format!("secret create new {LOGIN}"), "a\nb");
    created.reports("Warning: the password for r.io ");
    home.run_stdin("secret update db --docker-server=r.io --docker-password -", "pw")
        .fails(Exit::Usage, "use --docker-password-stdin");
}

#[test]
fn what_helm_or_sops_leaves_in_place_of_a_login_is_refused() {
    const ENCRYPTED: &str = "ENC[AES256_GCM,data:c2VjcmV0,iv:aXY=,tag:dGFn,type:str]";
    let home = home();
    let apply = |login: serde_json::Value| {
        let payload = serde_json::json!({"auths": {"r.io": login}});
        home.run_stdin("apply -f -", &secret_manifest("db", &payload.to_string()))
    };
    let auth = |login: String| serde_json::json!({"auth": BASE64_STANDARD.encode(login)});

    let of_helm = [
        "%!s(<nil>)",
        "%!s(int64=1234)",
        "%!s(float64=1.2345678e+07)",
        "%!s(MISSING)",
        "%!d(string=pw)",
        "pw%!(EXTRA string=more)",
        "1.2345678e+07",
    ];
    for leftover in of_helm.into_iter().chain([ENCRYPTED]) {
        let as_fields = serde_json::json!({"username": "bob", "password": leftover});
        for login in [as_fields, auth(format!("bob:{leftover}"))] {
            let ran = apply(login);
            ran.fails(Exit::Error, &format!("the password for r.io {LOOKS_LIKE} a placeholder"));
            assert!(!ran.err.contains(leftover), "{ran:?}");
        }
    }
    for leftover in ["%!s(<nil>)", ENCRYPTED] {
        apply(auth(format!("{leftover}:pw"))).fails(Exit::Error, "the username for r.io looks like");
    }

    for real in ["100%!", "%!sure)", "a%!s(b", "ENC[ore", "12345678", "1e5", "1e+x"] {
        let ran = apply(auth(format!("bob:{real}")));
        assert!(!ran.prints("secret/db configured\n").err.contains(LOOKS_LIKE), "{real}: {ran:?}");
    }
}

#[test]
fn an_unquoted_filter_value_with_a_leading_dot_is_text_and_gets_a_warning() {
    const WARNING: &str = "Warning: the filter's value .key is read as text";
    let home = home();
    let annotated = manifest("good").replace("{name: db}", "{name: db, annotations: {file: .key}}");
    home.run_stdin("apply -f -", &annotated).succeeded();
    let filter = |value| format!("{{.items[?(@.metadata.annotations.file=={value})].metadata.name}}");

    assert_eq!(home.run(&format!("get secrets -o jsonpath={}", filter("'.key'"))).prints("db").err, "");
    let unquoted = filter(".key");
    home.run(&format!("get secrets -o jsonpath={unquoted}")).prints("db").reports(r#"==".key""#);

    let readers = ["secret list", "pod list", "get secrets", "get namespaces", "get events", "get tenants"];
    let options = [format!("-o jsonpath={unquoted}"), format!("--sort-by={unquoted}")];
    let reads =
        readers.iter().flat_map(|reader| options.iter().map(move |option| format!("{reader} {option}")));
    for line in reads.chain([format!("wait secret/db --timeout=0 --for=jsonpath={unquoted}")]) {
        let ran = home.run(&line);
        assert_eq!(ran.err.matches(WARNING).count(), 1, "{line}: {ran:?}");
    }
}

#[test]
fn a_purge_makes_no_slip_final() {
    let home = home();
    let (update, typo) = ("secret update db --from-file=-", r#"{"auths":{"t.io":{"auth":"Ym9iOnB3"}}}"#);
    home.run_stdin(&format!("{update} --purge"), typo).fails(Exit::Usage, "would erase the login for r.io");
    home.run_stdin(&format!("secret update db {LOGIN} --purge"), "$PW")
        .fails(Exit::Error, "unexpanded variable");
    home.run("secret delete db --purge --region=").fails(Exit::Usage, "no region specified");
    assert!(home.run("secret get db --reveal").out.contains("good"));

    assert!(home.run_stdin(update, typo).err.contains(UNDO));
}

#[test]
fn a_region_is_not_taken_for_a_name_unless_a_secret_has_it() {
    let home = home();
    let delete = || home.run("secret delete db -r us-central1 eu-west1");
    delete().fails(Exit::Usage, "-r us-central1,eu-west1");
    home.run_stdin(&format!("secret create eu-west1 {LOGIN}"), "pw");
    delete().prints("secret \"db\" deleted\nsecret \"eu-west1\" deleted\n");
}

#[test]
fn slips_in_manifests_are_explained() {
    let home = home();
    assert_eq!(home.run_stdin("apply -f -", &manifest("c")).err, "");

    let moved = manifest("c").replace("r.io", "t.io").replace("name: db", "name: db, labels: {a: b}");
    let moved = home.run_stdin("apply -f -", &moved);
    assert!(moved.err.contains("login for r.io was removed") && moved.err.contains(UNDO), "{moved:?}");

    home.run_stdin("apply -f -", &(manifest("a") + "namespace: x\n"))
        .fails(Exit::Error, "namespace: unknown field");
    let export = home.run("secret get db -o yaml").out;
    home.run_stdin("apply -f -", &export).fails(Exit::Error, "`pi secret rollback db`");
}

#[test]
fn habits_from_other_tools_get_a_hint() {
    let home = home();
    let update = format!("secret update db -n default {LOGIN}");
    home.run("config set-context first -n a");
    for (line, stdin, hint) in [
        (update.replace("bob", "ghp_0123456789abcdefghij").as_str(), "bob", "are swapped"),
        (&update, "Ym9iOmNhbmFyeQ==", "USERNAME:PASSWORD in base64"),
        ("secret create key --from-file -", r#"{"type": "service_account"}"#, "_json_key"),
        (&format!("{update} --dry-run server"), "pw", "--dry-run=server"),
        (&format!("{update} canary"), "", "pipe the password"),
        ("secret delete tmp-*", "", "no wildcards"),
        ("secret get prod/db", "", "-n NAMESPACE"),
        ("apply -f -", &manifest("canary").repeat(2), "a line of ---"),
        ("secret list -e PIAKAAAAAAAAAAAAAAAAAAAA -k REDACTED", "", "--raw"),
        ("config set-context second", "", "use-context"),
    ] {
        let ran = home.run_stdin(line, stdin);
        assert!(ran.err.contains(hint) && !ran.err.contains("canary"), "{line}: {ran:?}");
    }
}

#[test]
fn an_option_is_not_taken_for_the_password() {
    let home = home();
    let words = "--verify --dry-run=server --all-regions --namespace=prod --help -h -n -nprod -n=prod -ojson \
                 -rus-central1,eu-west1 --docker-password-stdin --";
    for command in
        ["secret update db", "secret create new", "create secret docker-registry new", "create secret new"]
    {
        for word in words.split(' ') {
            home.run(&format!(
                "{command} --docker-server r.io --docker-username bob --docker-password {word}"
            ))
            .fails(Exit::Usage, "--docker-password is followed by another option");
        }
    }
    assert!(home.run("secret get db --reveal").out.contains("good"));

    for (separator, password) in
        [("=", "--verify"), ("=", "-nprod"), (" ", "--x9-Zq"), (" ", "-nX7q"), (" ", "-hunter2")]
    {
        home.run(&format!("secret update db --docker-server=r.io --docker-password{separator}{password}"))
            .prints("secret/db updated\n");
        assert!(home.run("secret get db --reveal").out.contains(&format!("\"{password}\"")), "{password}");
    }

    for option in ["--token", "--secret-key", "-k"] {
        assert_eq!(
            home.run(&format!("config set-credentials bob {option} --allow-exec")).code,
            Exit::Usage,
            "{option}"
        );
    }
}

#[test]
fn a_json_key_on_one_line_may_end_with_a_line_break() {
    let home = home();
    let applied = home.run_stdin("apply -f -", &manifest("{\"private_key\": \"first\"}\n"));
    assert_eq!(applied.prints("secret/db configured\n").err, "");

    let updated =
        home.run_stdin(&format!("secret update db {LOGIN}"), "{\"private_key\": \"second\"}\r\n\r\n");
    assert_eq!(updated.prints("secret/db updated\n").err, "");
}

#[test]
fn a_password_or_a_payload_in_place_of_its_file_is_not_shown() {
    let home = home();
    let payload = r#"{"auths":{"r.io":{"username":"bob","password":"canary","auth":"Ym9iOmNhbmFyeQ=="}}}"#;
    let is_hidden = |line: &str, value: &str, cause: &str| {
        let ran = home.pi(&Vec::from_iter(line.split(' ').chain([value])));
        assert!(ran.code != Exit::Success && ran.err.contains(cause), "{line}: {ran:?}");
        assert!(!ran.err.contains("canary") && !ran.err.contains("Ym9i"), "{line}: {ran:?}");
    };

    for verb in ["create new --docker-username=bob", "update db", "rotate db"] {
        let line = format!("secret {verb} --docker-server=r.io --docker-password-file");
        for password in ["canary", "can/canary=", &"canary".repeat(100), payload] {
            is_hidden(&line, password, "--docker-password-file");
        }
    }
    for verb in [
        "secret create new",
        "secret update db",
        "create secret generic new --type=kubernetes.io/dockerconfigjson",
    ] {
        for value in ["canary", "canary=", payload, &format!(".dockerconfigjson={payload}")] {
            is_hidden(&format!("{verb} --from-file"), value, "--from-file");
        }
    }

    let yaml = "apiVersion: v1\nkind: Secret\nstringData: {a: b, .dockerconfigjson: canary}\n";
    for verb in ["apply", "create", "replace", "delete", "diff", "secret import", "secret outdated db"] {
        for text in [yaml, &yaml.replace('\n', " "), &manifest("canary")] {
            is_hidden(&format!("{verb} -f"), text, "looks like a file's text");
        }
    }
    is_hidden("apply -f", "https://bob:canary@r.io/db.yaml?token=canary", "URLs are not supported");
}

/// The fake region gives no warnings of its own, as an older one does for these passwords.
#[test]
fn blank_lines_and_invisible_characters_are_refused_in_a_change_and_named_in_a_new_secret() {
    let home = home();
    let cases =
        [("\npw", "blank line"), ("pw\n  ", "blank line"), ("p\u{200b}w", "invisible"), ("“pw”", "quotes")];
    for (password, warning) in cases {
        home.run_stdin("apply -f -", &manifest(password)).fails(Exit::Error, warning);
        home.run_stdin(&format!("secret update db {LOGIN}"), password).fails(Exit::Error, warning);

        let created = home.run_stdin(&format!("secret create new {LOGIN}"), password);
        assert_eq!(created.exits(Exit::Success).err.matches(warning).count(), 1, "{password:?}: {created:?}");
        home.run("secret delete new");
    }
}

#[test]
fn all_regions_overrides_the_region_of_a_wrapper() {
    let home = home();
    for (line, result) in [
        (format!("-r eu-west1 secret create new {LOGIN} --all-regions").as_str(), "created"),
        (
            "--region=eu-west1 secret update new --all-regions --docker-server=r.io --docker-password -rX7q",
            "updated",
        ),
        ("-reu-west1 label secret new a=b --all-regions=true", "labeled"),
    ] {
        home.run_stdin(line, "pw")
            .prints(&format!("eu-west1: secret/new {result}\nus-central1: secret/new {result}\n"))
            .reports("Warning: --region has no effect");
    }
}

#[test]
fn all_regions_is_refused_before_a_region_and_in_a_deletion_with_a_region() {
    let home = home();
    for line in [
        "--all-regions secret delete db -r eu-west1",
        "-r eu-west1 secret delete db --all-regions",
        "secret --all-regions=true delete db --region=eu-west1",
        "-r eu-west1 secret rm db --all-regions",
        "-r eu-west1 delete -f db.yaml --all-regions",
        "-r eu-west1 replace --force -f web.yaml --all-regions",
        "-r eu-west1 pod delete web --all-regions",
        "-r eu-west1 machine delete m1 --all-regions",
        "-r eu-west1 credential delete acme:ci --all-regions",
        "-r eu-west1 secret update db --purge --all-regions",
        "-r eu-west1 cluster history off --all-regions",
        "-r eu-west1 cluster remove-node 3 --all-regions",
        "--all-regions label secret db a=b -reu-west1",
        "-r eu-west1 secret --all-regions update db --labels a=b --region eu-west1",
        "--all-regions secret rollback db -r eu-west1",
        "--all-regions credential disable acme:ci -r eu-west1",
        "--all-regions cluster history off -r eu-west1",
        "--all-regions cluster upgrade finalize -r eu-west1",
    ] {
        home.run(line).fails(Exit::Usage, "--all-regions cannot be used with --region");
    }

    let listed = home.run("-r eu-west1 secret list -o name --all-regions");
    listed.prints("us-central1: secret/db\n").reports("--region has no effect");
    for line in ["secret outdated db", "secret compare db"] {
        let ran = home.run(&format!("-r eu-west1 {line} --all-regions"));
        let in_all = home.run(line);
        assert_eq!((ran.code, ran.out), (in_all.code, in_all.out), "{line}");
    }
    home.run("--all-regions=false secret delete db -r us-central1").prints("secret \"db\" deleted\n");
}

#[test]
fn an_export_to_kubernetes_leaves_out_a_secret_with_only_personal_logins() {
    let home = home();
    let export = |marked: &str, name: &str| {
        home.run(&format!("secret update db --annotation secrets.pi/personal-logins={marked}")).succeeded();
        home.run(&format!("get secrets{name} --reveal -o kubernetes"))
    };

    export("r.io", " db").fails(Exit::Error, "secret db is left out, because it has only personal logins");
    assert!(!export("r.io", "").reports("secret db is left out").succeeded().contains("name: db"));

    let shared = export("", " db");
    assert!(shared.err.is_empty() && shared.out.contains(".dockerconfigjson"), "{shared:#?}");
}

#[test]
fn no_error_shows_a_secret_key_that_was_given_as_a_name() {
    let home = two_regions();
    let key = format!("pisk_canary{}", "A".repeat(37));
    for command in ["get secret", "get secrets -n", "get secrets -r", "get secrets --context"] {
        let shown = home.run(&format!("{command} {key}")).err;
        assert!(shown.contains("<a secret key, not shown>") && !shown.contains("canary"), "{shown}");
    }
}
