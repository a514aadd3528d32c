//! Chooses the gateway that `pi cluster deploy` or `restart` changes next, as a pure function of
//! the gateways' answers. [`Round`] adds the waits between the changes.
//!
//! **Invariants:**
//! - A gateway that serves is changed only after all that do not, and only while no changed gateway
//!   has a [`Fault`]. So a repeated run stops at the same gateway.
//! - If no gateway serves, all are changed, because the change may be the repair.

mod round;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use self::round::{Round, Step, Wait};

/// What a client learns from a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GatewayState {
    /// Each region that the gateway knows, and whether it reaches that region's leader.
    Regions(BTreeMap<String, bool>),
    /// The gateway does not listen, or does not respond. Has the cause.
    Down(String),
    /// A client refuses the gateway's certificate. Has the cause.
    Untrusted(String),
    /// A client knows no issuer of the gateway's public certificate, but gets an answer under the
    /// gateway's own name. A [`State`] takes this as `Regions` or as `Untrusted`.
    UnknownIssuer {
        /// The client's error.
        cause: String,
        /// The public certificate with its intermediates.
        chain: Vec<u8>,
        /// The answer under the gateway's own name.
        regions: BTreeMap<String, bool>,
    },
    /// The gateway cannot be asked, so it may work. Has the cause.
    Unknown(String),
}

/// One gateway during a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// Its latest answer.
    pub answer: GatewayState,
    /// The regions that it has served at any time before its change. An election interrupts a
    /// region briefly, and must not make the gateway look dispensable.
    pub served: BTreeSet<String>,
    /// Whether this run has changed it.
    pub is_changed: bool,
    /// Whether its failures prove nothing, unless it has served: clients use another address,
    /// its repair waits for a restart, or its machine is dead.
    pub may_stay_down: bool,
    /// The public certificate whose unknown issuer is no fault, because the operator's trust seems
    /// outdated.
    pub unverified: Option<Vec<u8>>,
}

/// What is wrong with a changed gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It has served this region before its change.
    Lost(String),
    /// Its configuration lacks this region, which another gateway serves.
    Lacks(String),
    /// It serves no region, although another gateway does.
    ServesNothing,
    /// No gateway serves, all are changed, and this one still fails before it lists its regions.
    StillFails,
}

/// The next step. Gateways are named by their positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Change this gateway.
    Change(usize),
    /// Change nothing until this gateway's fault has ended.
    Wait(usize, Fault),
    /// All gateways are changed, and none has a fault.
    Done,
}

impl GatewayState {
    /// The regions whose leaders the gateway reaches.
    pub fn serves(&self) -> BTreeSet<String> {
        let Self::Regions(regions) = self else { return BTreeSet::new() };
        regions.iter().filter(|(_, is_reached)| **is_reached).map(|(name, _)| name.clone()).collect()
    }

    /// Why the gateway has not listed its regions. `None` if it has.
    pub fn cause(&self) -> Option<&str> {
        match self {
            Self::Regions(_) => None,
            Self::Down(cause)
            | Self::Untrusted(cause)
            | Self::UnknownIssuer { cause, .. }
            | Self::Unknown(cause) => Some(cause),
        }
    }

    /// The certificate whose issuer is unknown.
    fn unverified(&self) -> Option<Vec<u8>> {
        let Self::UnknownIssuer { chain, .. } = self else { return None };
        Some(chain.clone())
    }

    /// The answer of a client that accepts an unknown issuer only for this certificate.
    fn accepting(self, unverified: Option<&[u8]>) -> Self {
        match self {
            Self::UnknownIssuer { chain, regions, .. } if Some(&*chain) == unverified => {
                Self::Regions(regions)
            }
            Self::UnknownIssuer { cause, .. } => Self::Untrusted(cause),
            other => other,
        }
    }
}

impl State {
    /// An unchanged gateway with its value for [`Self::unverified`], and its first answer.
    fn new(unverified: Option<Vec<u8>>, answer: GatewayState) -> Self {
        let answer = answer.accepting(unverified.as_deref());
        Self { served: answer.serves(), answer, is_changed: false, may_stay_down: false, unverified }
    }

    /// Takes a later answer. If the gateway may stay down and has never served, its failure is
    /// stored as `Unknown`, which is no fault.
    pub fn record(&mut self, answer: GatewayState) {
        let answer = answer.accepting(self.unverified.as_deref());
        if !self.is_changed {
            self.served.extend(answer.serves());
        }

        self.answer = if self.may_stay_down && self.served.is_empty() && answer.serves().is_empty() {
            GatewayState::Unknown(answer.cause().unwrap_or("it waits for a restart").to_owned())
        } else {
            answer
        };
    }

    /// Whether the gateway waits for its change, and is known to serve no client.
    pub fn is_idle(&self) -> bool {
        !self.is_changed && self.served.is_empty() && !matches!(self.answer, GatewayState::Unknown(_))
    }

    /// `expected` has the regions that any gateway serves.
    fn fault(&self, expected: &BTreeSet<String>) -> Option<Fault> {
        let serves = self.answer.serves();
        if let Some(lost) = self.served.difference(&serves).next() {
            return Some(Fault::Lost(lost.clone()));
        }

        match &self.answer {
            GatewayState::Unknown(_) => None,
            GatewayState::Regions(known) if !serves.is_empty() => {
                expected.iter().find(|name| !known.contains_key(*name)).cloned().map(Fault::Lacks)
            }
            _ => (!expected.is_empty()).then_some(Fault::ServesNothing),
        }
    }
}

/// Chooses the next step.
pub fn next(gateways: &[State]) -> Next {
    if let Some(idle) = gateways.iter().position(State::is_idle) {
        return Next::Change(idle);
    }

    let expected = gateways.iter().flat_map(|it| &it.served | &it.answer.serves()).collect();
    for (index, gateway) in gateways.iter().enumerate().filter(|(_, it)| it.is_changed) {
        if let Some(fault) = gateway.fault(&expected) {
            return Next::Wait(index, fault);
        }
    }

    // The gateway that serves the most regions is the last.
    let waiting = gateways.iter().enumerate().filter(|(_, it)| !it.is_changed);
    if let Some((index, _)) = waiting.min_by_key(|(_, it)| it.served.len()) {
        return Next::Change(index);
    }

    let failing = gateways
        .iter()
        .position(|it| matches!(it.answer, GatewayState::Down(_) | GatewayState::Untrusted(_)));
    failing.map_or(Next::Done, |index| Next::Wait(index, Fault::StillFails))
}
