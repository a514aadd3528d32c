//! `--expires` and `--expires-within`: the date of a login, through each way of writing one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::Exit;
use pi_e2e::shell::{Shell, with_cluster};
use serde_json::json;

const LOGIN: &str = "--docker-server=r.test --docker-username=bob --docker-password-stdin";
const REMOVED: &str = "the expiry date of the login for r.test was removed";
const DATE: &str = "2200-01-01T00:00:00Z";

/// Runs a line whose standard input is a password. Returns both outputs.
#[track_caller]
fn run(shell: &Shell, line: &str, code: Exit) -> String {
    let ran = shell.execute(&format!("echo first | {{ {line}; }}"));
    assert_eq!(ran.code, code, "{line}: {ran:#?}");
    ran.printed()
}

/// The expiry that a region reports. `place` is the secret's name, with any options.
#[track_caller]
fn date(shell: &Shell, place: &str) -> String {
    shell.execute(&format!("pi secret get {place} -o jsonpath={{.metadata.expirationTimestamp}}")).succeeded()
}

#[track_caller]
fn payload(shell: &Shell, place: &str) -> String {
    shell.execute(&format!("pi secret get {place} --reveal")).succeeded()
}

#[tokio::test]
async fn a_date_follows_its_password_and_is_listed_when_it_is_near() {
    with_cluster(|shell| {
        run(shell, &format!("pi secret create soon {LOGIN} --expires 5d --all-regions"), Exit::Success);
        run(shell, &format!("pi secret create later {LOGIN} --expires 2200-01-01 -n other"), Exit::Success);
        run(shell, &format!("pi secret create undated {LOGIN} -n third"), Exit::Success);
        assert_eq!(payload(shell, "soon"), payload(shell, "soon -r eu-west1"));
        assert_eq!(date(shell, "later -n other"), DATE);

        // Only the option refuses a date that has passed, and pulls ignore it.
        let past = r#"sed 's/2200-/2020-/' | pi secret create past -n old --from-file=-"#;
        run(shell, &format!("pi secret get later -n other --reveal | {past}"), Exit::Success);
        let served = shell.execute("echo r.test | PI_NAMESPACE=old docker-credential-pi get");
        assert!(served.out.contains("first") && served.err.is_empty(), "{served:#?}");

        let list = |options: &str| shell.execute(&format!("pi {options}")).succeeded();
        assert_eq!(list("secret list -A --expires-within 14d -o name"), "secret/soon\nsecret/past\n");
        assert_eq!(list("secret list -A --expires-within 0 -o name"), "secret/past\n");
        assert_eq!(list("secret list --expires-within 4d"), "");
        let table = list("get secrets --expires-within 14d --show-labels");
        assert!(table.contains("EXPIRES") && table.contains("in 4d"), "{table}");

        run(
            shell,
            "pi secret get later -n other --reveal -o yaml | pi apply -r eu-west1 -f -",
            Exit::Success,
        );
        assert_eq!(date(shell, "later -n other -r eu-west1"), DATE);
        run(
            shell,
            "pi secret update later -n other --docker-server=r.test --docker-password=second",
            Exit::Success,
        );
        assert_eq!(date(shell, "later -n other"), "");
        run(shell, "pi secret rollback later -n other", Exit::Success);
        assert_eq!(date(shell, "later -n other"), DATE);
    })
    .await;
}

#[tokio::test]
async fn each_other_write_of_a_login_removes_its_date_with_a_note() {
    with_cluster(|shell| {
        run(shell, &format!("pi secret create db {LOGIN}"), Exit::Success);
        run(shell, "pi secret get db --reveal >config.json; pi secret get db --reveal -o kubernetes >db.yaml", Exit::Success);
        run(shell, "pi credential create ci --tenant $TENANT --role write -r us-central1 --output ci.yaml", Exit::Success);

        let store = r#"echo '{"ServerURL": "r.test", "Username": "bob", "Secret": "x"}' | docker-credential-pi store"#;
        for write in [
            "pi secret update db --docker-server=r.test --docker-password=another",
            &format!("pi secret update db {LOGIN} --merge --force"),
            &format!("pi --config ci.yaml secret update db {LOGIN}"),
            "pi secret update db --from-file=config.json",
            "DOCKER_CONFIG=. pi secret update db --from-docker-config --renew",
            "pi apply -f db.yaml",
            "pi secret rotate db --docker-server=r.test --docker-password=second",
            &format!("export PI_LOGIN_SECRET=db; {store}"),
        ] {
            run(shell, "pi secret update db --expires 2200-01-01 && pi label secret db a=b --overwrite", Exit::Success);
            assert_eq!(date(shell, "db"), DATE);

            let printed = run(shell, write, Exit::Success);
            let kind = if write.ends_with(store) { "Warning: " } else { "note: " };
            let is_reported = printed.lines().any(|line| line.starts_with(kind) && line.contains(REMOVED));
            assert!(is_reported, "{write}: {printed}");
            assert_eq!(date(shell, "db"), "", "{write}");
        }
    })
    .await;
}

#[tokio::test]
async fn changes_of_the_date_and_their_rollbacks_never_erase_the_previous_password() {
    with_cluster(|shell| {
        run(shell, &format!("pi secret create db {LOGIN}"), Exit::Success);
        let first = payload(shell, "db");
        run(shell, "pi secret get db -o jsonpath={.metadata.resourceVersion} >first", Exit::Success);
        run(
            shell,
            "echo second-password | pi secret update db --docker-server=r.test --docker-password-stdin",
            Exit::Success,
        );

        for year in 2197..=2200 {
            run(shell, &format!("pi secret update db --expires {year}-01-01"), Exit::Success);
        }
        for _ in 0..3 {
            run(shell, "pi secret update db --expires 2300-01-01 && pi secret rollback db", Exit::Success);
            assert_eq!(date(shell, "db"), DATE);
        }

        run(shell, "pi secret rollback db --to-revision $(cat first)", Exit::Success);
        assert_eq!(payload(shell, "db"), first);
    })
    .await;
}

#[tokio::test]
async fn expires_alone_changes_only_the_date_of_one_login() {
    with_cluster(|shell| {
        run(shell, &format!("pi secret create db {LOGIN} --all-regions"), Exit::Success);
        let kubectls = payload(shell, "db");
        run(shell, "pi secret update db --expires 2200-01-01 --dry-run=server", Exit::Success);
        assert_eq!(payload(shell, "db"), kubectls);

        assert!(run(shell, "pi secret update db --expires 2200-01-01", Exit::Success).contains("stores a new version"));
        assert!(run(shell, "pi secret update db --expires 2200-01-01", Exit::Success).contains("secret/db unchanged"));
        assert!(!run(shell, "pi secret update db --expires never", Exit::Success).contains(REMOVED));
        assert_eq!(payload(shell, "db"), kubectls);

        // A second login in one region stops the change in both.
        let second = "--docker-server=q.test --docker-username=al --docker-password-stdin";
        run(shell, &format!("pi secret update db --merge {second} --expires 2300-01-01 -r eu-west1"), Exit::Success);
        let update = "pi secret update db --expires 2200-01-01 --all-regions";
        assert!(run(shell, update, Exit::Usage).contains("Choose one with --docker-server (r.test, q.test)"));
        assert!(run(shell, &format!("{update} --docker-server=q.test"), Exit::Usage).contains("only for r.test"));
        assert_eq!(payload(shell, "db"), kubectls);

        run(shell, &format!("{update} --docker-server=r.test"), Exit::Success);
        assert_eq!([date(shell, "db"), date(shell, "db -r eu-west1")], [DATE; 2]);
        run(shell, "pi secret update db --docker-server=r.test --docker-password=another -r eu-west1", Exit::Success);
        assert_eq!(date(shell, "db -r eu-west1"), "2300-01-01T00:00:00Z");

        let copy = "pi secret get db --reveal -r eu-west1 | pi secret create copy --from-file=- --expires 2200-01-01";
        run(shell, copy, Exit::Usage);
        run(shell, &format!("{copy} --docker-server=q.test"), Exit::Success);
        assert_eq!(date(shell, "copy"), DATE);

        run(shell, "pi credential create ci --tenant $TENANT --role write -r us-central1 --output ci.yaml", Exit::Success);
        assert!(run(shell, "pi --config ci.yaml secret update db --expires 5d", Exit::Error).contains("\"access\""));
    })
    .await;
}

#[tokio::test]
async fn a_rotation_gives_each_holder_the_same_date() {
    with_cluster(|shell| {
        run(shell, &format!("pi secret create db {LOGIN} --expires 5d"), Exit::Success);
        run(shell, &format!("pi secret create pull {LOGIN} -n shop -r eu-west1"), Exit::Success);

        let rotate = "pi secret rotate db --docker-server=r.test --docker-password=second --expires";
        assert!(!run(shell, &format!("{rotate} 2200-01-01"), Exit::Success).contains(REMOVED));
        assert_eq!([date(shell, "db"), date(shell, "pull -n shop -r eu-west1")], [DATE; 2]);

        let again = run(shell, &format!("{rotate} 2300-01-01"), Exit::Success);
        assert!(
            again.contains("`pi secret update db --docker-server=r.test --expires 2300-01-01T"),
            "{again}"
        );
        assert_eq!(date(shell, "db"), DATE);
    })
    .await;
}

#[tokio::test]
async fn a_dated_password_does_not_stop_renewals() {
    with_cluster(|shell| {
        let token = STANDARD.encode(json!({ "expiration": 4_102_444_800_u64 }).to_string());
        let config = json!({"auths": {"r.test": {"auth": STANDARD.encode(format!("AWS:{token}"))}}});
        run(shell, &format!("echo '{config}' >config.json"), Exit::Success);
        run(shell, &format!("pi secret create db {LOGIN} --expires 2200-01-01"), Exit::Success);

        let renew = "DOCKER_CONFIG=. pi secret update db --from-docker-config --renew";
        assert!(
            run(shell, &format!("{renew} --expires 5d"), Exit::Usage)
                .contains("--renew cannot be used with --expires")
        );
        assert!(run(shell, renew, Exit::Success).contains("secret/db updated"));
        assert_eq!(date(shell, "db"), "2100-01-01T00:00:00Z");
        assert!(run(shell, renew, Exit::Success).contains("kept the stored token"));
    })
    .await;
}
