//! The record that lets a retry get its first answer: what the request id was used for (its
//! *target*), and the answer. `apply/requests.rs` has the rules for storing and evicting it.

use std::borrow::Cow;

use minicbor::{Decode, Encode};

use crate::{Caller, Command, CommandKind, Response};

/// What a request id was used for: method, namespace and name. Reusing the id for another target is
/// refused. Payloads and labels are not compared, because a retry has another ciphertext.
///
/// A command that switches something on or off has no namespace, and stores the direction there. So
/// an id that disabled a credential cannot be reused to enable it.
pub(crate) type RequestTarget<'a> = (Method, &'a str, &'a str);

/// A *remembered* request: its target and its stored answer.
#[derive(Debug, PartialEq, Encode, Decode)]
pub(crate) struct Request<'a> {
    #[n(0)]
    method: Method,
    #[n(1)]
    namespace: Cow<'a, str>,
    #[n(2)]
    name: Cow<'a, str>,
    #[n(3)]
    response: Cow<'a, Response>,
}

impl<'a> Request<'a> {
    pub(crate) fn new((method, namespace, name): RequestTarget<'a>, response: &'a Response) -> Self {
        Self { method, namespace: namespace.into(), name: name.into(), response: Cow::Borrowed(response) }
    }

    pub(crate) fn target(&self) -> RequestTarget<'_> {
        (self.method, &self.namespace, &self.name)
    }

    /// The answer for a retry.
    pub(crate) fn replay(self) -> Response {
        Response { replayed: true, ..self.response.into_owned() }
    }
}

/// The kind of a remembered request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Method {
    #[n(1)]
    CreateSecret,
    #[n(2)]
    UpdateSecret,
    #[n(3)]
    DeleteSecret,
    #[n(4)]
    SetQuota,
    #[n(5)]
    PutCredential,
    #[n(6)]
    SetCredentialDisabled,
    #[n(7)]
    SetCredentialRoles,
    #[n(8)]
    DeleteCredential,
    #[n(9)]
    CreatePod,
    #[n(10)]
    DeletePod,
    #[n(11)]
    DeleteMachine,
    /// Reserves the id of a future Raft member.
    #[n(12)]
    ReserveNode,
    /// Allows a later format of the Raft log, after an upgrade.
    #[n(13)]
    RaiseFormat,
    #[n(26)]
    RollbackSecret,
    #[n(27)]
    SetHistory,
    #[n(28)]
    ApplyCredential,
}

/// The command's target, or `None` if its answer is not remembered.
///
/// Commands of nodes and kubelets need no stored answer: they are safe to repeat, or name the state
/// that they expect. A key rotation also sends one for each secret, which could fill the table.
///
/// A `RaiseFormat` to log format 6 or later (`lets_clocks_go_back`) has no target either, which
/// exempts its request id from the check of its age. Suppose that clocks ran a day ahead and were
/// corrected. Below format 6, the region's time cannot move back, so every new id is refused as a
/// day old. Raising the format resets that time, so this command must not be refused too.
pub(crate) fn target(command: &Command) -> Option<RequestTarget<'_>> {
    use CommandKind::*;
    if command.caller == Caller::Node || command.kind.lets_clocks_go_back() {
        return None;
    }
    Some(match &command.kind {
        CreateSecret { namespace, name, .. } => (Method::CreateSecret, namespace.as_str(), name.as_str()),
        UpdateSecret { namespace, name, .. } => (Method::UpdateSecret, namespace.as_str(), name.as_str()),
        DeleteSecret { namespace, name, .. } => (Method::DeleteSecret, namespace.as_str(), name.as_str()),
        RollbackSecret(it) => (Method::RollbackSecret, it.namespace.as_str(), it.name.as_str()),
        SetHistory { enabled } => (Method::SetHistory, if *enabled { "on" } else { "off" }, ""),
        SetQuota { .. } => (Method::SetQuota, "", ""),
        PutCredential(new) => (Method::PutCredential, "", new.access_key_id.as_str()),
        ApplyCredential { credential, .. } => {
            (Method::ApplyCredential, "", credential.access_key_id.as_str())
        }
        // Its time makes a carried revocation safe to repeat.
        SetCredentialDisabled { signed: Some(signed), .. } if signed.is_carried => return None,
        SetCredentialDisabled { access_key_id, disabled, .. } => {
            let direction = if *disabled { "disabled" } else { "enabled" };
            (Method::SetCredentialDisabled, direction, access_key_id.as_str())
        }
        SetCredentialRoles { access_key_id, .. } => (Method::SetCredentialRoles, "", access_key_id.as_str()),
        DeleteCredential { access_key_id, .. } => (Method::DeleteCredential, "", access_key_id.as_str()),
        CreatePod(new) => (Method::CreatePod, new.namespace.as_str(), new.name.as_str()),
        DeletePod { namespace, name, .. } => (Method::DeletePod, namespace.as_str(), name.as_str()),
        DeleteMachine { node_name } => (Method::DeleteMachine, "", node_name.as_str()),
        ReserveNode { .. } => (Method::ReserveNode, "", ""),
        RaiseFormat { .. } => (Method::RaiseFormat, "", ""),
        SetPodStatus { .. } | PlacePod { .. } | RegisterMachine { .. } => return None,
        PutSeed { .. } | RetireSeed { .. } | Reseal { .. } | AuditHead { .. } => return None,
        DropVersion { .. } | ReportBackup { .. } => return None,
    })
}
