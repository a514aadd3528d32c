//! Signs the revocations of a command that disables credentials in all regions. A region keeps
//! them, and gateways carry them to the regions that the command does not reach (`docs/adr/0027`).
//!
//! A command with `-r` signs nothing, because that is the only way to disable a key in one region.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::select_ok;
use pi_auth::AccessKeyId;

use super::names::{Answers, Resolved};
use crate::context::Context;
use crate::session::{Region, Session};

/// The bytes that every region gets for a credential.
pub(crate) type Signed = BTreeMap<AccessKeyId, Vec<u8>>;

/// Signs the revocations of `credentials`, if the caller has a secret key. A dry run signs none,
/// because a region would accept them from the gateway.
pub(crate) async fn sign(
    credentials: &[Resolved],
    force: bool,
    answers: &Answers,
    session: &Session,
) -> Signed {
    let cx = &session.cx;
    if !cx.global.all_regions || cx.dry_run.is_set() || session.settings.access_key().is_none() {
        return Signed::new();
    }

    let Some(region) = region_with_known_clock(answers, session).await else { return Signed::new() };
    // The caller's own revocation is the latest, so that a region applies the others before it.
    let mut keys = Vec::from_iter(credentials.iter().map(|it| it.key));
    keys.sort_by_key(|key| session.settings.access_key() == Some(key.as_str()));
    keys.into_iter().filter_map(|key| Some((key, region.sign_revocation(key, force)?))).collect()
}

/// A region that has answered, which corrects a wrong clock of this machine. No region keeps a
/// revocation from the future. Waits only for the fastest region.
async fn region_with_known_clock<'a>(answers: &'a Answers, session: &'a Session) -> Option<Region<'a>> {
    if let Some((name, _)) = answers.first() {
        return Some(session.region(name));
    }

    let first = session.regions().next()?;
    let ask = |region: Region<'a>| Box::pin(async move { region.describe(true).await.map(|_| region) });
    Some(select_ok(session.regions().map(ask)).await.map_or(first, |(region, _)| region))
}

/// Says whether a region that is down will get the revocations of `credentials`, of which the other
/// regions have `recorded` some.
pub(crate) fn report_outage(credentials: &[Resolved], recorded: &BTreeSet<AccessKeyId>, cx: &Context) {
    let (travelling, others): (Vec<_>, Vec<_>) =
        credentials.iter().partition(|it| recorded.contains(&it.key));
    let list = |credentials: &[&Resolved]| Vec::from_iter(credentials.iter().map(|it| &*it.label)).join(", ");

    if !travelling.is_empty() {
        cx.show(&format!(
            "note: a region that is down disables {} when it returns, if your own credential may do that there. \
             Then check with `pi credential list`",
            list(&travelling)
        ));
    }
    if others.is_empty() {
        return;
    }

    let remedy = if cx.global.all_regions {
        "The other regions keep a revocation for it only if you have a secret key, they have the credential, and \
         their upgrade is finalized. Repeat the command when the region is back"
    } else {
        "For that, run `pi credential disable CREDENTIAL` without -r"
    };
    cx.warn(&format!("a region that is down will not disable {} when it returns. {remedy}", list(&others)));
}
