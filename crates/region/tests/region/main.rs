//! Tests the program `pi-region` with real data directories. `pi-node` has the tests of its
//! services.

mod amend;
mod audit;
mod purge;
mod restore;
mod serve;
mod support;
mod upgrade;
