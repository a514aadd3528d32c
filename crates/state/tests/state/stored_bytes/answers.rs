//! Compares encoded samples of `Outcome` and `Reject` with `answers.txt`. Answers are stored for
//! retries, so all releases must encode them alike. `versions.rs` has the answers about rollbacks.

use std::collections::BTreeMap;

use pi_state::{Outcome, Reject, Response};

use super::{assert_golden, hex, history, variant};
use crate::support::{access_key, seed_id, uid};

fn rejects() -> Vec<Reject> {
    vec![
        Reject::AlreadyExists,
        Reject::NotFound,
        Reject::QuotaExceeded { used: 1, quota: 2 },
        Reject::PayloadTooLarge { bytes: 5_000 },
        Reject::PreconditionFailed { uid: uid(1), revision: 2 },
        Reject::RequestTooOld { age_ms: 1 },
        Reject::RequestFromFuture { ahead_ms: 1 },
        Reject::RequestReused,
        Reject::RequestTableFull,
        Reject::Invalid { field: "field".into(), reason: "reason".into() },
        Reject::CallerUnknown,
        Reject::CallerDisabled,
        Reject::NotPermitted,
        Reject::CredentialExists,
        Reject::CredentialNotFound,
        Reject::CredentialWasDeleted,
        Reject::CredentialsFull { limit: 1 },
        Reject::TenantCredentialsFull { limit: 1 },
        Reject::SeedsFull { limit: 1 },
        Reject::SeedNotFound,
        Reject::SeedMoved { active: seed_id(1) },
        Reject::SeedInUse { payloads: 1, active: true },
        Reject::ResealMissed,
        Reject::AuditHeadNotAhead { sequence: 1 },
        Reject::AuditHeadsFull { limit: 1 },
        Reject::PodExists,
        Reject::PodNotFound,
        Reject::PodQuotaExceeded { used: 1, quota: 2 },
        Reject::NotPlaced,
        Reject::MachinesFull { limit: 1 },
        Reject::MachineTaken,
        Reject::MachineNotFound,
        Reject::RequestLate { age_ms: 1 },
        Reject::LastOperator { access_key: access_key(1).to_string() },
    ]
}

/// How many single flipped bits decoding refuses. The number drops when a validation is lost.
fn refused_flips(bytes: &[u8]) -> usize {
    let is_refused = |bit: &usize| {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        minicbor::decode::<Response>(&flipped).is_err()
    };
    (0..8 * bytes.len()).filter(is_refused).count()
}

#[test]
fn answers_keep_their_bytes_and_are_validated_when_decoded() {
    let mut outcomes: Vec<_> = rejects().into_iter().map(Outcome::Rejected).collect();
    outcomes.push(Outcome::Blank);
    outcomes.push(Outcome::Reseal { uid: uid(1), generation: 2 });
    outcomes.push(Outcome::SealAgain { active: seed_id(0) });
    outcomes.extend(history::run().outcomes);
    let mut by_variant = BTreeMap::<_, Vec<_>>::new();
    for outcome in outcomes {
        let name = variant(&outcome);
        let response = Response { revision: 7, replayed: false, outcome };
        let bytes = minicbor::to_vec(&response).unwrap();
        assert_eq!(minicbor::decode::<Response>(&bytes).unwrap(), response);
        let line = format!("{name} refused_flips={} {}", refused_flips(&bytes), hex(&bytes));
        by_variant.entry(name).or_default().push(line);
    }
    assert_eq!(by_variant.len(), 21, "all variants of Outcome");
    assert_golden("answers.txt", &by_variant.into_values().flatten().collect::<Vec<_>>());
}
