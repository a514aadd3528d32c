//! `docker login` through the helper: it serves its user, and changes nothing for the others.

use futures::future::join_all;
use pi_e2e::request::store;
use pi_e2e::tokens::{cluster_with, trail};
use pi_e2e::{Exit, Pi, US, shared, tenant};
use pi_test_support::preload;
use serde_json::{Value, json};

use super::{Machine, NOT_FOUND, USER, password, payload};

impl Machine {
    /// Returns the helper's warnings.
    async fn login(&self, server: &str, username: &str, secret: &str) -> String {
        let login = json!({"ServerURL": server, "Username": username, "Secret": secret});
        let ran = self.run(&["docker-credential-pi", "store"], &login.to_string()).await;
        ran.succeeded();
        ran.err
    }

    /// The user name and the password that the helper returns.
    async fn get(&self, server: &str) -> [String; 2] {
        let answer: Value =
            serde_json::from_str(&self.ok(&["docker-credential-pi", "get"], server).await).unwrap();
        ["Username", "Secret"].map(|field| answer[field].as_str().unwrap().to_owned())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_comes_first_for_its_user_and_serves_no_other() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("logins");
    let client = cluster.client(&tenant, US).await.unwrap();
    let node = Machine::with(&cluster, &tenant, "pull").await;
    let mut alice = Machine::with(&cluster, &tenant, "read,write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    alice.env.push(("PI_PULL_SECRETS", "gone,team".to_owned()));

    // The login secret is the older one, and its entries match more closely than the team's.
    alice.login("own.example.com", "alice", "own").await;
    let team =
        [("r.example.com", "team"), ("*.pattern.example.com", "team"), ("path.example.com/team", "team")];
    store(&client, "team", payload(&team)).await;
    for server in ["r.example.com", "a.pattern.example.com", "path.example.com"] {
        assert_eq!(alice.get(server).await, [USER, "team"]);
        for password in ["first", "second"] {
            alice.login(server, "alice", password).await;
            assert_eq!(alice.get(server).await, ["alice", password]);
        }
        assert_eq!(node.get(server).await, [USER, "team"], "{server}");
        assert_eq!(node.ask_provider(&[], &format!("{server}/team/app")).await.password(), Some("team"));
    }
    assert_eq!(node.run(&["docker-credential-pi", "get"], "own.example.com").await.out, NOT_FOUND);
    let listed = alice.ok(&["docker-credential-pi", "list"], "").await;
    assert!(listed.contains(r#""own.example.com":"alice""#), "{listed}");

    alice.ok(&["docker-credential-pi", "erase"], "https://R.example.com:443").await;
    assert_eq!(alice.get("r.example.com").await, [USER, "team"]);

    // A logout that leaves a login behind fails, and that of an unrelated registry does not.
    Pi::configured(cluster.dir()).ok(&["credential", "disable", &alice.access_key(), "-r", US]).await;
    let refused = alice.fault(&["docker-credential-pi", "erase"], "own.example.com").await;
    assert!(refused.contains("may still contain a login"), "{refused}");
    alice.ok(&["docker-credential-pi", "erase"], "unrelated.example.com").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_login_is_personal_and_is_served_only_by_its_secrets_name() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("first-login");
    let client = cluster.client(&tenant, US).await.unwrap();
    let node = Machine::with(&cluster, &tenant, "pull,read").await;
    let mut alice = Machine::with(&cluster, &tenant, "read,write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));

    // An annotation that contains a password is dropped, but not the mark of a personal login.
    assert_eq!(alice.login("gitlab.example.com", "alice", "gitlab").await, "");
    assert_eq!(alice.get("gitlab.example.com").await, ["alice", "gitlab"]);
    assert_eq!(node.ask_provider(&[], "gitlab.example.com/app").await.password(), None);
    let named = node.ask_provider(&["--secret=logins"], "gitlab.example.com/app").await;
    assert_eq!(named.password(), Some("gitlab"));

    // The machines of others are neither configured for that registry, nor warned of it.
    store(&client, "other", payload(&[("r.example.com", "team")])).await;
    let listed = node.run(&["docker-credential-pi", "list"], "").await;
    assert_eq!((listed.out.as_str(), listed.err.as_str()), ("{\"r.example.com\":\"bob\"}\n", ""));
    for (machine, program, is_configured) in
        [(&node, "docker", false), (&alice, "kubelet", false), (&alice, "docker", true)]
    {
        let printed = machine.ok(&["pi", "integrate", program], "").await;
        assert_eq!(printed.contains("gitlab.example.com"), is_configured, "{program}: {printed}");
    }

    let create = "pi secret create team --docker-server=gitlab.example.com --docker-username=bot --docker-password-stdin";
    let created = alice.run(&["sh", "-c", create], "of-the-team").await;
    assert!(created.code == Exit::Success && !created.err.contains("logins"), "{created:#?}");
    assert_eq!(node.get("gitlab.example.com").await, ["bot", "of-the-team"]);

    // A copy is personal too.
    alice.ok(&["pi", "secret", "delete", "team"], "").await;
    let copy = "pi secret get logins --reveal -o yaml | sed 's/name: logins/name: copy/' | pi create -f -";
    alice.ok(&["sh", "-c", copy], "").await;
    assert_eq!(node.run(&["docker-credential-pi", "get"], "gitlab.example.com").await.out, NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_own_user_renews_a_shared_login_which_stays_shared() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("replaced");
    let client = cluster.client(&tenant, US).await.unwrap();
    store(&client, "deploy", payload(&[("r.example.com", "first"), ("*.example.com", "pattern")])).await;
    let node = Machine::with(&cluster, &tenant, "pull").await;
    let mut job = Machine::with(&cluster, &tenant, "write,access").await;
    job.env.push(("PI_LOGIN_SECRET", "deploy".to_owned()));

    job.login("https://r.example.com", USER, "second").await;
    assert_eq!(node.get("r.example.com").await, [USER, "second"]);

    // A login that is added to the team's secret hides none of the team's.
    job.login("own.example.com", "alice", "hers").await;
    assert_eq!(node.get("own.example.com").await, [USER, "pattern"]);

    let login = json!({"ServerURL": "r.example.com", "Username": "alice", "Secret": "hers"});
    let refused = job.fault(&["docker-credential-pi", "store"], &login.to_string()).await;
    assert!(refused.contains("secret deploy has a shared login of another user"), "{refused}");
    assert_eq!(node.get("r.example.com").await, [USER, "second"]);

    let command = refused.split('`').nth(1).unwrap().replace("USER", "robot");
    job.ok(&["sh", "-c", &command], "third").await;
    assert_eq!(node.get("r.example.com").await, ["robot", "third"]);
    assert_eq!(node.get("own.example.com").await, [USER, "pattern"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_whose_date_has_passed_loses_only_a_tie() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("passed-date");
    let client = cluster.client(&tenant, US).await.unwrap();
    let dated = json!({"username": USER, "password": "dated", "secrets.pi/expires": "2020-01-01T00:00:00Z"});
    let older =
        json!({"auths": {"r.example.com": dated, "r.example.com/team": dated, "only.example.com": dated}});
    store(&client, "a-older", older.to_string().into_bytes()).await;
    store(&client, "newer", payload(&[("r.example.com", "valid")])).await;

    let node = Machine::with(&cluster, &tenant, "pull").await;
    for (image, expected) in [
        ("r.example.com/app", "valid"),
        ("r.example.com/team/app", "dated"),
        ("only.example.com/app", "dated"),
    ] {
        assert_eq!(node.ask_provider(&[], image).await.password(), Some(expected), "{image}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_rollback_brings_a_login_back_after_its_logout() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("logout");
    let admin = Pi::of(&cluster, &tenant).await.unwrap();
    let secret = async |verb, code| admin.ends(&["secret", verb, "logins", "-r", US], code).await;
    let mut alice = Machine::with(&cluster, &tenant, "write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    let logout = async |server| alice.ok(&["docker-credential-pi", "erase"], server).await;

    // The login is in the current payload, or after a rollback only in an earlier one.
    alice.login("kept.example.com", "alice", "kept").await;
    for is_rolled_back in [false, true] {
        alice.login("r.example.com", "alice", "first").await;
        logout("unrelated.example.com").await;
        if is_rolled_back {
            secret("rollback", Exit::Success).await;
        }
        logout("r.example.com").await;
        secret("rollback", Exit::Error).await;
        assert_eq!(alice.get("kept.example.com").await, ["alice", "kept"]);
    }

    // It is the last login, or its secret is already deleted.
    for is_deleted in [false, true] {
        alice.login("kept.example.com", "alice", "second").await;
        if is_deleted {
            secret("delete", Exit::Success).await;
        }
        logout("kept.example.com").await;
        secret("history", Exit::Error).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logout_removes_only_a_personal_login() {
    const SERVER: &str = "r.example.com";
    let cluster = shared().await.unwrap();
    let tenant = tenant("shared-logout");
    let node = Machine::with(&cluster, &tenant, "pull").await;
    let mut job = Machine::with(&cluster, &tenant, "write,access").await;
    job.env.push(("PI_LOGIN_SECRET", "team".to_owned()));
    let run = async |line: &str| job.ok(&["sh", "-c", line], "").await;
    let logout = async |server| job.run(&["docker-credential-pi", "erase"], server).await;

    // The job's first login has been shared, as a helper of 0.14.0 did.
    job.login(SERVER, USER, "first").await;
    run("pi secret update team --annotation secrets.pi/personal-logins=").await;
    for token in ["second", "third"] {
        logout(SERVER).await.exits(Exit::Success).reports("stays in secret team, because it is shared");
        job.login(SERVER, USER, token).await;
        assert_eq!(node.get(SERVER).await, [USER, token]);
    }

    // Nor does a logout erase a shared login from the history.
    run("pi secret delete team").await;
    logout(SERVER).await.succeeded();
    run("pi secret rollback team").await;
    assert_eq!(node.get(SERVER).await, [USER, "third"]);

    // The advice is for a person whose own login is shared.
    let warning = logout(SERVER).await.err;
    run(warning.split('`').nth(1).unwrap()).await;
    logout(SERVER).await.succeeded();
    assert_eq!(job.run(&["docker-credential-pi", "get"], SERVER).await.out, NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parallel_logins_and_logouts_all_succeed() {
    let cluster = shared().await.unwrap();
    let mut runner = Machine::with(&cluster, &tenant("parallel"), "read,write,access").await;
    runner.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    let slow_clock = preload::slow_clock(runner.home.path(), &["docker-credential-pi"]).unwrap();
    runner.env.push(("LD_PRELOAD", slow_clock.display().to_string()));
    let servers = Vec::from_iter((0..8).map(|job| format!("r{job}.example.com")));

    let warnings = join_all(servers.iter().map(|server| runner.login(server, USER, "token"))).await;
    assert_eq!(warnings.concat(), "");
    for server in &servers {
        assert_eq!(runner.get(server).await, [USER, "token"]);
    }

    join_all(servers.iter().map(|server| runner.ok(&["docker-credential-pi", "erase"], server))).await;
    assert_eq!(runner.ok(&["pi", "secret", "list", "-o", "name"], "").await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_passwords_and_identity_tokens_come_back_unchanged() {
    let cluster = shared().await.unwrap();
    let mut machine = Machine::with(&cluster, &tenant("tokens"), "write,access").await;
    machine.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));

    let logins = [
        ("ecr.example.com", "AWS", password(&"x".repeat(2_500))),
        ("acr.example.com", "<token>", password("t")),
    ];
    for (server, username, secret) in &logins {
        machine.login(server, username, secret).await;
    }
    for (server, username, secret) in &logins {
        assert_eq!(machine.get(server).await, [*username, secret.as_str()]);
    }
    assert_eq!(machine.ask_provider(&[], "acr.example.com/app").await.password(), None);

    let too_long = json!({"ServerURL": "r.example.com", "Username": "u", "Secret": "x".repeat(2_000)});
    let refused = machine.fault(&["docker-credential-pi", "store"], &too_long.to_string()).await;
    assert!(
        refused.contains("the limit is 4096 bytes") && refused.contains("Log out of a registry"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logout_reads_the_login_secret_once() {
    let cluster = cluster_with("logout-reads", &[]).await;
    let mut alice = Machine::with(&cluster, &tenant("reads"), "write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    alice.login("r.example.com", "alice", "own").await;

    // A payload leaves only after its record is on disk.
    let reads = || {
        let trail = trail(&cluster);
        trail
            .lines()
            .filter(|line| line.contains(r#""access_secret""#) && line.contains(r#""outcome":"OK""#))
            .count()
    };
    alice.ok(&["docker-credential-pi", "erase"], "r.example.com").await;
    assert_eq!(reads(), 1, "{}", trail(&cluster));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_that_equals_the_teams_follows_its_rotation() {
    const SERVER: &str = "r.example.com";
    let cluster = shared().await.unwrap();
    let tenant = tenant("equal-login");
    let admin = Pi::of(&cluster, &tenant).await.unwrap();
    let client = cluster.client(&tenant, US).await.unwrap();
    store(&client, "team", payload(&[(SERVER, "first")])).await;
    let mut alice = Machine::with(&cluster, &tenant, "write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));

    alice.login(SERVER, USER, "first").await;
    admin.ends(&["secret", "get", "logins", "-r", US], Exit::Error).await;

    // The team's login also replaces one of her own.
    alice.login(SERVER, "alice", "first").await;
    assert_eq!(alice.get(SERVER).await, ["alice", "first"]);
    alice.login(SERVER, USER, "first").await;
    admin
        .ok(&["secret", "update", "team", "--docker-server", SERVER, "--docker-password=second", "-r", US])
        .await;
    assert_eq!(alice.get(SERVER).await, [USER, "second"]);

    // Pods may name a secret that `docker login` did not create, so it keeps its entry.
    store(&client, "pods", payload(&[(SERVER, "first")])).await;
    alice.env.push(("PI_LOGIN_SECRET", "pods".to_owned()));
    alice.login(SERVER, USER, "second").await;
    alice.env.push(("PI_PULL_SECRETS", "pods".to_owned()));
    assert_eq!(alice.get(SERVER).await, [USER, "second"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logout_does_not_end_another_users_equal_login() {
    const SERVER: &str = "r.example.com";
    let cluster = shared().await.unwrap();
    let tenant = tenant("two-jobs");
    let mut jobs = Vec::new();
    for name in ["first", "second"] {
        let mut job = Machine::with(&cluster, &tenant, "write,access").await;
        job.env.push(("PI_LOGIN_SECRET", name.to_owned()));
        job.login(SERVER, USER, "equal").await;
        jobs.push(job);
    }

    jobs[0].ok(&["docker-credential-pi", "erase"], SERVER).await;
    assert_eq!(jobs[1].get(SERVER).await, [USER, "equal"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_helper_neither_stores_nor_returns_account_tokens_and_a_logout_removes_them() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("account-tokens");
    let admin = Pi::of(&cluster, &tenant).await.unwrap();
    let mut alice = Machine::with(&cluster, &tenant, "write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    let hub = pi_types::DEFAULT_SERVER;
    let refresh = format!("{hub}refresh-token");

    alice.login(&refresh, "alice", "token").await;
    admin.ends(&["secret", "get", "logins", "-r", US], Exit::Error).await;

    // A helper of 0.6.0 stored the token beside the login.
    let stored = payload(&[(hub, "own"), (&refresh, "token")]);
    store(&cluster.client(&tenant, US).await.unwrap(), "logins", stored).await;
    assert_eq!(alice.ask_provider(&[], "docker.io/refresh-token/x").await.password(), Some("own"));
    assert_eq!(alice.run(&["docker-credential-pi", "get"], &refresh).await.out, NOT_FOUND);

    alice.ok(&["docker-credential-pi", "erase"], hub).await;
    let left = admin.ok(&["secret", "get", "logins", "--reveal", "-r", US]).await.json();
    assert_eq!(left, serde_json::from_slice::<Value>(&payload(&[(hub, "own")])).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_reports_what_it_removes_and_how_to_undo_that() {
    const REMOVED: &str = "removed the earlier login";
    let cluster = shared().await.unwrap();
    let tenant = tenant("removed-login");
    let team = payload(&[("a.test", "team"), ("b.test", "team")]);
    store(&cluster.client(&tenant, US).await.unwrap(), "team", team).await;
    let mut alice = Machine::with(&cluster, &tenant, "write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    assert!(!alice.login("a.test", USER, "team").await.contains(REMOVED));

    for (server, is_last) in [("a.test", true), ("b.test", false)] {
        alice.login(server, USER, "own").await;
        let warning = alice.login(server, USER, "team").await;
        assert!(warning.contains(&format!("{REMOVED} for {server}")), "{warning}");
        assert_eq!(warning.contains("deleted that secret"), is_last, "{warning}");

        alice.ok(&["sh", "-c", warning.split('`').nth(1).unwrap()], "").await;
        assert_eq!(alice.get(server).await, [USER, "own"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_and_a_merge_warn_if_skopeo_cannot_read_the_shortened_payload() {
    let cluster = shared().await.unwrap();
    let mut alice = Machine::with(&cluster, &tenant("shortened"), "read,write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    let read =
        "pi secret get logins --reveal >auth.json && skopeo login --get-login --authfile auth.json a.test";
    let merge = "pi secret update logins --merge --docker-server=b.test --docker-username=bob --docker-password-stdin";
    let check = async |warnings: String, is_readable: bool| {
        assert_eq!(alice.run(&["sh", "-c", read], "").await.code == Exit::Success, is_readable);
        assert_eq!(warnings.contains("find no login for \"a.test\""), !is_readable, "{warnings}");
    };

    for (length, is_readable) in [(3_200, false), (2_400, true)] {
        check(alice.login("a.test", USER, &"x".repeat(length)).await, is_readable).await;
    }
    for (length, is_readable) in [(100, true), (1_000, false)] {
        check(alice.run(&["sh", "-c", merge], &"y".repeat(length)).await.err, is_readable).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_guide_erases_account_tokens_and_nothing_else() {
    if pi_test_report::lacks(&["jq"]) {
        return;
    }
    let page = std::fs::read_to_string(pi_e2e::files::root().join("docs/rare-cases.md")).unwrap();
    let sections = pi_test_report::markdown::sections(&page, 3);
    let section = sections.iter().find(|section| section.heading.ends_with("a Docker account")).unwrap();
    let blocks = pi_test_report::markdown::texts_of(section.text, "sh skip");
    let block = |text| blocks.iter().map(String::as_str).find(|block| block.contains(text));
    let (list, clean) = (block("secret list -A --reveal").unwrap(), block("--purge").unwrap());

    let cluster = shared().await.unwrap();
    let tenant = tenant("token-clean-up");
    let client = cluster.client(&tenant, US).await.unwrap();
    let machine = Machine::with(&cluster, &tenant, "read,write,access").await;
    let run = async |commands: &str| machine.run(&["bash", "-c", commands], "").await;
    let changes_nothing = async |commands: &str| {
        let history = "pi secret history regcred -o json";
        let before = run(history).await.succeeded();
        assert_ne!(run(commands).await.code, Exit::Success, "{commands}");
        assert_eq!(run(history).await.out, before, "{commands}");
    };

    let hub = pi_types::DEFAULT_SERVER;
    let logins = [(hub, "own"), ("r.example.com", "other")];
    let tokens =
        [("https://index.docker.io/v1/access-token", "a"), ("index.docker.io/v1/refresh-token", "r")];
    store(&client, "regcred", payload(&[logins, tokens].concat())).await;
    store(&client, "without-tokens", payload(&logins)).await;
    assert_eq!(run(list).await.out, "default/regcred\n");

    changes_nothing(&clean.replace("pi secret get", "false")).await;

    run(clean).await.succeeded();
    assert_eq!(run(list).await.succeeded(), "");
    let stored: Value = serde_json::from_str(&run("pi secret get regcred --reveal").await.out).unwrap();
    assert_eq!(stored, serde_json::from_slice::<Value>(&payload(&logins)).unwrap());
    changes_nothing("pi secret rollback regcred").await;

    run("pi secret delete regcred --purge").await.succeeded();
    store(&client, "regcred", payload(&tokens)).await;
    changes_nothing(clean).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accidental_character_in_a_login_gets_one_warning_even_if_the_login_is_personal() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("typos");
    store(&cluster.client(&tenant, US).await.unwrap(), "team", payload(&[("team.test", "team")])).await;
    let mut alice = Machine::with(&cluster, &tenant, "write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));

    for server in ["own.test", "team.test"] {
        for (password, warning) in [("\nhers", "blank line"), ("he\u{200b}rs", "invisible character")] {
            let printed = alice.login(server, "alice", password).await;
            assert_eq!(printed.matches(warning).count(), 1, "{server}: {printed}");
        }
    }
}
