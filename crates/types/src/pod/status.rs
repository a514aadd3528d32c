//! What became of a pod: phase, conditions, containers, events; as stored and as shown.
//!
//! Texts come from a kubelet and are bounded here, so that no machine can make a pod's record grow.
//! The numbers in `#[n(..)]` are stored on disk: never change or reuse one.

use minicbor::{Decode, Encode};

use crate::Invalid;
use crate::credential::NodeName;
use crate::invalid::check_size;
use crate::limits::{
    POD_CONDITIONS_MAX, POD_CONTAINERS_MAX, POD_EVENT_MESSAGE_BYTES_MAX, POD_REASON_BYTES_MAX,
    POD_STATUS_BYTES_MAX,
};

/// Where a pod is in its life.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Phase {
    /// Not all of its containers run.
    #[default]
    #[n(0)]
    Pending,
    /// Its containers run.
    #[n(1)]
    Running,
    /// All containers ended well.
    #[n(2)]
    Succeeded,
    /// All containers ended, one of them badly.
    #[n(3)]
    Failed,
    /// Its machine has not been heard of for too long.
    #[n(4)]
    Unknown,
}

impl Phase {
    /// As Kubernetes writes it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Running => "Running",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
            Self::Unknown => "Unknown",
        }
    }
}

/// Whether a condition holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum ConditionStatus {
    /// It holds.
    #[n(0)]
    True,
    /// It does not.
    #[n(1)]
    False,
    /// Nobody can tell.
    #[n(2)]
    Unknown,
}

impl ConditionStatus {
    /// As Kubernetes writes it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

/// One condition of a pod.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Condition {
    /// Such as `PodScheduled`; once in a pod.
    #[n(0)]
    pub kind: String,
    /// Whether it holds.
    #[n(1)]
    pub status: ConditionStatus,
    /// One word for programs.
    #[n(2)]
    pub reason: String,
    /// A sentence for people.
    #[n(3)]
    pub message: String,
    /// When `status` last changed, in milliseconds since 1970; kept by the state machine.
    #[n(4)]
    pub transition_ms: i64,
}

/// One container, as far as its machine has got.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ContainerStatus {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// What is known of its image: a digest, once it was pulled.
    #[n(1)]
    pub image_id: String,
    /// Why it waits, such as `ImagePullBackOff`; empty when it does not.
    #[n(2)]
    pub reason: String,
    /// The same in a sentence.
    #[n(3)]
    pub message: String,
}

/// What became of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Status {
    /// Where it is in its life.
    #[n(0)]
    pub phase: Phase,
    /// The machine that it is bound to.
    #[n(1)]
    pub node: Option<NodeName>,
    /// One word for programs, and for the column STATUS; empty when the phase says it all.
    #[n(2)]
    pub reason: String,
    /// A sentence for people.
    #[n(3)]
    pub message: String,
    /// At most one of a kind.
    #[n(4)]
    pub conditions: Vec<Condition>,
    /// As far as the machine has got.
    #[n(5)]
    pub containers: Vec<ContainerStatus>,
}

impl Status {
    /// The condition of a kind.
    pub fn condition(&self, kind: &str) -> Option<&Condition> {
        self.conditions.iter().find(|it| it.kind == kind)
    }

    /// Sets a condition, in place or behind the others; `transition_ms` moves when its status does.
    pub fn set_condition(&mut self, mut condition: Condition) {
        match self.conditions.iter_mut().find(|it| it.kind == condition.kind) {
            Some(present) => {
                if present.status == condition.status {
                    condition.transition_ms = present.transition_ms;
                }
                *present = condition;
            }
            None => self.conditions.push(condition),
        }
    }

    /// Whether it may be stored.
    pub fn check(&self) -> Result<(), Invalid> {
        check_count("status.conditions", self.conditions.len(), POD_CONDITIONS_MAX)?;
        for (at, condition) in self.conditions.iter().enumerate() {
            check_size("status.conditions.type", condition.kind.len(), POD_REASON_BYTES_MAX)?;
            check_size("status.conditions.reason", condition.reason.len(), POD_REASON_BYTES_MAX)?;
            if self.conditions[..at].iter().any(|it| it.kind == condition.kind) {
                return Err(Invalid::new("status.conditions.type", "Duplicate value"));
            }
        }
        check_count("status.containers", self.containers.len(), POD_CONTAINERS_MAX)?;
        check_size("status.reason", self.reason.len(), POD_REASON_BYTES_MAX)?;
        let bytes = self.bytes();
        if bytes > POD_STATUS_BYTES_MAX {
            let reason = format!("has {bytes} bytes of text, the limit is {POD_STATUS_BYTES_MAX} bytes");
            return Err(Invalid::new("status", reason));
        }
        Ok(())
    }

    /// The bytes of all its texts.
    fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().flat_map(|it| [&it.kind, &it.reason, &it.message]);
        let containers =
            self.containers.iter().flat_map(|it| [&it.name, &it.image_id, &it.reason, &it.message]);
        conditions.chain(containers).chain([&self.reason, &self.message]).map(String::len).sum()
    }
}

/// How serious an event is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum EventKind {
    /// As it should be.
    #[n(0)]
    Normal,
    /// Something is wrong.
    #[n(1)]
    Warning,
}

impl EventKind {
    /// As Kubernetes writes it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// Something that happened to a pod.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Event {
    /// How serious.
    #[n(0)]
    pub kind: EventKind,
    /// One word for programs, such as `Scheduled`.
    #[n(1)]
    pub reason: String,
    /// A sentence for people.
    #[n(2)]
    pub message: String,
    /// Who says so, such as `kubelet`.
    #[n(3)]
    pub source: String,
    /// When it happened first, in milliseconds since 1970, by the clock of who says so.
    #[n(4)]
    pub first_ms: i64,
    /// When it happened last.
    #[n(5)]
    pub last_ms: i64,
    /// How often.
    #[n(6)]
    pub count: u32,
}

impl Event {
    /// Whether it may be stored.
    pub fn check(&self) -> Result<(), Invalid> {
        check_size("events.reason", self.reason.len(), POD_REASON_BYTES_MAX)?;
        check_size("events.source", self.source.len(), POD_REASON_BYTES_MAX)?;
        check_size("events.message", self.message.len(), POD_EVENT_MESSAGE_BYTES_MAX)
    }
}

fn check_count(field: &str, count: usize, max: usize) -> Result<(), Invalid> {
    if count > max {
        return Err(Invalid::new(field, format!("there are {count}, the limit is {max}")));
    }
    Ok(())
}
