//! Converts a pod's status and events between `pi_types::pod` and `pi.pods.v1`.
//!
//! The conversions check no limits. An unknown enum value is read like an unspecified one, and an
//! invalid node name like an empty one. To read a status that a kubelet sent, use
//! [`wire::PodStatus::into_reported`].

use pi_types::pod::{Condition, ConditionStatus, ContainerStatus, Event, EventKind, Phase, Status};

use crate::pods::v1 as wire;

impl wire::PodStatus {
    /// Converts a kubelet's report. Drops the node and the transition times, which only the state
    /// machine may set. The caller still has to run [`Status::check`].
    pub fn into_reported(self) -> Status {
        let mut status = Status { node: None, ..self.into() };
        for condition in &mut status.conditions {
            condition.transition_ms = 0;
        }
        status
    }
}

impl From<Status> for wire::PodStatus {
    fn from(status: Status) -> Self {
        Self {
            phase: wire::Phase::from(status.phase).into(),
            node_name: status.node.map(|node| node.to_string()).unwrap_or_default(),
            reason: status.reason,
            message: status.message,
            conditions: status.conditions.into_iter().map(Into::into).collect(),
            containers: status.containers.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<wire::PodStatus> for Status {
    fn from(status: wire::PodStatus) -> Self {
        Self {
            phase: status.phase().into(),
            node: status.node_name.parse().ok(),
            reason: status.reason,
            message: status.message,
            conditions: status.conditions.into_iter().map(Into::into).collect(),
            containers: status.containers.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<Phase> for wire::Phase {
    fn from(phase: Phase) -> Self {
        match phase {
            Phase::Pending => Self::Pending,
            Phase::Running => Self::Running,
            Phase::Succeeded => Self::Succeeded,
            Phase::Failed => Self::Failed,
            Phase::Unknown => Self::Unknown,
        }
    }
}

impl From<wire::Phase> for Phase {
    fn from(phase: wire::Phase) -> Self {
        match phase {
            wire::Phase::Pending | wire::Phase::Unspecified => Self::Pending,
            wire::Phase::Running => Self::Running,
            wire::Phase::Succeeded => Self::Succeeded,
            wire::Phase::Failed => Self::Failed,
            wire::Phase::Unknown => Self::Unknown,
        }
    }
}

impl From<Condition> for wire::Condition {
    fn from(condition: Condition) -> Self {
        let Condition { kind, status, reason, message, transition_ms } = condition;
        let status = match status {
            ConditionStatus::True => wire::ConditionStatus::True,
            ConditionStatus::False => wire::ConditionStatus::False,
            ConditionStatus::Unknown => wire::ConditionStatus::Unknown,
        };
        Self { r#type: kind, status: status.into(), reason, message, transition_time_ms: transition_ms }
    }
}

impl From<wire::Condition> for Condition {
    fn from(condition: wire::Condition) -> Self {
        let status = match condition.status() {
            wire::ConditionStatus::True => ConditionStatus::True,
            wire::ConditionStatus::False => ConditionStatus::False,
            wire::ConditionStatus::Unknown | wire::ConditionStatus::Unspecified => ConditionStatus::Unknown,
        };
        let wire::Condition { r#type: kind, reason, message, transition_time_ms, .. } = condition;
        Self { kind, status, reason, message, transition_ms: transition_time_ms }
    }
}

impl From<ContainerStatus> for wire::ContainerStatus {
    fn from(container: ContainerStatus) -> Self {
        let ContainerStatus { name, image_id, reason, message } = container;
        Self { name, image_id, reason, message }
    }
}

impl From<wire::ContainerStatus> for ContainerStatus {
    fn from(container: wire::ContainerStatus) -> Self {
        let wire::ContainerStatus { name, image_id, reason, message } = container;
        Self { name, image_id, reason, message }
    }
}

impl From<Event> for wire::Event {
    fn from(event: Event) -> Self {
        let Event { kind, reason, message, source, first_ms: first_time_ms, last_ms: last_time_ms, count } =
            event;
        let kind = match kind {
            EventKind::Normal => wire::event::Kind::Normal,
            EventKind::Warning => wire::event::Kind::Warning,
        };
        Self { kind: kind.into(), reason, message, source, first_time_ms, last_time_ms, count }
    }
}

impl From<wire::Event> for Event {
    fn from(event: wire::Event) -> Self {
        let kind = match event.kind() {
            wire::event::Kind::Normal | wire::event::Kind::Unspecified => EventKind::Normal,
            wire::event::Kind::Warning => EventKind::Warning,
        };
        let wire::Event { reason, message, source, first_time_ms, last_time_ms, count, .. } = event;
        Self { kind, reason, message, source, first_ms: first_time_ms, last_ms: last_time_ms, count }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(phase: Phase, transition_ms: i64) -> Status {
        let condition = |status| Condition {
            kind: "Ready".into(),
            status,
            reason: "ConditionReason".into(),
            message: "condition message".into(),
            transition_ms,
        };
        Status {
            phase,
            node: Some("worker-1".parse().unwrap()),
            reason: "PodReason".into(),
            message: "pod message".into(),
            conditions: [ConditionStatus::True, ConditionStatus::False, ConditionStatus::Unknown]
                .map(condition)
                .into(),
            containers: vec![ContainerStatus {
                name: "app".into(),
                image_id: "sha256:00".into(),
                reason: "ContainerReason".into(),
                message: "container message".into(),
            }],
        }
    }

    #[test]
    fn statuses_and_events_survive_a_round_trip() {
        for phase in [Phase::Pending, Phase::Running, Phase::Succeeded, Phase::Failed, Phase::Unknown] {
            assert_eq!(Status::from(wire::PodStatus::from(status(phase, 7))), status(phase, 7));
        }
        for kind in [EventKind::Normal, EventKind::Warning] {
            let event = Event {
                kind,
                reason: "Pulled".into(),
                message: "message".into(),
                source: "kubelet".into(),
                first_ms: 1,
                last_ms: 2,
                count: 3,
            };
            assert_eq!(Event::from(wire::Event::from(event.clone())), event);
        }
    }

    #[test]
    fn a_report_sets_neither_the_node_nor_transition_times() {
        let reported = wire::PodStatus::from(status(Phase::Running, 7)).into_reported();
        assert_eq!(reported, Status { node: None, ..status(Phase::Running, 0) });
    }

    #[test]
    fn unknown_enum_values_are_read_like_unspecified_ones() {
        for value in [0, 99] {
            let status = wire::PodStatus { phase: value, ..Default::default() };
            assert_eq!(Status::from(status), Status::default());
            let condition = wire::Condition { status: value, ..Default::default() };
            assert_eq!(Condition::from(condition).status, ConditionStatus::Unknown);
            let event = wire::Event { kind: value, ..Default::default() };
            assert_eq!(Event::from(event).kind, EventKind::Normal);
        }
    }
}
