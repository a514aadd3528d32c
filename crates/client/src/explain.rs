//! Words an error for a person: the cause, then the command that helps.
//!
//! Refusals are worded in [`pi_proto::problem`]. This file adds what only the client knows: where
//! its credential and the server's address come from, and how its attempts ended.

use pi_net::Mismatch;
use pi_proto::reason;

use crate::causes::{gateway_lacks_dns, has_wrong_seeds};
use crate::error::in_region;
use crate::origin::EXPLANATION;
use crate::{Error, Unavailable};

/// The text of an error. `retry_advice` explains how to complete a change whose outcome is unknown.
pub fn text(error: &Error, retry_advice: Option<&str>) -> String {
    match error {
        Error::Refused(details) if error.reason() == Some(reason::UNAUTHENTICATED) => {
            match details.metadata.get("cluster") {
                Some(cluster) => format!(
                    "{error}. The correct cluster name is {cluster:?}. Set it in --cluster-name, \
                     PI_CLUSTER_NAME or the configuration file"
                ),
                None if let Some(explanation) = details.metadata.get(EXPLANATION) => explanation.clone(),
                None => {
                    let missing = ". If they are correct, the credential was deleted, or was created only for \
                                   other regions";
                    format!(
                        "{error}{}. The credential comes from --access-key, PI_ACCESS_KEY, PI_TOKEN or the \
                         configuration file. To see that file: `pi config view`",
                        if error.is_unknown_credential() { missing } else { "" }
                    )
                }
            }
        }
        Error::Unknown { request_id, operation, region, cause } => {
            let rerun = format!(
                "To retry safely, run the same command within 10 minutes with --request-id {request_id}"
            );
            let advice = retry_advice.unwrap_or(&rerun);
            format!("{operation}{}: {cause}. The change may have been applied. {advice}", in_region(region))
        }
        Error::Unavailable(unavailable) => unanswered(unavailable),
        Error::Refused(_) | Error::Invalid { .. } => error.to_string(),
    }
}

fn unanswered(unavailable: &Unavailable) -> String {
    let Unavailable { region, cause, unreached, mismatch, proxy, .. } = unavailable;
    let elapsed = format!("{:.1} s", unavailable.elapsed.as_secs_f64());
    match (unreached, unavailable.reason.as_deref()) {
        _ if unavailable.lacks_token => cause.clone(),
        _ if has_wrong_seeds(unavailable) || gateway_lacks_dns(unavailable) => {
            format!("{cause}. Nothing was changed")
        }
        _ if *mismatch == Some(Mismatch::ExpectsTls) => {
            format!(
                "{cause}: remove --insecure-plaintext. Plaintext may also be turned on by \
                 PI_INSECURE_PLAINTEXT, or by insecure-plaintext in the configuration file"
            )
        }
        (Some(servers), _) if *mismatch == Some(Mismatch::CertificateRequired) => format!(
            "{servers} is not a gateway: it requires a client certificate, as a region's nodes do. Use a \
             gateway's address in --server, PI_SERVER or the configuration file. To see that file: `pi \
             config view`"
        ),
        (Some(servers), _) if let Some(proxy) = proxy => format!(
            "cannot connect to {servers} through {proxy}: {cause}. The proxy comes from PI_PROXY or from \
             proxy-url in the configuration"
        ),
        (Some(servers), _) if unavailable.permanent => format!(
            "cannot connect to {servers}: {cause}. Check the gateway's address and the CA certificate. To see \
             the configured values: `pi config view`"
        ),
        (Some(servers), _) if let Some(problem) = &unavailable.dns_problem => format!(
            "cannot connect to {servers}: {}. Check this machine's name servers, and \
             the name in --server, PI_SERVER or the configuration file. To see that file: `pi config view`",
            if cause.contains(problem) { cause.clone() } else { format!("{cause}; {problem}") }
        ),
        (Some(servers), _) => format!(
            "cannot connect to {servers}: {cause} (tried for {elapsed}). Is the gateway running? Its \
             address comes from --server, PI_SERVER or the configuration file. To see that file: `pi \
             config view`"
        ),
        (None, _) if unavailable.is_region_down => format!(
            "region {region} is down: no node responded within {elapsed}. Nothing was changed. To see all \
             regions: `pi region list`"
        ),
        (None, Some(reason::REGION_UNAVAILABLE)) => {
            format!("{cause} (tried for {elapsed}). Nothing was changed")
        }
        (None, Some(reason::NO_LEADER)) => format!(
            "region {region} has had no leader for at least {elapsed}. Nothing was changed. Try again in a \
             few seconds"
        ),
        (None, _) => unavailable.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::attempt::Operation;

    fn unavailable(reason: Option<&str>, unreached: Option<&str>, cause: &str, permanent: bool) -> String {
        let error = Unavailable {
            operation: Operation::Read("list secrets"),
            region: "eu".to_owned(),
            reason: reason.map(str::to_owned),
            cause: cause.to_owned(),
            attempts: 3,
            elapsed: Duration::from_secs(5),
            mismatch: permanent.then_some(Mismatch::ExpectsTls),
            unreached: unreached.map(str::to_owned),
            is_region_down: reason == Some(reason::REGION_UNAVAILABLE),
            lacks_token: false,
            proxy: None,
            dns_problem: None,
            permanent,
        };
        text(&error.into(), None)
    }

    #[test]
    fn a_server_that_is_not_reached_is_named_with_the_cause() {
        let refused = unavailable(None, Some("g:1"), "connection refused", false);
        assert!(
            refused.starts_with("cannot connect to g:1: connection refused (tried for 5.0 s)"),
            "{refused}"
        );
        let tls = unavailable(None, Some("g:1"), "g:1 expects TLS", true);
        assert!(tls.starts_with("g:1 expects TLS: remove --insecure-plaintext"), "{tls}");
    }

    #[test]
    fn a_down_region_and_a_missing_leader_have_different_texts() {
        let down = unavailable(Some(reason::REGION_UNAVAILABLE), None, "x", false);
        assert!(down.starts_with("region eu is down: no node responded within 5.0 s"), "{down}");
        let leaderless = unavailable(Some(reason::NO_LEADER), None, "x", false);
        assert!(leaderless.contains("no leader") && !leaderless.contains("--stale"), "{leaderless}");
    }

    #[test]
    fn an_unknown_outcome_ends_with_the_command_that_completes_it() {
        let error = Error::Unknown {
            request_id: "01936f4e-7c00-7abc-8def-0123456789ab".parse().unwrap(),
            operation: "create secret",
            region: "eu".to_owned(),
            cause: "no response within 3.0 s".to_owned(),
        };
        let message = text(&error, Some("To complete it, run:\n  pi secret create x -r eu --request-id 1"));
        assert!(
            message.starts_with("create secret in region eu: no response within 3.0 s. The change may have"),
            "{message}"
        );
        assert!(message.ends_with("\n  pi secret create x -r eu --request-id 1"), "{message}");
        assert!(text(&error, None).ends_with("--request-id 01936f4e-7c00-7abc-8def-0123456789ab"));
    }
}
