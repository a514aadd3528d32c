//! The phrases that one of our programs writes and another recognizes. Writer and reader may be of
//! different releases, so none of them may change. Give a new cause a type or a reason instead.
//!
//! `pi-cluster-file` has the phrases of the commands that set up machines.

/// From a node: the whole cause if no credential has the caller's keys.
pub const INVALID_CREDENTIAL: &str = "invalid credential: check the access key and the secret key";
/// From a node: starts the cause if the caller's credential is disabled.
pub const DISABLED_CREDENTIAL: &str = "this credential is disabled";
/// From a node: stands for the credential in the audience that a token must have.
pub const ANY_ACCESS_KEY: &str = "ACCESS_KEY";
/// From a node: follows the id of a member whose data directory was replaced.
pub const JOINED_WITH_STORE: &str = "became a member with store";
/// From a node: starts a warning about a login, before its address in brackets.
pub const LOGINS_PATH: &str = "payload.auths";
/// From a node: replaces that address if it may contain a password, before the entry's number.
pub const UNNAMED_ENTRY: &str = "entry";
/// From a node: no image name can have a login's address.
pub const MATCHES_NO_IMAGE: &str = "matches no image";
/// From a node: a write has removed the expiry date of the registry that follows.
pub const REMOVED_DATE: &str = "the expiry date of the login for";
/// From a node: starts the reason for its choice of a login, if no other secret matches the image.
pub const ONLY_MATCH: &str = "it is the only matching login";
/// From a node: starts the violation for a role that it does not know.
pub const UNKNOWN_ROLE: &str = "Unsupported value";
/// From a gateway: its contacts, which this setting lists, are outside the region.
pub const CONTACTS_SETTING: &str = "`seeds`";
/// From a gateway: it cannot resolve the names of the region's nodes.
pub const GATEWAY_NAME_SERVERS: &str = "the gateway's name servers";
/// From a gateway: this attempt has reached no node that would act on it.
pub const NO_CHANGE_BY_ATTEMPT: &str = "nothing changed";
/// From a node, or `pi-region` on a machine: one step has had no effect.
pub const NO_CHANGE: &str = "Nothing was changed";
/// [`NO_CHANGE`] inside a sentence.
pub const NO_CHANGE_CLAUSE: &str = "nothing was changed";
/// Stored with a pod: its machine sends no heartbeats.
pub const MACHINE_SILENT: &str = "has not been heard of";
/// Stored with a pod: its status is unknown.
pub const POD_UNKNOWN: &str = "what became of the pod is unknown";
/// Stored with a new pod.
pub const POD_UNBOUND: &str = "waits to be bound to a machine";
/// Stored with a pod whose machine was deleted.
pub const POD_RELEASED: &str = "waits to be bound to another";

/// Starts the line in which `program` reports a failure on standard error.
pub fn error_prefix(program: &str) -> String {
    format!("{program}: ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_phrases_do_not_change() {
        assert_eq!(INVALID_CREDENTIAL, "invalid credential: check the access key and the secret key");
        assert_eq!(DISABLED_CREDENTIAL, "this credential is disabled");
        assert_eq!(ANY_ACCESS_KEY, "ACCESS_KEY");
        assert_eq!(JOINED_WITH_STORE, "became a member with store");
        assert_eq!(LOGINS_PATH, "payload.auths");
        assert_eq!(UNNAMED_ENTRY, "entry");
        assert_eq!(MATCHES_NO_IMAGE, "matches no image");
        assert_eq!(REMOVED_DATE, "the expiry date of the login for");
        assert_eq!(UNKNOWN_ROLE, "Unsupported value");
        assert_eq!(CONTACTS_SETTING, "`seeds`");
        assert_eq!(GATEWAY_NAME_SERVERS, "the gateway's name servers");
        assert_eq!(NO_CHANGE_BY_ATTEMPT, "nothing changed");
        assert_eq!(NO_CHANGE, "Nothing was changed");
        assert_eq!(NO_CHANGE_CLAUSE, "nothing was changed");
        assert_eq!(MACHINE_SILENT, "has not been heard of");
        assert_eq!(POD_UNKNOWN, "what became of the pod is unknown");
        assert_eq!(POD_UNBOUND, "waits to be bound to a machine");
        assert_eq!(POD_RELEASED, "waits to be bound to another");
        assert_eq!(error_prefix("pi-region"), "pi-region: ");
    }
}
