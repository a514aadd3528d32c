//! Settings that are valid, but that `generate` or `install` refuses.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use pi_e2e::Generated;
use pi_e2e::files::files_below;
use pi_e2e::generated::GATEWAY;

use super::{assert_fails, assert_refused, assert_succeeds, generated, install};

const NODE: &str = "nodes = { 1 = '@1' }";

#[tokio::test]
async fn a_running_gateway_gets_no_address_or_file_with_which_it_cannot_restart() {
    let mut cluster = Generated::started(NODE).await.unwrap();
    let token = cluster.path("token");
    let with_token = format!("monitor.token_file = {token:?}");
    let install_with = async |cluster: &Generated, setting: &str| {
        cluster.write_file(&format!("{NODE}\n[gateway_settings]\n{setting}")).unwrap();
        assert_succeeds(&cluster.generate(&[]).await.unwrap(), "");
        install(cluster, GATEWAY, &[]).await
    };

    let before = files_below(&cluster.root(GATEWAY).join("etc"));
    for (setting, cause) in [
        ("listen = '192.0.2.10:7100'", "192.0.2.10 is not an address of this machine"),
        ("monitor_listen = '192.0.2.10:7104'", "`monitor_listen` changes"),
        (&with_token, "token, which is missing"),
    ] {
        assert_fails(&install_with(&cluster, setting).await, cause);
    }
    fs::write(&token, "a".repeat(32)).unwrap();
    fs::set_permissions(&token, fs::Permissions::from_mode(0o644)).unwrap();
    assert_fails(&install_with(&cluster, &with_token).await, "chmod 0600");
    assert!(files_below(&cluster.root(GATEWAY).join("etc")) == before);

    fs::set_permissions(&token, fs::Permissions::from_mode(0o600)).unwrap();
    assert_succeeds(&install_with(&cluster, &with_token).await, "needs a restart");

    // An unchanged setting blocks no renewal, and a stopped gateway takes any setting.
    fs::remove_file(&token).unwrap();
    assert_succeeds(&install_with(&cluster, &with_token).await, "unchanged");
    cluster.stop(GATEWAY);
    assert_succeeds(&install_with(&cluster, "listen = '192.0.2.10:7100'").await, "installed");
}

#[tokio::test]
async fn a_setting_without_effect_stops_everything_but_a_repair() {
    let cluster = generated(NODE).await;
    for (settings, cause) in [
        (
            "backup = { dir = '', every_s = 60 }",
            "node 1 of us-central1: backup.every_s and backup.keep have no",
        ),
        ("audit = { enabled = false, dir = '/audit' }", "have no effect"),
        ("backup.dir = '/var/lib/pi-region/backups'", "is inside data_dir"),
    ] {
        cluster.write_file(&format!("{NODE}\nsettings.{settings}")).unwrap();
        assert_refused(&cluster, &[], cause).await;
        assert_succeeds(&cluster.generate(&["--repair"]).await.unwrap(), "Wrote hosts/");
    }
}
