//! Tracks kubelet heartbeats on the leader, and decides when one kubelet may replace another.
//!
//! Heartbeats are kept only in the leader's memory, so they cost no log entries. A new leader has
//! none. It waits a full grace period (the heartbeat timeout, 40 s by default) before it considers
//! a machine lost, and binds pods only to machines that sent it a heartbeat.
//!
//! **Two kubelets never act for one machine concurrently**, if clocks run at about the same rate:
//! - An *instance* is one run of a kubelet. The Raft log names the one that acts for the machine
//!   ([`pi_state::KubeletMeta`]). Heartbeats of other instances are refused.
//! - A kubelet stops acting three quarters of the grace period after it *sent* its last
//!   acknowledged heartbeat.
//! - A new instance takes over only if the old one has certainly exited, or if this node has led
//!   for a full grace period without a heartbeat from it ([`Heartbeats::claim`]).
//! - The old instance is refused from that decision on, even before the log has it, so a delayed
//!   heartbeat cannot revive it. A later leader either applies the decision before it acknowledges
//!   any heartbeat, or never applies it.
//!
//! Pod reports are checked against the log ([`pi_state::PodReport`]) and do not depend on clocks. A
//! machine that was suspended for an hour may pull an image twice, but its report is refused.
//!
//! For the rationale and the limits, see `docs/adr/0012-who-acts-for-a-machine.md`.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pi_types::Uid;
use pi_types::credential::NodeName;

/// The last heartbeat of each machine. Shared by the service and the scheduler.
#[derive(Debug, Default)]
pub(super) struct Heartbeats(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The term and start time of this node's leadership. `None` while it is not the leader.
    leads: Option<(u64, Instant)>,
    at: HashMap<NodeName, LastHeartbeat>,
}

#[derive(Clone, Copy, Debug)]
struct LastHeartbeat {
    instance: Uid,
    at: Instant,
}

/// Another kubelet sent a heartbeat within the grace period, or may have sent one to the previous
/// leader.
#[derive(Debug)]
pub(super) struct Taken;

impl Heartbeats {
    /// Records that this node leads in `term`. Discards the heartbeats of earlier terms, because
    /// another node may have led in between.
    pub(super) fn lead(&self, term: u64) {
        let mut state = self.0.lock();
        if state.leads.is_none_or(|(led, _)| led != term) {
            *state = State { leads: Some((term, Instant::now())), at: HashMap::new() };
        }
    }

    /// Called while this node is not the leader.
    pub(super) fn forget(&self) {
        *self.0.lock() = State::default();
    }

    /// Records a heartbeat of the kubelet that the log names. Fails if another instance is about to
    /// replace it. The caller must have just confirmed that this node leads.
    pub(super) fn beat(&self, node: &NodeName, instance: Uid, grace: Duration) -> Result<(), Taken> {
        let mut state = self.0.lock();
        if state.at.get(node).is_some_and(|beat| beat.instance != instance && beat.at.elapsed() < grace) {
            return Err(Taken);
        }
        state.at.insert(node.clone(), LastHeartbeat { instance, at: Instant::now() });
        Ok(())
    }

    /// Assigns a machine to `instance`, unless another kubelet may still act for it. `acting` is
    /// the instance that the log names, and `ended` lists instances known to have exited. After a
    /// success, other instances are refused, even if the registration is never committed.
    pub(super) fn claim(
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
            // If the log names a different instance, that one was already fenced off when
            // `beat.instance` claimed the machine.
            Some(beat) => (!is_free(beat.instance)).then_some(beat.at),
            None if acting.is_none_or(is_free) => None,
            // The acting kubelet may have just sent a heartbeat to the previous leader.
            None => Some(state.leads.map_or_else(Instant::now, |(_, since)| since)),
        };
        if since.is_some_and(|since| since.elapsed() < grace) {
            return Err(Taken);
        }
        state.at.insert(node.clone(), LastHeartbeat { instance, at: Instant::now() });
        Ok(())
    }

    pub(super) fn is_live(&self, node: &NodeName, grace: Duration) -> bool {
        self.0.lock().at.get(node).is_some_and(|beat| beat.at.elapsed() < grace)
    }

    /// The time since the machine's last heartbeat or, without one, since this node became leader.
    pub(super) fn heartbeat_age(&self, node: &NodeName) -> Duration {
        let state = self.0.lock();
        let since = state.at.get(node).map(|beat| beat.at).or(state.leads.map(|(_, since)| since));
        since.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Whether this node has led for a full grace period without a heartbeat from the machine.
    pub(super) fn is_lost(&self, node: &NodeName, grace: Duration) -> bool {
        let leads = self.0.lock().leads.is_some();
        leads && self.heartbeat_age(node) >= grace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: Duration = Duration::ZERO;
    const LONG: Duration = Duration::from_secs(60);

    fn instance(number: u8) -> Uid {
        Uid::from_bytes([number; 16])
    }

    fn m1() -> NodeName {
        "m1".parse().unwrap()
    }

    #[test]
    fn a_new_leader_considers_machines_neither_live_nor_lost() {
        let heartbeats = Heartbeats::default();
        let m1 = m1();
        assert!(!heartbeats.is_live(&m1, LONG) && !heartbeats.is_lost(&m1, NONE), "not the leader");
        heartbeats.lead(1);
        assert!(!heartbeats.is_live(&m1, LONG) && !heartbeats.is_lost(&m1, LONG));
        assert!(heartbeats.is_lost(&m1, NONE), "after the grace period");
        heartbeats.beat(&m1, instance(1), LONG).unwrap();
        heartbeats.lead(1);
        assert!(heartbeats.is_live(&m1, LONG) && !heartbeats.is_lost(&m1, LONG));
        assert!(heartbeats.is_lost(&m1, NONE) && !heartbeats.is_live(&m1, NONE));
        heartbeats.lead(2);
        assert!(!heartbeats.is_live(&m1, LONG), "another node may have led in between");
        heartbeats.forget();
        assert!(!heartbeats.is_live(&m1, LONG) && !heartbeats.is_lost(&m1, NONE));
    }

    #[test]
    fn a_second_kubelet_takes_over_after_an_exit_or_a_timeout() {
        let heartbeats = Heartbeats::default();
        let m1 = m1();
        heartbeats.lead(1);
        heartbeats.claim(&m1, instance(1), &[], None, LONG).unwrap();
        heartbeats.beat(&m1, instance(1), LONG).unwrap();
        assert!(heartbeats.claim(&m1, instance(2), &[], Some(instance(1)), LONG).is_err());
        assert!(heartbeats.claim(&m1, instance(2), &[instance(7)], Some(instance(1)), LONG).is_err());
        // The acting instance may repeat its claim.
        heartbeats.claim(&m1, instance(1), &[], Some(instance(1)), LONG).unwrap();
        heartbeats.claim(&m1, instance(2), &[instance(1)], Some(instance(1)), LONG).unwrap();
        heartbeats.claim(&m1, instance(3), &[], Some(instance(2)), NONE).unwrap();
    }

    /// The heartbeat was in flight during the takeover, and the log still names its sender.
    #[test]
    fn a_delayed_heartbeat_does_not_revive_a_replaced_kubelet() {
        let heartbeats = Heartbeats::default();
        let m1 = m1();
        heartbeats.lead(1);
        heartbeats.beat(&m1, instance(1), LONG).unwrap();
        heartbeats.claim(&m1, instance(2), &[], Some(instance(1)), NONE).unwrap();
        assert!(heartbeats.beat(&m1, instance(1), LONG).is_err());
        assert!(heartbeats.claim(&m1, instance(1), &[], Some(instance(1)), LONG).is_err());
        heartbeats.beat(&m1, instance(2), LONG).unwrap();
        // If the new instance sends no heartbeat for a grace period, the old one may return.
        heartbeats.beat(&m1, instance(1), NONE).unwrap();
    }

    #[test]
    fn a_new_leader_waits_a_grace_period_before_a_takeover() {
        let heartbeats = Heartbeats::default();
        let m1 = m1();
        heartbeats.lead(2);
        assert!(heartbeats.claim(&m1, instance(2), &[], Some(instance(1)), LONG).is_err());
        // No wait is needed for the acting instance, after its exit, or after the grace period.
        heartbeats.claim(&m1, instance(1), &[], Some(instance(1)), LONG).unwrap();
        heartbeats.lead(3);
        heartbeats.claim(&m1, instance(2), &[instance(1)], Some(instance(1)), LONG).unwrap();
        heartbeats.lead(4);
        heartbeats.claim(&m1, instance(3), &[], Some(instance(2)), NONE).unwrap();
    }
}
