//! Invariant: after any key rotations, every stored payload opens, and only under its own name.

use anyhow::{Context, Result, ensure};
use futures::FutureExt as _;
use pi_node::parsers::wrapped;
use pi_seal::{Keyring, Kms, SealContext, kms};
use pi_state::{Read, query};
use pi_types::{ClusterName, RegionName, SecretName, SeedId};

/// Checks all payloads of a region. `keys` must respond without waiting.
///
/// # Errors
/// A payload does not open, or opens under another name.
pub fn check(state: &dyn Read, keys: &dyn Kms, cluster: &ClusterName, region: &RegionName) -> Result<()> {
    let mut keyring = Keyring::system();
    let seeds = query::seeds(state)?;
    ensure!(seeds.unsealed == 0, "{} payloads are not sealed", seeds.unsealed);
    for seed in seeds.seeds {
        let wrapped = wrapped::decode(&seed).with_context(|| format!("seed {} cannot be read", seed.id))?;
        let opened =
            kms::unwrap_seed(keys, &wrapped).now_or_never().context("the KMS did not respond immediately")?;
        keyring.insert(opened.with_context(|| format!("seed {}", seed.id))?);
    }
    let elsewhere: SecretName = "of-another-name".parse()?;
    let current = query::payloads_to_reseal(state, &SeedId::NONE, None, usize::MAX)?.found;
    let earlier = query::versions_to_reseal(state, &SeedId::NONE, None, usize::MAX)?.found;
    for (place, payload) in current.into_iter().chain(earlier) {
        let opens_as = |name| {
            let context = SealContext {
                cluster,
                region,
                tenant: &place.tenant,
                namespace: &place.namespace,
                name,
                uid: payload.uid,
                generation: payload.generation,
            };
            keyring.open(&context, &payload.sealed)
        };
        opens_as(&place.name).with_context(|| format!("the payload of {place:?}"))?;
        ensure!(opens_as(&elsewhere).is_err(), "the payload of {place:?} opens as another secret's");
    }
    Ok(())
}
