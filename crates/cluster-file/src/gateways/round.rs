//! Decides when the next gateway gets its turn, and when a command gives up. The caller asks the
//! gateways and reads the clock.

use std::time::Duration;

use super::{Fault, GatewayState, Next, State, next};

/// How long a gateway may take to load a certificate. It reads its files every 3 s.
const RELOAD_MAX: Duration = Duration::from_secs(8);
/// By default, nginx avoids a server for 10 s after a refused connection.
const BALANCER_PAUSE: Duration = Duration::from_secs(12);

/// All gateways of a cluster file, while a command changes each of them once.
#[derive(Clone, Debug)]
pub struct Round {
    /// In the order of the file.
    states: Vec<State>,
    has_formed_region: bool,
    /// The gateway whose turn it was last.
    last: Option<usize>,
    /// How long the changed gateways must serve before a serving one gets its turn.
    pause: Duration,
}

/// The wait for one turn.
#[derive(Clone, Debug, Default)]
pub struct Wait {
    /// How long a changed gateway may have a fault.
    pub limit: Duration,
    /// The time since the wait began.
    pub elapsed: Duration,
    /// Whether the last changed gateway still presents an earlier certificate.
    pub has_old_certificate: bool,
    /// The value of `elapsed` when a changed gateway last had a fault.
    pub last_fault: Duration,
}

/// What a command does next. Gateways are named by their positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Change this gateway.
    Change(usize),
    /// Ask the gateways again after a short time.
    Poll,
    /// Fail, because this gateway's fault has not ended.
    Stop(usize, Fault),
    /// All gateways are changed.
    Done,
}

impl Round {
    /// Starts with each gateway's first answer, and the number of the file's formed regions.
    pub fn new(answers: Vec<GatewayState>, formed_regions: usize) -> Self {
        // If the issuer is unknown at every gateway, the operator's trust is the likely fault.
        let is_trust_outdated = answers.iter().all(|answer| answer.unverified().is_some());
        let state =
            |answer: GatewayState| State::new(answer.unverified().filter(|_| is_trust_outdated), answer);

        let states = answers.into_iter().map(state).collect();
        Self { states, has_formed_region: formed_regions > 0, last: None, pause: Duration::ZERO }
    }

    /// Each gateway's state, in the order of the file.
    pub fn states(&self) -> &[State] {
        &self.states
    }

    /// The gateway whose turn it was last.
    pub const fn last(&self) -> Option<usize> {
        self.last
    }

    /// Gives a load balancer the time to use a restarted gateway again, before the next one stops.
    pub const fn pause_for_balancer(&mut self) {
        self.pause = BALANCER_PAUSE;
    }

    /// The pause between two gateways that clients may use.
    pub const fn pause(&self) -> Duration {
        self.pause
    }

    /// Whether no gateway has served, although one should.
    pub fn is_outage(&self) -> bool {
        self.has_formed_region && !self.states.is_empty() && self.states.iter().all(|it| it.served.is_empty())
    }

    /// Whether every gateway fails before it lists its regions, although one should serve.
    pub fn is_unanswered(&self) -> bool {
        self.is_outage() && self.states.iter().all(|it| it.answer.cause().is_some())
    }

    /// Lets the run continue although no gateway answers, because clients use another address.
    pub fn allow_all_to_stay_down(&mut self) {
        self.states.iter_mut().for_each(|state| state.may_stay_down = true);
    }

    /// Lets the run continue if the last changed gateway did not serve before either.
    pub fn allow_last_to_stay_down(&mut self) {
        if let Some(index) = self.last {
            self.states[index].may_stay_down = true;
        }
    }

    /// The gateways to ask again. Asking a dead machine takes long, so that is repeated only after
    /// its turn.
    pub fn to_ask(&self) -> Vec<usize> {
        let is_dead =
            |state: &State| matches!(state.answer, GatewayState::Unknown(_)) && state.served.is_empty();
        let all = 0..self.states.len();
        all.filter(|index| self.last == Some(*index) || !is_dead(&self.states[*index])).collect()
    }

    /// Takes a gateway's later answer.
    pub fn record(&mut self, index: usize, answer: GatewayState) {
        self.states[index].record(answer);
    }

    /// Records that the command changes this gateway.
    pub fn take_turn(&mut self, index: usize) {
        self.states[index].is_changed = true;
        self.last = Some(index);
    }

    /// Chooses the next step, and updates [`Wait::last_fault`].
    pub fn step(&self, wait: &mut Wait) -> Step {
        match next(&self.states) {
            Next::Change(index) if self.states[index].is_idle() => Step::Change(index),
            Next::Wait(_, Fault::StillFails) if !self.has_formed_region => Step::Done,
            Next::Wait(index, fault) => {
                // Only a reload ends a certificate's fault.
                let is_untrusted = matches!(self.states[index].answer, GatewayState::Untrusted(_));
                let limit = if is_untrusted { wait.limit.min(RELOAD_MAX) } else { wait.limit };

                wait.last_fault = wait.elapsed;
                if wait.elapsed >= limit { Step::Stop(index, fault) } else { Step::Poll }
            }
            _ if wait.has_old_certificate && wait.elapsed < RELOAD_MAX => Step::Poll,
            Next::Change(_) if self.last.is_some() && wait.elapsed < wait.last_fault + self.pause => {
                Step::Poll
            }
            Next::Change(index) => Step::Change(index),
            Next::Done => Step::Done,
        }
    }
}
