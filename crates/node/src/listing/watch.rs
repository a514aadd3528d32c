//! Watches of secrets or pods: the current state, then every change in revision order.
//!
//! Each watch is one task with a short channel and no other queue. A slow watcher reads the change
//! feed, the stored list of its tenant's latest changes, later. If the feed has dropped changes
//! that it needs, the watch ends with `WATCH_TOO_OLD` and the caller must start over.
//!
//! Guarantees:
//! - Without a resume token, the stream has `EXISTING` for each object, `SYNCED`, then changes.
//!   Messages before `SYNCED` have no token, because a partial state cannot be resumed. With a
//!   token, it has the missed changes, `PROGRESS`, then new changes.
//! - Each change comes once per stream. `PROGRESS` means that there is no further matching change
//!   up to its revision.
//! - With a filter, events describe the filtered set: an object that stops matching is `DELETED`
//!   (with its new metadata), and one that starts matching is `CREATED`. After a resume the node
//!   does not know what matched before, so an updated object is `UPDATED` if it matches and
//!   `DELETED` if not. Callers must treat `UPDATED` as an upsert, and ignore `DELETED` for unknown
//!   objects.
//! - A watch runs on the leader. If the node loses leadership or its majority, the stream ends with
//!   `UNAVAILABLE/NO_LEADER` within about 2 s, even under load. The last token resumes it.
//! - A watch ends at the caller's deadline, if there is one.
//! - A watch ends within a second after its credential is disabled, is deleted, expires or loses
//!   the role. It ends when an OIDC token expires, but not when a token signed with a key does.
//! - A watch shows only the namespaces that its credential covers. If the caller's namespaces have
//!   changed since a resume token was issued, the caller gets `WATCH_TOO_OLD`. The feed has no
//!   events for the objects that the caller can newly see, or can no longer see.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pi_proto::problem;
use pi_proto::secrets::v1::watch_response::Kind;
use pi_state::Header;
use pi_state::query::{ChangeKind, TooOld};
use pi_types::credential::Namespaces;
use pi_types::{Namespace, SecretName, Selector, TenantId, Uid};
use tokio::time::timeout;

use super::tokens::{Fingerprint, ResumeToken, Scope, read_token};
use super::{Change, End, Filter, Head, Messages, Object, Outlet, Watches, list_within};
use crate::core::{Call, Core, View};
use crate::validate::Fields;
use crate::{Failure, Result};

/// Objects or changes per read of the state. A watch that is not read keeps them in memory.
const READ_MAX: usize = 8;
/// The time limit for sending the initial state, which pins a view of the store.
const INITIAL_TIMEOUT: Duration = Duration::from_secs(30);
/// Above this many matching objects, a watch with a label selector stops tracking them.
const SELECTED_MAX: usize = 10_000;

/// A valid `WatchRequest` without its resume token.
pub struct Watch {
    pub(crate) namespace: Option<Namespace>,
    /// Restricts the watch to one name. Secrets and pods have the same rules for names.
    pub name: Option<String>,
    selector: Selector,
    /// The selector as the caller sent it.
    label_selector: String,
    /// Whether an update can move an object into or out of the watched set.
    pub selects_by_label: bool,
    /// The namespaces that the caller is limited to. Set when the watch starts.
    scope: Option<Namespaces>,
}

impl Watch {
    /// Parses the fields of a `WatchRequest`.
    pub fn read(namespace: &str, name: &str, label_selector: &str) -> Result<Self> {
        let mut fields = Fields::default();
        let namespace = fields.optional(namespace);
        let name = fields.optional::<SecretName>(name).map(String::from);
        let selector = fields.named("label_selector", label_selector);
        let selector = fields.finish(|| selector)?;
        let selects_by_label = !label_selector.trim().is_empty();
        Ok(Self {
            namespace,
            name,
            selector,
            label_selector: label_selector.to_owned(),
            selects_by_label,
            scope: None,
        })
    }

    /// Runs every check that can refuse the watch, then starts its task.
    pub(crate) async fn start<T: Object>(
        mut self,
        core: &Arc<Core>,
        watches: &Arc<Watches>,
        call: Call,
        token: &str,
    ) -> Result<Messages<T::Event>> {
        let tenant = call.tenant()?.clone();
        self.scope = call.identified.caller.namespaces().cloned();

        // A resume token is valid only for the same arguments.
        let arguments = Fingerprint::of(&[
            T::TOKEN_KIND,
            tenant.as_str().as_bytes(),
            self.namespace.as_ref().map_or("", Namespace::as_str).as_bytes(),
            self.name.as_deref().unwrap_or_default().as_bytes(),
            self.label_selector.as_bytes(),
        ]);
        let resume =
            read_token("resume_token", token, |token| ResumeToken::decode(token, core.region(), arguments))?;

        // A watch of one namespace needs no scope in its token, because admission has already
        // checked that the caller may see that namespace.
        let scope = if self.namespace.is_some() { Scope::UNRECORDED } else { Scope::of(self.scope.as_ref()) };

        let permit = watches.enter(&call.identified.caller)?;
        // Linearizable also for a resume: a deposed leader must not keep the watcher.
        let view = core.view(&call).await?;

        // A new watch starts with the view's objects. A resumed one needs the feed to reach back to
        // its revision.
        let (after, initial, selected) = match resume {
            None if self.selects_by_label => (0, Some(view), Selected(Some(HashSet::new()))),
            None => (0, Some(view), Selected(None)),
            // The region was restored or recovered since, or the token is of another scope.
            Some(ResumeToken { revision, group, .. })
                if group != core.group() && group != scope.mark_group(core.group()) =>
            {
                let oldest = Header::read(&*view)?.revision;
                let other_namespaces = Scope::is_mark_of(group, core.group());
                let history = problem::History { revision, oldest, other_namespaces };
                return Err(problem::Kind::WatchTooOld(history).into());
            }
            Some(ResumeToken { revision, .. }) => {
                T::changes(&*view, &tenant, revision, 0)?
                    .map_err(|TooOld { oldest }| too_old(revision, oldest))?;
                (revision, None, Selected(None))
            }
        };

        let (outlet, messages) = Outlet::new(Arc::clone(core), call, permit);
        let core = Arc::clone(core);
        let mut task = Task::<T> { core, watch: self, tenant, arguments, scope, selected, outlet, after };
        tokio::spawn(async move {
            let ended = task.follow(initial).await;
            task.outlet.close(ended);
        });
        Ok(messages)
    }

    fn includes(&self, object: &impl Object) -> bool {
        self.namespace.as_ref().is_none_or(|namespace| namespace == object.head().namespace)
            && self.scope.as_ref().is_none_or(|scope| scope.contains(object.head().namespace))
            && self.name.as_deref().is_none_or(|name| name == object.head().name.as_ref())
    }
}

/// The error for a watch that needs the changes after `revision`, which were discarded.
fn too_old(revision: u64, oldest: u64) -> Failure {
    problem::Kind::WatchTooOld(problem::History { revision, oldest, other_namespaces: false }).into()
}

/// The objects that matched the label selector when last seen. `None` without a selector, after a
/// resume, and if there were too many.
struct Selected(Option<HashSet<Uid>>);

impl Selected {
    fn insert(&mut self, uid: Uid) {
        if let Some(uids) = &mut self.0 {
            uids.insert(uid);
        }
        self.0.take_if(|uids| uids.len() > SELECTED_MAX);
    }

    /// Records a change, and returns the resulting event for the selected set.
    fn translate(&mut self, change: ChangeKind, uid: Uid, matches: bool) -> Option<Kind> {
        let matched = self.0.as_mut().map(|uids| uids.remove(&uid));
        if matches && change != ChangeKind::Deleted {
            self.insert(uid);
        }
        match (change, matches, matched) {
            (ChangeKind::Created, true, _) | (ChangeKind::Updated, true, Some(false)) => Some(Kind::Created),
            (ChangeKind::Updated, true, _) => Some(Kind::Updated),
            (ChangeKind::Created, false, _) | (_, false, Some(false)) => None,
            // The deleted object's last labels do not match, so it was not in the watched set.
            (ChangeKind::Deleted, false, None) => None,
            (ChangeKind::Updated, false, _) | (ChangeKind::Deleted, ..) => Some(Kind::Deleted),
        }
    }
}

struct Task<T: Object> {
    core: Arc<Core>,
    watch: Watch,
    tenant: TenantId,
    arguments: Fingerprint,
    scope: Scope,
    selected: Selected,
    outlet: Outlet<T::Event>,
    /// Everything up to this revision was sent, or is being sent.
    after: u64,
}

impl<T: Object> Task<T> {
    async fn follow(&mut self, initial: Option<View>) -> Result<(), End> {
        // Subscribed before the first read of the feed, so that no change is missed.
        let mut subscription = self.core.replica().subscribe(T::topic(self.tenant.clone()));
        match initial {
            Some(view) => timeout(INITIAL_TIMEOUT, self.send_existing(view)).await??,
            // Without a first message the watcher could not tell that it has caught up.
            None => self.send_progress().await?,
        }

        let mut progress_at = self.outlet.next_progress();
        let mut woken = true;
        loop {
            if woken {
                subscription.take();
                if self.send_changes().await? {
                    progress_at = self.outlet.next_progress();
                }
            } else if Instant::now() >= progress_at {
                self.send_progress().await?;
                progress_at = self.outlet.next_progress();
            }

            woken = tokio::select! {
                () = subscription.changed() => true,
                idle = self.outlet.idle() => idle.map(|()| false)?,
            };
            self.outlet.check_if_due()?;
        }
    }

    /// Sends the objects of one view, then `SYNCED`.
    async fn send_existing(&mut self, view: View) -> Result<(), End> {
        self.after = Header::read(&*view)?.revision;
        let mut last = None;
        loop {
            let namespace = self.watch.namespace.as_ref();
            let selector = &self.watch.selector;
            let filter = Filter { tenant: &self.tenant, namespace, selector, limit: READ_MAX };
            let (objects, more) = list_within::<T>(&*view, self.watch.scope.as_ref(), filter, last)?;
            last = objects.last().map(T::place);

            let mut events = Vec::new();
            for object in objects {
                if self.watch.includes(&object) {
                    self.selected.insert(object.head().uid);
                    events.push(self.event(Kind::Existing, Some(object)));
                }
            }
            self.outlet.send(events).await?;

            if !more {
                drop(view);
                return self.outlet.send(vec![self.event(Kind::Synced, None)]).await;
            }
        }
    }

    /// Sends the feed after `self.after`. Returns whether it sent anything.
    async fn send_changes(&mut self) -> Result<bool, End> {
        let mut sent = false;
        loop {
            let changes = T::changes(&*self.core.replica().read_stale(), &self.tenant, self.after, READ_MAX)?
                .map_err(|TooOld { oldest }| too_old(self.after, oldest))?;
            let complete = changes.len() < READ_MAX;
            self.outlet.check_if_due()?;

            let mut events = Vec::new();
            for Change { revision, kind: change, object } in changes {
                assert!(revision > self.after, "the feed is in the order of revisions");
                self.after = revision;
                let Head { uid, labels, .. } = object.head();
                if self.watch.includes(&object)
                    && let Some(kind) =
                        self.selected.translate(change, uid, self.watch.selector.matches(labels))
                {
                    events.push(self.event(kind, Some(object)));
                    sent = true;
                }
            }
            self.outlet.send(events).await?;

            if complete {
                return Ok(sent);
            }
        }
    }

    /// Reads the revision before the feed, so that no change up to that revision is left unsent.
    async fn send_progress(&mut self) -> Result<(), End> {
        let revision = Header::read(&*self.core.replica().read_stale())?.revision;
        self.send_changes().await?;
        self.after = self.after.max(revision);
        self.outlet.send(vec![self.event(Kind::Progress, None)]).await
    }

    fn event(&self, kind: Kind, object: Option<T>) -> T::Event {
        let region = self.core.region();
        let revision = self.after;
        let token = match kind {
            Kind::Existing => String::new(),
            _ => ResumeToken {
                revision,
                region: region.clone(),
                group: self.scope.mark_group(self.core.group()),
            }
            .encode(self.arguments),
        };
        T::event(kind.into(), object.map(|object| object.into_wire(region)), revision, token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_turns_changes_into_those_of_the_selected_set() {
        let uid = Uid::from_bytes([1; 16]);
        let mut selected = Selected(Some(HashSet::new()));
        assert_eq!(selected.translate(ChangeKind::Created, uid, false), None);
        assert_eq!(selected.translate(ChangeKind::Updated, uid, false), None);
        assert_eq!(selected.translate(ChangeKind::Updated, uid, true), Some(Kind::Created));
        assert_eq!(selected.translate(ChangeKind::Updated, uid, true), Some(Kind::Updated));
        assert_eq!(selected.translate(ChangeKind::Updated, uid, false), Some(Kind::Deleted));
        assert_eq!(selected.translate(ChangeKind::Deleted, uid, false), None);
        assert_eq!(selected.translate(ChangeKind::Created, uid, true), Some(Kind::Created));
        assert_eq!(selected.translate(ChangeKind::Deleted, uid, true), Some(Kind::Deleted));
    }

    #[test]
    fn after_a_resume_an_unmatched_update_is_a_deletion() {
        let uid = Uid::from_bytes([1; 16]);
        let mut selected = Selected(None);
        assert_eq!(selected.translate(ChangeKind::Updated, uid, false), Some(Kind::Deleted));
        assert_eq!(selected.translate(ChangeKind::Updated, uid, true), Some(Kind::Updated));
        assert_eq!(selected.translate(ChangeKind::Deleted, uid, true), Some(Kind::Deleted));
    }
}
