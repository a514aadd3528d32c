//! Removing a region's last operator requires `--force`, and the configuration can add a new one.

use pi_dev::Role;
use pi_e2e::process::edit;
use pi_e2e::{Exit, Pi, TestCluster, US, one_node};

#[tokio::test]
async fn disabling_the_last_operator_needs_force_and_is_recoverable() {
    let mut cluster = TestCluster::start("last-operator", one_node).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let config = std::fs::read_to_string(cluster.process(Role::Region, US, 1).config()).unwrap();
    let config: toml::Table = config.parse().unwrap();
    let last = config["operator"]["access_key_id"].as_str().unwrap();
    let file = |name: &str| cluster.dir().join(name).to_str().unwrap().to_owned();
    let (second, rescue) = (file("second.yaml"), file("rescue.yaml"));

    // A second operator can be disabled, and then does not count.
    pi.ok(&["credential", "create", "second", "--operator", "--output", &second]).await;
    let second = std::fs::read_to_string(second).unwrap();
    pi.ok(&["credential", "disable", &second[second.find("PIAK").unwrap()..][..last.len()]]).await;
    for verb in ["disable", "delete"] {
        let refused = pi.ends(&["credential", verb, last], Exit::Error).await;
        assert!(
            refused.err.contains("last enabled operator") && refused.err.contains("--force"),
            "{refused:?}"
        );
    }
    pi.ok(&["credential", "disable", last, "--force"]).await;
    pi.ends(&["credential", "enable", last], Exit::Error).await;

    let section =
        pi.ok(&["credential", "create", "rescue", "--operator", "--offline", "--output", &rescue]).await;
    edit(cluster.process(Role::Region, US, 1), |config| {
        let mut config: toml::Table = config.parse().unwrap();
        config.extend(section.out.parse::<toml::Table>().unwrap());
        config.to_string()
    });
    cluster.stop(Role::Region, US, 1).await.unwrap();
    cluster.start(Role::Region, US, 1).unwrap();
    pi.ok(&["config", "set-credentials", "operator", "--from-file", &rescue]).await;

    // The new operator is refused until a leader has stored its credential.
    pi.eventually_ok(&["credential", "list"]).await;
    pi.ok(&["credential", "enable", last, "--request-timeout=60s"]).await;
}
