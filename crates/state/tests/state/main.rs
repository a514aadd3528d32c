//! Tests of the state machine. They form one program, to link once.

mod clocks;
mod faults;
mod model;
mod scripts;
mod stored_bytes;
mod support;
