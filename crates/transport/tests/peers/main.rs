//! Tests with nodes in one process that communicate over loopback sockets.

mod disk;
mod group;
mod operations;
#[path = "../../../client/tests/support/pauses.rs"]
mod pauses;
mod slow;
mod streams;
mod support;
mod tls;
mod wire;
