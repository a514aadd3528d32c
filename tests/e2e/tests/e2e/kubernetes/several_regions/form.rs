//! Adding and removing a region, and what `generate` and `pi cluster form` refuse on the way.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use pi_e2e::files::{assert_unchanged, files_below};
use pi_e2e::helm::{EU_GATEWAY, US_GATEWAY};
use pi_e2e::{EU, Exit, Releases, US, assert_has, in_sandbox};

const FORM: &str = "pi cluster form -f cluster.toml";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_gains_a_second_one_only_when_all_gateways_route_to_it_and_loses_it_again() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::in_sandbox(sandbox);
        cluster.write_file(&[(US, &[1])]);
        cluster.ok("pi-region generate cluster.toml --new").await;
        cluster.roll_out(US).await;
        cluster.ok(&format!("{FORM} --tenant acme")).await;
        cluster.store(US_GATEWAY, "", "first-password").await;
        let (alone, secrets) = (cluster.values(US), cluster.secrets(US));

        cluster.write_file(&[(US, &[1]), (EU, &[1])]);
        let next = cluster.ok("pi-region generate cluster.toml --new").await;
        assert_has(
            &next,
            &[
                "Wrote us-central1/values.yaml",
                "Wrote eu-west1/secrets.yaml",
                "Next: `pi cluster deploy -f cluster.toml`",
            ],
        );
        assert!(cluster.secrets(US) == secrets, "the first region's keys have changed");
        for key in ["nodes", "sealSecret", "clusterFile"] {
            assert_eq!(cluster.values(US)[key], alone[key], "the first region's nodes would restart");
        }

        // The first region still runs with its earlier values.
        cluster.roll_out(EU).await;
        let lacks = cluster.fails(&format!("{FORM} --wait 1s")).await;
        assert_has(&lacks, &["gateway us.pi.test does not know region eu-west1", "us-central1/values.yaml"]);
        assert!(!cluster.path("formed/eu-west1").exists());

        // The records are still those of the right domain.
        cluster.edit("eu-west1.nodes.test", "typo.nodes.test");
        cluster.ok("pi-region generate cluster.toml").await;
        cluster.roll_out(US).await;
        let unreached = "gateway us.pi.test does not reach the leader of region eu-west1";
        let output = cluster.await_printed(&format!("{FORM} --wait 1s || echo FAILED"), unreached).await;
        assert_has(&output, &["pi-node-1.typo.nodes.test:7101", "FAILED"]);

        cluster.edit("typo.nodes.test", "eu-west1.nodes.test");
        cluster.ok("pi-region generate cluster.toml").await;
        cluster.roll_out(US).await;
        cluster.ok(&format!("{FORM}; pi credential create --resume acme.yaml -r {EU}")).await;
        let copy = format!("pi secret get -A --reveal -o yaml -r {US} | pi apply -r {EU} -f -");
        cluster.ok(&format!("export PI_CONFIG=acme.yaml; {copy}")).await;
        cluster.await_password(US_GATEWAY, EU, "first-password").await;

        cluster.write_file(&[(US, &[1])]);
        cluster.ok("pi-region generate cluster.toml").await;
        assert_eq!(cluster.values(US), alone);
        cluster.roll_out(US).await;
        cluster.stop(EU);
        let listed = cluster.ok("pi --config acme.yaml secret list --all-regions").await;
        assert!(listed.contains(US) && !listed.contains(EU), "{listed}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jobs_credential_exists_only_in_its_region_also_if_another_is_not_formed() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::in_sandbox(sandbox);
        cluster.write_file(&[(US, &[1]), (EU, &[1])]);
        cluster.ok("pi-region generate cluster.toml --new").await;
        for region in [US, EU] {
            let file = cluster.path(&format!("job-{region}"));
            fs::write(&file, &cluster.secrets(region)["pi-rollout"]["config"]).unwrap();
            fs::set_permissions(file, Permissions::from_mode(0o600)).unwrap();
        }
        let as_job =
            |of, region| format!("pi --config job-{of} credential list -s {US_GATEWAY}:7100 -r {region}");

        // `form` begins with the region that is not installed.
        cluster.roll_out(US).await;
        let partial = cluster.run(&format!("{FORM} --wait 2s")).await;
        assert!(
            partial.code != Exit::Success && partial.out.contains("region/us-central1 formed"),
            "{partial:?}"
        );
        cluster.ok(&as_job(US, US)).await;

        let alone = cluster.ok(&format!("{FORM} -r {US}")).await;
        assert_has(&alone, &[&format!("Warning: cannot check whether gateway {EU_GATEWAY}")]);

        cluster.roll_out(EU).await;
        cluster.ok(FORM).await;
        for (own, other) in [(US, EU), (EU, US)] {
            assert_eq!(cluster.ok(&as_job(own, own)).await.matches("pi-rollout").count(), 1);
            let refused = cluster.fails(&as_job(own, other)).await;
            assert!(!refused.contains("pi-rollout") && refused.contains("may exist only in"), "{refused}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_mistake_in_the_cluster_file_is_refused_before_any_file_changes() {
    let cluster = Releases::empty();
    let write_file = || cluster.write_file(&[(US, &[1, 2, 3]), (EU, &[1, 2, 3])]);
    let swap_hosts = || {
        cluster.edit(US_GATEWAY, "swapped");
        cluster.edit(EU_GATEWAY, US_GATEWAY);
        cluster.edit("swapped", EU_GATEWAY);
    };

    // Before a region is formed, its host may still change.
    write_file();
    swap_hosts();
    cluster.ok("pi-region generate cluster.toml --new").await;
    write_file();
    cluster.ok("pi-region generate cluster.toml").await;

    let voter = |id| {
        let host = format!("pi-node-{id}.pi.svc");
        format!("[[voters]]\nid = {id}\nclient_address = '{host}:7101'\nraft_address = '{host}:7102'\n")
    };
    fs::create_dir(cluster.path("formed")).unwrap();
    fs::write(cluster.path("formed/us-central1"), [1, 2, 3].map(voter).concat()).unwrap();

    let assert_refused = async |cause: &str| {
        let files = files_below(&cluster.path(""));
        assert_has(
            &cluster.fails("PI_SERVER=127.0.0.1:1 pi-region generate cluster.toml --new").await,
            &[cause],
        );
        assert_unchanged(&files);
        assert_eq!(files_below(&cluster.path("")).len(), files.len());
        write_file();
    };
    swap_hosts();
    assert_refused("us.pi.test is the host of region us-central1").await;
    for (right, wrong, cause) in [
        ("namespace = 'pi'", "namespace = 'pi-us'", "the addresses contain the namespace"),
        ("namespace = 'pi-eu'", "namespace = 'pi'", "both have the namespace pi"),
        ("eu-west1.nodes.test", "us-central1.nodes.test", "Choose another domain"),
        (", region = 'eu-west1'", "", "key `gateways[1].region`"),
        ("region = 'eu-west1'", "region = 'eu-west1', settings.nodes.own_region = 'x'", "nodes.own_region"),
    ] {
        cluster.edit(right, wrong);
        assert_refused(cause).await;
    }

    swap_hosts();
    cluster.ok("rm keys/gateways/us.pi.test.{crt,key}; pi-region generate cluster.toml").await;
}
