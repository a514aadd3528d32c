//! A gateway whose machine has missed the addition of a region.

use std::fs;

use pi_e2e::generated::{GATEWAY, Generated};
use pi_e2e::{EU, assert_has, eventually};

const OUTDATED: u8 = 9;
const ONE_REGION: &str = "nodes = { 1 = '@1' }";

/// Writes a cluster file whose first gateway is [`OUTDATED`].
fn write_file(cluster: &Generated, regions: &str) {
    cluster.write_file(regions).unwrap();
    let gateways = format!("gateways = [{:?}, ", cluster.host(OUTDATED));
    let text = fs::read_to_string(cluster.file()).unwrap();
    fs::write(cluster.file(), text.replace("gateways = [", &gateways)).unwrap();
}

#[tokio::test]
async fn form_warns_of_a_gateway_that_lacks_a_region_but_not_of_one_that_is_down() {
    let mut cluster = Generated::empty().unwrap();
    write_file(&cluster, ONE_REGION);
    cluster.roll_out(&["--new"]).await.unwrap();

    write_file(&cluster, &format!("{ONE_REGION}\n[regions.{EU}]\nnodes = {{ 1 = '@2' }}"));
    cluster.generate(&["--new"]).await.unwrap().succeeded();
    for machine in [2, GATEWAY] {
        cluster.install(machine, &cluster.bundle(machine), &[]).await.unwrap().succeeded();
        cluster.start(machine).await.unwrap();
    }

    // On a busy machine, the gateway can miss its 2 s.
    let pi = cluster.operator();
    let form = format!("cluster form -f {} --server {}:7100", cluster.file(), cluster.host(GATEWAY));
    let warning = format!("Warning: gateway {}:7100 does not know region {EU}", cluster.host(OUTDATED));
    let warns = || async { Some(pi.line(&form, 0).await).filter(|it| it.contains(&warning)) };
    assert_has(&eventually("form warns", warns).await.unwrap(), &["cluster deploy -f"]);

    cluster.stop(OUTDATED);
    assert!(!pi.line(&form, 0).await.contains("Warning"));

    // `deploy` installs the same bundle.
    cluster.install(OUTDATED, &cluster.bundle(OUTDATED), &[]).await.unwrap().succeeded();
    cluster.start(OUTDATED).await.unwrap();
    assert!(!pi.line(&form, 0).await.contains("Warning"));
}
