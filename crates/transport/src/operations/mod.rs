//! What nodes ask each other outside consensus: identity, clock, status, drain and audit heads.

pub(crate) mod client;
pub(crate) mod service;
