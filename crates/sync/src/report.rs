//! The sync's output, and its list of current problems.
//!
//! A problem that many objects share is logged once, and as resolved when the last one recovers.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::Frontend;
use crate::fault::Fault;
use crate::metrics::Metrics;

/// An object or a watch that can have a problem.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    /// Empty for a watch of the whole cluster.
    pub namespace: String,
    /// Such as `secret/regcred`.
    pub what: String,
}

pub(crate) struct Report<'a> {
    pub frontend: &'a dyn Frontend,
    pub metrics: &'a Metrics,
    /// The topic of each subject's problem: its text without the details that vary, so that equal
    /// problems are logged once.
    problems: RefCell<BTreeMap<Subject, String>>,
    /// How many subjects have each topic.
    topics: RefCell<BTreeMap<String, usize>>,
    /// The text of each problem that is a warning.
    warnings: RefCell<BTreeMap<Subject, String>>,
    /// The warnings that were only logged, and do not count as problems.
    advice: RefCell<BTreeMap<Subject, String>>,
}

impl<'a> Report<'a> {
    pub(crate) fn new(frontend: &'a dyn Frontend, metrics: &'a Metrics) -> Self {
        Self {
            frontend,
            metrics,
            problems: RefCell::default(),
            topics: RefCell::default(),
            warnings: RefCell::default(),
            advice: RefCell::default(),
        }
    }

    /// Reports a write, such as "created".
    pub(crate) fn wrote(&self, subject: &Subject, verb: &str) {
        self.metrics.writes.inc();
        self.frontend.change(&format!("{}: {} {verb}", subject.namespace, subject.what));
    }

    pub(crate) fn note(&self, place: &str, text: &str) {
        self.frontend.note(&format!("note: {place}: {text}"));
    }

    pub(crate) fn failed(&self, subject: &Subject, fault: &Fault) {
        self.metrics.errors.inc();
        if self.record(subject, fault.topic()) {
            self.frontend.note(&format!("error: {}: {}: {fault}; retrying", subject.place(), subject.what));
        }
    }

    /// Reports that an object stays as it is until a person acts. Logs each new reason.
    pub(crate) fn warn(&self, subject: &Subject, text: &str) {
        let topic = format!("conflict with {} in {}", subject.what, subject.place());
        let is_new = self.warnings.borrow().get(subject).is_none_or(|logged| logged != text);
        self.record(subject, topic);
        self.warnings.borrow_mut().insert(subject.clone(), text.to_owned());
        if is_new {
            self.frontend.note(&format!("Warning: {}: {}: {text}", subject.place(), subject.what));
        }
    }

    /// Logs a warning once, without counting it as a problem. `None` ends the subject's warning.
    pub(crate) fn advise(&self, subject: &Subject, text: Option<String>) {
        let logged = self.advice.borrow_mut().remove(subject);
        let Some(text) = text else { return };

        if logged.as_ref() != Some(&text) {
            self.frontend.note(&format!("Warning: {}: {}: {text}", subject.place(), subject.what));
        }
        self.advice.borrow_mut().insert(subject.clone(), text);
    }

    pub(crate) fn recovered(&self, subject: &Subject) {
        if let Some(topic) = self.remove(subject) {
            self.note(subject.place(), &format!("resolved: {topic}"));
        }
    }

    /// Drops the problems of a namespace that the sync no longer follows.
    pub(crate) fn forget(&self, namespace: &str) {
        let subjects: Vec<Subject> =
            self.problems.borrow().keys().filter(|subject| subject.namespace == namespace).cloned().collect();
        for subject in &subjects {
            self.remove(subject);
        }
        self.advice.borrow_mut().retain(|subject, _| subject.namespace != namespace);
    }

    /// Sets a subject's problem. Returns whether the topic is new.
    fn record(&self, subject: &Subject, topic: String) -> bool {
        let is_new = !self.topics.borrow().contains_key(&topic);
        self.remove(subject);

        *self.topics.borrow_mut().entry(topic.clone()).or_default() += 1;
        self.problems.borrow_mut().insert(subject.clone(), topic);
        self.metrics.out_of_date.inc();
        is_new
    }

    /// Removes a subject's problem. Returns its topic if no other subject has it.
    fn remove(&self, subject: &Subject) -> Option<String> {
        let topic = self.problems.borrow_mut().remove(subject)?;
        self.warnings.borrow_mut().remove(subject);
        self.metrics.out_of_date.dec();

        let mut topics = self.topics.borrow_mut();
        let count = topics.get_mut(&topic)?;
        *count -= 1;
        (*count == 0).then(|| topics.remove(&topic).map(|_| topic))?
    }
}

impl Subject {
    /// The namespace, as log lines name it.
    pub(crate) fn place(&self) -> &str {
        if self.namespace.is_empty() { "all namespaces" } else { &self.namespace }
    }
}
