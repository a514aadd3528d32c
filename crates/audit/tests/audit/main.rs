//! A node's audit trail on real files: what is written when, and what tampering is found.

mod forwarding;
mod harness;
mod tampering;
mod trail;
