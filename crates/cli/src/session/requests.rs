//! Says which changes a region can validate. A change that is not listed cannot be sent.

use pi_client::{admin, nodes, pods, secrets};
use pi_proto::requests::Mutation;

/// A request that changes a region.
pub(crate) trait Change: Mutation + Clone {
    /// The form of the request that a region only validates, if it has one.
    fn validation(self) -> Option<Self> {
        None
    }
}

macro_rules! implement {
    ($name:ident $body:tt for $($request:ty,)*) => { $(impl $name for $request $body)* };
}

implement! { Change {} for
    admin::BootstrapRequest,
    admin::CreateCredentialRequest,
    admin::DeleteCredentialRequest,
    admin::RotateKeyRequest,
    admin::SetCredentialDisabledRequest,
    admin::SetCredentialRolesRequest,
    admin::SetHistoryRequest,
    admin::SetQuotaRequest,
    admin::UndrainNodeRequest,
    nodes::DeleteRequest,
    pods::DeleteRequest,
    secrets::DeleteRequest,
    secrets::RollbackRequest,
}

// An older region would ignore an unknown `validate_only`, and make the change. So list a request
// here only if every release that serves it knows that field.
implement! {
    Change {
        fn validation(mut self) -> Option<Self> {
            self.validate_only = true;
            Some(self)
        }
    } for
    admin::AddNodeRequest,
    admin::ApplyCredentialRequest,
    admin::DrainNodeRequest,
    admin::FinalizeUpgradeRequest,
    admin::MoveNodeRequest,
    admin::RemoveNodeRequest,
    admin::ReserveNodeRequest,
    admin::TransferLeaderRequest,
    pods::CreateRequest,
    secrets::CreateRequest,
    secrets::UpdateRequest,
}
