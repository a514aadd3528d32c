//! Carries out what `plan` decides for one Secret or service account, and one source. `work`
//! chooses the sources.
//!
//! A *view* is one listing of the secrets in Pi, a *copy* the Kubernetes Secret for one of them.
//! The latest view shows whether a write is needed at all. If so, the write is planned again from a
//! view that was read after the object last changed, so that older data never replaces newer.
//!
//! The views are those of the first region. While that is down, a copy can only borrow logins.

use std::rc::Rc;

use serde_json::Value;
use tokio::time::Instant;

use super::Controller;
use super::later::Chosen;
use super::queue::{Key, Kind, Trigger};
use crate::fault::Fault;
use crate::plan::{Account, Identity, Observed, Original, Plan, Step, Write};
use crate::region::{PiNamespace, Reach, View};

/// How the work on an object ended, unless it failed.
pub(super) enum Outcome {
    Done,
    /// Pi or Kubernetes has not been read yet. The object is queued again when it has.
    Waiting,
    /// The sync may not change the Secret, although it may be outdated. Has reason and remedy.
    InTheWay(String),
    /// Like `InTheWay`, but only until this time.
    Delayed(String, Instant),
}

/// A change that the plan asks for.
enum Change {
    None(Outcome),
    /// Also has the result of the work, if the write succeeds.
    Write(Write, Rc<Original>, Result<Outcome, Fault>),
    Delete(Rc<Observed>),
}

/// One attempt to reconcile one object with one source.
#[derive(Clone)]
pub(super) struct Job<'a> {
    pub controller: &'a Controller<'a>,
    pub key: &'a Key,
    pub trigger: Trigger,
    pub source: PiNamespace<'a>,
    pub identity: Option<Rc<Identity>>,
    /// False in a namespace that the label selector no longer matches, and without a rule.
    pub is_selected: bool,
    /// False if no rule copies `source` into the object's namespace any more.
    pub has_rule: bool,
    /// Whether the Secret is a copy that another source has released to this one.
    pub takes_over: bool,
}

impl Controller<'_> {
    /// The plan for a selected namespace, without the sync's identity.
    pub(super) fn plan<'p>(
        &'p self,
        namespace: &'p str,
        source: PiNamespace<'p>,
        view: &'p View,
    ) -> Plan<'p> {
        Plan {
            owner: &self.region.owner,
            source: source.namespace,
            listing: &view.listing,
            namespace,
            selector: self.selector.as_deref(),
            identity: None,
            is_selected: true,
            has_rule: true,
            takes_over: false,
            keep_names_for: self.options.keep_names_for,
            keep: self.options.keep,
            adopt: self.options.adopt,
        }
    }
}

impl Job<'_> {
    pub(super) async fn run(&self) -> Result<Outcome, Fault> {
        let Key { namespace, kind, .. } = self.key;
        let is_listed = self.controller.cache.borrow().secrets.is_listed(self.controller.scope_of(namespace));
        if !is_listed {
            return Ok(Outcome::Waiting);
        }

        let outcome = match (kind, self.reach()) {
            (Kind::Secret, Reach::Up(latest)) => self.reconcile_secret(&latest).await,
            (Kind::Secret, Reach::Down) if !self.controller.later.is_empty() => self.borrow_logins().await,
            (Kind::Account, Reach::Up(latest)) => {
                self.reconcile_account(&latest).await.inspect(|_| self.forget_unnamed_copies())
            }
            (_, Reach::Down | Reach::Unread) => Ok(Outcome::Waiting),
        };
        if outcome.as_ref().is_err_and(Fault::is_conflict) {
            self.read_again().await?;
        }
        outcome
    }

    pub(super) fn reach(&self) -> Reach {
        self.source.reach(self.controller.region)
    }

    pub(super) fn plan<'p>(&'p self, view: &'p View) -> Plan<'p> {
        Plan {
            identity: self.identity.as_deref(),
            is_selected: self.is_selected,
            has_rule: self.has_rule,
            takes_over: self.takes_over,
            ..self.controller.plan(&self.key.namespace, self.source, view)
        }
    }

    async fn reconcile_secret(&self, latest: &View) -> Result<Outcome, Fault> {
        let Key { namespace, name, .. } = self.key;
        let observed = self.controller.cache.borrow().secrets.get(namespace, name);
        if observed.as_ref().is_some_and(|secret| !secret.is_pull_secret) && self.is_gone().await? {
            return Ok(Outcome::Waiting);
        }
        if let Change::None(outcome) = self.change(latest, observed.as_ref()).await? {
            return Ok(outcome);
        }

        let Some(view) = self.source.confirmed(self.trigger.at).await else { return Ok(Outcome::Waiting) };
        match self.change(&view, observed.as_ref()).await? {
            Change::None(outcome) => Ok(outcome),
            Change::Write(write, original, result) => {
                self.write(&self.plan(&view), write, &original, observed).await.and(result)
            }
            // A change since the job began may let another source take the copy over.
            Change::Delete(_) if !self.is_latest() => Ok(Outcome::Waiting),
            Change::Delete(observed) => self.delete(&observed).await.map(|()| Outcome::Done),
        }
    }

    /// Whether another source may overwrite `copy`, which is from this one.
    pub(super) async fn releases(&self, copy: &Observed) -> Result<bool, Fault> {
        let Some(view) = self.source.confirmed(self.trigger.at).await else { return Ok(false) };
        if self.has_rule && !view.secrets.contains_key(&self.key.name) {
            self.source.check_visible(self.controller.region).await?;
        }
        Ok(self.plan(&view).releases(copy))
    }

    /// Gives a copy the newer logins of the later regions, while the first region is down.
    async fn borrow_logins(&self) -> Result<Outcome, Fault> {
        let Controller { cache, cluster, queue, report, .. } = self.controller;
        let Key { namespace, name, .. } = self.key;
        let nothing = View::default();
        let plan = self.plan(&nothing);
        let copy = cache.borrow().secrets.get(namespace, name);
        let Some(copy) = copy.filter(|it| plan.may_borrow(it)) else { return Ok(Outcome::Waiting) };
        let Some(Chosen { choice, fault }) = self.controller.choose(&plan, name, None, Some(&copy)).await
        else {
            return Ok(Outcome::Waiting);
        };

        match plan.borrowing_patch(&choice.original, &copy) {
            Err(text) => return Ok(Outcome::InTheWay(text)),
            // A warning from before the outage still holds, so only a failure counts as resolved.
            Ok(None) if fault.is_none() && queue.failures(self.key) == 0 => return Ok(Outcome::Waiting),
            Ok(None) => {}
            Ok(Some(patch)) => {
                queue.count_write(self.key)?;
                let written = cluster.patch_secret(namespace, name, patch).await;
                let written = written.map_err(|fault| without_password(fault, &choice.original))?;
                report.wrote(&self.key.subject(), &choice.original.origins.describe(Write::Update.verb()));
                self.remember(Some(self.controller.observed(written)));
            }
        }
        fault.map_or(Ok(Outcome::Done), Err)
    }

    /// Whether a Secret of another type has been removed or replaced. It is then queued again.
    async fn is_gone(&self) -> Result<bool, Fault> {
        let Key { namespace, name, .. } = self.key;
        let observed =
            self.controller.cluster.secret(namespace, name).await?.map(|it| self.controller.observed(it));
        let is_gone = observed.as_ref().is_none_or(|secret| secret.is_pull_secret);
        if is_gone {
            self.remember(observed);
            self.controller.queue.enqueue(self.key.clone());
        }
        Ok(is_gone)
    }

    /// Asks the plan, with the payload from Pi if the namespace should have a copy.
    async fn change(&self, view: &View, observed: Option<&Rc<Observed>>) -> Result<Change, Fault> {
        let Key { name, .. } = self.key;
        let plan = self.plan(view);
        let is_maintained = plan.maintains(name, observed.map(Rc::as_ref));
        let listed = view.secrets.get(name);
        let mut original = match listed {
            Some(listed) if is_maintained => match listed.original(self.controller.region).await? {
                None => return Ok(Change::None(Outcome::Waiting)),
                Some(secret) => plan.shareable(secret, observed.map(Rc::as_ref)),
            },
            _ => None,
        };

        // A sync with one region also respects the logins that another sync has borrowed.
        let mut result = Ok(Outcome::Done);
        if (!self.controller.later.is_empty() || observed.is_some_and(|it| it.has_origins()))
            && let Some(first) = listed.zip(original.clone())
        {
            let chosen = self.controller.choose(&plan, name, Some(first), observed.map(Rc::as_ref)).await;
            let Some(Chosen { choice, fault }) = chosen else { return Ok(Change::None(Outcome::Waiting)) };
            result = fault.map_or(Ok(choice.doubt.map_or(Outcome::Done, Outcome::InTheWay)), Err);
            original = Some(Rc::new(choice.original));
        }

        let step = match (&original, observed) {
            (Some(original), observed) => plan.step(original, observed.map(Rc::as_ref)),
            (None, Some(observed)) => plan.step_without_original(observed),
            (None, None) => Step::Nothing,
        };
        let warning =
            plan.warning(&step, listed.map(|it| &it.metadata), original.as_deref(), observed.map(Rc::as_ref));
        self.controller.report.advise(&self.key.subject(), warning);

        Ok(match step {
            Step::Nothing => Change::None(result?),
            Step::Leave(text) => Change::None(Outcome::InTheWay(text)),
            Step::Refuse(text) => return Err(Fault::Blocked(text)),
            Step::Write(write) => {
                Change::Write(write, original.expect("only a step with an original writes"), result)
            }
            Step::Delete => Change::Delete(observed.cloned().expect("only a step with a Secret deletes")),
        })
    }

    async fn delete(&self, observed: &Observed) -> Result<(), Fault> {
        let Controller { cache, cluster, options, queue, region, report, .. } = self.controller;
        let Key { namespace, name, .. } = self.key;
        if self.has_rule {
            self.source.check_visible(region).await?;
        }
        queue.count_write(self.key)?;

        // Record the deletion first, because the watch may report it before the answer arrives.
        if !options.service_accounts.is_empty() {
            cache.borrow_mut().with_facts(namespace, |_, facts| facts.deleted.insert(name.clone()));
        }
        if cluster.delete_secret(namespace, name, observed).await? {
            report.wrote(&self.key.subject(), "deleted");
        }
        self.remember(None);
        Ok(())
    }

    async fn write(
        &self,
        plan: &Plan<'_>,
        write: Write,
        original: &Original,
        observed: Option<Rc<Observed>>,
    ) -> Result<(), Fault> {
        let Controller { cluster, queue, report, .. } = self.controller;
        let Key { namespace, name, .. } = self.key;
        queue.count_write(self.key)?;

        let hide = |fault| without_password(fault, original);
        let version = observed.as_ref().map(|observed| observed.version.clone());
        let mut observed = match (write, observed) {
            (Write::Replace, Some(observed)) => {
                self.delete_for_replacement(plan, original, &observed).await?;
                None
            }
            (_, observed) => observed,
        };
        // Remove a former owner's labels first: after the apply, the Secret looks like our own.
        if let Some(patch) = observed.as_ref().and_then(|observed| plan.cleanup_patch(original, observed)) {
            observed = Some(Rc::new(
                self.controller.observed(cluster.patch_secret(namespace, name, patch).await.map_err(hide)?),
            ));
        }

        let object = plan.copy(original, observed.as_deref());
        let written =
            self.controller.observed(cluster.apply_secret(namespace, name, object).await.map_err(hide)?);
        if version.as_ref() != Some(&written.version) {
            report.wrote(&self.key.subject(), &original.origins.describe(write.verb()));
        }
        self.remember(Some(written));

        // An adopted copy may now pass to an earlier source, and a former copy is none any more.
        if write == Write::Adopt || self.takes_over {
            queue.enqueue(self.key.clone());
        }
        Ok(())
    }

    /// Deletes an immutable Secret, unless Kubernetes would refuse the new one.
    async fn delete_for_replacement(
        &self,
        plan: &Plan<'_>,
        original: &Original,
        observed: &Observed,
    ) -> Result<(), Fault> {
        let cluster = self.controller.cluster;
        let Key { namespace, name, .. } = self.key;
        let tried = cluster.try_create_secret(namespace, plan.copy(original, None)).await;
        match tried.map_err(|fault| without_password(fault, original)) {
            Ok(()) => cluster.delete_secret(namespace, name, observed).await.map(drop),
            Err(Fault::Answered { code, message }) => {
                Err(Fault::Answered { code, message: message + &plan.replacement_refused(name) })
            }
            Err(fault) => Err(fault),
        }
    }

    /// Caches a Secret from a response, unless the watch has reported a change since the job began.
    fn remember(&self, observed: Option<Observed>) {
        let Key { namespace, name, .. } = self.key;
        if self.is_latest() {
            self.controller.cache.borrow_mut().secrets.update(namespace, name, observed);
            self.controller.enqueue_accounts(namespace);
        }
    }

    fn remember_account(&self, account: Option<Account>) {
        let Key { namespace, name, .. } = self.key;
        if self.is_latest() {
            let mut cache = self.controller.cache.borrow_mut();
            cache.accounts.entry(name.clone()).or_default().set(namespace, name, account);
        }
    }

    /// Whether neither the object nor a secret of its name has changed since the job began.
    pub(super) fn is_latest(&self) -> bool {
        self.controller.queue.trigger(self.key) == Some(self.trigger)
    }

    /// Reads the object after a conflict. A watch may never deliver the change: the role may forbid
    /// watches, and those of Secrets cover only pull secrets.
    async fn read_again(&self) -> Result<(), Fault> {
        let cluster = self.controller.cluster;
        let Key { namespace, kind, name } = self.key;
        match kind {
            Kind::Secret => {
                self.remember(cluster.secret(namespace, name).await?.map(|it| self.controller.observed(it)))
            }
            Kind::Account => {
                self.remember_account(cluster.account(namespace, name).await?.map(Account::from))
            }
        }
        // A new trigger makes the next write wait for a view that is newer than this read.
        self.controller.queue.touch(self.key);
        Ok(())
    }

    async fn reconcile_account(&self, latest: &View) -> Result<Outcome, Fault> {
        let Controller { cache, cluster, queue, report, .. } = self.controller;
        let Key { namespace, name, .. } = self.key;
        let account = match cache.borrow().accounts.get(name) {
            Some(accounts) if accounts.is_listed(self.controller.scope_of(namespace)) => {
                accounts.get(namespace, name)
            }
            _ => return Ok(Outcome::Waiting),
        };
        let Some(account) = account.filter(|account| self.account_patch(latest, account).is_some()) else {
            return Ok(Outcome::Done);
        };

        let Some(view) = self.source.confirmed(self.trigger.at).await else { return Ok(Outcome::Waiting) };
        let Some(patch) = self.account_patch(&view, &account) else { return Ok(Outcome::Done) };
        queue.count_write(self.key)?;
        match cluster.patch_account(namespace, name, patch).await {
            Ok(written) => {
                report.wrote(&self.key.subject(), "updated");
                self.remember_account(Some(written.into()));
            }
            Err(fault) if fault.code() == Some(404) => self.remember_account(None),
            Err(fault) => return Err(fault),
        }
        Ok(Outcome::Done)
    }

    fn account_patch(&self, view: &View, account: &Account) -> Option<Value> {
        let namespace = &self.key.namespace;
        self.controller.cache.borrow_mut().with_facts(namespace, |cache, facts| {
            self.plan(view).account_patch(account, cache.secrets_in(namespace), facts, now_seconds())
        })
    }

    /// Forgets the deleted copies that no account names any more.
    fn forget_unnamed_copies(&self) {
        let namespace = &self.key.namespace;
        let scope = self.controller.scope_of(namespace);
        self.controller.cache.borrow_mut().with_facts(namespace, |cache, facts| {
            let may_name = |account: &str, copy: &String| {
                !cache.accounts.get(account).is_some_and(|accounts| accounts.is_listed(scope))
                    || cache.account(namespace, account).is_some_and(|it| it.pull_secrets.contains(copy))
            };
            let accounts = &self.controller.options.service_accounts;
            facts.deleted.retain(|copy| accounts.iter().any(|account| may_name(account.as_str(), copy)));
        });
    }
}

pub(super) fn now_seconds() -> i64 {
    pi_runtime::time::now_ms() / 1000
}

/// Hides an error that has the password: a webhook may quote the Secret, and users read Events.
fn without_password(fault: Fault, original: &Original) -> Fault {
    match fault {
        Fault::Answered { code, message } if original.is_revealed_by(&message) => {
            Fault::Answered { code, message: "(a message that contains the password)".to_owned() }
        }
        fault => fault,
    }
}
