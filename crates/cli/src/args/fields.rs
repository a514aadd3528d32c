//! `--field-selector`, which `pi` applies to the objects that a region has listed.

use std::str::FromStr;

use serde_json::Value;

use crate::failure::{Failure, Result};

/// Requirements that must all hold. The default selects everything.
#[derive(Debug, Default, Clone)]
pub(crate) struct FieldSelector(Vec<Requirement>);

#[derive(Debug, Clone)]
struct Requirement {
    /// A path such as `metadata.name`.
    field: String,
    value: String,
    is_negated: bool,
}

impl FromStr for FieldSelector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let requirement = |term: &str| {
            let split = |operator| Some((operator, term.split_once(operator)?));
            let (operator, (field, value)) = ["!=", "==", "="].into_iter().find_map(split)?;
            let [field, value] = [field, value].map(|text| text.trim().to_owned());
            (!value.contains('=')).then_some(Requirement { field, value, is_negated: operator == "!=" })
        };

        let all: Option<_> = text.split(',').filter(|term| !term.is_empty()).map(requirement).collect();
        all.map(Self).ok_or("expected FIELD=VALUE or FIELD!=VALUE, separated by commas")
    }
}

impl FieldSelector {
    /// Refuses a field that is not `known`, in the words of Kubernetes.
    pub(crate) fn check(&self, known: &[&str]) -> Result {
        match self.0.iter().find(|it| !known.contains(&it.field.as_str())) {
            Some(Requirement { field, .. }) => Err(Failure::usage(format!(
                "field label not supported: {field:?}. For this type, --field-selector takes {}",
                known.join(", ")
            ))),
            None => Ok(()),
        }
    }

    pub(crate) fn names(&self, field: &str) -> bool {
        self.0.iter().any(|it| it.field == field)
    }

    /// Only the requirements for the field `from`, applied to the field `to`.
    pub(crate) fn transferred(&self, from: &str, to: &str) -> Self {
        let chosen = self.0.iter().filter(|it| it.field == from);
        Self(chosen.map(|it| Requirement { field: to.to_owned(), ..it.clone() }).collect())
    }

    /// An absent field counts as empty, so `spec.nodeName=` selects the pods without a machine.
    pub(crate) fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|Requirement { field, value, is_negated }| {
            let found = field.split('.').fold(object, |parent, key| &parent[key]);
            (found.as_str().unwrap_or_default() == value) != *is_negated
        })
    }
}
