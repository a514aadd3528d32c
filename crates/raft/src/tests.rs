//! What the unit tests of several modules share.

use pi_state::{Caller, Command, CommandKind};

/// A node's command, with a tenant if its kind needs one.
pub(crate) fn command_of(kind: CommandKind) -> Command {
    Command {
        time_ms: 1,
        tenant: (!kind.is_region_wide()).then(|| "acme".parse().unwrap()),
        principal: "op".parse().unwrap(),
        caller: Caller::Node,
        request_id: "019a0000-0000-7000-8000-000000000000".parse().unwrap(),
        kind,
    }
}
