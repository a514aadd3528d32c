//! Gives the gateways their turns in `pi cluster deploy` and `restart`. [`probe`] asks each one,
//! and [`rules`] chooses the next one. This file waits between the turns, and reports.

mod probe;
pub(super) mod trust;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_client::settings::Side;
use pi_cluster_file::gateways::{self as rules, Answer, Fault, Next, State};
use pi_cluster_file::{Gateway, Host};

use self::probe::Probe;
use super::ClusterFile;
use crate::commands::cluster::wait::POLL_EVERY;
use crate::config;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::session::Session;

/// How long all gateways must serve nothing, until that counts as an outage and not as an election.
const ELECTION_MAX: Duration = Duration::from_secs(3);
/// How long a gateway may take to load a certificate. It reads its files every 3 s.
const RELOAD_MAX: Duration = Duration::from_secs(8);

/// The gateways of a cluster file during one round of changes.
pub(super) struct Gateways<'a> {
    file: &'a ClusterFile<'a>,
    probe: Probe<'a>,
    /// In the order of the file.
    states: Vec<State>,
    /// The gateways whose failures prove nothing: clients use another address, or a restart is due.
    excused: BTreeSet<usize>,
    /// The gateway whose turn it was last.
    last: Option<usize>,
    /// How long the changed gateways must serve before a serving one gets its turn.
    pub pause: Duration,
}

impl<'a> Gateways<'a> {
    /// Asks all gateways.
    pub(super) async fn survey(file: &'a ClusterFile<'a>, cx: &Context) -> Self {
        let probe = Probe::new(file, cx);
        let seen = join_all(file.cluster.gateways.iter().map(|gateway| probe.ask(gateway))).await;
        let states = seen.into_iter().map(|seen| State::new(seen.answer)).collect();
        let mut gateways =
            Self { file, probe, states, excused: BTreeSet::new(), last: None, pause: Duration::ZERO };

        if !gateways.should_serve() {
            return gateways;
        }

        let begun = Instant::now();
        while begun.elapsed() < ELECTION_MAX && gateways.states.iter().all(|it| it.served.is_empty()) {
            tokio::time::sleep(POLL_EVERY).await;
            gateways.ask_again().await;
        }
        if gateways.states.iter().all(|it| it.answer.cause().is_some()) && serves_operator(file, cx).await {
            gateways.excused.extend(0..gateways.states.len());
            gateways.ask_again().await;
        }
        gateways
    }

    /// Whether a gateway has served this region.
    pub(super) fn serve(&self, region: &str) -> bool {
        self.states.iter().any(|it| it.served.contains(region))
    }

    /// The gateways that serve this region at present.
    pub(super) fn serving(&self, region: &str) -> Vec<&'a Host> {
        self.all()
            .filter(|(_, state)| state.answer.serves().contains(region))
            .map(|(it, _)| &it.host)
            .collect()
    }

    /// Refuses a public certificate that would break a serving gateway.
    pub(super) async fn check_certificates(&self, cx: &Context) -> Result {
        for (gateway, _) in self.all().filter(|(_, state)| !state.served.is_empty()) {
            self.probe.check_certificate(gateway, cx).await.map_err(|failure| {
                Failure::local(format!(
                    "{failure}\nCorrect the certificate, or put back the one that the gateways use, with its key. \
                     Then repeat the command"
                ))
            })?;
        }
        Ok(())
    }

    /// Lets the run continue if the last changed gateway did not serve before either, because its
    /// repair waits for a restart. The others must get the corrected file before that restart.
    pub(super) fn excuse_until_restart(&mut self) {
        self.excused.extend(self.last);
    }

    /// The next gateway to change, if it serves nothing or its unit has stopped. Does not wait.
    pub(super) fn next_idle(&mut self, is_stopped: impl Fn(&Host) -> bool) -> Option<&'a Host> {
        let index = self
            .all()
            .position(|(it, state)| state.is_idle() || !state.is_changed && is_stopped(&it.host))?;
        Some(self.take_turn(index))
    }

    /// Waits until the changed gateways serve, for at most `limit`. Returns the next one to change.
    pub(super) async fn next(&mut self, limit: Duration, cx: &Context) -> Result<Option<&'a Host>> {
        let begun = Instant::now();
        let mut last_fault = begun;
        loop {
            let is_loading = self.ask_again().await && begun.elapsed() < RELOAD_MAX;
            match rules::next(&self.states) {
                Next::Change(index) if self.states[index].is_idle() => {
                    return Ok(Some(self.take_turn(index)));
                }
                Next::Wait(_, Fault::StillFails) if !self.should_serve() => break,
                Next::Wait(index, fault) => {
                    let is_untrusted = matches!(self.states[index].answer, Answer::Untrusted(_));
                    if begun.elapsed() >= if is_untrusted { limit.min(RELOAD_MAX) } else { limit } {
                        return Err(self.stopped_at(index, &fault));
                    }
                    last_fault = Instant::now();
                }
                _ if is_loading => {}
                Next::Change(_) if self.last.is_some() && last_fault.elapsed() < self.pause => {}
                Next::Change(index) => {
                    self.check_before_turn(index, cx).await?;
                    return Ok(Some(self.take_turn(index)));
                }
                Next::Done => break,
            }
            tokio::time::sleep(POLL_EVERY).await;
        }

        self.warn_of_gaps(cx);
        Ok(None)
    }

    /// Advises how to continue without the gateways that cannot be asked.
    pub(super) fn advise_on_dead_machines(&self, cx: &Context) {
        for (gateway, _) in self.all().filter(|(_, state)| matches!(state.answer, Answer::Unknown(_))) {
            cx.note(&format!(
                "note: if the machine {} is dead, take it out of `gateways` in {}, or name another machine there",
                gateway.host,
                self.file.path.display()
            ));
        }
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
        self.file.cluster.gateways.iter().zip(&self.states)
    }

    fn should_serve(&self) -> bool {
        !self.states.is_empty()
            && self.file.cluster.regions.values().any(|region| self.file.is_formed(region))
    }

    fn take_turn(&mut self, index: usize) -> &'a Host {
        self.states[index].is_changed = true;
        self.last = Some(index);
        &self.file.cluster.gateways[index].host
    }

    /// Updates the answers. Returns whether the last changed gateway still has an old certificate.
    async fn ask_again(&mut self) -> bool {
        // Asking a dead machine takes long, so that is repeated only after its turn.
        let is_dead = |state: &State| matches!(state.answer, Answer::Unknown(_)) && state.served.is_empty();
        let asked = (0..self.states.len())
            .filter(|index| self.last == Some(*index) || !is_dead(&self.states[*index]));
        let ask = async |index: usize| (index, self.probe.ask(&self.file.cluster.gateways[index]).await);

        let mut is_loading = false;
        for (index, seen) in join_all(asked.map(&ask)).await {
            is_loading |= seen.has_old_certificate && self.last == Some(index);
            let is_excused = self.excused.contains(&index) && self.states[index].served.is_empty();
            self.states[index].record(match seen.answer {
                answer if is_excused && answer.serves().is_empty() => {
                    Answer::Unknown(answer.cause().unwrap_or("it waits for a restart").to_owned())
                }
                answer => answer,
            });
        }
        is_loading
    }

    async fn check_before_turn(&self, index: usize, cx: &Context) -> Result {
        if self.excused.contains(&index) {
            return Ok(());
        }
        self.probe.check_certificate(&self.file.cluster.gateways[index], cx).await.map_err(|failure| {
            Failure::local(format!(
                "{failure}\nCorrect the certificate, and run `pi cluster deploy -f {}`{}",
                self.file.word(),
                self.unchanged().unwrap_or_default()
            ))
        })
    }

    /// A line that names the machines whose turns have not come.
    fn unchanged(&self) -> Option<String> {
        let left =
            Vec::from_iter(self.all().filter(|(_, it)| !it.is_changed).map(|(it, _)| it.host.as_str()));
        (!left.is_empty()).then(|| {
            format!("\nThese gateways were not changed, so that they keep serving: {}", left.join(", "))
        })
    }

    fn stopped_at(&self, index: usize, fault: &Fault) -> Failure {
        let host = &self.file.cluster.gateways[index].host;
        let problem = match (self.states[index].answer.cause(), fault) {
            (Some(cause), _) => format!("does not serve: {cause}"),
            (None, Fault::Lacks(region)) => {
                format!("does not serve region {region}, which its configuration lacks")
            }
            (None, Fault::Lost(region)) => {
                format!("does not serve region {region} any more{}", self.nodes_of(Some(region)))
            }
            (None, Fault::ServesNothing | Fault::StillFails) => {
                format!("serves no region{}", self.nodes_of(None))
            }
        };

        let mut text = format!(
            "{host}: the gateway {problem}\nFor its log: `ssh {host} sudo journalctl -u pi-gateway`. First remove \
             the cause, then repeat the command. To install a corrected file: `pi cluster deploy -f {}`",
            self.file.word()
        );
        if let Some(left) = self.unchanged() {
            text += &format!("{left}. To change them in an emergency, take {host} out of `gateways`");
        }
        Failure::local(text)
    }

    /// A sentence with the addresses at which a gateway must reach this region, or any region.
    fn nodes_of(&self, name: Option<&str>) -> String {
        let mut regions = self.file.cluster.regions.values();
        let region =
            regions.find(|it| name.map_or(self.serve(it.name.as_str()), |name| it.name.as_str() == name));
        region.map(|it| format!(". It must reach the nodes at {}", it.seeds().join(", "))).unwrap_or_default()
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

/// Whether the operator reaches a region at another address, such as a load balancer's.
async fn serves_operator(file: &ClusterFile<'_>, cx: &Context) -> bool {
    let session = config::settings(Side::Operator, cx).and_then(|settings| Session::anonymous(settings, cx));
    let Ok(session) = session else { return false };

    let is_direct = |server: &String| file.cluster.gateways.iter().any(|it| it.address() == *server);
    if session.settings.endpoints().unwrap_or_default().iter().all(is_direct) {
        return false;
    }
    session.describe_cluster().await.is_ok_and(|cluster| cluster.regions.iter().any(|it| it.available))
}
