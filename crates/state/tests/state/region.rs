//! A region's state for tests that apply one command at a time, and commands with defaults.

use pi_state::memory::MemoryState;
use pi_state::{
    Applied, Caller, Command, CommandKind, NEWEST_FORMAT, NewCredential, NewPod, Outcome, Proposers, Reject,
    SealedPayload, Signed, Txn,
};
use pi_types::credential::{Grant, PublicKey};
use pi_types::revocation::Revocation;
use pi_types::{Annotations, Labels, Namespace};

use crate::support::{EPOCH_MS, access_key, command, parse, payload, request_id, uid};

/// A new region in the newest log format, which keeps history.
pub struct Region {
    pub state: MemoryState,
    /// The time of the next command.
    pub now_ms: i64,
    index: u64,
}

impl Region {
    pub fn new() -> Self {
        Self::in_format(NEWEST_FORMAT)
    }

    pub fn in_format(format: u32) -> Self {
        let mut state = MemoryState::new();
        let mut txn = Txn::begin(&state).unwrap();
        txn.begin_with_format(format);
        let applied = txn.finish().unwrap();
        state.absorb(applied.ops);
        Self { state, now_ms: EPOCH_MS, index: 0 }
    }

    /// A command with a new request id, from a caller that may propose it. A kubelet's command
    /// needs [`Self::add_machine`] first.
    pub fn command(&mut self, tenant: &str, kind: CommandKind) -> Command {
        let caller = match kind.properties().proposers {
            Proposers::Users | Proposers::UsersAndNodes => Caller::Insecure,
            Proposers::Nodes => Caller::Node,
            Proposers::Kubelets => Caller::Credential(access_key(0)),
        };
        self.index += 1;
        let command = command(self.now_ms, tenant, "alice", request_id(self.now_ms, self.index), kind);
        let tenant = command.tenant.clone().filter(|_| !command.kind.is_region_wide());
        Command { tenant, caller, ..command }
    }

    pub fn apply(&mut self, command: &Command) -> (Outcome, Applied) {
        self.index += 1;
        let mut txn = Txn::begin(&self.state).unwrap();
        let outcome = txn.apply(self.index, command).unwrap().outcome;
        let applied = txn.finish().unwrap();
        self.state.apply_ops(&applied.ops);
        (outcome, applied)
    }

    /// Applies a command, and returns why it was refused.
    pub fn refusal(&mut self, tenant: &str, kind: CommandKind) -> Option<Reject> {
        let command = self.command(tenant, kind);
        if let (Outcome::Rejected(reject), _) = self.apply(&command) { Some(reject) } else { None }
    }

    /// Applies a command that must not be refused.
    #[track_caller]
    pub fn run(&mut self, tenant: &str, kind: CommandKind) {
        assert_eq!(self.refusal(tenant, kind), None);
    }

    /// Adds the machine `m1`, whose kubelet has the access key 0.
    pub fn add_machine(&mut self) {
        self.run("acme", put_credential(0, Grant::Kubelet { node_name: parse("m1"), region: parse("eu") }));
        let (node_name, labels) = (parse("m1"), Labels::default());
        self.run("acme", CommandKind::RegisterMachine { node_name, labels, pods_max: 10, kubelet: None });
    }
}

/// Creates the secret `s<number>`.
pub fn create(number: u64) -> CommandKind {
    create_with(number, payload(uid(number), 1, 10, 38))
}

pub fn create_with(number: u64, payload: SealedPayload) -> CommandKind {
    let (namespace, name) = (Namespace::default(), parse(&format!("s{number}")));
    let (labels, annotations) = (Labels::default(), Annotations::default());
    CommandKind::CreateSecret { namespace, name, labels, annotations, payload }
}

/// Gives the secret `s<number>` the payload of this generation.
pub fn update(number: u64, generation: u64) -> CommandKind {
    CommandKind::UpdateSecret {
        namespace: Namespace::default(),
        name: parse(&format!("s{number}")),
        payload: Some(payload(uid(number), generation, 10, 38)),
        equal_to: None,
        labels: None,
        annotations: None,
        expect_uid: None,
        expect_revision: None,
        purge: false,
        changes_only_dates: false,
    }
}

/// Like [`update`], for a payload that differs only in the logins' dates.
pub fn redate(number: u64, generation: u64) -> CommandKind {
    let mut kind = update(number, generation);
    if let CommandKind::UpdateSecret { changes_only_dates, .. } = &mut kind {
        *changes_only_dates = true;
    }
    kind
}

pub fn delete(number: u64) -> CommandKind {
    let (namespace, name) = (Namespace::default(), parse(&format!("s{number}")));
    CommandKind::DeleteSecret { namespace, name, expect_uid: None, expect_revision: None, purge: false }
}

/// The pod `p<number>`, which names the secret `s1`.
pub fn pod(number: u64) -> Box<NewPod> {
    Box::new(NewPod {
        uid: uid(number),
        namespace: Namespace::default(),
        name: parse(&format!("p{number}")),
        labels: Labels::default(),
        pull_secrets: vec![parse("s1")],
        node_selector: Labels::default(),
        containers: 1,
        manifest: "{}".to_owned(),
    })
}

/// Binds the pod `p<number>` to the machine `m1`.
pub fn bind(number: u64) -> CommandKind {
    let NewPod { namespace, name, uid, .. } = *pod(number);
    CommandKind::PlacePod { namespace, name, uid, placement: pi_state::Placement::Bind(parse("m1")) }
}

pub fn put_credential(number: u64, grant: Grant) -> CommandKind {
    CommandKind::PutCredential(NewCredential {
        access_key_id: access_key(number),
        public_key: PublicKey::from_bytes([1; 32]),
        principal: parse("alice"),
        grant,
    })
}

/// Disables the credential `number` with a revocation of the credential `author`.
pub fn revoke(number: u64, author: u64, time_ms: i64, is_carried: bool) -> CommandKind {
    let (access_key_id, author) = (access_key(number), access_key(author));
    let revocation = Revocation { access_key_id, author, time_ms, force: false, signature: [7; 64] };
    let signed = Some(Box::new(Signed { revocation, is_carried }));
    CommandKind::SetCredentialDisabled { access_key_id, disabled: true, keep_an_operator: true, signed }
}

pub fn set_disabled(number: u64, disabled: bool) -> CommandKind {
    let access_key_id = access_key(number);
    CommandKind::SetCredentialDisabled { access_key_id, disabled, keep_an_operator: false, signed: None }
}

pub fn delete_credential(number: u64) -> CommandKind {
    CommandKind::DeleteCredential { access_key_id: access_key(number), keep_an_operator: false }
}

/// The grant of a tenant's user with these roles.
pub fn user(tenant: &str, roles: &str) -> Grant {
    Grant::Tenant { tenant: parse(tenant), roles: parse(roles) }
}
