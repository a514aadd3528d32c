//! Formats the events of pods for `pi get events`. Does no I/O.

use pi_client::pods::Pod;
use pi_types::pod::Event;
use serde_json::{Value, json};

use super::Columns;
use crate::output::{Table, age, timestamp};

/// An event, and the pod that it is about.
pub(crate) struct PodEvent<'a> {
    pod: &'a Pod,
    event: Event,
}

impl<'a> PodEvent<'a> {
    /// The events of all pods, with the latest last.
    pub(crate) fn all_of(pods: impl Iterator<Item = &'a Pod>) -> Vec<Self> {
        let of_pod = |pod: &'a Pod| pod.events.iter().map(move |it| Self { pod, event: it.clone().into() });
        let mut all = Vec::from_iter(pods.flat_map(of_pod));
        all.sort_by_key(|it| it.event.last_ms);
        all
    }

    /// A `v1 Event`. It has no name, because Pi stores events inside their pod.
    pub(crate) fn value(&self) -> Value {
        let Self { pod, event } = self;
        let first = timestamp(event.first_ms);
        json!({
            "kind": "Event",
            "apiVersion": "v1",
            "metadata": {"namespace": pod.namespace, "region": pod.region, "creationTimestamp": first},
            "involvedObject": {"kind": "Pod", "namespace": pod.namespace, "name": pod.name, "uid": pod.uid},
            "reason": event.reason,
            "message": event.message,
            "source": {"component": event.source},
            "firstTimestamp": first,
            "lastTimestamp": timestamp(event.last_ms),
            "count": event.count,
            "type": event.kind.as_str(),
        })
    }
}

/// The table of events, with kubectl's columns.
pub(crate) fn table<'a>(rows: &'a [PodEvent<'a>], show: Columns, now_ms: i64) -> Table<&'a PodEvent<'a>> {
    Table::new(rows)
        .column_if(show.region, "REGION", |row| &row.pod.region)
        .column_if(show.namespace, "NAMESPACE", |row| &row.pod.namespace)
        .column("LAST SEEN", |row| age(now_ms - row.event.last_ms))
        .column("TYPE", |row| row.event.kind.as_str())
        .column("REASON", |row| &row.event.reason)
        .column("OBJECT", |row| format!("pod/{}", row.pod.name))
        .column_if(show.wide, "SOURCE", |row| &row.event.source)
        .column("MESSAGE", |row| &row.event.message)
        .column_if(show.wide, "FIRST SEEN", |row| age(now_ms - row.event.first_ms))
        .column_if(show.wide, "COUNT", |row| row.event.count)
}
