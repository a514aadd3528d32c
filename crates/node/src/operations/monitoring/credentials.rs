//! The metrics of API credentials that expire.

use pi_auth::CredentialRecord;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::core::Core;

/// A credential counts as expiring in the last tenth of its lifetime: nine days of ninety.
const LAST_PART: i64 = 10;

pub(super) fn register(now: &mut Registry, core: &Core) {
    let credentials = core.replica().credentials();
    let now_ms = core.clock().now_ms();
    let gauge = |count: u64| ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));

    let expiring = credentials.count_enabled(|record| is_expiring(record, now_ms));
    let help = "Enabled API credentials with less than 10% of their lifetime left";
    now.register("api_credentials_expiring", help, gauge(expiring));

    let expired = credentials.count_enabled(|record| record.grant.is_expired(now_ms));
    now.register("api_credentials_expired", "Enabled API credentials that have expired", gauge(expired));
}

fn is_expiring(record: &CredentialRecord, now_ms: i64) -> bool {
    record.grant.expire_time_ms().is_some_and(|end_ms| {
        let warned_ms = end_ms.saturating_sub(record.created_ms) / LAST_PART;
        (1..=warned_ms).contains(&end_ms.saturating_sub(now_ms))
    })
}

#[cfg(test)]
mod tests {
    use pi_auth::{AccessKeyId, Grant, PublicKey, Roles};
    use pi_types::credential::RawRestrictions;

    use super::*;

    #[test]
    fn an_api_credential_is_expiring_in_the_last_tenth_of_its_lifetime() {
        let raw = RawRestrictions { expire_time_ms: Some(1_100), ..Default::default() };
        let record = CredentialRecord {
            access_key_id: AccessKeyId::from_random([1; 20]),
            public_key: PublicKey::from_bytes([1; 32]),
            principal: "ci".parse().unwrap(),
            grant: Grant::for_tenant("acme".parse().unwrap(), Roles::ALL, raw).unwrap(),
            disabled: false,
            created_ms: 100,
            creator: None,
        };
        assert_eq!(
            [999, 1_000, 1_099, 1_100].map(|now_ms| is_expiring(&record, now_ms)),
            [false, true, true, false]
        );
    }
}
