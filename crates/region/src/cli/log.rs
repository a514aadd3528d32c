//! Applies log filters that name `pi_region` to the node, whose targets start with `pi_node`.

use pi_runtime::telemetry::Log;

/// Compatibility with 0.4.0: its log targets, which filters may still name, and the current target
/// for each. The first match counts.
const ALIASES: [(&str, &str); 4] = [
    ("pi_region::machines::pods", "pi_node::pods::service"),
    ("pi_region::machines", "pi_node::pods"),
    ("pi_region::tenants", "pi_node::secrets"),
    ("pi_region", "pi_node"),
];

/// `log` with the current targets added to its filter. Without a filter, that of `PI_LOG` is used.
pub(super) fn with_node_targets(log: &Log) -> Log {
    let filter = log.level.clone().or_else(|| std::env::var("PI_LOG").ok()).unwrap_or_default();
    let added: Vec<_> = filter.split(',').filter_map(for_node).collect();
    if added.is_empty() {
        return log.clone();
    }

    // The last directive for a target counts, so the filter's own `pi_node` takes precedence.
    Log { level: Some(format!("{},{filter}", added.join(","))), ..log.clone() }
}

fn for_node(directive: &str) -> Option<String> {
    ALIASES
        .iter()
        .find_map(|(alias, target)| Some(format!("{target}{}", directive.trim().strip_prefix(alias)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_names_the_program_also_applies_to_the_node() {
        for (filter, added) in [
            ("debug", ""),
            ("info,pi_raft=debug", ""),
            ("warn,pi_region=debug", "pi_node=debug,"),
            (
                "pi_region::core=off,pi_region::tenants::write=trace",
                "pi_node::core=off,pi_node::secrets::write=trace,",
            ),
            ("pi_region::machines::scheduler=debug", "pi_node::pods::scheduler=debug,"),
        ] {
            let log = Log { level: Some(filter.to_owned()), ..Log::default() };
            assert_eq!(with_node_targets(&log).level, Some(format!("{added}{filter}")));
        }
    }
}
