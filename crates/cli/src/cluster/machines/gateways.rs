//! Lets `pi cluster deploy` and `restart` change the gateways one at a time, so that a wrong file
//! or release cannot break all of them. The caller gets the next gateway from [`Gateways::next`],
//! and installs or restarts it. That is the gateway's *turn*. The following call waits until that
//! gateway serves again, and fails if it does not.
//!
//! A gateway *serves* a region if it reaches that region's leader. [`probe`] asks each gateway, and
//! [`Round`] decides each step without I/O. This file sleeps between the steps, and reports.
//!
//! The *cluster file* ("the file") is the operator's list of gateways, regions and nodes. A *round*
//! gives each of its gateways one turn, and keeps a `State` for each:
//!
//! - `answer` is its latest reply, or why there is none. `Unknown` means that it may still work.
//! - `served` has every region that it was seen to serve before its turn. It must serve them
//!   afterwards, too.
//! - `is_changed` is set when its turn starts.
//! - `may_stay_down` excuses its failures, as long as `served` is empty.
//!
//! A gateway is *idle* if it awaits its turn and is known to have served nothing. Idle gateways go
//! first, because their change cannot hurt a client. `pi cluster restore` uses only the checks
//! here, and takes no turns.

mod probe;
pub(super) mod running;
pub(super) mod trust;

use std::slice;
use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_client::admin::InspectRegionResponse;
use pi_client::settings::Side;
use pi_cluster_file::gateways::{Fault, GatewayState, Round, State, Step, Wait};
use pi_cluster_file::{Gateway, Host, Region};

use self::probe::Probe;
use crate::cluster::file::ClusterFile;
use crate::cluster::file::region::FileRegion;
use crate::cluster::findings::{Findings, Level};
use crate::cluster::wait::POLL_EVERY;
use crate::config;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// How long all gateways must serve nothing, until that counts as an outage and not as an election.
const ELECTION_MAX: Duration = Duration::from_secs(3);

/// The gateways of a cluster file during one round of changes.
pub(super) struct Gateways<'a> {
    file: &'a ClusterFile<'a>,
    probe: Probe<'a>,
    pub round: Round,
}

/// A gateway that has served a region, and that region's status through it.
pub(super) struct Served<'a> {
    pub gateway: &'a Gateway,
    pub status: Result<InspectRegionResponse>,
}

impl<'a> Gateways<'a> {
    /// Asks all gateways before any is changed, to learn what each must still serve afterwards.
    pub(super) async fn survey(file: &'a ClusterFile<'a>, cx: &Context) -> Self {
        let probe = Probe::new(file, cx);
        let seen = join_all(file.cluster.gateways.iter().map(|gateway| probe.ask(gateway))).await;
        // A region is *formed* once its Raft group was created. Before that, no gateway can serve
        // it.
        let formed = file.cluster.regions.values().filter(|region| file.is_formed(region));
        let round = Round::new(seen.into_iter().map(|seen| seen.answer).collect(), formed.count());
        let mut gateways = Self { file, probe, round };
        // A gateway may show clients a *public* certificate, besides its own from the cluster's CA.
        // `unverified` is set if that certificate has an unknown issuer at every gateway. The CAs
        // of `pi` are then probably outdated, so that does not count as a fault of the gateways.
        if gateways.all().any(|(_, state)| state.unverified.is_some()) {
            cx.warn_once(&format!(
                "the gateways are checked only under their own names, because their public certificate cannot be \
                 verified: {}",
                gateways.probe.explain_unknown_issuer()
            ));
        }

        // During an election, healthy gateways reach no leader. They would all count as idle, and
        // be changed without a wait in between. So ask until an election would have ended.
        let begun = Instant::now();
        while begun.elapsed() < ELECTION_MAX && gateways.round.is_outage() {
            tokio::time::sleep(POLL_EVERY).await;
            gateways.ask_again().await;
        }
        // No gateway answers at its own address, but the cluster serves at another one, such as a
        // load balancer's. The direct checks then prove nothing, and must not stop the command.
        if gateways.round.is_unanswered() && serves_at_other_address(file, cx).await {
            gateways.round.allow_all_to_stay_down();
            gateways.ask_again().await;
        }
        gateways
    }

    /// Like [`Self::survey`], but also outwaits an election in `region` while other regions serve.
    pub(super) async fn survey_for(file: &'a ClusterFile<'a>, region: &Region, cx: &Context) -> Self {
        let begun = Instant::now();
        let mut gateways = Self::survey(file, cx).await;
        while begun.elapsed() < ELECTION_MAX && !gateways.any_has_served(region.name.as_str()) {
            tokio::time::sleep(POLL_EVERY).await;
            gateways.ask_again().await;
        }
        gateways
    }

    /// Whether any gateway has served this region before its change.
    pub(super) fn any_has_served(&self, region: &str) -> bool {
        self.round.states().iter().any(|it| it.served.contains(region))
    }

    /// The gateways that have served this region. Asks again if there are none, because the region
    /// or its gateways may have started since the survey.
    pub(super) async fn have_served(&mut self, region: &str) -> Vec<&'a Host> {
        if !self.any_has_served(region) {
            self.ask_again().await;
        }
        let has_served =
            |state: &State| state.served.contains(region) || state.answer.serves().contains(region);
        self.all().filter(|(_, state)| has_served(state)).map(|(it, _)| &it.host).collect()
    }

    /// The gateways that serve this region at present.
    pub(super) fn serving(&self, region: &str) -> Vec<&'a Host> {
        self.all()
            .filter(|(_, state)| state.answer.serves().contains(region))
            .map(|(it, _)| &it.host)
            .collect()
    }

    /// The status of a region, read through the file's own gateways, even if `pi` is configured for
    /// other servers. A restore learns from it which nodes these gateways really serve.
    pub(super) async fn status(&self, region: &Region, cx: &Context) -> Result<InspectRegionResponse> {
        self.status_through(&self.file.cluster.gateways, region, cx).await
    }

    /// The status of a region through each gateway that has served it.
    pub(super) async fn statuses(&self, region: &Region, cx: &Context) -> Vec<Served<'a>> {
        let ask = async |gateway| Served {
            gateway,
            status: self.status_through(slice::from_ref(gateway), region, cx).await,
        };
        let served = self.all().filter(|(_, state)| state.served.contains(region.name.as_str()));
        join_all(served.map(|(gateway, _)| ask(gateway))).await
    }

    /// Why a gateway that may serve clients could not be asked. `None` if there is no such gateway.
    pub(super) fn unasked(&self) -> Option<String> {
        let mut may_run = self.all().filter(|(_, state)| !matches!(state.answer, GatewayState::Down(_)));
        may_run.find_map(|(it, state)| Some(format!("the gateway on {}: {}", it.host, state.answer.cause()?)))
    }

    /// A context whose requests go to `gateway`. If that fails, it keeps the servers of `cx`: the
    /// operator may need a tunnel or a public certificate's name.
    pub(super) async fn only_through(&self, gateway: &Gateway, region: &Region, cx: &Context) -> Context {
        let direct = through(slice::from_ref(gateway), cx);
        let status = FileRegion::brief_status(self.file, region, &direct).await.flatten();
        if status.is_ok() { direct } else { cx.clone() }
    }

    async fn status_through(
        &self,
        gateways: &[Gateway],
        region: &Region,
        cx: &Context,
    ) -> Result<InspectRegionResponse> {
        let direct = &through(gateways, cx);
        let cause = match FileRegion::brief_status(self.file, region, direct).await.flatten() {
            Err(cause) if !cause.is_other_cluster() => cause,
            status => return status,
        };

        // The operator may reach the gateways only through ssh, or only under a public
        // certificate's name. The probe can do both, so send the request with it, using a token of
        // the session.
        let sign = async |target: &FileRegion<'_>| target.target().token().await;
        let Ok(Ok(token)) = FileRegion::ask_briefly(self.file, region, cx, sign).await else {
            return Err(cause);
        };
        let name = region.name.as_str();
        for (gateway, _) in
            self.all().filter(|(it, state)| gateways.contains(it) && state.served.contains(name))
        {
            if let Some(status) = self.probe.inspect(gateway, name, &token).await {
                return Ok(status);
            }
        }
        Err(cause)
    }

    /// Adds a finding of this `level` for each serving gateway that its public certificate would
    /// break.
    pub(super) async fn check_certificates(&self, level: Level, found: &Findings, cx: &Context) {
        let advice = "\nCorrect the certificate, or put back the one that the gateways use, with its key. \
                      Then repeat the command";
        for (gateway, state) in self.all().filter(|(_, state)| !state.served.is_empty()) {
            if let Err(failure) = self.probe.check_certificate(gateway, state, cx).await {
                found.add(level, failure.advise(advice));
            }
        }
    }

    /// Starts the turn of an unchanged gateway that serves nothing, or whose systemd unit has
    /// stopped. Unlike `next`, it does not wait for the gateways that were changed before.
    pub(super) fn next_idle(&mut self, is_stopped: impl Fn(&Host) -> bool) -> Option<&'a Host> {
        let index = self.all().position(|(it, state)| {
            let is_unchanged_and_stopped = !state.is_changed && is_stopped(&it.host);
            state.is_idle() || is_unchanged_and_stopped
        })?;
        Some(self.take_turn(index))
    }

    /// Waits until the changed gateways serve, and fails if that takes longer than `limit`. Then
    /// starts the next gateway's turn, and returns its host. `None` when all have had their turns.
    pub(super) async fn next(&mut self, limit: Duration, cx: &Context) -> Result<Option<&'a Host>> {
        let begun = Instant::now();
        let mut wait = Wait { limit, ..Wait::default() };
        loop {
            wait.has_old_certificate = self.ask_again().await;
            wait.elapsed = begun.elapsed();
            match self.round.step(&mut wait) {
                Step::Change(index) => {
                    self.check_before_turn(index, cx).await?;
                    return Ok(Some(self.take_turn(index)));
                }
                Step::Poll => tokio::time::sleep(POLL_EVERY).await,
                Step::Stop(index, fault) => return Err(self.stopped_at(index, &fault)),
                Step::Done => break,
            }
        }

        self.warn_of_gaps(cx);
        Ok(None)
    }

    /// Fails if the gateway whose turn it is has served nothing, and its machine accepts no login.
    /// It then counts as dead, and the other gateways get their turns.
    pub(super) async fn check_alive(&mut self) -> Result {
        let never_served = self.round.last().filter(|index| self.round.states()[*index].served.is_empty());
        let Some(index) = never_served else { return Ok(()) };

        let login = self.file.machine(&self.file.cluster.gateways[index].host).log_in().await;
        login.inspect_err(|_| self.round.allow_last_to_stay_down())
    }

    /// Advises how to continue without the gateways that cannot be asked.
    pub(super) fn advise_on_dead_machines(&self, cx: &Context) {
        for (gateway, _) in self.all().filter(|(_, state)| matches!(state.answer, GatewayState::Unknown(_))) {
            self.advise_on_dead_machine(&gateway.host, cx);
        }
    }

    pub(super) fn advise_on_dead_machine(&self, host: &Host, cx: &Context) {
        cx.note(&format!(
            "note: if the machine {host} is dead, take it out of `gateways` in {}, or name another machine there",
            self.file.path.display()
        ));
    }

    /// Warns of each gateway that runs another release than `pi`.
    pub(super) async fn warn_of_versions(&self, cx: &Context) {
        let own = env!("CARGO_PKG_VERSION");
        for (gateway, _) in self.all().filter(|(_, state)| state.answer.cause().is_none()) {
            let version = self.probe.ask(gateway).await.version;
            if !version.is_empty() && version != own {
                cx.warn(&format!(
                    "the gateway on {} runs version {version}, and `pi` is {own}",
                    gateway.host
                ));
            }
        }
    }

    fn all(&self) -> impl Iterator<Item = (&'a Gateway, &State)> {
        self.file.cluster.gateways.iter().zip(self.round.states())
    }

    fn take_turn(&mut self, index: usize) -> &'a Host {
        self.round.take_turn(index);
        &self.file.cluster.gateways[index].host
    }

    /// Updates the answers. Returns whether the last changed gateway still has an old certificate.
    /// Its answer then does not test the new one, so the round gives it time to reload.
    async fn ask_again(&mut self) -> bool {
        let ask = async |index: usize| (index, self.probe.ask(&self.file.cluster.gateways[index]).await);

        let mut has_old_certificate = false;
        for (index, seen) in join_all(self.round.to_ask().into_iter().map(&ask)).await {
            has_old_certificate |= seen.has_old_certificate && self.round.last() == Some(index);
            self.round.record(index, seen.answer);
        }
        has_old_certificate
    }

    /// Refuses to change a gateway if its clients would not accept the public certificate
    /// (`tls.user_certificate`) that the cluster file names for it.
    async fn check_before_turn(&self, index: usize, cx: &Context) -> Result {
        let state = &self.round.states()[index];
        // Skip a gateway that is known to serve no client, or whose failures prove nothing, for
        // example because clients use another address.
        if state.is_idle() || state.may_stay_down {
            return Ok(());
        }
        self.probe.check_certificate(&self.file.cluster.gateways[index], state, cx).await.map_err(|failure| {
            Failure::local(format!(
                "{failure}\nCorrect the certificate, and run `pi cluster deploy -f {}`{}",
                self.file.quoted_path(),
                self.unchanged_hint().unwrap_or_default()
            ))
        })
    }

    /// A line that names the machines whose turns have not come.
    fn unchanged_hint(&self) -> Option<String> {
        let left =
            Vec::from_iter(self.all().filter(|(_, it)| !it.is_changed).map(|(it, _)| it.host.as_str()));
        (!left.is_empty()).then(|| {
            format!("\nThese gateways were not changed, so that they keep serving: {}", left.join(", "))
        })
    }

    /// The error that ends the command, because the changed gateway `index` still has `fault`.
    fn stopped_at(&self, index: usize, fault: &Fault) -> Failure {
        let host = &self.file.cluster.gateways[index].host;
        let problem = match (self.round.states()[index].answer.cause(), fault) {
            (Some(cause), _) => format!("does not serve: {cause}"),
            (None, Fault::Lacks(region)) => {
                format!("does not serve region {region}, which its configuration lacks")
            }
            (None, Fault::Lost(region)) => {
                format!("does not serve region {region} any more{}", self.address_hint(Some(region)))
            }
            (None, Fault::ServesNothing | Fault::StillFails) => {
                format!("serves no region{}", self.address_hint(None))
            }
        };

        let mut text = format!(
            "{host}: the gateway {problem}\nFor its log: `ssh {host} sudo journalctl -u pi-gateway`. First remove \
             the cause, then repeat the command. To install a corrected file: `pi cluster deploy -f {}`",
            self.file.quoted_path()
        );
        if let Some(left) = self.unchanged_hint() {
            text += &format!("{left}. To change them in an emergency, take {host} out of `gateways`");
        }
        Failure::local(text)
    }

    /// A sentence for an error, with the addresses at which a gateway must reach the region `name`.
    /// Without a name, it takes the first region that any gateway has served.
    fn address_hint(&self, name: Option<&str>) -> String {
        let mut regions = self.file.cluster.regions.values();
        let region = regions
            .find(|it| name.map_or(self.any_has_served(it.name.as_str()), |name| it.name.as_str() == name));
        region
            .map(|it| format!(". It must reach the nodes at {}", it.contacts().join(", ")))
            .unwrap_or_default()
    }

    /// Warns of each gateway that is not seen to serve all formed regions.
    pub(super) fn warn_of_gaps(&self, cx: &Context) {
        for (Gateway { host, .. }, State { answer, .. }) in self.all() {
            if let Some(cause) = answer.cause() {
                cx.warn_once(&format!("cannot check whether the gateway on {host} serves: {cause}"));
                continue;
            }
            for region in self.file.cluster.regions.values().filter(|region| self.file.is_formed(region)) {
                if !answer.serves().contains(region.name.as_str()) {
                    cx.warn_once(&format!(
                        "the gateway on {host} reaches no leader of region {}",
                        region.name
                    ));
                }
            }
        }
    }
}

/// A context that sends its requests to these gateways, whichever servers `pi` is configured for.
pub(super) fn through(gateways: &[Gateway], cx: &Context) -> Context {
    cx.with_server(Vec::from_iter(gateways.iter().map(Gateway::address)).join(","))
}

/// Whether the operator reaches a region at another address, such as a load balancer's.
async fn serves_at_other_address(file: &ClusterFile<'_>, cx: &Context) -> bool {
    let session = config::settings(Side::Operator, cx).and_then(|settings| Session::anonymous(settings, cx));
    let Ok(session) = session else { return false };

    let is_direct = |server: &String| file.cluster.gateways.iter().any(|it| it.address() == *server);
    if session.settings.endpoints().unwrap_or_default().iter().all(is_direct) {
        return false;
    }
    session.describe_cluster().await.is_ok_and(|cluster| cluster.regions.iter().any(|it| it.available))
}
