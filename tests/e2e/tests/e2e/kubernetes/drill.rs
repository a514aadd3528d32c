//! `pi cluster restore --drill` for a region in Kubernetes. It needs no Kubernetes and no region.

use pi_e2e::helm::{Releases, US_GATEWAY};
use pi_e2e::{Sandbox, US, assert_has, in_sandbox};
use pi_seal::kms::fake::FakePlugin;

const DRILL: &str = "pi cluster restore -f cluster.toml -r us-central1 us.pibackup --drill";
const FILES: &str = "find . -type d | sort; find . -type f -exec sha256sum {} + | sort";

/// The operator's directory, with a backup of one secret and without the CA's key. No server runs.
async fn backed_up(sandbox: &Sandbox, settings: &str) -> Releases {
    let mut region = Releases::in_sandbox(sandbox);
    region.write_file(&[(US, &[1])]);
    region.edit("nodes = ", &format!("{settings}\nnodes = "));
    region.ok("pi-region generate cluster.toml --new").await;
    region.roll_out(US).await;
    region.ok("pi cluster form -f cluster.toml --tenant acme").await;

    region.store(US_GATEWAY, "", "password").await;
    region.ok("pi cluster backup --output us.pibackup && rm keys/ca/ca.key").await;
    region.stop(US);
    region
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_on_the_operators_computer_opens_every_payload_and_leaves_no_file() {
    in_sandbox(async |sandbox| {
        let region = backed_up(sandbox, "").await;
        // These paths are those of a pod, and the drill must not write there.
        region
            .edit("nodes = ", "settings = { data_dir = '/proc/data', audit.dir = '/proc/audit' }\nnodes = ");

        let before = region.ok(FILES).await;
        assert_has(&region.ok(DRILL).await, &["drill passed: opened 1 secret(s) and 0 earlier payload(s)"]);
        assert_eq!(region.ok(FILES).await, before);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_on_the_operators_computer_says_what_it_cannot_open_without_the_kms() {
    in_sandbox(async |sandbox| {
        let dir = tempfile::tempdir().unwrap();
        let kms = FakePlugin::start(&dir.path().join("kms.sock"));
        let seal = format!("settings.seal = {{ provider = 'kms-v2', endpoint = '{}' }}", kms.endpoint());
        let region = backed_up(sandbox, &seal).await;

        region.edit("kms.sock", "absent.sock");
        assert_has(
            &region.fails(DRILL).await,
            &[
                "restored the data, but opened none of the 1 payload(s)",
                "`kubectl -n pi exec -i pi-node-1-0 -- ",
            ],
        );
    })
    .await;
}
