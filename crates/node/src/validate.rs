//! Parses the fields of requests, and reports all invalid ones in one response.
//!
//! The rules and their messages are in `pi-types`. The state machine has the authoritative check.

use std::str::FromStr;

use pi_proto::secrets::v1::Consistency;
use pi_types::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use pi_types::{Invalid, Namespace, SecretName, Uid};

use crate::failure::Violation;
use crate::{Failure, Result};

/// Collects violations. For an invalid field, a method notes the violation and returns `None` or a
/// placeholder, which is never used because [`Fields::finish`] then fails.
#[derive(Default)]
pub(crate) struct Fields(pub Vec<Violation>);

impl Fields {
    /// Returns the parsed value, or notes the error as a violation.
    pub(crate) fn take<T>(&mut self, result: Result<T, Invalid>) -> Option<T> {
        result.map_err(|invalid| self.0.push(invalid.into())).ok()
    }

    pub(crate) fn refuse(&mut self, field: impl Into<String>, description: impl Into<String>) {
        self.0.push(Violation::new(field, description));
    }

    /// Fails with all violations, or builds the result from the parsed fields.
    pub(crate) fn finish<T>(self, build: impl FnOnce() -> Option<T>) -> Result<T> {
        if !self.0.is_empty() {
            return Err(Failure::Invalid(self.0));
        }
        build().ok_or_else(|| Failure::invalid("request", "a field is invalid"))
    }

    /// Parses a field, and reports errors under `field` instead of the type's default field name.
    pub(crate) fn named<T: FromStr<Err = Invalid>>(&mut self, field: &str, text: &str) -> Option<T> {
        text.parse().map_err(|invalid: Invalid| self.refuse(field, invalid.reason)).ok()
    }

    /// Parses a field whose type's errors name no field.
    pub(crate) fn parse<T: FromStr<Err: ToString>>(&mut self, field: &str, text: &str) -> Option<T> {
        text.parse().map_err(|error: T::Err| self.refuse(field, error.to_string())).ok()
    }

    /// Parses a field unless it is empty.
    pub(crate) fn optional<T: FromStr<Err = Invalid>>(&mut self, text: &str) -> Option<T> {
        if text.is_empty() { None } else { self.take(text.parse()) }
    }

    /// Parses a namespace and a name. An empty namespace means the default one.
    pub(crate) fn target<N: FromStr<Err = Invalid>>(
        &mut self,
        namespace: &str,
        name: &str,
    ) -> Option<Target<N>> {
        let namespace = self.optional(namespace).unwrap_or_default();
        Some(Target { namespace, name: self.take(name.parse())? })
    }

    pub(crate) fn expect_uid(&mut self, text: &str) -> Option<Uid> {
        if text.is_empty() { None } else { self.named("expect_uid", text) }
    }

    pub(crate) fn freshness(&mut self, value: i32) -> Option<Freshness> {
        match Consistency::try_from(value) {
            Ok(Consistency::Unspecified | Consistency::Linearizable) => Some(Freshness::Linearizable),
            Ok(Consistency::Stale) => Some(Freshness::Stale),
            Err(_) => {
                let rule = "must be CONSISTENCY_LINEARIZABLE (1) or CONSISTENCY_STALE (2)";
                self.refuse("consistency", format!("Unsupported value: {value}: {rule}"));
                None
            }
        }
    }

    /// Applies the default and the maximum. `if_negative` describes the violation.
    pub(crate) fn page_size(&mut self, size: i32, if_negative: impl ToString) -> Option<usize> {
        let size =
            usize::try_from(size).map_err(|_| self.refuse("page_size", if_negative.to_string())).ok()?;
        Some(if size == 0 { LIST_PAGE_DEFAULT } else { size.min(LIST_PAGE_MAX) })
    }
}

/// Runs `parse` with a new [`Fields`], and fails if it notes any violation.
pub(crate) fn validated<T>(parse: impl FnOnce(&mut Fields) -> Option<T>) -> Result<T> {
    let mut fields = Fields::default();
    let parsed = parse(&mut fields);
    fields.finish(|| parsed)
}

/// The secret or pod that a request names.
pub struct Target<N = SecretName> {
    pub(crate) namespace: Namespace,
    pub(crate) name: N,
}

impl<N: FromStr<Err = Invalid>> Target<N> {
    /// Parses the fields `namespace` and `name`.
    pub fn read(namespace: &str, name: &str) -> Result<Self> {
        validated(|fields| fields.target(namespace, name))
    }
}

/// How fresh a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Served by the leader after a majority has confirmed its leadership (ReadIndex).
    Linearizable,
    /// Served from the node's local state, which may lag.
    Stale,
}

impl Freshness {
    /// Parses the field `consistency`.
    pub fn read(value: i32) -> Result<Self> {
        validated(|fields| fields.freshness(value))
    }

    /// The value of the response's field `stale`.
    pub fn is_stale(self) -> bool {
        self == Self::Stale
    }
}
