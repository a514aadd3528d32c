//! Revokes a key in one region while the other is out, and lets its holder ask that region for a
//! password while it returns. Measures the time from the return until the region serves.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use pi_auth::Grant;
use pi_client::admin::create_credential_request::Grant as WireGrant;
use pi_client::{CallOptions, Client, KeyFile, admin, reason, secrets};
use tokio::time::{Instant, sleep};

use super::Times;
use super::stage::{GATEWAY, Host, REGION, Stage};
use crate::{hosts, operator};

const SECRET: &str = "regcred";
/// Long enough for the gateway to notice the outage, and later to read the revocation.
const STEP: Duration = Duration::from_secs(4);
const ASK_EVERY: Duration = Duration::from_millis(4);
/// The longest pause for a killed leader. A hold would take 2 s, because the other region hangs.
const ELECTION_MAX: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
enum Outage {
    Killed,
    Frozen,
    WithoutMajority,
    /// The gateway restarts with the region, so it has not seen the outage.
    KilledWithGateway,
    /// The region that has the revocation hangs when this one returns.
    KilledInTurn,
}

/// The stage's region, and the other one.
struct Regions<'a> {
    stage: &'a Stage,
    nodes: Vec<&'a Host>,
    other: &'a Host,
    other_operator: Client,
}

/// Fails if a revoked key gets the password, or if an ordinary election waits for the other region.
pub async fn revoke_during_outages(stage: &Stage) -> Result<Times> {
    let regions = Regions::form(stage).await?;
    stage.create_secret(SECRET, "password").await?;
    let author = regions.copy(regions.create_operator().await?, WireGrant::Operator(admin::OperatorGrant {}));
    let author = regions.other_operator.with_credential(author.await?.credential(hosts::CLUSTER.parse()?));

    let mut times = Times::new();
    use Outage::*;
    for outage in [Killed, Frozen, WithoutMajority, KilledWithGateway, KilledInTurn] {
        let time = regions.revoke_during(outage, &author).await.with_context(|| format!("{outage:?}"))?;
        times.push((format!("{outage:?}"), time));
    }

    let leader = stage.healthy_leader().await?;
    stage.freeze(regions.other);
    let killed = Instant::now();
    leader.kill();
    sleep(ASK_EVERY).await;
    access(&stage.tenant).await?;
    ensure!(killed.elapsed() <= ELECTION_MAX, "a change of the leader took {:?}", killed.elapsed());
    Ok(times)
}

impl<'a> Regions<'a> {
    async fn form(stage: &'a Stage) -> Result<Self> {
        let (other, nodes) = stage.hosts.split_last().context("the stage has hosts")?;
        let machine = &other.machine;
        let direct = operator::client(&machine.client_address(), &machine.region)?;
        operator::bootstrap(&direct, std::slice::from_ref(machine)).await;

        let other_operator = operator::client(&hosts::gateway_address(GATEWAY), &machine.region)?;
        Ok(Self { stage, nodes: nodes.iter().map(|host| &**host).collect(), other, other_operator })
    }

    async fn create_operator(&self) -> Result<KeyFile> {
        let wire = WireGrant::Operator(admin::OperatorGrant {});
        operator::create_credential(&self.stage.operator, Grant::Operator, wire).await
    }

    /// Registers a key in the other region too.
    async fn copy(&self, key: KeyFile, grant: WireGrant) -> Result<KeyFile> {
        operator::register(&self.other_operator, &key, grant).await?;
        Ok(key)
    }

    async fn revoke_during(&self, outage: Outage, author: &Client) -> Result<Duration> {
        let stage = self.stage;
        let roles = vec![admin::Role::Admin.into()];
        let grant = WireGrant::Tenant(admin::TenantGrant { tenant: super::stage::TENANT.to_owned(), roles });
        let key = self.copy(stage.create_admin().await?, grant).await?;
        let thief = stage.tenant.with_credential(key.credential(hosts::CLUSTER.parse()?));
        access(&thief).await?;

        let leader = stage.healthy_leader().await?;
        let mut out = self.nodes.clone();
        // The old leader survives, because it is the node that could wrongly refuse the status.
        out.retain(|node| !matches!(outage, Outage::WithoutMajority) || node.id() != leader.id());
        for node in &out {
            if matches!(outage, Outage::Frozen) { stage.freeze(node) } else { node.kill() }
        }
        sleep(STEP).await;
        disable(author, &key).await?;
        sleep(STEP).await;

        match outage {
            Outage::WithoutMajority => {
                stage.operator.inspect_region(Default::default(), CallOptions::default()).await?;
            }
            Outage::KilledWithGateway => stage.restart_gateway().await,
            Outage::KilledInTurn => stage.freeze(self.other),
            Outage::Killed | Outage::Frozen => {}
        }

        let returned = Instant::now();
        for node in &out {
            if matches!(outage, Outage::Frozen) { stage.resume(node) } else { node.start() }
        }
        let served = async {
            while access(&stage.tenant).await.is_err() {
                sleep(ASK_EVERY).await;
            }
            Ok(returned.elapsed())
        };
        let (time, ()) = tokio::try_join!(served, ask_until_refused(&thief))?;

        stage.resume(self.other);
        Ok(time)
    }
}

async fn disable(author: &Client, key: &KeyFile) -> Result<()> {
    let request = admin::SetCredentialDisabledRequest {
        access_key_id: key.access_key.to_string(),
        disabled: true,
        revocation: author.sign_revocation(REGION, key.access_key, false).context("the author has a key")?,
        ..Default::default()
    };
    ensure!(author.set_credential_disabled(request, CallOptions::default()).await?.is_recorded);
    Ok(())
}

async fn access(client: &Client) -> Result<(), pi_client::Error> {
    let request = secrets::AccessRequest { name: SECRET.to_owned(), ..Default::default() };
    client.access(request, CallOptions::default()).await.map(drop)
}

/// Starts a new request every few milliseconds, because the client's own retries pause for longer.
async fn ask_until_refused(thief: &Client) -> Result<()> {
    loop {
        match tokio::time::timeout(10 * ASK_EVERY, access(thief)).await {
            Ok(Ok(())) => bail!("the revoked key got the password"),
            Ok(Err(error)) if error.reason() == Some(reason::UNAUTHENTICATED) => return Ok(()),
            _ => sleep(ASK_EVERY).await,
        }
    }
}
