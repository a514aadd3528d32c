//! The exceptions to the rule that a request leaves its node when another node becomes the leader.

/// Whether the method changes the leader itself, and so keeps waiting for its node's answer. A
/// retry at the new leader would refuse the bootstrap, or transfer the leadership a second time.
pub(super) fn waits_for_old_leader(path: &str) -> bool {
    matches!(path, "/pi.admin.v1.Admin/Bootstrap" | "/pi.admin.v1.Members/TransferLeader")
}

/// Whether a stream that has begun continues. A watch resumes at the new leader. A backup cannot,
/// and its data stays valid.
pub(super) fn streams_from_old_leader(path: &str) -> bool {
    path == "/pi.admin.v1.Admin/Backup"
}

#[cfg(test)]
mod tests {
    use pi_proto::methods::{PUBLIC_METHODS, may_stream, only_reads};

    use super::*;

    /// The changes that are safe to retry at a new leader, and the streams that can resume there.
    const FOLLOW_THE_LEADER: &[&str] = &[
        "Admin/ReportBackup",
        "Admin/SetHistory",
        "Admin/SetQuota",
        "Credentials/CreateCredential",
        "Credentials/DeleteCredential",
        "Credentials/SetCredentialDisabled",
        "Credentials/SetCredentialRoles",
        "History/DeleteAndPurge",
        "History/Rollback",
        "History/UpdateAndPurge",
        "Keys/RotateKey",
        "Members/AddNode",
        "Members/DrainNode",
        "Members/FinalizeUpgrade",
        "Members/MoveNode",
        "Members/RemoveNode",
        "Members/ReserveNode",
        "Members/UndrainNode",
        "Nodes/Delete",
        "Nodes/Heartbeat",
        "Nodes/Register",
        "Nodes/ReportPod",
        "Nodes/Watch",
        "Pods/Create",
        "Pods/Delete",
        "Pods/Watch",
        "Secrets/Create",
        "Secrets/Delete",
        "Secrets/Update",
        "Secrets/Watch",
        "Tenants/ApplyCredential",
    ];

    #[test]
    fn every_change_and_stream_follows_a_new_leader_or_is_an_exception() {
        for path in PUBLIC_METHODS.iter().filter(|path| !only_reads(path) || may_stream(path)) {
            let follows = FOLLOW_THE_LEADER.contains(&path.rsplit('.').next().unwrap());
            let stays = waits_for_old_leader(path) || streams_from_old_leader(path);
            assert_ne!(follows, stays, "list {path} either in FOLLOW_THE_LEADER or as an exception");
        }
    }
}
