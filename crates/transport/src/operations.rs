//! Requests between nodes outside consensus: identity, clock, status, drain, audit heads, readers.

pub(crate) mod client;
pub(crate) mod service;
