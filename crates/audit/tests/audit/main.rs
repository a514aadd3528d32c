//! Tests of the audit trail on real files: writing, forwarding and tamper detection.

mod defaults;
mod forwarding;
mod harness;
mod lines;
mod removed_files;
mod search;
mod segments;
mod shares;
mod stepped;
mod tampering;
mod trail;
