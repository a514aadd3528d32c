//! Requests between nodes outside consensus: identity, clock, status, drain and audit heads.

pub(crate) mod client;
pub(crate) mod service;
