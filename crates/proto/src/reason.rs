//! Reasons of `google.rpc.ErrorInfo`: stable names that programs may match on. A reason is never renamed or reused.

/// `ErrorInfo.domain` of every error of ours.
pub const DOMAIN: &str = "secrets.pi";

/// The name is taken.
pub const SECRET_EXISTS: &str = "SECRET_EXISTS";
/// There is no such secret.
pub const SECRET_NOT_FOUND: &str = "SECRET_NOT_FOUND";
/// No secret has a credential for the image.
pub const NO_CREDENTIAL_FOR_IMAGE: &str = "NO_CREDENTIAL_FOR_IMAGE";
/// Secrets have several credentials that fit the image equally well, and differ.
pub const SEVERAL_CREDENTIALS_FOR_IMAGE: &str = "SEVERAL_CREDENTIALS_FOR_IMAGE";
/// The pod's name is taken.
pub const POD_EXISTS: &str = "POD_EXISTS";
/// There is no such pod.
pub const POD_NOT_FOUND: &str = "POD_NOT_FOUND";
/// The tenant has as many pods in this region as it may.
pub const POD_QUOTA_EXCEEDED: &str = "POD_QUOTA_EXCEEDED";
/// The machine has not registered in this region.
pub const MACHINE_NOT_FOUND: &str = "MACHINE_NOT_FOUND";
/// Another kubelet acts for the machine.
pub const MACHINE_TAKEN: &str = "MACHINE_TAKEN";
/// The machine that was to be deleted has a kubelet that lives, or may.
pub const MACHINE_ALIVE: &str = "MACHINE_ALIVE";
/// The region keeps as many machines as it may.
pub const MACHINES_FULL: &str = "MACHINES_FULL";
/// The tenant has as many secrets in this region as it may.
pub const QUOTA_EXCEEDED: &str = "QUOTA_EXCEEDED";
/// A field is malformed or out of bounds.
pub const INVALID_ARGUMENT: &str = "INVALID_ARGUMENT";
/// The payload has more bytes than a secret may have.
pub const PAYLOAD_TOO_LARGE: &str = "PAYLOAD_TOO_LARGE";
/// `expect_uid` or `expect_revision` does not hold.
pub const PRECONDITION_FAILED: &str = "PRECONDITION_FAILED";
/// The request id is older than the window in which retries are recognised.
pub const REQUEST_TOO_OLD: &str = "REQUEST_TOO_OLD";
/// The request id is further ahead of the region's time than clocks may differ.
pub const REQUEST_FROM_FUTURE: &str = "REQUEST_FROM_FUTURE";
/// The request id was used before, for another method or name.
pub const REQUEST_REUSED: &str = "REQUEST_REUSED";
/// The tenant has more mutations within the window than are remembered.
pub const REQUEST_TABLE_FULL: &str = "REQUEST_TABLE_FULL";
/// There is no such method here.
pub const UNKNOWN_METHOD: &str = "UNKNOWN_METHOD";
/// No such region is served here.
pub const UNKNOWN_REGION: &str = "UNKNOWN_REGION";
/// The request reached a node of another region.
pub const WRONG_REGION: &str = "WRONG_REGION";
/// The answering node is not the leader, or there is none now.
pub const NO_LEADER: &str = "NO_LEADER";
/// No node of the region answers.
pub const REGION_UNAVAILABLE: &str = "REGION_UNAVAILABLE";
/// The mutation may or may not have happened.
pub const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";
/// More is waiting than may wait.
pub const OVERLOADED: &str = "OVERLOADED";
/// The history behind the resume token is no longer kept.
pub const WATCH_TOO_OLD: &str = "WATCH_TOO_OLD";
/// There is no credential, or a bad one.
pub const UNAUTHENTICATED: &str = "UNAUTHENTICATED";
/// The credential does not allow this.
pub const PERMISSION_DENIED: &str = "PERMISSION_DENIED";
/// The credential asks more often than it may.
pub const RATE_LIMITED: &str = "RATE_LIMITED";
/// The access key is taken by a credential with another key, principal or grant.
pub const CREDENTIAL_EXISTS: &str = "CREDENTIAL_EXISTS";
/// There is no credential of this access key.
pub const CREDENTIAL_NOT_FOUND: &str = "CREDENTIAL_NOT_FOUND";
/// The region keeps as many credentials as it may.
pub const CREDENTIALS_FULL: &str = "CREDENTIALS_FULL";
/// The credential is that of the region's last enabled operator.
pub const LAST_OPERATOR: &str = "LAST_OPERATOR";
/// The region's group was formed before.
pub const ALREADY_BOOTSTRAPPED: &str = "ALREADY_BOOTSTRAPPED";
/// The region's group was not formed yet.
pub const NOT_BOOTSTRAPPED: &str = "NOT_BOOTSTRAPPED";
/// A change of members, or a stop, that could leave the region without a majority.
pub const QUORUM_AT_RISK: &str = "QUORUM_AT_RISK";
/// A node of the region cannot take the part it was asked to take.
pub const NODE_NOT_READY: &str = "NODE_NOT_READY";
/// The region's log may not hold this yet: an upgrade was not ended.
pub const UPGRADE_NOT_FINAL: &str = "UPGRADE_NOT_FINAL";
/// The node is stopping.
pub const SHUTTING_DOWN: &str = "SHUTTING_DOWN";
/// The node's disk has too little room for writes.
pub const STORAGE_FULL: &str = "STORAGE_FULL";
/// The stored payload cannot be opened.
pub const PAYLOAD_UNREADABLE: &str = "PAYLOAD_UNREADABLE";
/// Between nodes: the request was meant for another cluster, region or node.
pub const WRONG_PEER: &str = "WRONG_PEER";
/// Between nodes: the sender was removed from the region.
pub const NODE_REMOVED: &str = "NODE_REMOVED";
/// Between nodes: a member came back under its id with another data directory.
pub const OTHER_STORE: &str = "OTHER_STORE";
/// Between nodes: the two belong to different lives of the region's group; one is left from before a restore or a recovery.
pub const OTHER_GROUP: &str = "OTHER_GROUP";
/// The node seals or opens no payloads at present: its KMS does not serve, or a seed is not open.
pub const SEAL_UNAVAILABLE: &str = "SEAL_UNAVAILABLE";
/// The node cannot record who accesses a payload, and therefore gives none away.
pub const AUDIT_UNAVAILABLE: &str = "AUDIT_UNAVAILABLE";
