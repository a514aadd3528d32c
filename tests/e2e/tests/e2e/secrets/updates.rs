//! `pi secret update` removes, adds and shares only what its user has named.

use pi_e2e::command::output_of;
use pi_e2e::{EU, Exit, Pi, US, assert_has};
use serde_json::{Value, json};

use super::team::{Team, auth, payload, user};

const UPDATE: &str = "secret update db --all-regions";

/// Runs `pi` for a person whose Docker has these logins.
async fn with_docker(team: &Team, pi: &Pi, logins: &Value, line: &str, code: Exit) -> String {
    team.save("config.json", logins);
    let mut command = pi.command(&Vec::from_iter(line.split(' '))).unwrap();
    command.env("DOCKER_CONFIG", team.cluster.dir());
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

    // A renewal job has its own configuration, which names the whole payload.
    let job = payload(&[("c.test", "token")]);
    with_docker(&team, &team.pipeline, &job, &format!("{update} --renew"), Exit::Success).await;
    team.assert_passwords(&[("c.test", "token")]).await;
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
    for change in [format!("--from-file={file}"), "--docker-password=second".to_owned()] {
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

    // The mark would hide the login of another user.
    let robot = format!("{UPDATE} --docker-server=a.test --docker-username=robot --docker-password=second");
    assert_has(&team.admin.line(&robot, Exit::Usage).await, &["as personal"]);
    team.admin
        .line(&format!("{robot} --merge --annotation secrets.pi/personal-logins="), Exit::Success)
        .await;
    let pulled = team.admin.run_plugin("docker-credential-pi", &["get"], "a.test").await.unwrap();
    assert_eq!(pulled.json()["Secret"], "second");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_follows_no_address_whose_change_the_history_has_lost() {
    let team = Team::start("update-address").await;
    team.create(&payload(&[("a.test", "first")]), "").await;
    let colleague = user(&team.cluster, "colleague", "admin").await;
    colleague.line(&format!("{UPDATE} --docker-password=second"), Exit::Success).await;

    let file = team.save("payload.json", payload(&[("other.test", "bait")]));
    team.pipeline.line(&format!("{UPDATE} --from-file={file}"), Exit::Success).await;
    team.pipeline.line(&format!("{UPDATE} --purge"), Exit::Success).await;
    let refused = team.admin.line(&format!("{UPDATE} --docker-password=third"), Exit::Usage).await;
    assert_has(&refused, &["no history shows who chose the registry other.test", "--docker-server"]);
    team.assert_passwords(&[("other.test", "bait")]).await;

    // The caller's own write confirms the address.
    team.admin
        .line(&format!("{UPDATE} --docker-server=other.test --docker-password=third"), Exit::Success)
        .await;
    team.admin.line(&format!("{UPDATE} --docker-password=fourth"), Exit::Success).await;
}
