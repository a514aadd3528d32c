//! Each kind of client, through only one of the gateways.

use std::fs;

use pi_client::KeyFile;
use pi_dev::bin_dir;
use pi_e2e::files::root;
use pi_e2e::helm::{EU_GATEWAY, US_GATEWAY};
use pi_e2e::{ControlPlane, EU, Exit, Releases, Supervised, US, assert_has, eventually, in_sandbox, python};

/// The proxy keeps the rotation from calling a registry. kubectl must not get it.
const ROTATE: &str = "HTTPS_PROXY=http://127.0.0.1:1 pi secret rotate regcred --docker-server=registry.test --docker-password-stdin";

/// Starts the tenant's `pi` with one gateway.
fn start_pi(cluster: &Releases, gateway: &str, line: &str) -> Supervised {
    let line = format!("--config={} --server={gateway}:7100 {line}", cluster.path("acme.yaml").display());
    let log = cluster.path(&pi_e2e::tenant("log"));
    Supervised::start(&log, &bin_dir().unwrap().join("pi"), &Vec::from_iter(line.split(' '))).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn current_and_released_clients_reach_both_regions_through_either_gateway() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::formed(sandbox, &[1], &[1]).await;
        let watch = start_pi(&cluster, US_GATEWAY, &format!("secret list --watch -r {EU}"));
        cluster.store(EU_GATEWAY, "--all-regions", "first-password").await;
        watch.await_logged("regcred").await;

        let dirs = [bin_dir().unwrap()].into_iter().chain(pi_test_report::release());
        let builds = Vec::from_iter(dirs.map(|dir| format!("PATH={}:$PATH", dir.display())));
        for (build, path) in builds.iter().enumerate() {
            for (gateway, other) in [(US_GATEWAY, EU_GATEWAY), (EU_GATEWAY, US_GATEWAY)] {
                let password = format!("password-{build}-{gateway}");
                let through = format!("export {path} PI_SERVER={gateway}:7100");
                cluster.ok(&format!("{through} PI_CONFIG=acme.yaml; echo {password} | {ROTATE}")).await;
                cluster.await_password(other, US, &password).await;
                cluster.await_password(other, EU, &password).await;

                let list =
                    format!("pi --config {password}.yaml secret list --all-regions --server {other}:7100");
                let create = format!("pi credential create ci --tenant acme --role read -o {password}.yaml");
                assert_has(&cluster.ok(&format!("{through}; {create}; {list}")).await, &[US, EU]);

                let key = KeyFile::read(&cluster.path(&format!("{password}.yaml"))).unwrap().access_key;
                cluster.ok(&format!("{through}; pi credential disable {key}")).await;
                let refused = cluster.run(&list).await;
                assert!(refused.code == Exit::Error && !refused.out.contains("regcred"), "{refused:?}");
            }
        }

        // The credential's file lists both gateways.
        let get =
            format!("echo registry.test | PI_CONFIG=acme.yaml PI_REGION={US},{EU} docker-credential-pi get");
        let newest = format!("password-{}", builds.len() - 1);
        cluster.stop_node(US, 1);
        for path in &builds {
            assert_has(&cluster.ok(&format!("export {path}; {get}")).await, &[&newest]);
        }
        cluster.stop(US);
        for path in &builds {
            assert_has(&cluster.ok(&format!("export {path}; {get}")).await, &[&newest]);
        }
        let partial = cluster.fails(&format!("echo last-password | PI_CONFIG=acme.yaml {ROTATE}")).await;
        assert_has(&partial, &[US]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stock_grpc_client_and_the_sync_use_a_region_through_the_other_gateway() {
    let Ok(python) = tokio::task::spawn_blocking(python::environment).await.unwrap() else {
        return pi_test_report::skip("grpcio needs python3 and PyPI");
    };
    in_sandbox(async |sandbox| {
        let cluster = Releases::formed(sandbox, &[1], &[1]).await;

        let key = fs::read_to_string(cluster.path("acme.yaml")).unwrap();
        let field = |name| key.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        let keys = format!("PI_ACCESS_KEY={} PI_SECRET_KEY={}", field("access-key: "), field("secret-key: "));
        let root = root().canonicalize().unwrap();
        let (client, protos) = (root.join("tests/e2e/tests/python/client.py"), root.join("proto"));
        let arguments = format!("{protos:?} stubs keys/ca/ca.crt {US_GATEWAY}:7100 pi {EU}");
        let results = cluster.ok(&format!("{keys} {python:?} {client:?} {arguments}")).await;
        assert_has(&results, &[r#"["KIND_CREATED", "second"]"#, &format!(r#"["{EU}", "{US}"]"#)]);

        let kube = ControlPlane::start(&[]).await.unwrap();
        kube.create_namespace("prod", &[]).await.unwrap();
        let options = format!("--kubeconfig={} --namespaces=default:prod", kube.kubeconfig().display());
        let sync = start_pi(&cluster, US_GATEWAY, &format!("sync -r {EU} {options}"));
        cluster.store(EU_GATEWAY, &format!("-r {EU}"), "first-password").await;

        let copy = || async { kube.get("/api/v1/namespaces/prod/secrets/regcred").await.unwrap() };
        assert!(eventually("the sync copies the secret", copy).await.is_ok(), "{}", sync.output());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_domains_gateways_dial_the_services_of_the_other_region() {
    in_sandbox(async |sandbox| {
        let mut cluster = Releases::in_sandbox(sandbox);
        cluster.shares_services = true;
        cluster.write_file(&[(US, &[1]), (EU, &[1])]);
        for region in [US, EU] {
            cluster.edit(&format!("kubernetes.domain = '{region}.nodes.test'"), "");
        }
        cluster.form().await;

        assert!(cluster.values(EU)["domain"].is_null());
        cluster.store(US_GATEWAY, "--all-regions", "first-password").await;
        cluster.await_password(EU_GATEWAY, US, "first-password").await;
        cluster.await_password(US_GATEWAY, EU, "first-password").await;
    })
    .await;
}
