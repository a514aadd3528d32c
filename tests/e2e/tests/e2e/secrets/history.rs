//! `pi secret history`, `pi secret rollback`, `--purge`, `pi secret list --deleted`, and what an
//! update reads in the history.

use pi_e2e::files::write_in;
use pi_e2e::{Exit, Pi, US, shared, tenant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_password_and_a_delete_are_undone_unless_they_are_purged() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("undo")).await.unwrap();
    let secret = async |line: &str, code| pi.line(&format!("secret {line} -r {US}"), code).await;
    let login = "db --docker-server=r.example --docker-username=bob --docker-password";
    secret(&format!("create {login}=good"), Exit::Success).await;
    let good = secret("get db --reveal -o kubernetes", Exit::Success).await;
    secret(&format!("update {login}=wrong"), Exit::Success).await;

    let listed = pi.json(&["secret", "history", "db", "-r", US]).await;
    let first = &listed["versions"][0]["revision"];
    let table = secret("history db", Exit::Success).await;
    let rows: Vec<Vec<_>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["REVISION", "GENERATION", "STATE", "TIME", "AUTHOR", "REGISTRIES"]);
    assert_eq!((rows[1][2], rows[2][2], rows[2][5]), ("replaced", "current", "r.example"));

    assert!(pi.line("secret rollback db --all-regions", Exit::Usage).await.contains("Specify one region"));
    let undone = secret("rollback db", Exit::Success).await;
    assert!(undone.contains(&format!("secret/db rolled back to revision {first}\n")), "{undone}");
    assert!(undone.contains("A second rollback undoes this one"), "{undone}");
    secret("delete db", Exit::Success).await;
    assert!(secret("rollback db", Exit::Success).await.starts_with("secret/db restored from revision "));
    assert_eq!(secret("get db --reveal -o kubernetes", Exit::Success).await, good);

    assert!(secret("update db --purge", Exit::Success).await.contains("history was erased"));
    assert!(secret("rollback db", Exit::Error).await.contains("has no earlier payload"));
    secret("delete db", Exit::Success).await;
    secret("delete db --purge --dry-run", Exit::Success).await;
    secret("delete db --purge", Exit::Success).await;
    assert!(secret("history db", Exit::Error).await.contains("not found"));
    let operator = Pi::configured(cluster.dir());
    assert_eq!(operator.line(&format!("cluster history -r {US}"), Exit::Success).await, "history is on\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_secret_is_listed_and_its_history_does_not_blame_its_author() {
    let cluster = shared().await.unwrap();
    let pi = Pi::of(&cluster, &tenant("deleted")).await.unwrap();
    let create = "--docker-server=r.example --docker-username=bob --docker-password=pw -n shop";
    for name in ["gone", "kept"] {
        pi.line(&format!("secret create {name} {create}"), Exit::Success).await;
    }
    pi.line("secret delete gone -n shop", Exit::Success).await;

    let listed = pi.json(&["secret", "list", "--deleted", "-A", "--all-regions"]).await;
    let [item] = listed["items"].as_array().unwrap().as_slice() else { panic!("{listed}") };
    let time = |field: &str| item["metadata"][field].as_str().unwrap();
    let (deleted, until) = (time("deletionTimestamp"), time("keepUntil"));
    assert!(time("creationTimestamp") <= deleted && deleted < until, "{item}");

    let table = pi.ok(&["secret", "list", "--deleted", "-A", "--no-headers"]).await.out;
    assert_eq!(Vec::from_iter(table.split_whitespace()), ["shop", "gone", deleted, until, "r.example"]);
    assert_eq!(pi.ok(&["secret", "list", "--deleted"]).await.out, "");

    // The history keeps the deletion after the name is used again. The list does not.
    pi.line(&format!("secret create gone {create}"), Exit::Success).await;
    assert_eq!(pi.ok(&["secret", "list", "--deleted", "-A", "-o", "name"]).await.out, "");
    let audit = format!("`pi secret audit gone -n shop -r {US}`");
    let note = pi.ok(&["secret", "history", "gone", "-n", "shop"]).await.err;
    assert!(note.contains(&format!("was deleted at {deleted}")) && note.contains(&audit), "{note}");
    assert!(pi.ok(&["secret", "readers", "gone", "-n", "shop"]).await.err.contains(&audit));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_password_follows_no_registry_that_the_command_does_not_name() {
    let (cluster, dir, of) = (shared().await.unwrap(), tempfile::tempdir().unwrap(), tenant("moved"));
    let operator = Pi::configured(cluster.dir());
    let user = async |name, roles| operator.create_credential(name, &of, roles, &dir.path().join(name)).await;
    let (alice, ci) = (user("alice", "write,access").await, user("ci", "write").await);
    let file_for = |server: &str| {
        let payload = super::team::payload(&[(server, "pw")]).to_string();
        format!("db --from-file={}", write_in(dir.path(), "payload.json", &payload))
    };

    // The first run of a job is refused, so no later one depends on who has written since.
    alice.line(&format!("secret create {}", file_for("127.0.0.1:1")), Exit::Success).await;
    for more in ["", " --verify", " --force", " --docker-username=al", " --docker-username=al --merge"] {
        let refused = alice.line(&format!("secret update db --docker-password=new{more}"), Exit::Usage).await;
        assert!(refused.contains("add --docker-server=127.0.0.1:1"), "{refused}");
    }
    let named = "secret update db --docker-server=127.0.0.1:1 --docker-password";
    ci.line("secret update db --purge", Exit::Success).await;
    assert!(alice.line(&format!("{named}=new"), Exit::Success).await.contains("(user bob)"));

    ci.line(&format!("secret update {}", file_for("127.0.0.1:2")), Exit::Success).await;
    assert!(alice.line(&format!("{named}=newer"), Exit::Usage).await.contains("only for 127.0.0.1:2"));

    // The default, Docker Hub, must already be the secret's registry.
    let by_default = "secret update db --docker-username=al --docker-password=new";
    assert!(ci.line(by_default, Exit::Usage).await.contains("--docker-server is required"));
    ci.line(&format!("secret update {}", file_for("docker.io")), Exit::Success).await;
    assert!(ci.line(by_default, Exit::Success).await.contains("the login is for Docker Hub"));
    alice.line("secret update db --docker-password=newest", Exit::Success).await;
}
