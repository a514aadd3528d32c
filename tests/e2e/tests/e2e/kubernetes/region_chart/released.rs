//! The chart takes the values and Secrets that earlier releases have generated.

use std::fs;
use std::os::unix::fs::symlink;

use pi_e2e::ControlPlane;
use pi_e2e::files::root;
use pi_e2e::released::Directories;

use super::fixture::{KeyFile, Region, Release, keys_in};

/// The first release with the chart.
const OLDEST: &str = "0.4.0";

/// The releases whose fixtures have cluster directories, oldest first.
fn versions() -> Vec<String> {
    let fixtures = fs::read_dir(root().join("tests/e2e/fixtures")).unwrap().map(|entry| entry.unwrap());
    let fixtures = fixtures.filter(|entry| entry.path().join("generated.tar.gz").exists());
    let mut versions = Vec::from_iter(fixtures.map(|entry| entry.file_name().into_string().unwrap()));
    versions.sort_by_key(|it| Vec::from_iter(it.split('.').map(|number| number.parse::<u32>().unwrap())));
    assert_eq!(versions[0], OLDEST);
    versions
}

/// The release's region in Kubernetes. The operator's own values choose whether it takes backups,
/// which is the upgrade step of 0.15.0. `None` after a skip.
fn region_of(released: &Directories) -> Option<Region> {
    let mut region = Region::without_cluster_file(String::new())?;
    symlink(released.path("kubernetes/us-central1"), region.path("us-central1")).unwrap();
    region.namespace = region.generated()["namespace"].as_str().unwrap().to_owned();
    Some(region)
}

fn seal_keys_of(released: &Directories) -> KeyFile {
    let keys = fs::read(released.path("kubernetes/keys/regions/us-central1/seal.keys")).unwrap();
    ("seal.keys".to_owned(), keys)
}

#[tokio::test]
async fn the_values_of_every_release_render_and_generating_them_again_changes_no_key() {
    for version in versions() {
        let released = Directories::of(&version);
        let Some(region) = region_of(&released) else { return };
        let keys = async || keys_in(&region.rendered_first_node(&[]).await, &region.secrets());
        let (before, seal_secret) = (keys().await, region.generated()["sealSecret"].take());
        assert!(before.contains(&seal_keys_of(&released)), "{version}: the node lacks its seal keys");

        released.generate("kubernetes");
        assert!(keys().await == before, "{version}: the node's keys have changed");
        // With another name, an upgrade would compare stages, which the early releases lack.
        assert_eq!(region.generated()["sealSecret"], seal_secret, "{version}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_the_oldest_release_install_and_an_upgrade_changes_no_key() {
    install_and_upgrade(OLDEST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_values_of_the_latest_release_install_and_an_upgrade_changes_no_key() {
    install_and_upgrade(versions().last().unwrap()).await;
}

async fn install_and_upgrade(version: &str) {
    let Some(kube) = ControlPlane::shared_or_skip().await else { return };
    let released = Directories::of(version);
    let release = Release::of(region_of(&released).expect("Helm is installed"), kube).await;

    let roll_out = async |verb| {
        // Hooks need a kubelet.
        release.helm(verb, &["--no-hooks"]).await.succeeded();
        release.keys_of(&release.first_node().await).await
    };
    let before = roll_out("install").await;
    assert!(before.contains(&seal_keys_of(&released)));

    released.generate("kubernetes");
    release.apply_secrets().await;
    assert!(roll_out("upgrade").await == before, "the node's keys have changed");
}
