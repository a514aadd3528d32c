//! The manifests that `pi apply` and `pi replace` refuse, and their ways out. The pipeline has only
//! the role `write`.

use pi_e2e::{EU, Exit, US, assert_has};
use serde_json::{Value, json};

use super::team::{Team, auth, payload, token};

const ROTATE: &str = "secret rotate db --docker-server=a.test --docker-password";
const REPLACED: &str = "replaced this login for a.test";
const VERBS: [&str; 3] = ["apply", "replace", "replace --force"];

fn manifest(name: &str, payload: &Value) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
        "metadata": {"name": name},
        "stringData": {".dockerconfigjson": payload.to_string()},
    })
}

/// Lets the pipeline send a manifest of `db` to both regions.
async fn send(team: &Team, verb: &str, payload: &Value, code: Exit) -> String {
    let file = team.save("db.json", manifest("db", payload));
    team.pipeline.line(&format!("{verb} --all-regions -f {file}"), code).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_command_brings_a_replaced_password_back_and_a_newer_one_passes() {
    let team = Team::start("manifest-rotation").await;
    let with = |password| payload(&[("a.test", password), ("b.test", "other")]);
    send(&team, "apply", &with("first"), Exit::Success).await;
    team.admin.line(&format!("{ROTATE}=second"), Exit::Success).await;
    for option in ["--expires=90d --docker-server=a.test", "--purge", "--clear-annotations"] {
        team.admin.line(&format!("secret update db --all-regions {option}"), Exit::Success).await;
    }

    // A manifest that has caught up does not end the protection.
    send(&team, "apply", &with("second"), Exit::Success).await;
    for verb in VERBS {
        assert_has(&send(&team, verb, &with("first"), Exit::Error).await, &[REPLACED]);
    }
    let update = format!("secret update db --from-file={}", team.save("old.json", with("first")));
    for regions in ["--all-regions", "-r=eu-west1"] {
        assert_has(&team.pipeline.line(&format!("{update} {regions}"), Exit::Error).await, &[REPLACED]);
    }
    team.assert_passwords(&[("a.test", "second"), ("b.test", "other")]).await;

    send(&team, "apply", &with("third"), Exit::Success).await;
    team.assert_passwords(&[("a.test", "third"), ("b.test", "other")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_in_one_region_holds_back_only_that_secret_and_its_advice_works() {
    let team = Team::start("manifest-regions").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    for password in ["second", "third"] {
        team.admin.line(&format!("{ROTATE}={password} -r {EU}"), Exit::Success).await;
    }

    let old = payload(&[("a.test", "second")]);
    let files = [team.save("db.json", manifest("db", &old)), team.save("new.json", manifest("new", &old))];
    let apply = format!("apply --all-regions -f {}", files.join(" -f "));
    let refused = team.pipeline.line(&apply, Exit::Partial).await;
    assert_has(&refused, &[REPLACED, "was not changed, because eu-west1 has not accepted it"]);
    assert_eq!(team.passwords_in(US).await["a.test"], "first");
    team.admin.line("secret get new --all-regions", Exit::Success).await;

    let advice = refused.split('`').find_map(|part| part.strip_prefix("pi secret update")).unwrap();
    let advice = format!("secret update{} --docker-password=second", advice.replace("USER", "bob"));
    team.pipeline.line(&advice, Exit::Success).await;
    team.pipeline.line(&apply, Exit::Success).await;
    team.assert_passwords(&[("a.test", "second")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_document_stops_no_renewal_of_a_token() {
    let team = Team::start("manifest-renewal").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    let export = team.admin.json(&["secret", "get", "db", "--reveal"]).await;
    team.admin.line(&format!("{ROTATE}=second"), Exit::Success).await;

    let with = |password| manifest("db", &payload(&[("a.test", password)]));
    let refused = [("apply", with("first")), ("apply", with("null")), ("replace", export)];
    for (run, (verb, document)) in (1..).zip(refused) {
        let renewed = token(3_600 + run);
        let cloud = team.save("cloud.json", manifest("cloud", &payload(&[("b.test", &renewed)])));
        let line = format!("{verb} -r {US} -f {} -f {cloud}", team.save("db.json", document));

        team.pipeline.line(&line, Exit::Partial).await;
        assert_has(&team.admin.ok(&["secret", "get", "cloud", "--reveal"]).await.out, &[&renewed]);
    }
    team.assert_passwords(&[("a.test", "second")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_jobs_may_take_turns_with_tokens_that_end_within_a_day() {
    let team = Team::start("manifest-tokens").await;
    let [short, other, long] = [12, 11, 25].map(|hours| payload(&[("a.test", &token(hours * 3_600))]));

    for passing in [&long, &short, &other, &short] {
        send(&team, "apply", passing, Exit::Success).await;
    }
    assert_has(&send(&team, "apply", &long, Exit::Error).await, &[REPLACED]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_export_passes_until_its_login_is_replaced() {
    let team = Team::start("manifest-export").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    let export = team.save("export.json", team.admin.json(&["secret", "get", "db", "--reveal"]).await);
    let apply = |region| format!("apply -r {region} -f {export}");

    team.admin.line("label secret db team=shop", Exit::Success).await;
    team.pipeline.line(&apply(US), Exit::Success).await;

    team.admin
        .line("secret update db --all-regions --docker-server=a.test --docker-password=second", Exit::Success)
        .await;
    for region in [US, EU] {
        assert_has(&team.pipeline.line(&apply(region), Exit::Error).await, &[REPLACED]);
    }
    team.assert_passwords(&[("a.test", "second")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_that_looks_wrong_replaces_none_until_a_person_has_stored_it() {
    let team = Team::start("manifest-faults").await;
    team.create(&payload(&[("a.test", "first")]), "").await;

    let edited =
        json!({"auths": {"a.test": {"username": "bob", "password": "second", "auth": auth("first")}}});
    let wrong = ["null", "${TOKEN}", "second ", "", &token(-60)].map(|it| payload(&[("a.test", it)]));
    for wrong in wrong.iter().chain([&edited]) {
        let file = team.save("payload.json", wrong);
        team.pipeline.line(&format!("secret update db --all-regions --from-file={file}"), Exit::Error).await;
        assert_has(&send(&team, "apply", wrong, Exit::Error).await, &["for a.test", "--force"]);
    }
    send(&team, "replace --force", &wrong[0], Exit::Error).await;
    assert_has(&team.admin.line(&format!("{ROTATE}=null"), Exit::Error).await, &["add --force"]);
    team.assert_passwords(&[("a.test", "first")]).await;

    // Only a changed login is checked.
    let login = "--docker-server=a.test --docker-username=bob --docker-password=null";
    team.admin.line(&format!("secret update db --all-regions --force {login}"), Exit::Success).await;
    for verb in VERBS {
        send(&team, verb, &payload(&[("a.test", "null"), ("b.test", verb)]), Exit::Success).await;
    }
    team.admin.line(&format!("{ROTATE}=changeme --force"), Exit::Success).await;
    team.assert_passwords(&[("a.test", "changeme"), ("b.test", "replace --force")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_advice_for_a_login_that_looks_wrong_lets_its_manifest_pass() {
    let team = Team::start("manifest-fault-advice").await;
    team.create(&payload(&[("a.test", "first")]), "").await;

    for logins in [&[("a.test", "")][..], &[("a.test", "second\n")], &[("a.test", "null"), ("b.test", "new")]]
    {
        let logins = payload(logins);
        assert_has(&send(&team, "apply", &logins, Exit::Error).await, &["--force --from-file FILE`"]);

        let file = team.save("payload.json", &logins);
        let advice = format!("secret update db --all-regions --force --from-file {file}");
        team.pipeline.line(&advice, Exit::Success).await;
        send(&team, "apply", &logins, Exit::Success).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_replaces_a_personal_login_only_if_it_sets_the_mark() {
    let team = Team::start("manifest-personal").await;
    let hers = payload(&[("a.test", "hers")]);
    team.create(&hers, "--annotation=secrets.pi/personal-logins=a.test").await;

    let teams = payload(&[("https://a.test", "teams")]);
    for verb in VERBS {
        let refused = send(&team, verb, &teams, Exit::Error).await;
        assert_has(&refused, &["a.test as personal", "secrets.pi/personal-logins: \"\""]);
        send(&team, verb, &hers, Exit::Success).await;
    }
    team.assert_passwords(&[("a.test", "hers")]).await;

    // An export has the mark, so an edited one stays personal.
    for (password, mark) in [("edited", "a.test"), ("teams", "")] {
        let mut marked = manifest("db", &payload(&[("a.test", password)]));
        marked["metadata"]["annotations"] = json!({"secrets.pi/personal-logins": mark});
        let apply = format!("apply --all-regions -f {}", team.save("db.json", marked));
        let printed = team.pipeline.line(&apply, Exit::Success).await;
        assert_eq!(printed.contains("a.test is marked as personal"), !mark.is_empty(), "{printed}");
    }
    let pulled = team.admin.run_plugin("docker-credential-pi", &["get"], "a.test").await.unwrap();
    assert_eq!(pulled.json()["Secret"], "teams");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_keeps_the_annotations_of_pi_and_replaces_the_others() {
    let team = Team::start("manifest-marks").await;
    let logins = payload(&[("a.test", "first")]);
    team.create(&logins, "--annotation=secrets.pi/personal-logins=a.test --annotation=old=1").await;

    let mut annotated = manifest("db", &logins);
    annotated["metadata"]["annotations"] = json!({"new": "2"});
    team.pipeline.line(&format!("apply -r {US} -f {}", team.save("db.json", annotated)), Exit::Success).await;
    assert_eq!(
        team.metadata().await["annotations"],
        json!({"new": "2", "secrets.pi/personal-logins": "a.test"})
    );
}
