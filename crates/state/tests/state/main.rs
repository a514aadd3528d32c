//! Tests of the state machine. They form one program, to link once.

mod clocks;
mod faults;
mod invariants;
mod limits;
mod model;
mod properties;
mod queries;
mod region;
mod revocations;
mod rights;
mod scripts;
mod stored_bytes;
mod support;
