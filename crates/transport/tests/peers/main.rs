//! Tests with nodes in one process that communicate over loopback sockets.

mod group;
mod operations;
mod slow;
mod streams;
mod support;
mod tls;
mod wire;
