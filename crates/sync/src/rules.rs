//! The values of `--namespaces`: which Kubernetes namespace gets the secrets of which ones in Pi.
//!
//! A rule's *source* is in Pi, and its *target* in Kubernetes. `doubt` finds likely typos.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use pi_types::Namespace;

use crate::region::ALL_NAMESPACES;

/// `NAME` or `FROM:TO`. In `NAME` and `TO`, a `*` stands for any characters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// The namespace in Pi. If `None`, each matching Kubernetes namespace uses its own name in Pi.
    from: Option<Namespace>,
    to: String,
}

/// A text is not a [`Rule`].
#[derive(Debug, thiserror::Error)]
pub enum InvalidRule {
    /// A part is not the name of a namespace.
    #[error(transparent)]
    Name(#[from] pi_types::Invalid),
    /// `FROM` has a wildcard, and differs from `TO`.
    #[error(
        "the Pi namespace cannot contain the wildcard '*'. Use PI_NAMESPACE:KUBERNETES_PATTERN, such \
         as 'shared:team-*'. Or use a pattern alone, such as 'team-*', for namespaces with the same names"
    )]
    PatternInSource,
    /// No namespace can match the pattern.
    #[error("invalid namespace pattern: expected a namespace name with '*' as a wildcard, such as 'team-*'")]
    Pattern,
}

impl FromStr for Rule {
    type Err = InvalidRule;

    fn from_str(text: &str) -> Result<Rule, InvalidRule> {
        let (from, to) = text.split_once(':').unwrap_or((text, text));
        let from = match from.contains('*') {
            true if from == to => None,
            true => return Err(InvalidRule::PatternInSource),
            false => Some(from.parse()?),
        };

        let rule = Rule { from, to: to.to_owned() };
        match to.replace('*', "x").parse::<Namespace>() {
            Ok(_) => Ok(rule),
            Err(_) if rule.is_pattern() => Err(InvalidRule::Pattern),
            Err(invalid) => Err(invalid.into()),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.named_source() {
            Some(from) if !self.keeps_name() => write!(f, "{from}:{}", self.to),
            _ => f.write_str(&self.to),
        }
    }
}

impl Rule {
    /// `None` for a pattern alone, which has a source for each namespace that it matches.
    pub(crate) fn named_source(&self) -> Option<&str> {
        self.from.as_ref().map(Namespace::as_str)
    }

    /// The namespace in Pi that this rule copies into the Kubernetes namespace `namespace`.
    pub(crate) fn source_for<'a>(&'a self, namespace: &'a str) -> &'a str {
        self.named_source().unwrap_or(namespace)
    }

    /// Whether source and target have the same name, as with `prod` and `team-*`.
    pub(crate) fn keeps_name(&self) -> bool {
        self.named_source().is_none_or(|from| from == self.to)
    }

    fn is_pattern(&self) -> bool {
        self.to.contains('*')
    }

    fn matches(&self, namespace: &str) -> bool {
        let Some((start, rest)) = self.to.split_once('*') else { return self.to == namespace };
        let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
        let Some(between) = namespace.strip_circumfix(start, end) else {
            return false;
        };
        middle.split('*').try_fold(between, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    }
}

/// All rules. Those with the same target add up. Among different targets, a name wins over a
/// pattern, and an earlier pattern over a later one.
#[derive(Debug, Clone)]
pub struct Rules(Vec<Rule>);

impl Rules {
    /// Takes the rules in the user's order.
    #[must_use]
    pub fn new(mut rules: Vec<Rule>) -> Rules {
        rules.sort_by_key(Rule::is_pattern);
        Rules(rules)
    }

    pub(crate) fn all(&self) -> &[Rule] {
        &self.0
    }

    /// The rules that apply to a Kubernetes namespace, in their order.
    pub(crate) fn applying_to(&self, namespace: &str) -> impl Iterator<Item = &Rule> {
        let target = self.0.iter().find(|rule| rule.matches(namespace)).map(|rule| &rule.to);
        self.0.iter().filter(move |rule| Some(&rule.to) == target)
    }

    /// The namespaces in Pi whose secrets a Kubernetes namespace gets. If several have a secret of
    /// one name, the earlier one wins.
    pub(crate) fn sources_of<'a>(&'a self, namespace: &'a str) -> Vec<&'a str> {
        let mut seen = BTreeSet::new();
        let sources = self.applying_to(namespace).map(|rule| rule.source_for(namespace));
        sources.filter(|source| seen.insert(*source)).collect()
    }

    /// The namespaces to read in Pi. One may be [`ALL_NAMESPACES`].
    pub(crate) fn sources(&self) -> BTreeSet<&str> {
        self.0.iter().map(|rule| rule.named_source().unwrap_or(ALL_NAMESPACES)).collect()
    }

    /// The Kubernetes namespaces that are given by name.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|rule| !rule.is_pattern()).map(|rule| rule.to.as_str())
    }

    pub(crate) fn has_pattern(&self) -> bool {
        self.0.iter().any(Rule::is_pattern)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(text: &str) -> Rules {
        Rules::new(text.split(',').map(|rule| rule.parse().unwrap()).collect())
    }

    #[test]
    fn a_name_wins_over_a_pattern_and_an_earlier_pattern_over_a_later_one() {
        let rules = rules("teams:team-*,shared:*,team-a,other:team-b");
        for (namespace, source) in
            [("team-a", "team-a"), ("team-b", "other"), ("team-c", "teams"), ("prod", "shared")]
        {
            assert_eq!(rules.sources_of(namespace), [source]);
        }
    }

    #[test]
    fn a_pattern_alone_maps_each_namespace_to_the_one_of_its_name() {
        let rules = rules("team-*,shared:team-b,*-prod:*-prod");
        for (namespace, source) in
            [("team-a", Some("team-a")), ("team-b", Some("shared")), ("a-prod", Some("a-prod")), ("a", None)]
        {
            assert_eq!(rules.sources_of(namespace), source.as_slice());
        }
        assert_eq!(rules.sources(), [ALL_NAMESPACES, "shared"].into());
    }

    #[test]
    fn only_rules_with_the_same_target_add_up() {
        let rules = rules("team-*,*,web,shared:*,shared:team-*,base:web,team-b,base:web");
        for (namespace, sources) in [
            ("web", &["web", "base"][..]),
            ("team-a", &["team-a", "shared"]),
            ("team-b", &["team-b"]),
            ("prod", &["prod", "shared"]),
            ("shared", &["shared"]),
        ] {
            assert_eq!(rules.sources_of(namespace), sources);
        }
    }

    #[test]
    fn a_star_stands_for_any_characters() {
        for (pattern, namespace, expected) in [
            ("team-*", "team-a", true),
            ("team-*", "my-team-a", false),
            ("*-prod", "web-prod", true),
            ("*-prod", "web-prod-2", false),
            ("a*a", "a", false),
            ("a*a", "aa", true),
            ("a*b*c*d", "a-b-c-d", true),
            ("a*b*c*d", "a-c-b-d", false),
            ("**", "x", true),
            ("team", "team-a", false),
        ] {
            let rule: Rule = format!("from:{pattern}").parse().unwrap();
            assert_eq!(rule.matches(namespace), expected, "{pattern} and {namespace}");
        }
    }

    #[test]
    fn invalid_rules_are_refused() {
        for wrong in ["", "a:", ":a", "a:b:c", "A", "A*", "*:a*", "a-*:b", "a:B*", "a:b?", "a:b.*"] {
            assert!(wrong.parse::<Rule>().is_err(), "{wrong}");
        }
    }
}
