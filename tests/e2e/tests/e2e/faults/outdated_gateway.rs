//! A gateway whose machine has missed the addition of a region.

use std::fs;

use pi_e2e::command::output_of;
use pi_e2e::generated::{GATEWAY, Generated};
use pi_e2e::{EU, assert_has};
use pi_test_support::preload;

const OUTDATED: u8 = 9;
const WARNING: &str = "Warning: ";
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

    // `form` gives each gateway 2 s, which a busy machine can exceed.
    let clock = preload::slow_clock(&cluster.path(".."), &["pi"]).unwrap();
    let (pi, file, server) = (cluster.operator(), cluster.file(), format!("{}:7100", cluster.host(GATEWAY)));
    let form = async || {
        let mut form = pi.command(&["cluster", "form", "-f", &file, "--server", &server]).unwrap();
        form.env("LD_PRELOAD", &clock);
        let ran = output_of(form).await.unwrap();
        ran.succeeded();
        ran.printed()
    };

    let outdated = format!("{}:7100", cluster.host(OUTDATED));
    let warning = format!("{WARNING}gateway {outdated} does not know region {EU}");
    assert_has(&form().await, &[&warning, "cluster deploy -f"]);

    cluster.stop(OUTDATED);
    assert!(!form().await.contains(WARNING));

    // `deploy` installs the same bundle.
    cluster.install(OUTDATED, &cluster.bundle(OUTDATED), &[]).await.unwrap().succeeded();
    cluster.start(OUTDATED).await.unwrap();
    pi.eventually_ok(&["cluster", "status", "-r", EU, "--server", &outdated, "--ignore-warnings"]).await;
    assert!(!form().await.contains(WARNING));
}
