//! Tests a node's services over gRPC on loopback, with real openraft and the in-memory store.
//!
//! All tests share one binary, because linking dominates the build time.

mod advice;
mod audit;
mod audit_search;
mod backup;
mod clock;
mod costs;
mod credentials;
mod declared;
mod disk;
mod dry_runs;
mod group;
mod harness;
mod history;
mod images;
mod kubelet_watch;
mod kubelets;
mod list;
mod machines;
mod malformed;
mod members;
mod node;
mod pods;
mod readers;
mod refusals;
mod registry_users;
mod replaced;
mod restrictions;
mod retries;
mod revocations;
mod sealing;
mod secrets;
mod self_service;
mod shares;
mod tls;
mod unsent;
mod watch;
