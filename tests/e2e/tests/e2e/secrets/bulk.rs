//! Documents that are sent concurrently give the same result as in sequence.

use pi_e2e::files::write_in;
use pi_e2e::{EU, Exit, Pi, TestCluster, US};
use serde_json::{Value, json};

use super::team::{Team, payload};

fn secret(namespace: &str, name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
        "metadata": {"name": name, "namespace": namespace},
        "stringData": {".dockerconfigjson": payload(&[("a.test", name)]).to_string()},
    })
}

fn pod(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"nodeSelector": {"absent": "label"}, "containers": [{"name": "app", "image": "127.0.0.1:1/app"}]}})
}

fn save(team: &Team, items: impl Iterator<Item = Value>) -> String {
    team.save("list.json", json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(items)}))
}

async fn names(team: &Team, kind: &str, region: &str) -> Vec<String> {
    let listed = team.admin.ok(&["get", kind, "-A", "-o", "name", "-r", region]).await.out;
    listed.lines().map(|line| line.split_once('/').unwrap().1.to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_documents_win_the_quota_and_existing_pods_need_none() {
    let team = Team::start("bulk-quota").await;
    let numbered = |count| Vec::from_iter((0..count).map(|number| format!("n{number:02}")));

    let file = save(&team, numbered(30).iter().flat_map(|name| [pod(name), secret(name, name)]));
    for _ in 0..2 {
        let printed = team.admin.line(&format!("apply -f {file} --all-regions"), Exit::Partial).await;
        assert_eq!(printed.matches("error: ").count(), 2 * (22 + 10), "{printed}");
        for region in [US, EU] {
            assert_eq!(names(&team, "secrets", region).await, numbered(8));
            assert_eq!(names(&team, "pods", region).await, numbered(20));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pulls_prefer_the_first_document_of_a_namespace() {
    let team = Team::start("bulk-order").await;
    let others = ["g", "f", "e", "d", "c", "b"].map(|name| secret("default", name));
    let file = save(&team, [secret("other", "a"), secret("default", "h")].into_iter().chain(others));

    for verb in ["create", "apply"] {
        team.admin.line(&format!("{verb} -f {file}"), Exit::Success).await;
        let pulled = team.admin.run_plugin("docker-credential-pi", &["get"], "a.test").await.unwrap();
        assert_eq!(pulled.json()["Secret"], "h", "{verb}");
        team.admin.line(&format!("delete -f {file}"), Exit::Success).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_limit_slows_a_command_down_and_does_not_fail_it() {
    let cluster = TestCluster::start("bulk-rate", |spec| {
        pi_e2e::one_node(spec);
        for (key, value) in [("per_s", "10"), ("burst", "2")] {
            spec.region_settings.push((format!("limits.requests_per_credential_{key}"), value.to_owned()));
        }
    });
    let cluster = cluster.await.unwrap();
    let pi = Pi::configured(cluster.dir());
    pi.line("cluster set-quota acme --secrets=100", Exit::Success).await;

    let items = Vec::from_iter((0..70).map(|number| secret(&format!("n{number}"), "db")));
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
    let printed =
        pi.line(&format!("apply -f {}", write_in(cluster.dir(), "list.json", &list)), Exit::Success).await;
    assert_eq!(printed.matches("secret/db created").count(), 70, "{printed}");
}
