//! The rule of support: a release works beside the servers and clients of the previous one.

use std::fmt;

/// The first two numbers of a release. The third one does not affect compatibility.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Series {
    major: u64,
    minor: u64,
}

impl Series {
    /// The oldest release that this one works beside.
    /// Rolling upgrade from 0.16.0: raise this with each release.
    pub(crate) const PREVIOUS: Self = Self { major: 0, minor: 16 };

    /// `None` if `version` does not start with two numbers.
    pub(crate) fn of(version: &str) -> Option<Self> {
        let mut numbers = version.split('.').map(str::parse);
        Some(Self { major: numbers.next()?.ok()?, minor: numbers.next()?.ok()? })
    }
}

/// Shows the first release of the series.
impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}
