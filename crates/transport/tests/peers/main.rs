//! Nodes over real sockets, in one process: a whole group, single requests, streams and snapshots.

mod group;
mod operations;
mod streams;
mod support;
mod tls;
mod wire;
