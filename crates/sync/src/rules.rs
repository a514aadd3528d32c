//! The values of `--namespaces`: which Kubernetes namespace gets the secrets of which one in Pi.

use std::collections::BTreeSet;
use std::str::FromStr;

use pi_types::Namespace;

use crate::Error;
use crate::region::ALL_NAMESPACES;

/// `NAME` or `FROM:TO`. In `NAME` and `TO`, a `*` stands for any characters.
#[derive(Debug, Clone, PartialEq, Eq)]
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

impl Rule {
    /// The name or pattern of the namespaces in Pi that this rule reads.
    fn source(&self) -> &str {
        self.from.as_ref().map_or(&self.to, Namespace::as_str)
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

/// All rules. A name wins over a pattern, and an earlier pattern over a later one.
#[derive(Debug, Clone)]
pub struct Rules(Vec<Rule>);

impl Rules {
    /// Refuses a Kubernetes namespace or a pattern that is given twice.
    pub fn new(mut rules: Vec<Rule>) -> Result<Rules, Error> {
        for (at, rule) in rules.iter().enumerate() {
            if let Some(other) = rules[..at].iter().find(|other| other.to == rule.to) {
                return Err(Error::Usage(format!(
                    "--namespaces: the Kubernetes namespace {} is listed twice, for the Pi namespaces {} and \
                     {}. List it only once",
                    rule.to,
                    other.source(),
                    rule.source()
                )));
            }
        }
        rules.sort_by_key(Rule::is_pattern);
        Ok(Rules(rules))
    }

    /// The namespace in Pi whose secrets a Kubernetes namespace gets.
    pub(crate) fn source_of<'a>(&'a self, namespace: &'a str) -> Option<&'a str> {
        let rule = self.0.iter().find(|rule| rule.matches(namespace))?;
        Some(rule.from.as_ref().map_or(namespace, Namespace::as_str))
    }

    /// The namespaces to read in Pi. One may be [`ALL_NAMESPACES`].
    pub(crate) fn sources(&self) -> BTreeSet<&str> {
        self.0.iter().map(|rule| rule.from.as_ref().map_or(ALL_NAMESPACES, Namespace::as_str)).collect()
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

    fn rules(text: &str) -> Result<Rules, Error> {
        Rules::new(text.split(',').map(|rule| rule.parse().unwrap()).collect())
    }

    #[test]
    fn a_name_wins_over_a_pattern_and_an_earlier_pattern_over_a_later_one() {
        let rules = rules("teams:team-*,shared:*,team-a,other:team-b").unwrap();
        for (namespace, source) in
            [("team-a", "team-a"), ("team-b", "other"), ("team-c", "teams"), ("prod", "shared")]
        {
            assert_eq!(rules.source_of(namespace), Some(source));
        }
    }

    #[test]
    fn a_pattern_alone_maps_each_namespace_to_the_one_of_its_name() {
        let rules = rules("team-*,shared:team-b,*-prod:*-prod").unwrap();
        for (namespace, source) in
            [("team-a", Some("team-a")), ("team-b", Some("shared")), ("a-prod", Some("a-prod")), ("a", None)]
        {
            assert_eq!(rules.source_of(namespace), source);
        }
        assert_eq!(rules.sources(), [ALL_NAMESPACES, "shared"].into());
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
    fn invalid_and_repeated_rules_are_refused() {
        for wrong in ["", "a:", ":a", "a:b:c", "A", "A*", "*:a*", "a-*:b", "a:B*", "a:b?", "a:b.*"] {
            assert!(wrong.parse::<Rule>().is_err(), "{wrong}");
        }
        assert!(rules("a:c,b:c").is_err());
        assert!(rules("a:*,b:*").is_err());
        assert!(rules("*,b:*").is_err());
    }
}
