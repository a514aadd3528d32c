//! Reports lasting problems as Kubernetes Events, because a namespace's users cannot read the log.
//!
//! Events are sent outside the work queue, so a refused or slow Event delays no write of a Secret.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use tokio::time::{Instant, sleep};

use super::Controller;
use super::queue::{Key, Kind};
use crate::plan::MANAGER;

/// A problem that ends sooner causes no Event.
const LASTING: Duration = Duration::from_secs(5);
/// Kubernetes deletes an Event after an hour by default.
const REPEAT_EVERY: Duration = Duration::from_secs(30 * 60);
/// Delay of the next Event after a problem's text has changed, or after an Event was not stored.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Minimum interval between two Events.
const SEND_EVERY: Duration = Duration::from_millis(100);
/// The interval between checks for a due Event.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The objects that have a problem.
#[derive(Default)]
pub(super) struct Events(RefCell<BTreeMap<Key, Problem>>);

struct Problem {
    text: String,
    due: Instant,
}

impl Events {
    pub(super) fn set(&self, key: &Key, text: String) {
        let mut problems = self.0.borrow_mut();
        let due = match problems.get(key) {
            None => Instant::now() + LASTING,
            Some(known) if known.text == text => return,
            Some(known) => known.due.min(Instant::now() + RETRY_AFTER),
        };
        problems.insert(key.clone(), Problem { text, due });
    }

    pub(super) fn clear(&self, key: &Key) {
        self.0.borrow_mut().remove(key);
    }

    /// Drops the problems of a namespace that the sync no longer follows.
    pub(super) fn forget(&self, namespace: &str) {
        self.0.borrow_mut().retain(|key, _| key.namespace != namespace);
    }

    /// The object whose Event has been due for the longest time, and its text.
    fn next_due(&self) -> Option<(Key, String)> {
        let problems = self.0.borrow();
        let (key, problem) = problems.iter().min_by_key(|(_, problem)| problem.due)?;
        (problem.due <= Instant::now()).then(|| (key.clone(), problem.text.clone()))
    }

    fn postpone(&self, key: &Key, delay: Duration) {
        if let Some(problem) = self.0.borrow_mut().get_mut(key) {
            problem.due = Instant::now() + delay;
        }
    }
}

impl Controller<'_> {
    /// Sends each problem's Event when it is due. Never returns.
    pub(super) async fn send_events(&self) {
        let mut has_noted_refusal = false;
        loop {
            self.cluster.pause.over().await;
            let Some((key, text)) = self.events.next_due() else {
                sleep(LOOK_EVERY).await;
                continue;
            };

            let sent = self.cluster.create_event(&key.namespace, &self.event(&key, text)).await;
            let is_refused = sent.as_ref().is_err_and(|fault| fault.code() == Some(403));
            if is_refused && !std::mem::replace(&mut has_noted_refusal, true) {
                let text = "cannot report problems as Events, because Kubernetes refuses to create them. \
                    Let the sync create `events`, as the ClusterRole of the chart pi-sync does";
                self.report.note(&key.namespace, text);
            }
            self.events.postpone(&key, if sent.is_ok() || is_refused { REPEAT_EVERY } else { RETRY_AFTER });
            sleep(SEND_EVERY).await;
        }
    }

    fn event(&self, key: &Key, text: String) -> Event {
        let Key { namespace, kind, name } = key;
        let cache = self.cache.borrow();
        // `kubectl describe` finds an object's Events by its uid.
        let (kind, uid) = match kind {
            Kind::Secret => ("Secret", cache.secrets.get(namespace, name).map(|it| it.uid.clone())),
            Kind::Account => ("ServiceAccount", cache.account(namespace, name).map(|it| it.uid.clone())),
        };

        let now = Some(Time(Timestamp::now()));
        Event {
            metadata: ObjectMeta { generate_name: Some(format!("{MANAGER}-")), ..ObjectMeta::default() },
            involved_object: ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some(kind.to_owned()),
                namespace: Some(namespace.clone()),
                name: Some(name.clone()),
                uid,
                ..ObjectReference::default()
            },
            type_: Some("Warning".to_owned()),
            reason: Some("NotSynced".to_owned()),
            message: Some(text),
            source: Some(EventSource { component: Some(MANAGER.to_owned()), host: None }),
            count: Some(1),
            first_timestamp: now.clone(),
            last_timestamp: now,
            ..Event::default()
        }
    }
}
