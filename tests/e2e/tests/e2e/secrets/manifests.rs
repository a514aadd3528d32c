//! The manifests that `pi apply` and `pi replace` refuse, and their ways out. The pipeline has only
//! the role `write`.

use pi_e2e::{EU, Exit, US, assert_has};
use serde_json::{Value, json};

use super::team::{Team, auth, payload, token};

const ROTATE: &str = "secret rotate db --docker-server=a.test --docker-password";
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
async fn an_old_manifest_undoes_no_rotation_until_it_has_caught_up() {
    let team = Team::start("manifest-rotation").await;
    let with = |password| payload(&[("a.test", password), ("b.test", "other")]);
    send(&team, "apply", &with("first"), Exit::Success).await;
    team.admin.line(&format!("{ROTATE}=second"), Exit::Success).await;
    for option in ["--expires=90d --docker-server=a.test", "--purge", "--clear-annotations"] {
        team.admin.line(&format!("secret update db --all-regions {option}"), Exit::Success).await;
    }

    for verb in VERBS {
        for old in [with("first"), payload(&[("b.test", "other")])] {
            assert_has(&send(&team, verb, &old, Exit::Error).await, &["has replaced its login for a.test"]);
        }
    }
    team.assert_passwords(&[("a.test", "second"), ("b.test", "other")]).await;

    // The stored payload has other bytes than this one.
    send(&team, "apply", &with("second"), Exit::Success).await;
    assert_eq!(team.metadata().await["annotations"], Value::Null);
    send(&team, "apply", &with("third"), Exit::Success).await;
    team.assert_passwords(&[("a.test", "third"), ("b.test", "other")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_in_one_region_changes_no_secret_in_any_and_its_advice_works() {
    let team = Team::start("manifest-regions").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    team.admin.line(&format!("{ROTATE}=second -r {EU}"), Exit::Success).await;

    let newer = payload(&[("a.test", "third")]);
    let files =
        [team.save("new.json", manifest("new", &newer)), team.save("db.json", manifest("db", &newer))];
    let apply = format!("apply --all-regions -f {}", files.join(" -f "));
    let refused = team.pipeline.line(&apply, Exit::Error).await;
    assert_eq!(team.passwords_in(US).await["a.test"], "first");
    team.admin.line("secret get new", Exit::Error).await;

    let advice = refused.split('`').rfind(|part| part.starts_with("pi secret update")).unwrap();
    let advice = format!("{} -r {EU}", &advice["pi ".len()..advice.find(" -r ").unwrap()]);
    assert_has(&refused, &["--merge --annotation secrets.pi/rotated="]);
    team.admin.line(&format!("{advice} --merge --annotation secrets.pi/rotated="), Exit::Success).await;
    team.pipeline.line(&apply, Exit::Success).await;
    team.assert_passwords(&[("a.test", "third")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fresh_token_and_a_current_export_pass_a_rotation_and_no_manifest_sets_its_mark() {
    let team = Team::start("manifest-passes").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    team.admin.line(&format!("{ROTATE}=second"), Exit::Success).await;
    send(&team, "apply", &payload(&[("a.test", &token(25 * 3_600))]), Exit::Error).await;
    send(&team, "apply", &payload(&[("a.test", &token(12 * 3_600))]), Exit::Success).await;

    team.admin.line(&format!("{ROTATE}=third"), Exit::Success).await;
    let mut export = team.admin.json(&["secret", "get", "db", "--reveal"]).await;
    assert_eq!(export["metadata"]["annotations"], json!({"secrets.pi/rotated": "a.test"}));
    export["stringData"] = json!({".dockerconfigjson": payload(&[("a.test", "fourth")]).to_string()});
    team.admin.line(&format!("apply -f {}", team.save("export.json", export)), Exit::Success).await;
    assert_eq!(team.passwords_in(US).await["a.test"], "fourth");
    assert_eq!(team.metadata().await["annotations"], Value::Null);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_export_is_applied_only_if_it_changes_no_login() {
    let team = Team::start("manifest-export").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    let mut export = team.admin.json(&["secret", "get", "db", "--reveal"]).await;
    let apply = format!("apply -r {US} -f {}", team.save("export.json", &export));

    team.admin.line("label secret db team=shop", Exit::Success).await;
    team.pipeline.line(&apply, Exit::Success).await;
    team.admin.line("secret update db --docker-password=second", Exit::Success).await;
    assert_has(&team.pipeline.line(&apply, Exit::Error).await, &["remove metadata.resourceVersion"]);
    assert_eq!(team.passwords_in(US).await["a.test"], "second");

    // Without a region, the resourceVersion may be that of Kubernetes.
    export["metadata"].as_object_mut().unwrap().remove("region");
    team.save("export.json", &export);
    team.pipeline.line(&apply, Exit::Success).await;
    assert_eq!(team.passwords_in(US).await["a.test"], "first");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_from_before_a_rotation_is_told_both_steps_at_once() {
    let team = Team::start("manifest-two-steps").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    let mut export = team.admin.json(&["secret", "get", "db", "--reveal"]).await;
    team.admin.line(&format!("{ROTATE}=second"), Exit::Success).await;

    let apply = format!("apply -r {US} -f {}", team.save("export.json", &export));
    let unmark = "--merge --annotation secrets.pi/rotated=";
    assert_has(&team.pipeline.line(&apply, Exit::Error).await, &["remove metadata.resourceVersion", unmark]);

    export["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    team.save("export.json", &export);
    team.admin.line(&format!("secret update db -r {US} {unmark}"), Exit::Success).await;
    team.pipeline.line(&apply, Exit::Success).await;
    assert_eq!(team.passwords_in(US).await["a.test"], "first");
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
        team.pipeline.line(&format!("secret update db --all-regions --from-file={file}"), Exit::Usage).await;
        assert_has(&send(&team, "apply", wrong, Exit::Error).await, &["for a.test", "--force"]);
    }
    send(&team, "replace --force", &wrong[0], Exit::Error).await;
    assert_has(&team.admin.line(&format!("{ROTATE}=null"), Exit::Usage).await, &["add --force"]);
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
async fn a_whole_new_payload_names_the_login_that_stays_personal() {
    let team = Team::start("manifest-personal").await;
    team.create(&payload(&[("a.test", "first")]), "--annotation=secrets.pi/personal-logins=a.test").await;
    let warning = ["a.test is marked as personal", "--annotation secrets.pi/personal-logins=`"];

    let second = payload(&[("a.test", "second")]);
    assert_has(&send(&team, "apply", &second, Exit::Success).await, &warning);
    assert!(!send(&team, "apply", &second, Exit::Success).await.contains(warning[0]));

    let file = team.save("payload.json", payload(&[("a.test", "third")]));
    let update = format!("secret update db --all-regions --from-file={file}");
    let warned = team.pipeline.line(&update, Exit::Success).await;
    assert_has(&warned, &warning);

    for advice in warned.split('`').filter(|part| part.starts_with("pi secret update")) {
        team.pipeline.line(&advice["pi ".len()..], Exit::Success).await;
    }
    let fourth = payload(&[("a.test", "fourth")]);
    assert!(!send(&team, "apply", &fourth, Exit::Success).await.contains(warning[0]));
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
