//! `docker login` through the helper: it serves its user, and changes nothing for the others.

use pi_e2e::tokens::{cluster_with, trail};

use super::*;

impl Machine {
    async fn login(&self, server: &str, username: &str, secret: &str) {
        let login = json!({"ServerURL": server, "Username": username, "Secret": secret});
        self.ok(&["docker-credential-pi", "store"], &login.to_string()).await;
    }

    /// The user name and the password that the helper returns.
    async fn get(&self, server: &str) -> [String; 2] {
        let answer: Value =
            serde_json::from_str(&self.ok(&["docker-credential-pi", "get"], server).await).unwrap();
        ["Username", "Secret"].map(|field| answer[field].as_str().unwrap().to_owned())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_comes_first_for_its_user_and_last_for_all_others() {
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
    assert_eq!(node.get("own.example.com").await, ["alice", "own"]);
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
            secret("rollback", 0).await;
        }
        logout("r.example.com").await;
        secret("rollback", 1).await;
        assert_eq!(alice.get("kept.example.com").await, ["alice", "kept"]);
    }

    // It is the last login, or its secret is already deleted.
    for is_deleted in [false, true] {
        alice.login("kept.example.com", "alice", "second").await;
        if is_deleted {
            secret("delete", 0).await;
        }
        logout("kept.example.com").await;
        secret("history", 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logout_from_a_shared_secret_can_be_undone() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("shared-logout");
    let admin = Pi::of(&cluster, &tenant).await.unwrap();
    store(&cluster.client(&tenant, US).await.unwrap(), "team", payload(&[("r.example.com", "team")])).await;
    let mut alice = Machine::with(&cluster, &tenant, "write,access").await;
    alice.env.push(("PI_LOGIN_SECRET", "team".to_owned()));

    let logout = alice.run(&["docker-credential-pi", "erase"], "r.example.com").await;
    assert!(logout.code == 0 && logout.err.contains("may be shared"), "{logout:#?}");
    admin.ends(&["secret", "rollback", "team", "-r", US], 0).await;
    assert_eq!(alice.get("r.example.com").await, [USER, "team"]);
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
    admin.ends(&["secret", "get", "logins", "-r", US], 1).await;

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
    admin.ends(&["secret", "get", "logins", "-r", US], 1).await;

    // A helper of 0.6.0 stored the token beside the login.
    let stored = payload(&[(hub, "own"), (&refresh, "token")]);
    store(&cluster.client(&tenant, US).await.unwrap(), "logins", stored).await;
    assert_eq!(alice.ask_provider(&[], "docker.io/refresh-token/x").await.password(), Some("own"));
    assert_eq!(alice.run(&["docker-credential-pi", "get"], &refresh).await.out, NOT_FOUND);

    alice.ok(&["docker-credential-pi", "erase"], hub).await;
    admin.ends(&["secret", "get", "logins", "-r", US], 1).await;
}
