//! Tests of a Raft group in one process. They form one program, to link once.

mod common;
mod election;
mod group;
mod membership;
mod no_lease_reads;
mod old_answers;
mod suite;
