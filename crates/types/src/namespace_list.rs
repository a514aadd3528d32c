//! The ordered list of namespaces that a pull searches, such as `web,shared`. The list permits
//! nothing: a caller's permission is the set in [`crate::credential`].

use std::fmt;
use std::str::FromStr;

use crate::limits::IMAGE_NAMESPACES_MAX;
use crate::{Invalid, Namespace};

/// Distinct namespaces, at least one, in the order in which they are searched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceList(Vec<Namespace>);

impl NamespaceList {
    /// The namespace for everything but a search.
    pub fn first(&self) -> &Namespace {
        &self.0[0]
    }

    /// The namespaces, in order.
    pub fn as_slice(&self) -> &[Namespace] {
        &self.0
    }

    /// Whether the list has more than one namespace.
    pub fn has_several(&self) -> bool {
        self.0.len() > 1
    }
}

impl Default for NamespaceList {
    fn default() -> Self {
        Namespace::default().into()
    }
}

impl From<Namespace> for NamespaceList {
    fn from(only: Namespace) -> Self {
        Self(vec![only])
    }
}

/// Ignores spaces beside the commas, and repeated names. Refuses an empty name, because
/// `$TEAM,shared` with an unset variable would send the team's changes to `shared`.
impl FromStr for NamespaceList {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        if !text.contains(',') {
            return text.parse::<Namespace>().map(Self::from);
        }

        let refused = |reason: String| Err(Invalid::new("namespace", reason));
        let count = text.split(',').count();
        if count > IMAGE_NAMESPACES_MAX {
            return refused(format!("Too many: must have at most {IMAGE_NAMESPACES_MAX} names, has {count}"));
        }

        let mut namespaces = Vec::new();
        for name in text.split(',').map(str::trim) {
            if name.is_empty() {
                return refused("Invalid value: must have a name before and after each comma".to_owned());
            }
            let namespace = name.parse()?;
            if !namespaces.contains(&namespace) {
                namespaces.push(namespace);
            }
        }
        Ok(Self(namespaces))
    }
}

/// Separated by commas.
impl fmt::Display for NamespaceList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(Namespace::as_str)).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_namespaces_keeps_its_order_and_refuses_mistakes() {
        let parsed = |text: &str| text.parse::<NamespaceList>().map(|list| list.to_string());
        assert_eq!(parsed("web, shared ,web,a").unwrap(), "web,shared,a");

        let longest = Vec::from_iter((0..IMAGE_NAMESPACES_MAX).map(|number| number.to_string())).join(",");
        assert_eq!(parsed(&longest).unwrap(), longest);
        for (text, reason) in [
            (",shared", "a name before and after each comma"),
            ("web, ", "a name before and after each comma"),
            ("web shared", "\"web shared\""),
            ("web,team-*", "\"team-*\""),
            (&format!("{longest},more"), "at most 16 names, has 17"),
        ] {
            let invalid = parsed(text).unwrap_err();
            assert!(invalid.reason.contains(reason), "{text}: {invalid}");
        }
    }
}
