//! The case `bulk`: the seconds of each command for many objects, far from the gateway.

use std::path::Path;

use anyhow::Result;
use pi_dev::Spec;

use super::manifests::{self, ISSUER, PREFIX};
use super::relay::{ROUND_TRIP, Relay};
use super::table::{Round, Table};
use super::user::User;
use super::{Subject, in_rounds, large_and_small, with_a_tenth};
use crate::args::Run;
use crate::peers::{Peer, Programs};
use crate::target::{REGION, tenant};

/// The target of copies.
const OTHER_REGION: &str = "other";

/// The figures of one round, and the user who runs its commands for `count` objects.
struct Session<'a> {
    user: &'a User,
    count: usize,
    round: Round,
}

pub(super) async fn measure(run: &Run, dir: &Path, programs: &Programs) -> Result<Vec<Table>> {
    let counts = with_a_tenth(run.scenarios.objects);
    // Nothing listens at this address, which stands for the registry and the OIDC issuer. Neither a
    // rotation nor a node needs an answer from them.
    let closed = pi_dev::reserve_address()?;
    let other_region = OTHER_REGION.parse::<pi_types::RegionName>()?;

    let case = async |subjects: &[Subject], run: &Run| {
        let mut far = Vec::new();
        for subject in subjects {
            let relay = Relay::to(&subject.cluster.gateways()[0]).await?;
            far.push((User::of_pi(subject, &relay.address).await?, relay));
        }

        let round = async |index: usize, _| {
            let mut session = Session::new(&far[index].0, counts[index]);
            session.secrets(&closed).await?;
            session.pods().await?;
            session.credentials().await?;
            Ok(session.round)
        };
        let title = format!("seconds with a round trip of {ROUND_TRIP:?}");
        let mut tables = vec![in_rounds(&title, subjects, run, round).await?];

        for mut peer in Peer::start_all(&run.bulk_peers(), programs, dir, counts[1].max(2)).await? {
            tables.push(beside_kubectl(&far[1].0, &peer, counts[1], &closed, run).await?);
            peer.stop().await?;
        }
        Ok(tables)
    };
    let adjust = |_, spec: &mut Spec| {
        spec.regions.push(other_region.clone());
        let issuer = format!("{{ name = '{ISSUER}', kind = 'other', url = 'https://{closed}' }}");
        spec.region_settings.push(("issuers".to_owned(), format!("[{issuer}]")));
    };
    large_and_small(run, dir, adjust, case).await
}

/// Gives both programs the same manifests and the same arguments.
async fn beside_kubectl(pi: &User, peer: &Peer, count: usize, registry: &str, run: &Run) -> Result<Table> {
    let relay = Relay::to(&peer.service().endpoints[0]).await?;
    let kubectl = User::of_kubernetes(&peer.write_kubeconfig(&relay.address)?);
    let secrets = manifests::secrets(count, registry);

    let mut table = Table::new("seconds beside kubectl", ["pi", "kubectl"]);
    for _ in 0..run.rounds {
        for (index, user) in [pi, &kubectl].into_iter().enumerate() {
            let mut session = Session::new(user, count);
            session.time("apply -f, new secrets", "apply -f -", &secrets).await?;
            session.time("apply -f, unchanged secrets", "apply -f -", &secrets).await?;
            session.time("delete -f, secrets", "delete -f - --wait=false", &secrets).await?;
            table.add(index, session.round);
        }
    }
    Ok(table)
}

impl<'a> Session<'a> {
    fn new(user: &'a User, count: usize) -> Self {
        let mut round = Round::default();
        round.add("objects", count as f64);
        Self { user, count, round }
    }

    async fn time(&mut self, name: &str, arguments: &str, input: &str) -> Result<()> {
        self.round.add(name, self.user.time(arguments, input, self.count).await?);
        Ok(())
    }

    async fn secrets(&mut self, registry: &str) -> Result<()> {
        let secrets = &manifests::secrets(self.count, registry);
        self.time("create -f, secrets", "create -f -", secrets).await?;
        self.time("delete -f, secrets", "delete -f -", secrets).await?;
        self.time("apply -f, new secrets", "apply -f -", secrets).await?;
        self.time("apply -f, unchanged secrets", "apply -f -", secrets).await?;
        self.time("get --reveal -o yaml", "get secrets -A --reveal -o yaml", "").await?;
        self.time("secret import", &format!("secret import -f - -r {OTHER_REGION}"), secrets).await?;
        self.time("secret compare --all, two regions", "secret compare --all", "").await?;

        let first = format!("{PREFIX}0 -n {}", tenant(0));
        let rotate = format!("secret rotate {first} --docker-server={registry} --docker-password-stdin");
        self.time("secret rotate, two regions", &rotate, "a-new-password").await?;
        let outdated = self.user.time(&format!("secret outdated {first}"), "", 0).await?;
        self.round.add("secret outdated, two regions", outdated);

        self.time("delete secrets --all, two regions", "delete secrets --all -A --all-regions", "").await
    }

    async fn pods(&mut self) -> Result<()> {
        let pods = &manifests::pods(self.count, "pod");
        self.time("create -f, pods", "create -f -", pods).await?;
        self.time("apply -f, unchanged pods", "apply -f -", pods).await?;
        self.time("wait --all", "wait pods --all --for=condition=PodScheduled=False", "").await?;
        self.time("describe pods", "describe pods", "").await?;
        self.time("get events", "get events", "").await?;
        self.time("delete pods --all", "delete pods --all", "").await
    }

    async fn credentials(&mut self) -> Result<()> {
        let credentials = &manifests::credentials(self.count);
        self.time("apply -f, new credentials", &format!("apply -f - -r {REGION}"), credentials).await?;

        let copy = format!("credential copy --from {REGION} -r {OTHER_REGION} --all-tenants --yes");
        self.time("credential copy", &copy, "").await?;
        self.time("delete -f, credentials, two regions", "delete -f - --all-regions", credentials).await
    }
}
