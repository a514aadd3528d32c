//! Finds the rules that may have a typo, and decides which *former copies* they hold: those that
//! the sync wrote for a rule that it no longer has. Does no I/O.
//!
//! A doubt never holds the copy of a present rule. So the deletion of a source's last secret still
//! deletes that secret's copies.

use std::collections::BTreeSet;

use crate::rules::{Rule, Rules};

/// A rule that copies nothing.
#[derive(PartialEq, Eq)]
pub(crate) struct Doubt {
    pub rule: Rule,
    /// The rule applies to no Kubernetes namespace.
    is_unmatched: bool,
    /// None of the rule's sources has a secret.
    is_empty: bool,
}

impl Doubt {
    /// `namespaces` are those that get copies, and `has_secrets` asks about a namespace in Pi.
    pub(crate) fn all(
        rules: &Rules,
        namespaces: &BTreeSet<String>,
        has_secrets: impl Fn(&str) -> bool,
    ) -> Vec<Doubt> {
        let (mut matched, mut filled) = (BTreeSet::new(), BTreeSet::new());
        for namespace in namespaces {
            for rule in rules.applying_to(namespace) {
                matched.insert(rule);
                filled.extend(has_secrets(rule.source_for(namespace)).then_some(rule));
            }
        }

        let doubts = rules.all().iter().map(|rule| Doubt {
            rule: rule.clone(),
            is_unmatched: !matched.contains(rule),
            is_empty: !filled.contains(rule) && !rule.named_source().is_some_and(&has_secrets),
        });
        doubts.filter(|doubt| doubt.is_unmatched || doubt.is_empty).collect()
    }

    /// Whether the rule may have been meant to copy `source` into `namespace`.
    pub(crate) fn holds(&self, rules: &Rules, source: &str, namespace: &str) -> bool {
        match (self.is_unmatched, self.is_empty) {
            (false, _) => rules.applying_to(namespace).any(|rule| *rule == self.rule),
            // One typo in `prod` or `team-*` spoils both sides, and so does a lost colon.
            (true, true) if self.rule.keeps_name() => true,
            (true, _) => self.rule.named_source() == Some(source),
        }
    }

    /// What is wrong, as a clause that follows the rule.
    pub(crate) fn cause(&self) -> &'static str {
        if self.is_unmatched { "applies to no Kubernetes namespace" } else { "finds no secrets in Pi" }
    }

    /// The warning for the rule.
    pub(crate) fn warning(&self, region: &str) -> String {
        let check = if self.is_unmatched {
            "`kubectl get namespaces`, with the other rules, and with --namespace-selector (if set)"
                .to_owned()
        } else {
            format!("`pi secret list -A -r {region}`")
        };
        format!("this rule {}. If you did not expect that, compare it with {check}", self.cause())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_that_copies_nothing_holds_the_copies_that_it_may_have_meant() {
        let existing = ["team-a", "team-b", "web"];
        let has_secrets = |source: &str| ["shared", "team-a", "web", "future"].contains(&source);
        let copies = ["shared:team-a", "team-a:team-a", "shared:web", "web:web"];
        let all = copies.join(" ");
        let all = all.as_str();

        for (text, doubts, held) in [
            ("team-*,shared:team-*", 0, ""),
            ("shard:team-*", 1, "shared:team-a team-a:team-a"),
            ("shard:*,web", 1, "shared:team-a team-a:team-a"),
            ("shared:teams-*", 1, "shared:team-a shared:web"),
            ("*,shared:team-*", 1, "shared:team-a shared:web"),
            ("teams-*", 1, all),
            ("wbe,shared:team-*", 1, all),
            ("shared-team-*", 1, all),
            ("future,later:later-*", 2, ""),
        ] {
            let rules = Rules::new(text.split(',').map(|rule| rule.parse().unwrap()).collect());
            let selected = existing.into_iter().filter(|name| !rules.sources_of(name).is_empty());
            let found = Doubt::all(&rules, &selected.map(str::to_owned).collect(), has_secrets);
            let is_held = |copy: &&str| {
                let (source, namespace) = copy.split_once(':').unwrap();
                found.iter().any(|doubt| doubt.holds(&rules, source, namespace))
            };
            let actual = Vec::from_iter(copies.into_iter().filter(is_held)).join(" ");
            assert_eq!((found.len(), actual.as_str()), (doubts, held), "{text}");
        }
    }
}
