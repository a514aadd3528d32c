//! Finds the old login for a repeated rotation, whose named secret already has the new one.
//!
//! No region returns an earlier payload. But a region confirms that a secret has replaced a login,
//! so this asks it about each password that another secret has.
//!
//! **Invariant:** the regions get only fingerprints, so no password reaches another region.
//! **Invariant:** a login is replaced only if every region agrees that it is an old one, for the
//! reason that `old` gives.

use std::collections::BTreeMap;

use pi_client::secrets::{AccessImageRequest, ReplacedLogin, UpdateRequest, UpdateResponse};
use pi_client::{Client, reason};
use pi_types::docker_config::{Address, ImageName, Personal};

use super::old::{OldLogin, Reach, Sources, different_logins};
use crate::failure::{Result, Tally};
use crate::secrets::holders::Holder;
use crate::secrets::holders::login::Login;
use crate::session::{Region, Session};

/// The old logins of the named secret.
pub(super) struct Earlier {
    /// Those whose password some secret still has.
    pub old: Vec<OldLogin>,
    /// False if the secret remembers no login, so that `old` proves nothing.
    pub is_known: bool,
}

/// What one region's copy of the named secret remembers.
struct Memory {
    /// For each guess, its replacement.
    replaced: Vec<Option<ReplacedLogin>>,
    is_complete: bool,
}

/// Whether the region of `answer` remembers replaced logins. Warns once if it does not.
/// Stored data: a region below log format 11 does not.
pub(super) fn region_remembers(region: Region<'_>, answer: &UpdateResponse) -> bool {
    if !answer.remembers_logins {
        region.cx().warn_once(&format!(
            "{region}: the region cannot yet remember replaced logins, so an old manifest or job can bring \
             the old password back. An operator must upgrade its nodes, and then run \
             `pi cluster upgrade finalize -r {region}`"
        ));
    }
    answer.remembers_logins
}

/// Whether a region that remembers replaced logins can be asked about those at this address.
pub(super) fn is_remembered(copy: &Holder, login: &Login) -> bool {
    image_under(login).is_some() && !Personal::of(&copy.secret.annotations).contains(&login.key)
}

/// Finds the earlier logins of `sources` among `holders`. Reads the history of those that
/// have one, if their age matters.
pub(super) async fn find(
    sources: &Sources<'_>,
    holders: &mut [Holder],
    session: &Session,
) -> (Earlier, Tally) {
    // A secret that still has its first payload has replaced nothing.
    let changed = Vec::from_iter(sources.iter().filter(|(copy, _)| copy.secret.generation > 1));
    let guesses = changed.first().map_or_else(Vec::new, |(_, current)| guesses(holders, current));

    let (memories, mut tally) = session
        .find_each(async |region| match changed.iter().find(|(copy, _)| copy.region == *region.name) {
            Some((copy, current)) => vec![ask(region, copy, current, &guesses).await],
            None => Vec::new(),
        })
        .await;

    let old = guesses.into_iter().enumerate().filter_map(|(index, login)| {
        let replaced = Vec::from_iter(memories.iter().filter_map(|memory| memory.replaced[index].as_ref()));
        let time_ms = replaced.iter().map(|it| it.time_ms).min()?;
        let is_rotated = replaced.len() == changed.len() && replaced.iter().any(|it| it.by_rotation);
        Some(OldLogin { login, reach: if is_rotated { Reach::StoredUntil(time_ms) } else { Reach::None } })
    });
    let old = Vec::from_iter(old);

    // The last change of a secret may have been that of a label.
    for holder in holders {
        let seems_later = |old: &OldLogin| {
            matches!(old.reach, Reach::StoredUntil(time_ms) if holder.stored_ms > time_ms)
                && holder.logins.iter().any(|login| old.is(login))
        };
        if tally.failed == 0 && old.iter().any(seems_later) {
            let name = holder.region.clone();
            tally.record(&session.cx, Some(name.as_str()), holder.read_history(session.region(&name)).await);
        }
    }
    (Earlier { old, is_known: memories.iter().any(|memory| memory.is_complete) }, tally)
}

/// Refuses to continue a rotation with the login `pending`, if the regions that already have `new`
/// have replaced another one. A region that was down may have had its own login all along.
pub(super) async fn confirm(
    sources: &Sources<'_>,
    pending: &Login,
    new: &Login,
    session: &Session,
) -> Result {
    let mut denier = None;
    for (copy, current) in sources.iter().filter(|(copy, it)| it.equals(new) && copy.secret.generation > 1) {
        let memory = ask(session.region(&copy.region), copy, current, std::slice::from_ref(pending)).await?;
        if memory.replaced.iter().any(Option::is_some) {
            return Ok(());
        }
        denier = denier.or(memory.is_complete.then_some(copy));
    }

    let behind = sources.iter().find(|(_, login)| !login.equals(new));
    denier.zip(behind).map_or(Ok(()), |(done, (behind, _))| Err(different_logins(behind, done)))
}

/// The distinct logins that `current` may have replaced, and whose password a secret has.
fn guesses(holders: &[Holder], current: &Login) -> Vec<Login> {
    let logins = holders.iter().flat_map(|holder| &holder.logins);
    let guesses = logins.flat_map(|login| login.possible_predecessors_of(current));
    let guesses = guesses.filter(|guess| !guess.equals(current));
    let distinct = BTreeMap::from_iter(guesses.map(|it| ((it.fingerprint_at(""), it.username.clone()), it)));
    distinct.into_values().collect()
}

/// Asks which of the `guesses` the secret `copy` had at the address of its login `current`.
async fn ask(region: Region<'_>, copy: &Holder, current: &Login, guesses: &[Login]) -> Result<Memory> {
    let no_change = UpdateRequest { labels: Some(Default::default()), ..UpdateRequest::default() };
    let answer = region.validate_update(&copy.id, no_change).await?;
    let is_complete = region_remembers(region, &answer) && is_remembered(copy, current);

    let nothing = Memory { replaced: vec![None; guesses.len()], is_complete: false };
    let Some(image) = image_under(current) else { return Ok(nothing) };
    let replacement = async |guess: &Login| {
        let request = AccessImageRequest {
            region: region.to_string(),
            namespace: copy.id.namespace.clone(),
            image: image.to_string(),
            secrets: vec![copy.id.name.clone()],
            other_login: guess.fingerprint_at(&current.key).to_vec(),
        };
        Ok(region.read(Client::access_image, request).await?.other_login)
    };

    match region.read_all(guesses, replacement).await.into_iter().collect() {
        Ok(replaced) => Ok(Memory { replaced, is_complete }),
        Err(failure) if failure.is(reason::NO_CREDENTIAL_FOR_IMAGE) => Ok(nothing),
        Err(failure) => Err(failure),
    }
}

/// An image for which a region would choose `login`.
fn image_under(login: &Login) -> Option<ImageName> {
    Address::parse(&login.key)?.sample_image()
}
