//! The kinds of alarms. `pi-health` decides which ones a region has.
//!
//! A test checks that `docs/reference/alarms.md` has a row for each kind.

use crate::admin::v1::Alarm;

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// The kind of an alarm.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Name { $($(#[$doc])* $name,)* }

        impl Name {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The name in the API and in metrics. It must never change.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

names! {
    /// Fewer than a majority of the voters answer and have their data.
    NoQuorum = "NO_QUORUM",
    /// A majority answers, but there is no leader.
    NoLeader = "NO_LEADER",
    /// Two nodes have different states at the same log index.
    StatesDiffer = "STATES_DIFFER",
    /// All voters are up, but they are fewer than three.
    NoRedundancy = "NO_REDUNDANCY",
    /// Neither the inspecting node nor its peers reach a node.
    NodeSilent = "NODE_SILENT",
    /// Two nodes run, but one cannot reach the other.
    LinkDown = "LINK_DOWN",
    /// A node's data directory was replaced, reverted to an older copy, or has lost a file.
    DataLost = "DATA_LOST",
    /// A node does not keep up with the log.
    NodeBehind = "NODE_BEHIND",
    /// A node joined as a learner and was not promoted.
    NoVote = "NO_VOTE",
    /// An operator has barred a node from leading, to prepare its restart.
    Drained = "DRAINED",
    /// A node's disk is full, or so many are full that the region refuses new data.
    DiskFull = "DISK_FULL",
    /// A node's disk is almost full.
    DiskLow = "DISK_LOW",
    /// The certificate of a node, a gateway or a CA expires soon or has expired.
    CertificateEnds = "CERTIFICATE_ENDS",
    /// A node refuses to return payloads because it cannot write its audit trail.
    AuditFails = "AUDIT_FAILS",
    /// Another program has removed records of a node's audit trail.
    AuditGap = "AUDIT_GAP",
    /// A node's KMS is unhealthy, or the node cannot decrypt an encryption seed.
    SealFails = "SEAL_FAILS",
    /// A node has an encryption seed in memory that its KMS no longer decrypts.
    KmsRefusesSeed = "KMS_REFUSES_SEED",
    /// No node that answers can encrypt payloads, or none can decrypt them.
    PayloadsRefused = "PAYLOADS_REFUSED",
    /// A node could not serve all requests as the leader.
    UnfitToLead = "UNFIT_TO_LEAD",
    /// A node cannot get an OIDC issuer's keys, and uses the last ones.
    IssuerUnreachable = "ISSUER_UNREACHABLE",
    /// A node has no keys of an issuer, and refuses its tokens.
    IssuerKeysMissing = "ISSUER_KEYS_MISSING",
    /// The nodes are configured with different issuers.
    IssuersDiffer = "ISSUERS_DIFFER",
    /// A credential that another region has revoked is still enabled in this one.
    RevocationOutstanding = "REVOCATION_OUTSTANDING",
    /// The nodes' clocks show different times.
    ClocksDiffer = "CLOCKS_DIFFER",
    /// Recent writes failed because of a fault in the region, not in the requests.
    ChangesRefused = "CHANGES_REFUSED",
    /// A node's scheduled backup fails, or the region's expected backups are not reported.
    BackupFails = "BACKUP_FAILS",
    /// A node's certificate files cannot be used, so it would not start again.
    CertificateUnreadable = "CERTIFICATE_UNREADABLE",
    /// A server's peers do not trust the CA of its certificate.
    CertificateRefused = "CERTIFICATE_REFUSED",
    /// A server trusts a CA that another one does not.
    TrustDiffers = "TRUST_DIFFERS",
    /// A node encrypts with a key from its key file that another one lacks.
    SealKeysDiffer = "SEAL_KEYS_DIFFER",
    /// A server refused its new configuration, and runs with the earlier one.
    ReloadRefused = "RELOAD_REFUSED",
    /// A server has changed settings that take effect only after a restart.
    RestartNeeded = "RESTART_NEEDED",
    /// A gateway's contacts (the setting `seeds`) are outdated, so a restart may cut it off.
    ContactsOutdated = "SEEDS_OUTDATED",
    /// A node's log disk or audit disk syncs slowly. The alarm is a failure while the disk stalls.
    SlowDisk = "SLOW_DISK",
    /// A node's links to other nodes are slow, or some gateways do not reach it.
    SlowLink = "SLOW_LINK",
    /// A node is short of CPU.
    SlowNode = "SLOW_NODE",
}

impl Name {
    /// The kind of an alarm. `None` if only a newer server knows it.
    pub fn of(alarm: &Alarm) -> Option<Self> {
        Self::ALL.iter().copied().find(|name| name.as_str() == alarm.name)
    }

    /// Whether the alarm is not urgent: the region serves requests and all voters work.
    pub const fn is_warning(self) -> bool {
        use Name::*;
        matches!(
            self,
            NoRedundancy
                | NoVote
                | DiskLow
                | CertificateEnds
                | AuditGap
                | ClocksDiffer
                | BackupFails
                | RestartNeeded
                | ContactsOutdated
                | SlowDisk
                | SlowLink
                | SlowNode
                | IssuerUnreachable
                | IssuersDiffer
                | TrustDiffers
                | SealKeysDiffer
        )
    }
}

/// An alarm about a node, or about the whole region if `node_id` is 0.
pub fn alarm(name: Name, node_id: u64, text: String, remedy: impl Into<String>) -> Alarm {
    Alarm { name: name.as_str().to_owned(), node_id, text, remedy: remedy.into(), warning: name.is_warning() }
}
