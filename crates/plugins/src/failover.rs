//! Tries every configured region for `pi integrate --check`. A pull stops at the first region that
//! answers, so it would show a fault of a later region only during an outage.

use std::time::Instant;

use futures::future::join_all;
use pi_types::docker_config::ImageName;

use crate::region::{ImageLogin, Region};
use crate::regions::Regions;
use crate::{Fault, explain, warn};

/// Like [`Regions::find`]. For a check, it keeps an expired or rotated login, which must fail the
/// check, and reports the regions that would not give that login.
pub(crate) async fn find(regions: &Regions, image: &ImageName) -> Result<ImageLogin, Fault> {
    if !explain::is_wanted() || regions.all().len() == 1 {
        return regions.find(image).await;
    }

    let answers = join_all(regions.all().iter().map(|region| ask(region, image)));
    let (found, answers) = tokio::join!(regions.find_first(image), answers);

    let answers = regions.all().iter().zip(answers);
    let faults = answers.filter_map(|(region, answer)| judge(region, answer, found.as_ref().ok()));
    explain::failover_faults(&Vec::from_iter(faults));
    found
}

/// Asks one region, within three quarters of the remaining time. So even if the region is down, a
/// quarter is left for the check's other calls.
async fn ask(region: &Region, image: &ImageName) -> Result<ImageLogin, Fault> {
    let deadline = region.deadline - region.deadline.saturating_duration_since(Instant::now()) / 4;
    let client = region.client.without_waiting_for_regions();
    Region { client, deadline, ..region.clone() }.find(image).await
}

/// Why a pull would not get the login `found` from `region`. Only prints a warning, and returns
/// `None`, if the region is unreachable, or if the difference is expected: `docker login` stores
/// only in the first region, each region may have renewed its token at another time, and each may
/// have its own account at the registry.
fn judge(region: &Region, answer: Result<ImageLogin, Fault>, found: Option<&ImageLogin>) -> Option<String> {
    let name = &region.name;
    let compare = |found: &ImageLogin| {
        let ImageLogin { secret, namespace, region, .. } = found;
        format!("To compare the regions: `pi secret compare {secret} -n {namespace} -r {region},{name}`")
    };
    let is_own = |found: &ImageLogin| region.own_secret_of(found).is_some();

    match (answer, found) {
        (Err(Fault::UnknownRegion(why)), _) => Some(format!("the gateway has no region {name}: {why}")),
        (Err(Fault::Other(why)), _) => Some(format!("region {name} refuses the lookup: {why}")),
        // The normal lookup has failed, so there is no login to compare with. The user must fix
        // that error first.
        (_, None) => None,
        (Err(Fault::Unavailable(_)), _) => {
            warn(format_args!("region {name} is unreachable, so its login was not checked"));
            None
        }
        (Err(Fault::NoCredential(_)), Some(found)) if is_own(found) => {
            warn(format_args!(
                "region {name} has no login for {}, because `docker login` stores only in the first region",
                found.entry
            ));
            None
        }
        (Err(Fault::NoCredential(_)), Some(found)) => {
            Some(format!("region {name} has no login for {}. {}", found.entry, compare(found)))
        }
        (Ok(login), Some(found)) if login.is_same_login(found) => None,
        (Ok(login), Some(found)) if is_own(found) => {
            warn(format_args!(
                "region {name} has another login, from secret {}, because `docker login` stores only in the \
                 first region",
                login.secret
            ));
            None
        }
        (Ok(login), Some(found)) if are_tokens_of_one_user(&login, found) => {
            warn(format_args!("region {name} has another token of the same user, which has not expired"));
            None
        }
        (Ok(login), Some(found)) if login.username != found.username && !login.is_expired() => {
            warn(format_args!(
                "region {name} has another user's login, from secret {}, which was not tested. {}",
                login.secret,
                compare(found)
            ));
            None
        }
        (Ok(login), Some(found)) => {
            Some(format!("region {name} has another login, from secret {}. {}", login.secret, compare(found)))
        }
    }
}

/// Whether both logins are unexpired tokens with the same username.
fn are_tokens_of_one_user(one: &ImageLogin, other: &ImageLogin) -> bool {
    one.username == other.username && one.is_valid_token() && other.is_valid_token()
}
