//! What the checks of `pi cluster deploy`, `restart` and `restore` have found.
//!
//! A check adds a [`Finding`] for each mistake, and continues. It returns an error only if it could
//! not look, or if it has found the wrong cluster, about which further findings would mislead.
//!
//! **Invariant:** no check reads an [`Override`]. Only [`Findings`] does, and it names each check
//! that an option overrides. No option overrides an error, except that of reading the backups'
//! CronJob, which an operator may lack the permission for.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::context::Context;
use crate::failure::{Failure, Result};

/// An option with which the operator accepts some refusals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Override {
    Force,
    TakeOver,
    StepBack,
}

impl Override {
    const fn option(self) -> &'static str {
        match self {
            Self::Force => "--force",
            Self::TakeOver => "--take-over",
            Self::StepBack => "--step-back",
        }
    }
}

/// What a finding means for the command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Warn,
    Refuse,
    /// Refuses, unless the command line has this option. The text is the name of the check.
    RefuseUnless(Override, &'static str),
    /// One step will fail and report this itself, while the others must still renew and repair what
    /// they can. So it is printed only if the command takes no step.
    FailsLater,
    /// A check could not look.
    Unknown,
}

/// One result of a check.
pub(crate) struct Finding {
    pub level: Level,
    /// The cause, the advice and the guide.
    pub failure: Failure,
    /// Whether a refusal would hold up a repair or a renewal of certificates. It then only warns.
    pub blocks_repair: bool,
}

impl Finding {
    /// Whether it is an error for a command with these `overrides`.
    fn is_error(&self, overrides: &[Override]) -> bool {
        match self.level {
            Level::Warn => false,
            Level::RefuseUnless(option, _) if overrides.contains(&option) => false,
            _ => !self.blocks_repair,
        }
    }
}

/// The findings of the checks before one step. Concurrent checks share it.
#[derive(Default)]
#[must_use = "findings have no effect until they are settled"]
pub(crate) struct Findings(RefCell<Vec<Finding>>);

impl Findings {
    pub(crate) fn push(&self, finding: Finding) {
        self.0.borrow_mut().push(finding);
    }

    pub(crate) fn add(&self, level: Level, failure: Failure) {
        self.push(Finding { level, failure, blocks_repair: false });
    }

    pub(crate) fn warn(&self, text: impl Into<String>) {
        self.add(Level::Warn, Failure::local(text));
    }

    pub(crate) fn refuse(&self, failure: Failure) {
        self.add(Level::Refuse, failure);
    }

    /// Adds a refusal of the named `check`, which `option` overrides.
    pub(crate) fn refuse_unless(&self, option: Override, check: &'static str, failure: Failure) {
        self.add(Level::RefuseUnless(option, check), failure);
    }

    /// Keeps the error of a check that could not look, so that the other checks can still run.
    pub(crate) fn keep_error<T>(&self, checked: Result<T>) -> Option<T> {
        checked.map_err(|failure| self.add(Level::Unknown, failure)).ok()
    }

    /// Whether [`Self::settle`] would find an error, for a step that waits until it finds none.
    pub(crate) fn has_error(&self, overrides: &[Override]) -> bool {
        self.0.borrow().iter().any(|finding| finding.is_error(overrides))
    }

    /// Whether it has errors, but a real run would still take its steps.
    pub(crate) fn only_fails_later(&self, overrides: &[Override]) -> bool {
        let findings = self.0.borrow();
        let mut errors = findings.iter().filter(|finding| finding.is_error(overrides)).peekable();
        errors.peek().is_some() && errors.all(|finding| finding.level == Level::FailsLater)
    }

    /// Prints all findings, and returns the result of the checks if the command may continue.
    /// `overrides` are the options of its command line.
    pub(crate) fn settle<T>(self, checked: Result<T>, overrides: &[Override], cx: &Context) -> Result<T> {
        let only_fails_later = self.only_fails_later(overrides);
        let mut findings = self.0.into_inner();
        // Several regions can find the same mistake, and it can be worse in one of them.
        let mut causes = BTreeSet::new();
        findings.retain(|it| causes.insert((it.level, it.blocks_repair, it.failure.cause.to_string())));

        let mut errors = Vec::new();
        for finding in findings {
            let cause = &finding.failure.cause;
            match finding.level {
                level if finding.is_error(overrides) => errors.push((level, finding.failure)),
                Level::RefuseUnless(given, check) if !finding.blocks_repair => {
                    cx.warn_once(&format!("{} overrides the check \"{check}\": {cause}", given.option()));
                }
                _ => cx.warn_once(&cause.to_string()),
            }
        }

        if errors.is_empty() || (only_fails_later && checked.is_ok() && !cx.dry_run.is_set()) {
            return checked;
        }
        errors.extend(checked.err().map(|failure| (Level::Unknown, failure)));

        match <[_; 1]>::try_from(errors) {
            Ok([(Level::Unknown | Level::FailsLater, only)]) => Err(only),
            Ok([(_, refusal)]) => Err(refusal.no_effect()),
            Err(errors) => {
                errors.iter().for_each(|(_, failure)| cx.error(None, failure));
                Err(Failure::local(format!("the checks have found the {} problems above", errors.len()))
                    .no_effect())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a command with `--force` continues after one finding.
    fn passes(level: Level, blocks_repair: bool) -> bool {
        let found = Findings::default();
        found.push(Finding { level, failure: Failure::local("a cause"), blocks_repair });
        found.settle(Ok(()), &[Override::Force], &Context::default()).is_ok()
    }

    #[test]
    fn an_option_overrides_only_the_refusals_that_name_it() {
        assert!(passes(Level::RefuseUnless(Override::Force, "a check"), false));
        assert!(!passes(Level::RefuseUnless(Override::TakeOver, "a check"), false));
        assert!(!passes(Level::Refuse, false));
        assert!(!passes(Level::Unknown, false));
    }

    #[test]
    fn an_overridden_refusal_hides_no_other_with_the_same_cause() {
        let found = Findings::default();
        found.refuse_unless(Override::Force, "a check", Failure::local("a cause"));
        found.refuse(Failure::local("a cause"));
        assert!(found.settle(Ok(()), &[Override::Force], &Context::default()).is_err());
    }

    #[test]
    fn neither_a_repair_nor_the_other_steps_are_held_up() {
        assert!(passes(Level::Refuse, true));
        assert!(passes(Level::FailsLater, false));
    }
}
