//! Many tenants with one credential and one secret each, and a load that calls them in turn.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use pi_client::admin::create_credential_request::Grant;
use pi_client::admin::{Role, TenantGrant};
use pi_client::{CallOptions, Credential};
use pi_dev::Cluster;
use pi_proto::secrets::v1::{UpdateRequest, UpdateResponse};
use pi_types::limits::{REQUEST_AGE_MS_MAX, REQUESTS_PER_TENANT_MAX};
use pi_types::{RegionName, RequestId};

use super::client::{Caller, Client, Gateway, expect};
use super::generate::{Outcome, Tally, closed_loop};
use super::lookup::look_up;
use super::meter::Cpu;
use super::tenants::{self, PASSWORD, REGISTRY, concurrently, register_grant};
use super::{clients, window};
use crate::args::Run;
use crate::target::{CONNECTIONS, DEADLINE};

const SECRET: &str = "wanted";
/// How long a region remembers a request whose id is dated back.
const REMEMBERED: Duration = Duration::from_secs(5);
/// A prime above the number of tenants. It separates tenants whose data are neighbours.
const STRIDE: usize = 1_000_003;

/// The request that the load repeats.
#[derive(Clone, Copy)]
pub enum Request {
    Access,
    Lookup,
    /// Changes the password, so the other requests fail after it.
    Update,
}

/// The tenants, each with its region.
pub struct Crowd {
    pub tenants: Vec<(RegionName, Credential)>,
    /// Continues from load to load, so that each reaches other tenants.
    sent: AtomicUsize,
}

/// Raises the rate limit of a credential, which would slow the setup.
pub fn with_high_rate(run: &Run) -> Run {
    let mut run = run.clone();
    run.region_settings.insert(0, ("limits.requests_per_credential_per_s".into(), "1000000".into()));
    run
}

impl Crowd {
    /// Creates `count` tenants in each of `regions`. The nodes have then seen their tokens.
    pub async fn create(
        cluster: &Cluster,
        prefix: &str,
        regions: &[RegionName],
        count: usize,
    ) -> Result<Arc<Self>> {
        let mut tenants = Vec::new();
        for region in regions {
            let operator = cluster.operator(region.as_str())?;
            let register = async |number: usize| {
                let grant =
                    TenantGrant { tenant: format!("{prefix}-{number}"), roles: vec![Role::Admin.into()] };
                let keys = register_grant(&operator, Grant::Tenant(grant), operators_options(count)).await?;
                Ok((region.clone(), keys.credential()))
            };
            tenants.extend(concurrently(count, register).await.context("cannot create the credentials")?);
        }

        let client = Gateway::of(cluster, DEADLINE)?.connect(CONNECTIONS).await?;
        let crowd = Self { tenants, sent: AtomicUsize::new(0) };
        let store = async |number: usize| {
            let stored = crowd.caller(&client, number).create(SECRET.to_owned(), payload(PASSWORD)).await;
            stored.map_err(|failure| anyhow::anyhow!("cannot create a secret: {}", failure.message))
        };
        concurrently(crowd.tenants.len(), store).await?;
        Ok(Arc::new(crowd))
    }

    pub fn caller<'a>(&'a self, client: &'a Client, tenant: usize) -> Caller<'a> {
        let (region, credential) = &self.tenants[tenant];
        client.caller(tenant as u64, credential).in_region(region)
    }

    /// Runs a closed loop with `scale` times the usual clients and connections. Also returns the
    /// cores that it uses.
    pub async fn load(
        self: &Arc<Self>,
        cluster: &Cluster,
        request: Request,
        scale: usize,
        run: &Run,
    ) -> Result<(Tally, Cpu)> {
        let client = Gateway::of(cluster, DEADLINE)?.connect(scale * CONNECTIONS).await?;
        let send = |_| {
            let (crowd, client) = (Arc::clone(self), Arc::clone(&client));
            async move { crowd.send(&client, request).await }
        };
        let window = window(run);
        tokio::try_join!(closed_loop(window, scale * clients(run), send), Cpu::during(cluster, window))
    }

    async fn send(&self, client: &Client, request: Request) -> Outcome {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let tenant = number * STRIDE % self.tenants.len();
        let caller = self.caller(client, tenant);
        match request {
            Request::Access => caller.access(SECRET.to_owned(), &payload(PASSWORD)).await,
            Request::Lookup => look_up(caller).await,
            Request::Update => {
                let request = UpdateRequest {
                    region: self.tenants[tenant].0.to_string(),
                    name: SECRET.to_owned(),
                    payload: Some(payload(&format!("{PASSWORD}-{number}"))),
                    ..UpdateRequest::default()
                };
                let answer: UpdateResponse = caller.call("/pi.secrets.v1.Secrets/Update", &request).await?;
                expect(answer.changed, "the update changed nothing")
            }
        }
    }
}

fn payload(password: &str) -> Vec<u8> {
    tenants::payload(REGISTRY, password)
}

/// The options for one of `count` requests of the operator. If they could fill the region's table
/// of requests, the id is dated back, so that the region soon forgets it.
fn operators_options(count: usize) -> CallOptions {
    if count < REQUESTS_PER_TENANT_MAX as usize / 2 {
        return CallOptions::default();
    }
    let time_ms = pi_runtime::time::now_ms() - REQUEST_AGE_MS_MAX + REMEMBERED.as_millis() as i64;
    let id = RequestId::at(time_ms, uuid::Uuid::new_v4().into_bytes());
    CallOptions { request_id: Some(id), ..CallOptions::default() }
}
