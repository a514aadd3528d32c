//! The parts of the simulation that have unit tests. The program `pi-sim` has none, because they
//! would compile it a second time.

pub mod quorum;

// Named only for its features: see Cargo.toml.
use goldenscript as _;
