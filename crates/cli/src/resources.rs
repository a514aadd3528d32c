//! kubectl's verbs, for every kind of object: `get`, `describe`, `create`, `apply`, `replace`,
//! `delete`, `label`, `run`, `wait` and `watch`. `secret` and `pod` offer them as `pi secret …` and
//! `pi pod …`, and `access` applies them to credentials and quotas.
//!
//! A command belongs here if it takes manifests, or serves more than one kind of object. This part
//! may use `secrets` and `credentials`.

pub(crate) mod access;
pub(crate) mod apply;
mod batch;
pub(crate) mod create;
pub(crate) mod delete;
mod ignored;
mod import;
pub(crate) mod label;
mod locate;
mod mistakes;
pub(crate) mod namespace;
pub(crate) mod pod;
pub(crate) mod read;
pub(crate) mod replace;
mod route;
pub(crate) mod run;
pub(crate) mod secret;
mod send;
pub(crate) mod verb;
pub(crate) mod wait;
mod watch;
