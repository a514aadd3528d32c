//! A fixed log that writes to the tables 0x01 to 0x16, with optional fields both absent and
//! present. `stored_bytes.rs` compares its writes (`lines`) with `history.txt`, because all
//! releases must store equal bytes. `ordinals` collects the keys' first bytes, which identify the
//! tables.

use std::collections::{BTreeMap, BTreeSet};

use pi_state::memory::MemoryState;
use pi_state::{
    Caller, Command, CommandKind as Kind, NewCredential, NewKubelet, NewPod, Outcome, Placement, PodReport,
    SealedPayload, Txn, WrappedSeed, check,
};
use pi_types::Annotations;
use pi_types::credential::{Grant, PublicKey, Roles};
use pi_types::docker_config::Summary;
use pi_types::pod::{Condition, ConditionStatus, ContainerStatus, Event, EventKind, Phase, Status};

use super::{hex, variant};
use crate::support::{EPOCH_MS, access_key, command, labels, parse, payload, request_id, seed_id, uid};

#[derive(Default)]
pub struct History {
    pub outcomes: Vec<Outcome>,
    state: MemoryState,
    elapsed_ms: i64,
    pub lines: Vec<String>,
    pub ordinals: BTreeSet<u8>,
}

pub fn run() -> History {
    let mut history = History::default();
    history.credentials();
    history.secrets();
    history.pods();
    history.region();
    history
}

impl History {
    fn apply(&mut self, kind: Kind) {
        let caller = match kind {
            Kind::Reseal { .. } | Kind::AuditHead { .. } | Kind::PlacePod { .. } => Caller::Node,
            Kind::RegisterMachine { .. } | Kind::SetPodStatus { .. } => Caller::Credential(access_key(2)),
            _ => Caller::Insecure,
        };
        self.elapsed_ms += 1;
        let (index, time_ms) = (self.outcomes.len() as u64 + 1, EPOCH_MS + self.elapsed_ms);
        self.lines.push(variant(&kind));
        let tenant = (!kind.is_region_wide()).then(|| parse("acme"));
        let command = command(time_ms, "acme", "alice", request_id(time_ms, index), kind);
        let mut txn = Txn::begin(&self.state).unwrap();
        let outcome = txn.apply(index, &Command { tenant, caller, ..command }).unwrap().outcome;
        assert!(!matches!(outcome, Outcome::Rejected(_)), "entry {index}: {outcome:?}");
        let ops = txn.finish().unwrap().ops;
        for (key, value) in &ops {
            self.ordinals.insert(key[0]);
            self.lines.push(format!("  {}={}", hex(key), value.as_deref().map_or("deleted".into(), hex)));
        }
        self.state.apply_ops(&ops);
        check::check(&self.state).unwrap();
        self.outcomes.push(outcome);
    }

    fn credentials(&mut self) {
        let grants = [
            Grant::Tenant { tenant: parse("acme"), roles: Roles::ALL },
            Grant::Kubelet { node_name: parse("m1"), region: parse("here") },
            Grant::Operator,
        ];
        for (number, grant) in (1..).zip(grants) {
            self.apply(Kind::PutCredential(NewCredential {
                access_key_id: access_key(number),
                public_key: PublicKey::from_bytes([9; 32]),
                principal: parse("alice"),
                grant,
            }));
        }
        let access_key_id = access_key(1);
        self.apply(Kind::SetCredentialDisabled {
            access_key_id,
            disabled: true,
            keep_an_operator: false,
            signed: None,
        });
        self.apply(Kind::SetCredentialDisabled {
            access_key_id,
            disabled: false,
            keep_an_operator: false,
            signed: None,
        });
        self.apply(Kind::SetCredentialRoles { access_key_id, roles: parse("read") });
        self.apply(Kind::DeleteCredential { access_key_id, keep_an_operator: false });
        self.apply(Kind::DeleteCredential { access_key_id: access_key(3), keep_an_operator: false });
    }

    fn secrets(&mut self) {
        let sealed = |generation, end_ms| SealedPayload {
            seed_id: seed_id(2),
            summary: Some(Summary::new(vec!["127.0.0.1:5000".into()], end_ms).unwrap()),
            ..payload(uid(4), generation, 5, 6)
        };
        let (namespace, name) = (|| parse("prod"), || parse("s1"));
        self.apply(Kind::CreateSecret {
            namespace: namespace(),
            name: name(),
            labels: labels(&[]),
            annotations: Annotations::default(),
            payload: payload(uid(4), 1, 5, 6),
        });
        for seed in [1, 2] {
            let wrapped = WrappedSeed(vec![7; 3]);
            self.apply(Kind::PutSeed { seed_id: seed_id(seed), wrapped, expect_active: seed_id(seed - 1) });
        }
        self.apply(Kind::RetireSeed { seed_id: seed_id(1) });
        let (expect_seed, payload) = (seed_id(0), sealed(1, None));
        self.apply(Kind::Reseal { namespace: namespace(), name: name(), expect_seed, payload });
        let (expect_uid, expect_revision) = (None, None);
        for payload in [None, Some(sealed(2, None)), Some(sealed(3, Some(EPOCH_MS)))] {
            self.apply(Kind::UpdateSecret {
                namespace: namespace(),
                name: name(),
                payload,
                equal_to: None,
                labels: Some(labels(&[("b", "1"), ("aa", "")])),
                annotations: Annotations::from_map(BTreeMap::from([("note".into(), "a b".into())])).ok(),
                expect_uid,
                expect_revision,
                purge: false,
                changes_only_dates: false,
            });
        }
        self.apply(Kind::DeleteSecret {
            namespace: namespace(),
            name: name(),
            expect_uid,
            expect_revision,
            purge: false,
        });
        self.apply(Kind::SetQuota { secrets_max: Some(30), pods_max: Some(40) });
    }

    fn pods(&mut self) {
        let kubelet =
            NewKubelet { instance: uid(6), place: "host".into(), version: "1.0".into(), instead_of: None };
        for kubelet in [None, Some(kubelet)] {
            let labels = labels(&[("zone", "a")]);
            self.apply(Kind::RegisterMachine { node_name: parse("m1"), labels, pods_max: 10, kubelet });
        }
        let (namespace, name, uid) = (|| parse("prod"), || parse("p1"), uid(5));
        self.apply(Kind::CreatePod(Box::new(NewPod {
            uid,
            namespace: namespace(),
            name: name(),
            labels: labels(&[("app", "web")]),
            pull_secrets: vec![parse("s1"), parse("s2")],
            node_selector: labels(&[("zone", "a")]),
            containers: 3,
            manifest: "{}".into(),
        })));
        let place = |placement| Kind::PlacePod { namespace: namespace(), name: name(), uid, placement };
        self.apply(place(Placement::Pending("full".into())));
        self.apply(place(Placement::Bind(parse("m1"))));
        for phase in [Phase::Succeeded, Phase::Failed, Phase::Running] {
            let report = Box::new(report(phase));
            self.apply(Kind::SetPodStatus { namespace: namespace(), name: name(), uid, report });
        }
        self.apply(place(Placement::Lost(parse("m1"))));
        self.apply(Kind::DeleteMachine { node_name: parse("m1") });
        self.apply(place(Placement::Released(parse("m1"))));
        self.apply(Kind::DeletePod { namespace: namespace(), name: name(), expect_uid: None });
    }

    fn region(&mut self) {
        self.apply(Kind::AuditHead { node_id: 1, sequence: 2, hash: [3; 32] });
        self.apply(Kind::RaiseFormat { format: 5 });
        self.apply(Kind::RaiseFormat { format: 7 });
        // A day passes before each request, so stored answers are evicted. The state's header then
        // records several separate time spans of evicted request ids.
        for _ in 0..4 {
            self.elapsed_ms += 86_400_000;
            self.apply(Kind::ReserveNode { above: 3 });
        }
    }
}

fn report(phase: Phase) -> PodReport {
    let (reason, message) = (|| "Why".to_owned(), || "text".to_owned());
    let condition = Condition {
        kind: "Ready".into(),
        status: ConditionStatus::Unknown,
        reason: reason(),
        message: message(),
        transition_ms: 0,
    };
    let container =
        ContainerStatus { name: "app".into(), image_id: "id".into(), reason: reason(), message: message() };
    let (conditions, containers) = (vec![condition], vec![container]);
    let status = Status { phase, node: None, reason: reason(), message: message(), conditions, containers };
    let event = Event {
        kind: EventKind::Normal,
        reason: reason(),
        message: message(),
        source: "kubelet".into(),
        first_ms: 1,
        last_ms: 2,
        count: 3,
    };
    PodReport { instance: Some(uid(6)), status, events: vec![event] }
}
