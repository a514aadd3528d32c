//! Reads the audit trail of a running node.

use std::path::PathBuf;

use serde_json::Value;

use super::{Harness, wait_for};

pub fn trail(node: &Harness) -> PathBuf {
    node.dir.path().join("data/audit")
}

/// The records of a node's trail, without one that the node is still writing.
pub fn records(node: &Harness) -> Vec<Value> {
    let mut text = Vec::new();
    for segment in pi_audit::files::segments(&trail(node)).unwrap() {
        let bytes = std::fs::read(segment.path).unwrap();
        let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        text.extend_from_slice(&bytes[..end]);
    }
    String::from_utf8(text).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The principal, action and outcome of each record, except those about the trail itself.
pub fn outcomes(node: &Harness) -> Vec<[String; 3]> {
    let fields = |record: &Value| {
        ["principal", "action", "outcome"].map(|key| record[key].as_str().unwrap_or("null").to_owned())
    };
    records(node).iter().map(fields).filter(|[_, action, _]| !action.starts_with("audit_")).collect()
}

/// Waits for an audit record with this principal, action and outcome.
pub async fn wait_for_record(node: &Harness, wanted: [&str; 3]) {
    let wanted = wanted.map(str::to_owned);
    wait_for("write the audit record", || async { outcomes(node) }, |found| found.contains(&wanted)).await;
}
