//! The case `lookup`: the cost of `AccessImage` in a namespace with one secret, and in one that
//! also has many full secrets of other registries.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use pi_client::Credential;
use pi_client::admin::Role;
use pi_proto::secrets::v1::{AccessImageRequest, AccessImageResponse};
use pi_types::docker_config;
use pi_types::limits::PAYLOAD_BYTES_MAX;

use super::client::{Caller, Gateway, expect};
use super::generate::{Outcome, closed_loop};
use super::meter::Cpu;
use super::table::{Round, Table};
use super::tenants::{self, PASSWORD, REGISTRY, Tenant, concurrently};
use super::{Subject, in_rounds, window};
use crate::args::Run;
use crate::target::REGION;

/// The secrets of other registries.
const OTHERS: usize = 127;
/// Credentials of each tenant. One client can exceed the rate limit of a single credential.
const CREDENTIALS: usize = 8;
const DEADLINE: Duration = Duration::from_secs(10);

/// The credentials of the two tenants.
struct Namespaces {
    alone: Arc<[Credential]>,
    crowded: Arc<[Credential]>,
}

pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let mut prepared = Vec::new();
    for subject in subjects {
        let tenants = Tenant::create_all(&subject.cluster, 2).await?;
        let alone = prepare(&tenants[0], 0).await?;
        prepared.push(Namespaces { alone, crowded: prepare(&tenants[1], OTHERS).await? });
    }
    let round = async |index: usize, _| round(&subjects[index], &prepared[index], run).await;
    Ok(vec![in_rounds("lookup", subjects, run, round).await?])
}

/// The wanted secret is the newest, and the last by name.
async fn prepare(tenant: &Tenant, others: usize) -> Result<Arc<[Credential]>> {
    concurrently(others, async |number| tenant.store(&format!("other-{number}"), full_payload(number)).await)
        .await?;
    tenant.store("wanted", tenants::payload(REGISTRY, PASSWORD)).await?;

    let keys = concurrently(CREDENTIALS, |_| tenant.keys(Role::Accessor)).await?;
    Ok(keys.iter().map(pi_dev::Keys::credential).collect())
}

/// As many logins as fit into a payload, for registries that no other payload has.
fn full_payload(secret: usize) -> Vec<u8> {
    let mut logins = Vec::new();
    let mut payload = Vec::new();
    loop {
        logins.push(tenants::login(&format!("r{secret}-{}.example.com", logins.len()), PASSWORD));
        let longer = docker_config::Login::write_all(&logins);
        if longer.len() > PAYLOAD_BYTES_MAX {
            return payload;
        }
        payload = longer.to_vec();
    }
}

async fn round(subject: &Subject, namespaces: &Namespaces, run: &Run) -> Result<Round> {
    let client = Gateway::of(&subject.cluster, DEADLINE)?.connect(1).await?;
    let idle = Cpu::idle(&subject.cluster, run.seconds / 2.0).await?;

    let mut round = Round::default();
    let mut measure = async |name: &str, credentials: &Arc<[Credential]>| {
        let lookup = |number: u64| {
            let client = Arc::clone(&client);
            let credential = credentials[number as usize % CREDENTIALS].clone();
            async move { look_up(client.caller(number, &credential)).await }
        };
        let window = window(run);
        let lookups = closed_loop(window, 1, lookup);
        let (tally, cpu) = tokio::try_join!(lookups, Cpu::during(&subject.cluster, window))?;

        let cpu_ms = cpu.ms_per_operation(idle, tally.per_second()).servers();
        round.require_success(name, &tally);
        round.add(format!("{name}: servers' CPU ms"), cpu_ms);
        round.add(format!("{name}: p50 ms"), tally.latency_ms(0.5));
        anyhow::Ok((cpu_ms, tally.latency_ms(0.5)))
    };
    let (alone_cpu, alone_p50) = measure("alone", &namespaces.alone).await?;
    let (crowded_cpu, crowded_p50) = measure(&format!("beside {OTHERS}"), &namespaces.crowded).await?;

    round.add("CPU relative to alone", crowded_cpu / alone_cpu);
    round.add("p50 relative to alone", crowded_p50 / alone_p50);
    Ok(round)
}

pub(super) async fn look_up(caller: Caller<'_>) -> Outcome {
    let image = format!("{REGISTRY}/team/app:1");
    let request = AccessImageRequest { region: REGION.to_owned(), image, ..AccessImageRequest::default() };
    let answer: AccessImageResponse = caller.call("/pi.secrets.v1.Secrets/AccessImage", &request).await?;
    expect(answer.registry == REGISTRY && answer.password == PASSWORD, "the login is not the stored one")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_payloads_are_valid_and_nearly_full() {
        let payload = full_payload(OTHERS - 1);
        assert!((3_900..=PAYLOAD_BYTES_MAX).contains(&payload.len()), "{} bytes", payload.len());
        assert_eq!(docker_config::check(&payload).unwrap(), Vec::<String>::new());
    }
}
