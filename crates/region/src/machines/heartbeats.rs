//! Which kubelets the leader hears of, and whether another one may act in the place of one.
//!
//! Beats are remembered here, in the leader's memory, and nowhere else: a beat costs no log entry. A node that begins to lead
//! has heard of nobody, and does not know whom others heard of; it waits the whole grace before it takes a machine for lost,
//! and binds pods only to machines that it heard of itself.
//!
//! **Two kubelets never act for one machine at the same time**, where their clocks run at about the same pace:
//! - The log says which instance acts ([`pi_state::KubeletMeta`]). Beats of any other are refused.
//! - A kubelet acts until three quarters of the grace after it *sent* the last beat that was answered, and no longer.
//! - Another one comes in its place if that one has certainly ended, or if this leader, leading for the whole grace, has not
//!   heard of it in that time ([`Heartbeats::claim`]). By then it has stopped by itself.
//! - From the moment at which that is decided the one before is refused here, before the log says so: a beat that was delayed
//!   does not bring it back. A later leader has the decision in its log before it answers any beat, or never gets it.
//!
//! Why so, and what is left open: `docs/adr/0012-who-acts-for-a-machine.md`.
//!
//! What a kubelet says of pods is held against the log ([`pi_state::PodReport`]), whatever clocks do: a machine that was
//! suspended for an hour may pull an image twice, and nobody is told of it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pi_types::Uid;
use pi_types::credential::NodeName;

/// When this node, as the leader, heard of each machine's kubelet. Shared by the service and the scheduler.
#[derive(Debug, Default)]
pub struct Heartbeats(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The term in which this node leads, and since when; `None`: it does not.
    leads: Option<(u64, Instant)>,
    at: HashMap<NodeName, Beat>,
}

/// The last that was heard of a machine.
#[derive(Clone, Copy, Debug)]
struct Beat {
    /// Which run of its kubelet.
    instance: Uid,
    at: Instant,
}

/// Another kubelet has sent a heartbeat within the grace, or may have to the previous leader.
#[derive(Debug)]
pub struct Taken;

impl Heartbeats {
    /// This node leads in this term. What it heard in an earlier one is of no use: others may have led in between.
    pub fn lead(&self, term: u64) {
        let mut state = self.0.lock();
        if state.leads.is_none_or(|(led, _)| led != term) {
            *state = State { leads: Some((term, Instant::now())), at: HashMap::new() };
        }
    }

    /// This node does not lead.
    pub fn forget(&self) {
        *self.0.lock() = State::default();
    }

    /// A kubelet lives that acts for its machine, as the log says. Called only where this node was just confirmed to lead.
    /// Fails if another instance is about to replace it.
    pub fn beat(&self, node: &NodeName, instance: Uid, grace: Duration) -> Result<(), Taken> {
        let mut state = self.0.lock();
        if state.at.get(node).is_some_and(|beat| beat.instance != instance && beat.at.elapsed() < grace) {
            return Err(Taken);
        }
        state.at.insert(node.clone(), Beat { instance, at: Instant::now() });
        Ok(())
    }

    /// Lets a kubelet act for a machine, if nobody else may. `acting` is whom the log names; those in `ended` are known to
    /// have ended. The others' beats are refused from now on, whether or not the log comes to say so.
    pub fn claim(
        &self,
        node: &NodeName,
        instance: Uid,
        ended: &[Uid],
        acting: Option<Uid>,
        grace: Duration,
    ) -> Result<(), Taken> {
        let mut state = self.0.lock();
        let is_free = |other: Uid| other == instance || ended.contains(&other);
        let since = match state.at.get(node) {
            // Whom the log names beside this one was refused already when this one was let in.
            Some(beat) => (!is_free(beat.instance)).then_some(beat.at),
            None if acting.is_none_or(is_free) => None,
            // Perhaps another leader heard of it a moment ago.
            None => Some(state.leads.map_or_else(Instant::now, |(_, since)| since)),
        };
        if since.is_some_and(|since| since.elapsed() < grace) {
            return Err(Taken);
        }
        state.at.insert(node.clone(), Beat { instance, at: Instant::now() });
        Ok(())
    }

    /// Whether a machine was heard of within the grace.
    pub fn is_live(&self, node: &NodeName, grace: Duration) -> bool {
        self.0.lock().at.get(node).is_some_and(|beat| beat.at.elapsed() < grace)
    }

    /// For how long this leader has not heard of a machine; where it never has, for how long it leads.
    pub fn silent(&self, node: &NodeName) -> Duration {
        let state = self.0.lock();
        let since = state.at.get(node).map(|beat| beat.at).or(state.leads.map(|(_, since)| since));
        since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Whether a machine is to be taken for lost: this node leads for the whole grace and has not heard of it in that time.
    pub fn is_lost(&self, node: &NodeName, grace: Duration) -> bool {
        let leads = self.0.lock().leads.is_some();
        leads && self.silent(node) >= grace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: Duration = Duration::ZERO;
    const LONG: Duration = Duration::from_secs(60);

    fn run(number: u8) -> Uid {
        Uid::from_bytes([number; 16])
    }

    fn m1() -> NodeName {
        "m1".parse().unwrap()
    }

    #[test]
    fn a_new_leader_takes_nobody_for_lost_before_the_grace_is_over_and_binds_to_nobody_it_did_not_hear_of() {
        let heartbeats = Heartbeats::default();
        let m1 = m1();
        assert!(!heartbeats.is_live(&m1, LONG) && !heartbeats.is_lost(&m1, NONE), "it does not lead");
        heartbeats.lead(1);
        assert!(!heartbeats.is_live(&m1, LONG) && !heartbeats.is_lost(&m1, LONG));
        assert!(heartbeats.is_lost(&m1, NONE), "once the grace is over");
        heartbeats.beat(&m1, run(1), LONG).unwrap();
        heartbeats.lead(1);
        assert!(heartbeats.is_live(&m1, LONG) && !heartbeats.is_lost(&m1, LONG));
        assert!(heartbeats.is_lost(&m1, NONE) && !heartbeats.is_live(&m1, NONE));
        heartbeats.lead(2);
        assert!(!heartbeats.is_live(&m1, LONG), "another node may have led in between");
        heartbeats.forget();
        assert!(!heartbeats.is_live(&m1, LONG) && !heartbeats.is_lost(&m1, NONE));
    }

    #[test]
    fn a_second_kubelet_is_let_in_when_the_first_has_ended_or_was_silent_for_the_whole_grace() {
        let heartbeats = Heartbeats::default();
        let m1 = m1();
        heartbeats.lead(1);
        heartbeats.claim(&m1, run(1), &[], None, LONG).unwrap();
        heartbeats.beat(&m1, run(1), LONG).unwrap();
        assert!(heartbeats.claim(&m1, run(2), &[], Some(run(1)), LONG).is_err());
        assert!(heartbeats.claim(&m1, run(2), &[run(7)], Some(run(1)), LONG).is_err());
        // Repeating itself it is let in.
        heartbeats.claim(&m1, run(1), &[], Some(run(1)), LONG).unwrap();
        heartbeats.claim(&m1, run(2), &[run(1)], Some(run(1)), LONG).unwrap();
        heartbeats.claim(&m1, run(3), &[], Some(run(2)), NONE).unwrap();
    }

    /// A beat that was on its way when the decision fell: the log does not say yet that another one acts.
    #[test]
    fn a_delayed_beat_does_not_bring_back_whose_place_was_taken() {
        let heartbeats = Heartbeats::default();
        let m1 = m1();
        heartbeats.lead(1);
        heartbeats.beat(&m1, run(1), LONG).unwrap();
        heartbeats.claim(&m1, run(2), &[], Some(run(1)), NONE).unwrap();
        assert!(heartbeats.beat(&m1, run(1), LONG).is_err());
        assert!(heartbeats.claim(&m1, run(1), &[], Some(run(1)), LONG).is_err());
        heartbeats.beat(&m1, run(2), LONG).unwrap();
        // Should the one that was let in never be heard of again, the other one comes back after the grace.
        heartbeats.beat(&m1, run(1), NONE).unwrap();
    }

    #[test]
    fn a_new_leader_lets_nobody_in_for_one_that_another_leader_may_have_heard_of() {
        let heartbeats = Heartbeats::default();
        let m1 = m1();
        heartbeats.lead(2);
        assert!(heartbeats.claim(&m1, run(2), &[], Some(run(1)), LONG).is_err());
        // Those that it need not wait for.
        heartbeats.claim(&m1, run(1), &[], Some(run(1)), LONG).unwrap();
        heartbeats.lead(3);
        heartbeats.claim(&m1, run(2), &[run(1)], Some(run(1)), LONG).unwrap();
        heartbeats.lead(4);
        heartbeats.claim(&m1, run(3), &[], Some(run(2)), NONE).unwrap();
    }
}
