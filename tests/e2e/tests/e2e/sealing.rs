//! Rotates the sealing key under load and node failures.

use pi_dev::Role;
use pi_e2e::{Load, Pi, TestCluster, US, eventually, one_region};

async fn keys(pi: &Pi) -> serde_json::Value {
    pi.json(&["cluster", "keys", "-r", US]).await["regions"][0].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_completes_in_the_background_across_a_failover() {
    let mut cluster = TestCluster::start("rotation", one_region).await.unwrap();
    let pi = Pi::configured(cluster.dir());
    let load = Load::start(&cluster, US, 4).await.unwrap();
    load.progress(40).await.unwrap();

    let before = keys(&pi).await;
    assert_eq!(before["seeds"][0]["provider"], "key-file");
    // The command returns immediately, so the region must finish the rotation by itself.
    let ran = pi.ok(&["cluster", "rotate-key", "-r", US, "--no-wait"]).await;
    assert!(ran.out.starts_with("seed/") && ran.out.contains(" active"), "{ran:?}");
    let leader = cluster.await_leader(US).await.unwrap();
    cluster.kill(Role::Region, US, leader).await.unwrap();
    load.progress(40).await.unwrap();
    cluster.start(Role::Region, US, leader).unwrap();

    // The old seed is retired once the last payload is resealed.
    let is_retired =
        || async { Some(keys(&pi).await).filter(|it| it["seeds"].as_array().unwrap().len() == 1) };
    let after = eventually("only the new seed is left", is_retired).await.unwrap();
    assert_ne!(after["activeSeed"], before["activeSeed"]);
    assert_eq!(after["payloadsWaiting"], 0);

    // Rotate again and wait. A new leader must open the payloads that the old one sealed.
    let ran = pi.ok(&["cluster", "rotate-key", "-r", US]).await;
    assert!(ran.out.ends_with("all secrets are encrypted with the active encryption seed\n"), "{ran:?}");
    let leader = cluster.await_leader(US).await.unwrap();
    cluster.stop(Role::Region, US, leader).await.unwrap();
    load.progress(20).await.unwrap();
    load.stop().await.unwrap().verify().await.unwrap();

    let ran = pi.ends(&["--context", "tenant", "cluster", "rotate-key", "-r", US], 1).await;
    assert!(ran.err.contains("cannot read the node's status"), "{ran:?}");
}
