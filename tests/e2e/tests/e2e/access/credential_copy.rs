//! `pi credential copy` with more credentials than one page has. It prints the time and the memory
//! at the sizes in `PI_COPY_CREDENTIALS`.

use std::process::Stdio;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use pi_auth::Grant;
use pi_client::admin::create_credential_request::Grant as WireGrant;
use pi_client::admin::{CreateCredentialRequest, Role, TenantGrant};
use pi_client::{CallOptions, Client, KeyFile};
use pi_e2e::{EU, Exit, Pi, TestCluster, US, assert_has};

const COPY: &str = "credential copy --from us-central1 -r eu-west1 --all-tenants --yes";
const PER_TENANT: usize = 50;

async fn register(operator: &Client, number: usize) {
    let keys = KeyFile::generate("unused".parse().unwrap(), Grant::Operator).unwrap();
    let grant = TenantGrant { tenant: format!("t{}", number / PER_TENANT), roles: vec![Role::Puller.into()] };
    let request = CreateCredentialRequest {
        region: US.to_owned(),
        access_key_id: keys.access_key.to_string(),
        public_key: keys.public_key().as_bytes().to_vec(),
        principal: format!("c{number}"),
        grant: Some(WireGrant::Tenant(grant)),
    };
    operator.create_credential(request, CallOptions::default()).await.unwrap();
}

/// Runs the copy, and returns its peak resident memory in kB.
async fn measured_copy(pi: &Pi) -> u64 {
    let mut copy =
        pi.command(&Vec::from_iter(COPY.split(' '))).unwrap().stdout(Stdio::null()).spawn().unwrap();
    let mut peak = 0;
    while copy.try_wait().unwrap().is_none() {
        peak = pi_test_report::memory::of(copy.id()).map_or(peak, |memory| memory.peak_kib);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(copy.wait().unwrap().success());
    peak
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_credentials_are_copied_unchanged() {
    for size in std::env::var("PI_COPY_CREDENTIALS").unwrap_or("510".to_owned()).split(',') {
        let size: usize = size.parse().unwrap();
        let cluster = TestCluster::start("copy", |spec| (spec.nodes, spec.gateways) = (1, 1)).await.unwrap();
        let (operator, pi) = (cluster.operator(US).unwrap(), Pi::configured(cluster.dir()));
        futures::stream::iter(0..size).for_each_concurrent(16, |number| register(&operator, number)).await;

        let begun = Instant::now();
        let peak = measured_copy(&pi).await;
        println!("{size} credentials: {:.1?}, {} MB of memory", begun.elapsed(), peak * 1024 / 1_000_000);

        // The list merges only records that are equal.
        let rows = pi.line("credential list", Exit::Success).await;
        assert_eq!(
            rows.lines().filter(|row| row.contains(" tenant/t") && row.contains(" all ")).count(),
            size
        );
        assert_has(&pi.line(COPY, Exit::Success).await, &[&format!("{EU}: 0 to copy")]);
    }
}
