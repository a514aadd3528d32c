//! Finds the *former copies*: those that this sync wrote for a rule that it no longer has. Their
//! namespace must not keep a valid password, but the rule may be missing by mistake. So this file
//! also decides how long they stay.
//!
//! The sync has no storage, and another sync of the tenant may own a copy outside this one's rules.
//! So a sync marks its copies with its [`Identity`], and deletes only copies with that mark. A sync
//! with only named namespaces sets no mark: it cannot see a namespace that it no longer names.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Controller;
use super::queue::{Key, Kind};
use crate::doubt::Doubt;
use crate::fault::delays;
use crate::plan::Identity;
use crate::region::{ALL_NAMESPACES, Changes};
use crate::report::Subject;

/// The interval between two searches for rules that copy nothing.
const DOUBT_EVERY: Duration = Duration::from_secs(1);

/// What decides the [`Fate`] of the former copies.
#[derive(Default)]
pub(super) struct Formers {
    /// `None` while the namespaces or a source cannot be read.
    doubts: Option<Vec<Doubt>>,
    copies: BTreeMap<Key, Former>,
}

/// A former copy.
#[derive(Default)]
struct Former {
    /// The identity in its mark. It stays when the sync's credential is replaced, because no rule
    /// writes the copy again.
    marked_by: Option<Rc<Identity>>,
    /// Since when no doubt has held it.
    free_since: Option<Instant>,
}

/// What happens to a former copy. The texts have reason and remedy.
pub(super) enum Fate {
    /// The doubts are not known. The copy is queued again when they are.
    Unknown,
    Held(String),
    /// It is deleted at this time. Until then, the old pod of a rollout may not know a new rule.
    Delayed(String, Instant),
    Due,
}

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

    /// Reports the rules that copy nothing, and queues the former copies if those rules change.
    pub(super) async fn follow_doubts(&self) {
        loop {
            sleep(DOUBT_EVERY).await;
            let doubts = self.find_doubts();
            if doubts == self.formers.borrow().doubts {
                continue;
            }

            if let Some(doubts) = &doubts {
                for rule in self.options.rules.all() {
                    let doubt = doubts.iter().find(|doubt| doubt.rule == *rule);
                    let subject = Subject { namespace: "--namespaces".to_owned(), what: rule.to_string() };
                    self.report.advise(&subject, doubt.map(|it| it.warning(&self.region.owner.region)));
                }
            }
            self.formers.borrow_mut().doubts = doubts;
            self.enqueue_former_copies(&Changes::Unknown(ALL_NAMESPACES));
        }
    }

    fn find_doubts(&self) -> Option<Vec<Doubt>> {
        let (cache, rules) = (self.cache.borrow(), &self.options.rules);
        let view = |source: &str| self.region.source(source)?.latest();
        let is_read = cache.is_selection_current && rules.sources().into_iter().all(|it| view(it).is_some());
        let has_secrets = |source: &str| view(source).is_some_and(|view| !view.secrets.is_empty());
        is_read.then(|| Doubt::all(rules, &cache.selected, has_secrets))
    }

    /// The identity whose mark shows that an object without a rule is this sync's.
    pub(super) fn former_identity(&self, key: &Key) -> Option<Rc<Identity>> {
        let marked_by = self.formers.borrow().copies.get(key).and_then(|copy| copy.marked_by.clone());
        marked_by.or_else(|| self.identity.borrow().clone())
    }

    /// The namespace in Pi that a Secret came from, if it is a former copy. Keeps track of those.
    pub(super) fn former_source(&self, key: &Key) -> Option<String> {
        let (identity, mut cache) = (self.former_identity(key), self.cache.borrow_mut());
        let observed = cache.secrets.get(&key.namespace, &key.name);
        let source = identity.as_ref().zip(observed.as_ref()).and_then(|(identity, observed)| {
            identity.source_of(&self.region.owner, &key.namespace, observed)
        });
        let has_rule = |source: &str| self.options.rules.sources_of(&key.namespace).contains(&source);

        let copies = &mut self.formers.borrow_mut().copies;
        let Some(source) = source.filter(|source| !has_rule(source) && !self.options.keep) else {
            copies.remove(key);
            return None;
        };
        copies.entry(key.clone()).or_default().marked_by = identity;

        // The accounts must also lose the name if a user deletes a held copy.
        if !self.options.service_accounts.is_empty() {
            cache.with_facts(&key.namespace, |_, facts| facts.deleted.insert(key.name.clone()));
        }
        Some(source.to_owned())
    }

    /// The fate of a former copy from `source`.
    pub(super) async fn fate(&self, key: &Key, source: &str) -> Fate {
        if self.is_deleted_in_pi(source, &key.name).await {
            return Fate::Due;
        }

        let Formers { doubts, copies } = &mut *self.formers.borrow_mut();
        let Some(doubts) = doubts else { return Fate::Unknown };
        let since = &mut copies.entry(key.clone()).or_default().free_since;
        if let Some(text) = self.why_held(key, source, doubts) {
            *since = None;
            return Fate::Held(text);
        }

        let delay = self.options.keep_former_for;
        let due = *since.get_or_insert_with(Instant::now) + delay;
        if due <= Instant::now() {
            return Fate::Due;
        }
        let seconds = delay.as_secs();
        Fate::Delayed(
            format!(
                "{}. Unless you restore that rule, the copy is deleted after {seconds} s. Rules add up \
                 only if their targets are spelled the same",
                lost_rule(source)
            ),
            due,
        )
    }

    /// A sync without an identity deletes no former copy, but must report one that a doubt holds.
    pub(super) fn why_held_without_identity(&self, key: &Key) -> Option<String> {
        let observed = self.cache.borrow().secrets.get(&key.namespace, &key.name)?;
        let source = self.region.owner.source_of(&observed)?;
        if self.identity.borrow().is_some() || self.options.rules.sources_of(&key.namespace).contains(&source)
        {
            return None;
        }

        // The copy is queued again when the doubts change.
        let Formers { doubts, copies } = &mut *self.formers.borrow_mut();
        copies.entry(key.clone()).or_default();
        self.why_held(key, source, doubts.as_ref()?)
    }

    fn why_held(&self, Key { namespace, name, .. }: &Key, source: &str, doubts: &[Doubt]) -> Option<String> {
        let doubt = doubts.iter().find(|it| it.holds(&self.options.rules, source, namespace))?;
        Some(format!(
            "{}. The copy is kept without updates, because the rule {} {}, and may have a typo. Correct or \
             remove that rule, or delete the copy: `kubectl delete secret {name} -n {namespace}`",
            lost_rule(source),
            doubt.rule,
            doubt.cause()
        ))
    }

    /// False unless a present rule still reads `source`.
    async fn is_deleted_in_pi(&self, source: &str, name: &str) -> bool {
        let Some(source) = self.region.source(source) else { return false };
        source.latest().is_some_and(|view| !view.secrets.contains_key(name))
            && source.check_visible(self.region).await.is_ok()
    }

    /// The sources of the names in an account that no rule copies into its namespace. They may be
    /// those of another sync, so `plan` removes only the names that it has a record for.
    pub(super) fn former_sources_of_account(&self, Key { namespace, name, .. }: &Key) -> Vec<String> {
        let Some(account) = self.cache.borrow().account(namespace, name) else { return Vec::new() };
        let present = self.options.rules.sources_of(namespace);
        account.sources(&self.region.owner).filter(|it| !present.contains(it)).map(str::to_owned).collect()
    }

    /// Queues the former copies that a change in Pi affects, and the accounts that may have waited
    /// for a listing to remove their names.
    pub(super) fn enqueue_former_copies(&self, changes: &Changes<'_>) {
        let is_affected = |key: &&Key| match changes {
            Changes::Unknown(_) => true,
            Changes::Secrets(names) => names.values().any(|names| names.contains(&key.name)),
        };
        for key in self.formers.borrow().copies.keys().filter(is_affected) {
            self.queue.enqueue(key.clone());
        }

        let Changes::Unknown(_) = changes else { return };
        for namespace in self.known_namespaces() {
            let accounts = self.options.service_accounts.iter();
            let keys = accounts.map(|name| Key::new(&namespace, Kind::Account, name.as_str()));
            keys.filter(|key| !self.former_sources_of_account(key).is_empty())
                .for_each(|key| self.queue.enqueue(key));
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

fn lost_rule(source: &str) -> String {
    format!("no rule copies Pi's namespace {source} here any more")
}
