//! Tests of the checkers on valid and invalid histories, and a short chaos run.

mod checkers;
mod region;
mod run;
