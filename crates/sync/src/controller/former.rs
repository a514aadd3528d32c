//! Finds the *former copies*: those that this sync wrote for a rule that it no longer has.
//! `reconcile` deletes them, because their namespace must not keep a valid password.
//!
//! The sync has no storage, and another sync of the tenant may own a copy outside this one's rules.
//! So a sync marks its copies with its [`Identity`], and deletes only copies with that mark. A sync
//! with only named namespaces sets no mark: it cannot see a namespace that it no longer names.

use std::rc::Rc;

use tokio::time::sleep;

use super::Controller;
use super::queue::{Key, Kind};
use crate::fault::delays;
use crate::plan::{Identity, Observed};
use crate::report::Subject;

impl Controller<'_> {
    /// Finds out who this sync is. If its credential is replaced, it marks its copies again.
    pub(super) async fn follow_identity(&self) {
        let account = if self.is_cluster_wide() { self.account().await } else { None };
        let Some(account) = account else { return self.set_identity(None) };

        let found = |access_key: &str| self.set_identity(Some(Rc::new(Identity::new(&account, access_key))));
        self.region.follow_access_key(found).await;
    }

    /// Waits until Kubernetes has answered the question for the sync's username.
    async fn account(&self) -> Option<String> {
        let subject =
            Subject { namespace: String::new(), what: "cannot ask for the own username".to_owned() };
        let mut delays = delays();
        loop {
            match self.cluster.username().await {
                Ok(username) => {
                    self.report.recovered(&subject);
                    return username;
                }
                Err(fault) => self.report.failed(&subject, &fault),
            }
            sleep(delays.next_delay()).await;
            self.cluster.pause.over().await;
        }
    }

    fn set_identity(&self, identity: Option<Rc<Identity>>) {
        let is_first = !self.has_asked_identity.replace(true);
        if self.identity.replace(identity.clone()) != identity || is_first {
            self.known_namespaces().iter().for_each(|namespace| self.enqueue_namespace(namespace));
        }
    }

    /// The namespaces in Pi whose former copies concern an object: the Secret's own source, or for
    /// an account the sources of the copies that were deleted from its namespace.
    pub(super) fn former_sources(&self, Key { namespace, kind, name }: &Key) -> Vec<String> {
        let cache = self.cache.borrow();
        match kind {
            Kind::Account => cache.former_sources(namespace).cloned().collect(),
            Kind::Secret => {
                let observed = cache.secrets.get(namespace, name);
                Vec::from_iter(observed.and_then(|it| self.former_source(namespace, &it)))
            }
        }
    }

    /// The namespace in Pi that a Secret came from, if the Secret is a former copy to be deleted.
    fn former_source(&self, namespace: &str, observed: &Observed) -> Option<String> {
        let source = self.identity.borrow().as_ref()?.source_of(&self.region.owner, namespace, observed)?;
        let has_rule = self.options.rules.source_of(namespace) == Some(source);
        (!has_rule && !self.options.keep).then(|| source.to_owned())
    }

    /// Queues the work on a namespace's former copies, which may have waited for any listing of Pi.
    pub(super) fn enqueue_former_copies(&self, namespace: &str) {
        let cache = self.cache.borrow();
        let copies = cache.secrets_in(namespace).filter(|it| self.former_source(namespace, it).is_some());
        let names = Vec::from_iter(copies.map(|it| &it.name));
        if !names.is_empty() || cache.former_sources(namespace).next().is_some() {
            self.enqueue_secrets(namespace, names);
        }
    }

    /// Warns of a copy that stays in a namespace without a rule.
    pub(super) fn warn_of_copy_without_rule(&self, key: &Key) {
        const CAUSE: &str = "its namespace does not match --namespaces";
        let observed = self.cache.borrow().secrets.get(&key.namespace, &key.name);
        let warning = observed.and_then(|it| self.region.owner.left_behind(&key.namespace, &it, CAUSE));
        self.report.advise(&key.subject(), warning);
    }
}
