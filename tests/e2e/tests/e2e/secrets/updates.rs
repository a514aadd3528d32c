//! `pi secret update` removes, adds and shares only what its user has named.

use pi_e2e::command::output_of;
use pi_e2e::{EU, Exit, Pi, US, assert_has};
use serde_json::{Value, json};

use super::team::{Team, auth, payload};

const UPDATE: &str = "secret update db --all-regions";

/// Runs `pi` for a person whose Docker has these logins.
async fn with_docker(team: &Team, pi: &Pi, logins: &Value, line: &str, code: Exit) -> String {
    team.save("config.json", logins);
    let mut command = pi.command(&Vec::from_iter(line.split(' '))).unwrap();
    command.env("DOCKER_CONFIG", team.dir.path());
    let ran = output_of(command).await.unwrap();
    assert_eq!(ran.code, code, "{ran:#?}");
    ran.printed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn options_remove_no_login_and_add_none_unasked() {
    let team = Team::start("update-options").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    let login = |server, password| {
        format!("--docker-server={server} --docker-username=eve --docker-password={password}")
    };

    team.pipeline.line(&format!("{UPDATE} {}", login("a.test", "second")), Exit::Success).await;
    for (pi, force) in [(&team.admin, ""), (&team.admin, " --force"), (&team.pipeline, "")] {
        let refused = pi.line(&format!("{UPDATE} {}{force}", login("b.test", "other")), Exit::Usage).await;
        assert_has(&refused, &["only for a.test", "--merge"]);
    }

    // Only one region has a second login, and the refusal changes neither.
    team.admin
        .line(&format!("secret update db -r {EU} --merge {}", login("b.test", "other")), Exit::Success)
        .await;
    let refused = team.pipeline.line(&format!("{UPDATE} {}", login("a.test", "third")), Exit::Usage).await;
    assert_has(&refused, &["also has a login for b.test", "role \"access\""]);
    assert_eq!(team.passwords_in(US).await["a.test"], "second");

    team.admin
        .line(&format!("secret update db -r {US} --merge {}", login("b.test", "other")), Exit::Success)
        .await;
    team.admin.line(&format!("{UPDATE} {} --force", login("a.test", "third")), Exit::Success).await;
    team.assert_passwords(&[("a.test", "third"), ("b.test", "other")]).await;

    let file = team.save("payload.json", payload(&[("c.test", "moved")]));
    team.pipeline.line(&format!("{UPDATE} --from-file={file}"), Exit::Success).await;
    team.assert_passwords(&[("c.test", "moved")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dockers_private_logins_reach_no_secret() {
    let team = Team::start("update-docker").await;
    let docker = payload(&[("a.test", "second"), ("private.test", "mine")]);
    for option in ["", " --dry-run=client"] {
        let create = format!("secret create db --from-docker-config{option}");
        assert_has(
            &with_docker(&team, &team.admin, &docker, &create, Exit::Usage).await,
            &["--docker-server"],
        );
    }

    team.create(&payload(&[("a.test", "first"), ("b.test", "other")]), "").await;
    for option in ["", " --merge"] {
        with_docker(
            &team,
            &team.admin,
            &docker,
            &format!("{UPDATE} --from-docker-config{option}"),
            Exit::Success,
        )
        .await;
        team.assert_passwords(&[("a.test", "second"), ("b.test", "other")]).await;
    }

    let update = format!("{UPDATE} --from-docker-config");
    with_docker(&team, &team.pipeline, &docker, &update, Exit::Usage).await;
    let alices = json!({"auths": {"b.test": {"username": "alice", "password": "mine"}}});
    assert_has(&with_docker(&team, &team.admin, &alices, &update, Exit::Usage).await, &["another user"]);
    let unrelated = payload(&[("private.test", "mine")]);
    assert_has(
        &with_docker(&team, &team.admin, &unrelated, &update, Exit::Usage).await,
        &["(a.test, b.test)"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tokens_of_a_docker_account_are_left_out_of_a_file() {
    let team = Team::start("update-tokens").await;
    let hub = "https://index.docker.io/v1/";
    let entries = [("", "login"), ("access-token", "session"), ("refresh-token", "refresh")];
    let entries = entries.map(|(path, password)| (format!("{hub}{path}"), json!({"auth": auth(password)})));
    let file = team.save("config.json", json!({"auths": serde_json::Map::from_iter(entries)}));

    for verb in ["create", "update"] {
        let printed = team.admin.line(&format!("secret {verb} db --from-file={file}"), Exit::Success).await;
        assert_has(&printed, &["the tokens of a Docker account, which are left out"]);
        let stored = team.admin.ok(&["secret", "get", "db", "--reveal"]).await.json();
        assert_eq!(stored, json!({"auths": {hub: {"auth": auth("login")}}}));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_password_keeps_its_date_unless_it_comes_in_a_file() {
    let team = Team::start("update-date").await;
    let logins = payload(&[("a.test", "first")]);
    team.create(&logins, "--expires=2099-03-01").await;
    let date = async || team.metadata().await["expirationTimestamp"].take();

    for user in ["", " --docker-username=bob", " --docker-username=bob --merge"] {
        let update = format!("secret update db --docker-server=a.test --docker-password=first{user}");
        team.admin.line(&update, Exit::Success).await;
        assert_eq!(date().await, "2099-03-01T00:00:00Z", "{user}");
    }

    let file = team.save("payload.json", logins);
    for change in
        [format!("--from-file={file}"), "--docker-server=a.test --docker-password=second".to_owned()]
    {
        team.admin.line("secret update db --expires=2099-03-01", Exit::Success).await;
        team.admin.line(&format!("secret update db {change}"), Exit::Success).await;
        assert_eq!(date().await, Value::Null, "{change}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn labels_and_annotations_are_dropped_only_on_request_and_those_of_pi_never() {
    let team = Team::start("update-metadata").await;
    let options = "--labels=old=1 --annotation=old=1 --annotation=secrets.pi/personal-logins=a.test";
    team.create(&payload(&[("a.test", "first")]), options).await;

    for (option, kind) in [("--labels", "labels"), ("--annotation", "annotations")] {
        for pi in [&team.admin, &team.pipeline] {
            let refused = pi.line(&format!("{UPDATE} {option}=new=2"), Exit::Usage).await;
            assert_has(&refused, &["does not name: old.", "--merge", &format!("--clear-{kind}")]);
        }
        team.pipeline.line(&format!("{UPDATE} {option}=new=2 --merge"), Exit::Success).await;
        assert_eq!(team.metadata().await[kind]["old"], "1");
        team.pipeline.line(&format!("{UPDATE} {option}=new=3 --clear-{kind}"), Exit::Success).await;
    }

    let metadata = team.metadata().await;
    assert_eq!(metadata["labels"], json!({"new": "3"}));
    assert_eq!(metadata["annotations"], json!({"new": "3", "secrets.pi/personal-logins": "a.test"}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_takes_only_the_secrets_own_registries() {
    let team = Team::start("update-renew").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    let renew = format!("{UPDATE} --from-docker-config --renew");

    for (pi, token) in [(&team.pipeline, "second"), (&team.admin, "third")] {
        let docker = payload(&[("a.test", token), ("private.test", "mine")]);
        with_docker(&team, pi, &docker, &renew, Exit::Success).await;
        let unrelated = payload(&[("private.test", "mine")]);
        assert_has(&with_docker(&team, pi, &unrelated, &renew, Exit::Usage).await, &["(a.test)"]);
        team.assert_passwords(&[("a.test", token)]).await;
    }

    // A person moves the secret once, here in only one region. The job still renews that region.
    let job = payload(&[("b.test", "fourth")]);
    let moved = format!("secret update db -r {EU} --from-docker-config --renew --docker-server=b.test");
    with_docker(&team, &team.pipeline, &job, &moved, Exit::Success).await;
    let job = payload(&[("b.test", "fifth")]);
    assert_has(&with_docker(&team, &team.pipeline, &job, &renew, Exit::Partial).await, &["only for a.test"]);
    assert_eq!(team.passwords_in(EU).await, [("b.test".into(), "fifth".into())].into());
    assert_eq!(team.passwords_in(US).await, [("a.test".into(), "third".into())].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_update_hides_a_teams_login_behind_the_mark_of_a_personal_one() {
    let team = Team::start("update-personal").await;
    let hers = [("a.test", "hers"), ("b.test", "hers")];
    team.create(&payload(&hers), "--annotation=secrets.pi/personal-logins=a.test,b.test").await;

    let teams = payload(&[("a.test", "teams")]);
    let file = format!("--from-file={}", team.save("payload.json", &teams));
    let robot = "--docker-server=a.test --docker-username=robot --docker-password=teams";
    let advice = "--annotation secrets.pi/personal-logins=b.test";
    for (pi, options) in [
        (&team.admin, robot),
        (&team.admin, &file),
        (&team.pipeline, &file),
        (&team.pipeline, "--from-docker-config --renew"),
    ] {
        for force in ["", " --force"] {
            let refused =
                with_docker(&team, pi, &teams, &format!("{UPDATE} {options}{force}"), Exit::Usage).await;
            assert_has(&refused, &["a.test as personal", advice]);
        }
    }
    team.assert_passwords(&hers).await;

    // Her own password may change, and a repetition of the stored payload passes.
    let own = format!("{UPDATE} --docker-server=b.test --docker-password=newer");
    assert_has(&team.admin.line(&own, Exit::Success).await, &["b.test is marked as personal"]);
    let same = team.save("same.json", payload(&[("a.test", "hers"), ("b.test", "newer")]));
    team.pipeline.line(&format!("{UPDATE} --from-file={same}"), Exit::Success).await;

    team.admin.line(&format!("{UPDATE} {robot} --merge {advice}"), Exit::Success).await;
    let pull = async |server| team.admin.run_plugin("docker-credential-pi", &["get"], server).await.unwrap();
    assert_eq!(pull("a.test").await.json()["Secret"], "teams");
    assert_eq!(pull("b.test").await.code, Exit::Error);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writer_follows_the_advice_for_a_personal_login_also_at_a_host_without_a_dot() {
    let team = Team::start("update-personal-advice").await;
    team.create(&payload(&[("registry", "hers")]), "--annotation=secrets.pi/personal-logins=registry").await;

    let update =
        format!("{UPDATE} --from-file={}", team.save("teams.json", payload(&[("registry", "teams")])));
    let refused = team.pipeline.line(&update, Exit::Usage).await;
    let advice = refused.split_once("to share it, add ").unwrap().1.lines().next().unwrap();
    team.pipeline.line(&format!("{update} {advice}"), Exit::Success).await;

    let pulled = team.admin.run_plugin("docker-credential-pi", &["get"], "registry").await.unwrap();
    assert_eq!(pulled.json()["Secret"], "teams");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_names_the_teams_login_that_it_restores_as_personal() {
    let team = Team::start("rollback-personal").await;
    team.create(&payload(&[("a.test", "teams")]), "").await;
    let hers = "--docker-server=a.test --docker-password=hers --annotation=secrets.pi/personal-logins=a.test";
    team.admin.line(&format!("secret update db {hers}"), Exit::Success).await;

    let warned = team.admin.line("secret rollback db", Exit::Success).await;
    assert_has(&warned, &["a.test is marked as personal"]);
    let advice = warned.split('`').find_map(|part| part.strip_prefix("pi secret update")).unwrap();
    team.admin.line(&format!("secret update{advice}"), Exit::Success).await;
    let pulled = team.admin.run_plugin("docker-credential-pi", &["get"], "a.test").await.unwrap();
    assert_eq!(pulled.json()["Secret"], "teams");
}
