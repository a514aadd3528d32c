//! `pi secret history`, `pi secret rollback`, and the requests of `--purge`.
//!
//! The region chooses the version of a rollback, so the command needs no permission to read.

use std::cell::Cell;
use std::collections::BTreeMap;

use clap::Args;
use futures::future::join_all;
use pi_client::Client;
use pi_client::secrets::version::State;
use pi_client::secrets::{
    ListVersionsRequest, ListVersionsResponse, RollbackRequest, UpdateRequest, UpdateResponse, Version,
};
use pi_types::RegionName;
use pi_types::limits::VERSION_AGE_MS_MAX;
use serde_json::{Value, json};

use crate::args::{ChangeOutput, DataOutput};
use crate::context::Context;
use crate::failure::Result;
use crate::hint::Audience;
use crate::input;
use crate::object::{Id, Kind, Resource};
use crate::output::{Table, timestamp};
use crate::print::{Envelope, Report};
use crate::runner::Done;
use crate::session::{Completion, Filter, Region, Session, all_pages};

/// The note after an update with `--purge`.
const PURGED: &str = "the secret's history was erased, but backups still contain the old data. \
     If a password has leaked, revoke it at the registry";

const UNKNOWN: &str = "<unknown>";

/// `pi secret history`.
#[derive(Debug, Args)]
pub(crate) struct SecretHistoryArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub output: DataOutput,
}

/// `pi secret rollback`.
#[derive(Debug, Args)]
pub(crate) struct SecretRollbackArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Revision to restore (see `pi secret history`). Pass 0 to undo the last change to the
    /// secret's payload
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    pub to_revision: u64,
    /// Fail unless the secret is currently at this revision
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
    pub expect_revision: Option<u64>,
    #[command(flatten)]
    pub output: ChangeOutput,
}

/// Says what an update with `--purge` has erased, and what it has left.
pub(super) fn purge_note(region: Region<'_>, has_new_payload: bool) -> String {
    let mut note = PURGED.to_owned();
    if !has_new_payload {
        note += ". The current password was kept, and standard input was not read. To replace the password, \
                 add --docker-server and --docker-password-stdin";
    }
    if !region.session.targets.named {
        note += &format!(". Only region {region} was changed. To include the others, use --all-regions");
    }
    note
}

/// The note after a change of the payload that the user may not have meant.
pub(crate) fn undo_note(region: Region<'_>, Id { namespace, name, .. }: &Id) -> String {
    format!("to restore the previous payload: `pi secret rollback {name} -n {namespace} -r {region}`")
}

/// Prints the versions of a secret in each region, oldest first.
pub(crate) async fn list(args: &SecretHistoryArgs, cx: &Context) -> Result {
    let name = input::only_secret(&args.names, "pi secret history")?;
    let session = &Session::open(cx).await?;
    let id = &session.id(Kind::Secret, name.as_str());
    let read = async |region: Region<'_>| versions(region, id).await;

    let (found, tally) = session.read_each(read).await;

    let rows = found
        .iter()
        .flat_map(|(region, history)| history.versions.iter().map(move |version| (region, version)));
    let or_unknown = |text: String| if text.is_empty() { UNKNOWN.to_owned() } else { text };
    let table = Table::new(rows.clone())
        .column_if(session.targets.regions.len() > 1, "REGION", |(region, _)| region)
        .column("REVISION", |(_, version)| version.revision)
        .column("GENERATION", |(_, version)| version.secret.as_ref().map_or(0, |secret| secret.generation))
        .column("STATE", |(_, version)| state(version))
        .column("TIME", |(_, version)| timestamp(version.time_ms))
        .column("AUTHOR", |(_, version)| or_unknown(version.author.clone()))
        .column("REGISTRIES", |(_, version)| or_unknown(registries(version).join(",")));
    Report::new(Envelope::Key("versions"), rows.map(|(region, version)| value(region, version)))
        .text(table.render_rows(false))
        .print(args.output.format, cx)?;

    for (region, history) in &found {
        let region = session.region(region);
        for deleted in history.versions.iter().filter(|version| version.state() == State::Deleted) {
            region.note(&deletion_note(region, id, deleted));
        }
        if !history.enabled {
            note_disabled(region);
        }
    }
    tally.outcome()
}

/// Explains the row of a deleted secret, whose author is easily taken for the deleter.
fn deletion_note(region: Region<'_>, Id { namespace, name, .. }: &Id, deleted: &Version) -> String {
    format!(
        "revision {} was deleted at {}. TIME and AUTHOR show when and by whom its payload was stored, not \
         deleted. The tenant's admin or auditor can see who deleted it: `pi secret audit {name} -n {namespace} -r {region}`",
        deleted.revision,
        timestamp(end_ms(deleted))
    )
}

/// When an earlier version was replaced or deleted.
pub(crate) fn end_ms(version: &Version) -> i64 {
    version.keep_until_ms.saturating_sub(VERSION_AGE_MS_MAX)
}

/// Notes that the region keeps no history.
pub(crate) fn note_disabled(region: Region<'_>) {
    let note = format!(
        "note: secret history is disabled in region {region}. An operator can enable it with `pi cluster \
         history on -r {region}`"
    );
    region.cx().note_for(Audience::Operator, &note);
}

pub(crate) async fn versions(region: Region<'_>, id: &Id) -> Result<ListVersionsResponse> {
    let Id { namespace, name, .. } = id.clone();
    let request = ListVersionsRequest { region: region.to_string(), namespace, name };
    region.read(Client::list_versions, request).await
}

/// The deleted secrets that a region's history still has, and when each was deleted.
pub(super) type Deletions = BTreeMap<Id, i64>;

pub(super) async fn deletions(region: Region<'_>, filter: &Filter) -> Result<Deletions> {
    let versions = all_pages(async |token| {
        let page = region.read(Client::list_deleted, region.list_request(filter, token)).await?;
        Ok((page.versions, page.next_page_token))
    });
    Ok(versions.await?.into_iter().filter_map(deletion).collect())
}

/// The secret and the time of its deletion, if `version` was deleted.
pub(super) fn deletion(version: Version) -> Option<(Id, i64)> {
    let deleted_ms = (version.state() == State::Deleted).then(|| end_ms(&version))?;
    Some((Resource::Secret(version.secret?, None).id(), deleted_ms))
}

fn state(version: &Version) -> &'static str {
    match version.state() {
        State::Current => "current",
        State::Replaced => "replaced",
        State::Deleted => "deleted",
        State::Unspecified => UNKNOWN,
    }
}

/// The registries of a version, as its payload spells them.
fn registries(version: &Version) -> &[String] {
    version.secret.as_ref().map_or(&[], |secret| &secret.registries)
}

fn value(region: &RegionName, version: &Version) -> Value {
    let secret = version.secret.clone().unwrap_or_default();
    let time = |time_ms| (time_ms != 0).then(|| timestamp(time_ms));
    json!({
        "region": region.as_str(),
        "revision": version.revision,
        "generation": secret.generation,
        "uid": secret.uid,
        "state": state(version),
        "time": timestamp(version.time_ms),
        "author": version.author,
        "registries": secret.registries,
        "expireTime": time(secret.expire_time_ms),
        "keepUntil": time(version.keep_until_ms),
    })
}

/// Rolls a secret back in one region.
pub(crate) async fn roll_back(args: &SecretRollbackArgs, cx: &Context) -> Result {
    let name = input::only_secret(&args.names, "pi secret rollback")?;
    let session = &Session::open(cx).await?;

    let namespace = session.namespace();
    session.targets.only(&format!(
        "a rollback works on one region at a time, because in a region that missed the update it would undo \
         an earlier change. Specify one region with -r REGION, and repeat the command for each region that \
         needs it. To see the regions' histories: `pi secret history {name} -n {namespace} --all-regions`"
    ))?;
    let now_ms = cx.now_ms();
    let was_deleted = Cell::new(false);

    let roll_back = async |region: Region<'_>| -> Result<Done> {
        let request = RollbackRequest {
            region: region.to_string(),
            namespace: session.namespace(),
            name: name.to_string(),
            to_revision: args.to_revision,
            expect_revision: args.expect_revision.unwrap_or(0),
        };
        let answer = region.change(Completion::Typed, Client::rollback, request).await?;
        was_deleted.set(answer.restored);

        let source = answer.source_revision;
        let verb = match (answer.changed, answer.restored) {
            (false, _) => "unchanged".to_owned(),
            (true, false) => format!("rolled back to revision {source}"),
            (true, true) => format!("restored from revision {source}"),
        };

        // An old payload may hold a token that has expired in the meantime.
        let expired_ms = answer
            .secret
            .as_ref()
            .map(|secret| secret.expire_time_ms)
            .filter(|expiry_ms| (1..=now_ms).contains(expiry_ms));
        let warning = expired_ms.map(|expiry_ms| {
            format!("the rollback restored a registry login that expired at {}", timestamp(expiry_ms))
        });

        // Users may expect each rollback without a revision to go further back. It does not, so
        // explain that.
        let note = (args.to_revision == 0 && answer.changed && !answer.restored).then(|| {
            format!(
                "the logins changed, but not the labels or annotations. A second rollback undoes this \
                 one. To go further back, pass --to-revision with a revision from `pi secret history {name} \
                 -n {} -r {region}`",
                session.namespace()
            )
        });
        // The mark of a personal login stays, even if the earlier login was shared.
        let restored = answer.secret.as_ref().filter(|_| answer.changed);
        let personal = restored.and_then(|secret| super::personal::warning(secret, &secret.registries));
        let warnings = warning.into_iter().chain(personal).chain(answer.warnings).collect();
        Ok(Done { warnings, note, ..Done::from_secret(answer.secret, &verb)? })
    };

    let changes = session.change_once(args.output.format, roll_back);
    let id = session.id(Kind::Secret, &name);
    let tally = session.noting_other_regions(std::slice::from_ref(&id), changes).await;
    if was_deleted.get() && !cx.has_chosen_regions() {
        note_other_deletions(session, &id).await;
    }
    tally.outcome()
}

/// Names the other regions in which a restored secret is still deleted. These reads are only
/// advice, so their failures are ignored.
async fn note_other_deletions(session: &Session, id: &Id) {
    let Id { namespace, name, .. } = id;
    let others = session.other_regions().await.unwrap_or_default();
    let answers = join_all(others.iter().map(|region| may_be_deleted(session.region(region), id))).await;

    for (region, _) in others.iter().zip(answers).filter(|(_, answer)| matches!(answer, Ok(true))) {
        session.cx.note(&format!(
            "note: this command left out {region}, where secret \"{name}\" is missing too. To restore it \
             there: `pi secret rollback {name} -n {namespace} -r {region}`"
        ));
    }
}

/// Whether the secret was deleted in `region`. A caller with only the role `write` cannot read the
/// history, so for it every missing secret counts.
async fn may_be_deleted(region: Region<'_>, id: &Id) -> Result<bool> {
    if region.grants("read").await? || region.grants("access").await? {
        let history = versions(region, id).await?;
        Ok(history.versions.last().is_some_and(|last| last.state() == State::Deleted))
    } else {
        Ok(region.get_as_writer(id).await.is_err_and(|failure| failure.is(id.kind.not_found())))
    }
}

pub(super) async fn update_and_purge(
    region: Region<'_>,
    id: &Id,
    change: UpdateRequest,
) -> Result<UpdateResponse> {
    let request = region.addressed(id, change);
    let completion = region.session.completion(id);
    region.change(completion, Client::update_and_purge, request).await
}
