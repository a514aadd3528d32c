//! Valid commands that the user probably did not mean get a warning. They are refused if their harm
//! would be final.

use crate::home::{Home, secret_manifest, two_regions};

const LOGIN: &str = "--docker-server=r.io --docker-username=bob --docker-password-stdin";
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
fn an_unlikely_password_gets_a_warning_and_the_way_back() {
    let home = home();
    let update = |password| home.run_stdin(&format!("secret update db {LOGIN}"), password);
    for odd in
        ["$PW", "${pw}", "${{ secrets.PW }}", "{{ .pw }}", "<pw>", "%PW%", "null", "a\nb", "\"a\"", "TOKEN=a"]
    {
        let ran = update(odd);
        ran.prints("secret/db updated\n");
        assert!(ran.err.contains("Warning: the password for r.io ") && ran.err.contains(UNDO), "{ran:?}");
    }
    for real in ["$ecret1", "$2y$10$abc", "a<b>", "QUJD==", "{\n \"type\": \"key\"\n}"] {
        assert_eq!(update(real).err, "", "{real}");
    }

    let applied = home.run_stdin("apply -f -", &manifest("${PW}"));
    assert!(applied.err.contains("unexpanded variable") && applied.err.contains(UNDO), "{applied:?}");
    let created = home.run_stdin(&format!("secret create new {LOGIN}"), "a\nb");
    created.reports("Warning: the password for r.io ");
    home.run_stdin("secret update db --docker-server=r.io --docker-password -", "pw")
        .fails(2, "use --docker-password-stdin");
}

#[test]
fn a_purge_makes_no_slip_final() {
    let home = home();
    let typo = format!("secret update db {}", LOGIN.replace("r.io", "t.io"));
    home.run_stdin(&format!("{typo} --purge"), "pw").fails(2, "would erase the login for r.io");
    home.run_stdin(&format!("secret update db {LOGIN} --purge"), "$PW").fails(2, "without --purge");
    for line in ["delete db --purge --namespace=", "update db --purge --context="] {
        home.run(&format!("secret {line}")).fails(2, "is empty, so --purge would erase");
    }
    home.run("secret delete db --purge --region=").fails(2, "no region specified");
    assert!(home.run("secret get db --reveal").out.contains("good"));

    assert!(home.run_stdin(&typo, "pw").err.contains(UNDO));
    let deleted = home.run("secret delete db --namespace=");
    assert!(deleted.prints("secret \"db\" deleted\n").err.contains("namespace default"), "{deleted:?}");
}

#[test]
fn a_region_is_not_taken_for_a_name_unless_a_secret_has_it() {
    let home = home();
    let delete = || home.run("secret delete db -r us-central1 eu-west1");
    delete().fails(2, "-r us-central1,eu-west1");
    home.run_stdin(&format!("secret create eu-west1 {LOGIN}"), "pw");
    delete().prints("secret \"db\" deleted\nsecret \"eu-west1\" deleted\n");
}

#[test]
fn slips_in_manifests_are_explained() {
    let home = home();
    let twice = home.run_stdin("apply -f -", &format!("{}---\n{}", manifest("a"), manifest("b")));
    twice.reports("document 1 and standard input: document 2 both define");
    assert_eq!(home.run_stdin("apply -f -", &manifest("c")).err, "");

    let moved = manifest("c").replace("r.io", "t.io").replace("name: db", "name: db, labels: {a: b}");
    let moved = home.run_stdin("apply -f -", &moved);
    assert!(moved.err.contains("login for r.io was removed") && moved.err.contains(UNDO), "{moved:?}");

    home.run_stdin("apply -f -", &(manifest("a") + "namespace: x\n")).fails(1, "namespace: unknown field");
    let export = home.run("secret get db -o yaml").out;
    home.run_stdin("apply -f -", &export).fails(1, "`pi secret rollback db`");
}

#[test]
fn habits_from_other_tools_get_a_hint() {
    let home = home();
    let update = format!("secret update db {LOGIN}");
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
