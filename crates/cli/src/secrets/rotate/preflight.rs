//! Checks every change of a rotation before the first, so that a refusal leaves no half rotation.

use std::collections::BTreeSet;

use pi_client::reason;
use pi_types::RegionName;

use super::earlier;
use super::replace::Replacement;
use crate::context::Context;
use crate::failure::{Failure, Result, Tally};
use crate::object::Id;
use crate::secrets::holders::Holder;
use crate::session::{Region, Session};

/// What the dry runs in one region have shown.
struct Validated {
    remembers_logins: bool,
    /// One for each secret that has replaced the new login.
    refusals: Vec<Failure>,
}

/// Fails if one of the secrets cannot take the new login. Returns the regions that will remember
/// the old one.
pub(super) async fn check(
    holders: &[&Holder],
    replacement: &Replacement<'_>,
    session: &Session,
) -> Result<BTreeSet<RegionName>> {
    check_sizes(holders, replacement, &session.cx)?;
    let answers = session.each_region(async |region| validate(region, holders, replacement).await).await;

    let mut remembering = BTreeSet::new();
    let mut tally = Tally::default();
    for (region, Validated { remembers_logins, refusals }) in session.regions().zip(answers) {
        remembering.extend(remembers_logins.then(|| region.name.clone()));
        for refusal in refusals {
            tally.record::<()>(&session.cx, region.label(), Err(refusal));
        }
    }

    if tally.failed > 0 {
        return Err(Failure::local("the new login is one that was replaced earlier")
            .no_effect()
            .advise("Check where the password comes from. To return to that login on purpose, add --force"));
    }
    Ok(remembering)
}

fn check_sizes(holders: &[&Holder], replacement: &Replacement<'_>, cx: &Context) -> Result {
    let mut tally = Tally::default();
    for holder in holders {
        tally.record(cx, Some(holder.region.as_str()), replacement.payload_for(holder));
    }

    if tally.failed > 0 {
        return Err(Failure::local("the new login does not fit")
            .no_effect()
            .advise("Use a shorter password, or first move other logins out of these secrets"));
    }
    Ok(())
}

/// Reports only the refusals of a replaced login. Any other failure must not stop the other
/// secrets, and the change itself reports it.
async fn validate(region: Region<'_>, holders: &[&Holder], replacement: &Replacement<'_>) -> Validated {
    let own = holders.iter().copied().filter(|holder| holder.region == *region.name);
    let answers = region.read_all(own, async |holder: &Holder| {
        let Id { namespace, name, .. } = &holder.id;
        replacement.validate(region, holder).await.map_err(|it| it.at(format!("{namespace}: secret/{name}")))
    });
    let answers = answers.await;

    let first = answers.iter().flatten().next();
    let remembers_logins = first.is_some_and(|answer| earlier::region_remembers(region, answer));
    let failures = answers.into_iter().filter_map(Result::err);
    Validated { remembers_logins, refusals: failures.filter(|it| it.is(reason::LOGIN_REPLACED)).collect() }
}
