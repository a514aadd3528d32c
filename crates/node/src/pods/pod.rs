//! How a pod, without its manifest and events, is listed, watched and sent to callers.

use pi_proto::pods::v1::{Pod, PodStatus, WatchResponse};
use pi_raft::Topic;
use pi_state::{PodMeta, Read, query};
use pi_types::phrases::{MACHINE_SILENT, POD_RELEASED, POD_UNBOUND, POD_UNKNOWN};
use pi_types::{PodName, RegionName, TenantId};

use crate::Result;
use crate::listing::{Change, Changes, Filter, Head, Item, Object, Page, Place};

/// Pairs of a phrase that the state machine stores and the one that callers see. The first cannot
/// change, because nodes of every release must store the same bytes.
const REWORDED: [(&str, &str); 4] = [
    (MACHINE_SILENT, "has stopped sending heartbeats"),
    (POD_UNKNOWN, "the pod's status is unknown"),
    (POD_UNBOUND, "waiting to be scheduled on a machine"),
    (POD_RELEASED, "waiting to be scheduled on another machine"),
];

/// Rewords the message of a stored status, condition or event.
pub(super) fn reword(message: &mut String) {
    for (stored, shown) in REWORDED {
        if message.contains(stored) {
            *message = message.replace(stored, shown);
        }
    }
}

impl Item for PodMeta {
    type Name = PodName;

    fn list(view: &dyn Read, filter: Filter<'_>, after: Option<Place<Self>>) -> Result<Page<Self>> {
        let Filter { tenant, namespace, selector, limit } = filter;
        Ok(query::list_pods(view, &query::PodListQuery { tenant, namespace, selector, after, limit })?)
    }

    fn head(&self) -> Head<'_, PodName> {
        Head { namespace: &self.namespace, name: &self.name, uid: self.uid, labels: &self.labels }
    }
}

impl Object for PodMeta {
    type Wire = Pod;
    type Event = WatchResponse;
    const TOKEN_KIND: &'static [u8] = b"watch-pods";

    fn topic(tenant: TenantId) -> Topic {
        Topic::Pods(tenant)
    }

    fn changes(view: &dyn Read, tenant: &TenantId, after: u64, limit: usize) -> Result<Changes<Self>> {
        let changes = query::pod_changes(view, tenant, after, limit)?;
        Ok(changes.map(|changes| {
            let changes = changes.into_iter();
            changes
                .map(|change| Change { revision: change.revision, kind: change.kind, object: change.pod })
                .collect()
        }))
    }

    fn into_wire(self, region: &RegionName) -> Pod {
        let mut status = PodStatus::from(self.status);
        reword(&mut status.message);
        status.conditions.iter_mut().for_each(|condition| reword(&mut condition.message));

        Pod {
            name: self.name.into(),
            namespace: self.namespace.into(),
            region: region.to_string(),
            uid: self.uid.to_string(),
            labels: self.labels.into(),
            revision: self.revision,
            create_time_ms: self.create_time_ms,
            update_time_ms: self.update_time_ms,
            pull_secrets: self.pull_secrets.into_iter().map(String::from).collect(),
            node_selector: self.node_selector.into(),
            containers: self.containers,
            status: Some(status),
            manifest: String::new(),
            events: Vec::new(),
        }
    }

    fn event(kind: i32, pod: Option<Pod>, revision: u64, resume_token: String) -> WatchResponse {
        WatchResponse { kind, pod, revision, resume_token }
    }
}
