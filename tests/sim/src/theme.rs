//! Which kind of world a seed has. It follows from the seed's remainder without a random draw, so
//! any 128 consecutive seeds have the same mix.
//!
//! **Invariant:** a seed that is recorded in `regressions`, `planted` or the tests keeps its world.
//! A new theme may only take remainders that no such seed has.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

use crate::network::COARSE_TICK;

/// The kind of a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Theme {
    /// One region under light load, with short faults that overlap.
    Brief,
    /// Two regions under full load, each with one short fault after another.
    Busy,
    /// One region that grows to five nodes and shrinks to three, with short faults that overlap.
    Resized,
    /// One region with pods, and with faults of its nodes and its kubelets.
    Pods,
    /// One region with several faults that stay, for the checks of `service` and `promises`.
    Lasting,
    /// One region that is restored or recovered, while nodes are down and wiped.
    Restored,
}

impl Theme {
    #[must_use]
    pub fn of(seed: u64) -> Self {
        // Busy worlds cost most, so they have only the remainders of their recorded seeds.
        if matches!(seed % 128, 1 | 3 | 5 | 7 | 8 | 15 | 21 | 125) {
            return Self::Busy;
        }
        match seed % 16 {
            2 | 6 | 10 | 14 => Self::Lasting,
            4 | 12 => Self::Restored,
            3 | 11 => Self::Pods,
            9 => Self::Resized,
            _ => Self::Brief,
        }
    }

    #[must_use]
    pub fn regions(self) -> usize {
        if self == Self::Busy { 2 } else { 1 }
    }

    /// Whether the world's purpose is to check many calls during short faults.
    #[must_use]
    pub fn is_loaded(self) -> bool {
        matches!(self, Self::Brief | Self::Busy | Self::Resized)
    }

    /// One step of the simulation.
    #[must_use]
    pub fn tick(self) -> Duration {
        if self == Self::Busy { Duration::from_millis(1) } else { COARSE_TICK }
    }

    /// The interval between two checks of the invariants.
    #[must_use]
    pub fn verify_every(self) -> Duration {
        Duration::from_millis(if self.is_loaded() { 20 } else { 80 })
    }

    /// The time in which short faults begin, for the option `--time`. Changes of members and pods
    /// take several steps, so they get longer.
    #[must_use]
    pub fn fault_time(self, time: Duration) -> Duration {
        if matches!(self, Self::Resized | Self::Pods) { 2 * time } else { time }
    }

    /// The number of nodes with which each region is formed.
    #[must_use]
    pub fn nodes(seed: u64) -> usize {
        if Self::of(seed) == Self::Lasting && seed / 8 % 4 == 3 { 5 } else { 3 }
    }

    /// Whether leaders hand over only after the faults' effect without hand-overs is known.
    #[must_use]
    pub fn delays_hand_overs(seed: u64) -> bool {
        seed % 8 == 2
    }
}

impl fmt::Display for Theme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// What sets a few of the lasting worlds apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Variant {
    /// The log is as long as the default settings keep it.
    FullLog,
    /// Pulls use the tokens of an issuer that fails. No single node has a fault.
    FailingIssuer,
}

impl Variant {
    #[must_use]
    pub fn of(seed: u64) -> Option<Self> {
        match seed % 128 {
            34 | 62 | 82 | 122 => Some(Self::FullLog),
            // The issuer fails before hand-overs begin, so these worlds must delay them.
            42 | 50 => Some(Self::FailingIssuer),
            _ => None,
        }
    }
}
