//! Works on one queued object: chooses its sources, runs a job of `reconcile` for them, and reports
//! the outcome.
//!
//! A copy has one source at a time, its *holder*. The *winner* is the first source in the order of
//! the rules that has a secret of that name. If they differ, the holder must release the copy, and
//! the winner then overwrites it in place. While a source cannot be read, no later one wins.

use std::time::Duration;

use tokio::time::Instant;

use super::Controller;
use super::former::Fate;
use super::queue::{Key, Kind, Trigger};
use super::reconcile::{Job, Outcome, now_seconds};
use crate::fault::Fault;
use crate::plan::Observed;
use crate::region::{PiNamespace, Reach};

/// The interval for polling a Secret of another type that has the name which a copy needs.
const POLL_IN_THE_WAY_EVERY: Duration = Duration::from_secs(10);

impl<'a> Controller<'a> {
    pub(super) async fn work_on(&'a self, key: &Key) {
        self.cluster.pause.over().await;
        let Some(trigger) = self.queue.trigger(key) else { return };
        let outcome = match key.kind {
            Kind::Secret => self.work_on_secret(key, trigger).await,
            Kind::Account => self.work_on_account(key, trigger).await,
        };
        // The work was dropped meanwhile, because its namespace was deleted or deselected.
        if self.queue.trigger(key).is_none() {
            return;
        }

        match outcome {
            Ok(Outcome::Waiting) => return,
            Ok(Outcome::Done) => {
                self.report.recovered(&key.subject());
                self.events.clear(key);
                self.queue.done(key, trigger);
                self.poll_at_expiry(key);
            }
            Ok(Outcome::InTheWay(text)) => {
                self.leave(key, trigger, text);
                self.poll_if_unwatched(key);
            }
            Ok(Outcome::Delayed(text, until)) => {
                self.leave(key, trigger, text);
                self.queue.poll_at(key, until);
            }
            Err(fault) => {
                if fault.is_reported_after(self.queue.failures(key)) {
                    self.report.failed(&key.subject(), &fault);
                    self.events.set(key, fault.to_string());
                }
                self.queue.retry(key, |delays| self.cluster.throttle.retry_at(&fault, delays));
            }
        }
        self.announce_if_in_sync(&key.namespace);
    }

    /// Ends the work on an object that stays out of date, for the reason in `text`.
    fn leave(&self, key: &Key, trigger: Trigger, text: String) {
        self.report.warn(&key.subject(), &text);
        self.events.set(key, text);
        self.queue.done(key, trigger);
    }

    async fn work_on_secret(&'a self, key: &Key, trigger: Trigger) -> Result<Outcome, Fault> {
        let jobs = self.jobs(key, trigger);
        let secret = self.cache.borrow().secrets.get(&key.namespace, &key.name);
        let former_source = self.former_source(key);
        let former = former_source.as_ref().and_then(|source| self.former_job(key, trigger, source));
        let holder = jobs.iter().find(|job| secret.as_ref().is_some_and(|it| job.holds(it)));

        // Borrowing a login needs no identity, which only the first region could report.
        if let Some(holder) = holder.filter(|job| matches!(job.reach(), Reach::Down)) {
            return holder.run().await;
        }
        if !self.has_asked_identity.get() || jobs.iter().any(|job| matches!(job.reach(), Reach::Unread)) {
            return Ok(Outcome::Waiting);
        }

        if let Some((holder, copy)) = holder.or(former.as_ref()).zip(secret) {
            return self.work_on_copy(&copy, holder, &jobs).await;
        }
        if self.sources_of(&key.namespace).is_empty() {
            self.warn_of_copy_without_rule(key);
        }

        if winner(&jobs).is_none()
            && let Some(text) = self.why_held_without_identity(key)
        {
            return Ok(Outcome::InTheWay(text));
        }

        // Without a winner, a job may still warn of a personal login or of another sync's copy.
        let lists = |job: &&Job<'_>| job.source.latest().is_some_and(|it| it.secrets.contains_key(&key.name));
        match winner(&jobs).or_else(|| jobs.iter().find(lists)).or(jobs.first()) {
            Some(job) => job.run().await,
            None => Ok(Outcome::Done),
        }
    }

    /// Lets `holder` update or delete its copy, unless another of `jobs` takes the copy over.
    async fn work_on_copy(
        &self,
        copy: &Observed,
        holder: &Job<'_>,
        jobs: &[Job<'_>],
    ) -> Result<Outcome, Fault> {
        let is_other = |job: &&Job<'_>| job.source.namespace != holder.source.namespace;
        let winner = winner(jobs);
        if winner.is_some_and(|job| !is_other(&job)) {
            return holder.run().await;
        }

        let fate =
            if holder.has_rule { Fate::Due } else { self.fate(holder.key, holder.source.namespace).await };
        let delayed = match fate {
            Fate::Unknown => return Ok(Outcome::Waiting),
            Fate::Held(text) => return Ok(Outcome::InTheWay(text)),
            // The new pod of a rollout has moved the copy, and this one must not move it back.
            Fate::Delayed(text, until) if copy.has_moved => return Ok(Outcome::Delayed(text, until)),
            Fate::Delayed(text, until) => Some(Outcome::Delayed(text, until)),
            Fate::Due => None,
        };

        // If a fresh read changes the winner, the copy is queued again, and `is_latest` is false.
        for job in jobs.iter().filter(is_other) {
            job.source.confirmed(job.trigger.at).await;
        }
        if let Some(winner) = winner.filter(|job| job.source.latest().is_some())
            && holder.releases(copy).await?
        {
            let job = Job { takes_over: true, ..winner.clone() };
            return if job.is_latest() { job.run().await } else { Ok(Outcome::Waiting) };
        }
        match delayed {
            Some(outcome) => Ok(outcome),
            None => holder.run().await,
        }
    }

    /// Each source has its own names in the account, so one that cannot be read delays no other.
    async fn work_on_account(&'a self, key: &Key, trigger: Trigger) -> Result<Outcome, Fault> {
        if !self.has_asked_identity.get() {
            return Ok(Outcome::Waiting);
        }

        let sources = self.former_sources_of_account(key);
        let mut jobs = Vec::from_iter(sources.iter().filter_map(|it| self.former_job(key, trigger, it)));
        jobs.extend(self.jobs(key, trigger));

        let mut outcome = Outcome::Done;
        for job in jobs {
            if matches!(job.run().await?, Outcome::Waiting) {
                outcome = Outcome::Waiting;
            }
        }
        Ok(outcome)
    }

    /// A job for each rule's source. There is none if the sync has nothing to do in the namespace.
    fn jobs<'j>(&'j self, key: &'j Key, trigger: Trigger) -> Vec<Job<'j>> {
        let cache = self.cache.borrow();
        let is_selected = cache.selected.contains(&key.namespace);
        let is_deselected = self.selector.is_some() && cache.is_selection_current;
        if !is_selected && !is_deselected {
            return Vec::new();
        }

        let job = |source| Job { is_selected, ..self.job(key, trigger, source) };
        self.sources_of(&key.namespace).into_iter().map(job).collect()
    }

    /// The job for a source that no rule copies into the object's namespace.
    fn former_job<'j>(&'j self, key: &'j Key, trigger: Trigger, source: &'j str) -> Option<Job<'j>> {
        let source = self.region.former_source(source)?;
        let identity = self.former_identity(key);
        Some(Job { is_selected: false, has_rule: false, identity, ..self.job(key, trigger, source) })
    }

    fn job<'j>(&'j self, key: &'j Key, trigger: Trigger, source: PiNamespace<'j>) -> Job<'j> {
        let identity = self.identity.borrow().clone();
        Job {
            controller: self,
            key,
            trigger,
            source,
            identity,
            is_selected: true,
            has_rule: true,
            takes_over: false,
        }
    }

    /// Polls a Secret that is not a pull secret, because no watch would report its deletion.
    fn poll_if_unwatched(&self, key: &Key) {
        if self
            .cache
            .borrow()
            .secrets
            .get(&key.namespace, &key.name)
            .is_some_and(|observed| !observed.is_pull_secret)
        {
            self.queue.poll_at(key, Instant::now() + POLL_IN_THE_WAY_EVERY);
        }
    }

    /// Polls an account when the name of a deleted secret expires, which no watch would report.
    fn poll_at_expiry(&self, key: &Key) {
        let account =
            self.cache.borrow().account(&key.namespace, &key.name).filter(|_| key.kind == Kind::Account);
        if let Some(wait) = account.and_then(|it| it.next_expiry(&self.region.owner, now_seconds())) {
            self.queue.poll_at(key, Instant::now() + wait);
        }
    }

    /// Reports the first time that a namespace needs no further write.
    pub(super) fn announce_if_in_sync(&self, namespace: &str) {
        let mut cache = self.cache.borrow_mut();
        let is_read = cache.selected.contains(namespace) && cache.secrets.is_listed(self.scope_of(namespace));
        if !is_read || cache.announced.contains(namespace) || !self.queue.is_idle(namespace) {
            return;
        }
        let views = self.sources_of(namespace).into_iter().map(|source| Some((source, source.latest()?)));
        let Some(views) = views.collect::<Option<Vec<_>>>() else { return };

        // If the configuration syncs all namespaces, most have no secrets in Pi. Skip those.
        let filled = views.iter().find(|(_, view)| !view.secrets.is_empty());
        let named = views.iter().find(|(source, _)| !source.is_one_of_all());
        let Some((source, view)) = filled.or(named) else { return };

        let plans = Vec::from_iter(views.iter().map(|(source, view)| self.plan(namespace, *source, view)));
        let is_live = |observed: &&Observed| plans.iter().any(|plan| plan.is_live_copy(observed));
        let copies = cache.secrets_in(namespace).filter(is_live).count();
        self.report.frontend.note(&self.plan(namespace, *source, view).summary(copies));
        cache.announced.insert(namespace.to_owned());
    }
}

impl Job<'_> {
    /// Whether a Secret is a copy from this job's source.
    fn holds(&self, secret: &Observed) -> bool {
        self.plan(&self.source.latest().unwrap_or_default()).is_copy(secret)
    }
}

/// The first job whose source has a secret for the copy, or cannot be read.
fn winner<'j, 'a>(jobs: &'j [Job<'a>]) -> Option<&'j Job<'a>> {
    jobs.iter().find(|job| job.source.latest().is_none_or(|view| job.plan(&view).wants(&job.key.name)))
}
