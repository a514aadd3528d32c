//! `pi delete`, `pi secret delete` and `pi pod delete`: delete objects by name, by label selector
//! or by manifest.

use std::path::PathBuf;

use clap::Args;
use pi_client::{Client, pods, reason, secrets};
use pi_types::RegionName;

use super::input::{self, Names};
use super::print::{self, Done};
use super::{access, apply, history, slips};
use crate::args::{DryRun, Format, IgnoredInDeletions, SelectArgs, formats};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::manifest::{self, Header, Manifests};
use crate::object::{Id, Kind, Resource};
use crate::session::{Completion, Session, required};

/// Options of `delete`.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct DeleteOptions {
    #[command(flatten)]
    pub select: SelectArgs,
    /// Delete all objects of this type in the namespace
    #[arg(long)]
    pub all: bool,
    /// Do not fail if the object does not exist
    #[arg(long)]
    pub ignore_not_found: bool,
    /// Also erase the secret's history, so it cannot be restored. Works on already deleted secrets
    /// too
    #[arg(long)]
    pub purge: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    pub yes: bool,
    /// Preview the deletion: "client", "server" or "none"
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none",
          default_missing_value = "client")]
    pub dry_run: DryRun,
    /// Pass "name" to print only the names
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Name]))]
    pub output: Option<Format>,
    #[command(flatten)]
    pub ignored: IgnoredInDeletions,
}

/// Deletes objects by name, by selector, or all of a namespace, in the order of `kinds`. All kinds
/// share one session, so that Ctrl-C stops all deletions and the exit code covers all of them.
pub(super) async fn run(kinds: &[Names], options: &DeleteOptions, cx: &Context) -> Result {
    // Reject an empty selector. It matches everything, and usually comes from an unset variable.
    let selects =
        options.all || options.select.selector.as_ref().is_some_and(|selector| !selector.trim().is_empty());
    match (kinds.iter().all(|group| group.names.is_empty()), selects) {
        (true, false) => {
            Err(Failure::usage("no name was specified. Specify names, a non-empty --selector, or --all"))
        }
        (false, true) => Err(Failure::usage(input::NAME_AND_SELECTOR)),
        (false, false) if options.select.all_namespaces => {
            Err(Failure::usage("a resource cannot be deleted by name across all namespaces. Use --namespace"))
        }
        _ => input::check_selector(&options.select),
    }?;

    let session = Session::open(cx).await?;
    slips::check_empty_options(&session, options.purge, cx)?;
    if selects {
        return delete_selected(kinds, options, &session, cx).await;
    }

    let ids = Vec::from_iter(
        kinds.iter().flat_map(|group| group.names.iter().map(|name| session.id(group.kind, name))),
    );
    slips::check_no_region_is_a_name(&ids, cx, &session).await?;
    print::changes(&session, options.output, cx, async |region| {
        delete_all(&session, region, &ids, options).await
    })
    .await
}

/// Deletes the secrets and pods that manifests name. Refuses an export of another region unless the
/// user names the region: the object of that name here is a different one, and the manifest cannot
/// restore it.
pub(super) async fn files(files: &[PathBuf], options: &DeleteOptions, cx: &Context) -> Result {
    if options.all || options.select.selector.is_some() || options.select.all_namespaces {
        return Err(Failure::usage("--all, --selector and --all-namespaces cannot be used with -f"));
    }
    let headers = match manifest::read_headers(files, cx)? {
        Manifests::Objects(headers) => headers,
        Manifests::Access(all) => return access::delete(&all, options, cx).await,
    };
    let session = Session::open(cx).await?;
    slips::check_empty_options(&session, options.purge, cx)?;
    let targets = session.targets.join(",");
    let locate = |header: &Header| match apply::other_region(header, &session, cx) {
        Some(own) => Err(Failure::usage(format!(
            "{}: the manifest was exported from region {own}, but this command would delete in {targets}. \
             Choose where to delete the object: add -r {own} or -r {targets}",
            header.place
        ))),
        None => apply::locate(header, &session, cx),
    };

    let ids = headers.iter().map(locate).collect::<Result<Vec<Id>>>()?;
    print::changes(&session, options.output, cx, async |region| {
        delete_all(&session, region, &ids, options).await
    })
    .await
}

async fn delete_selected(
    kinds: &[Names],
    options: &DeleteOptions,
    session: &Session,
    cx: &Context,
) -> Result {
    let filter = session.filter(&options.select);
    let everywhere = options.select.all_namespaces;

    // Deleting everything in several namespaces or regions needs a confirmation on a terminal.
    let is_sweeping = filter.selector.is_empty() && (everywhere || session.targets.regions.len() > 1);
    if is_sweeping && options.dry_run == DryRun::None && !options.yes && cx.interactive() {
        let place = if everywhere { "all namespaces" } else { &format!("namespace {}", filter.namespace) };
        let objects = Vec::from_iter(kinds.iter().map(|group| format!("{}s", group.kind))).join(" and ");
        if !cx.confirm(&format!("Delete all {objects} in {place} of {}?", session.targets.join(", "))) {
            return Err(Failure::local("nothing was deleted"));
        }
    }

    // Another client may delete an object after it was listed.
    let options = &DeleteOptions { ignore_not_found: true, ..options.clone() };
    let work = async |region: &RegionName| {
        let mut ids = Vec::new();
        let mut outcomes = Vec::new();
        for Names { kind, .. } in kinds {
            match session.list(*kind, region, &filter).await {
                Ok(listed) => ids.extend(listed.iter().map(Resource::id)),
                Err(failure) => outcomes.push(Err(failure)),
            }
        }
        outcomes.extend(delete_all(session, region, &ids, options).await);
        outcomes
    };

    print::changes(session, options.output, cx, work).await
}

async fn delete_all(
    session: &Session,
    region: &RegionName,
    ids: &[Id],
    options: &DeleteOptions,
) -> Vec<Result<Done>> {
    let mut outcomes = session.series(ids, async |id| delete(session, region, id, options).await).await;
    let is_missing =
        |failure: &Failure| failure.is(reason::SECRET_NOT_FOUND) || failure.is(reason::POD_NOT_FOUND);
    outcomes.retain(|outcome| !(options.ignore_not_found && outcome.as_ref().is_err_and(is_missing)));
    outcomes
}

/// Deletes an object. A dry run only checks that it exists.
async fn delete(session: &Session, region: &RegionName, id: &Id, options: &DeleteOptions) -> Result<Done> {
    let dry_run = options.dry_run;
    let Id { kind, namespace, name } = id.clone();
    let line = format!("{kind} {name:?} deleted{}", dry_run.suffix());
    let completion = Completion::WithId(format!("pi {kind} delete {name} -n {namespace}"));
    let deleted = match kind {
        Kind::Secret if options.purge => {
            Resource::Secret(history::delete_and_purge(session, region, id, dry_run).await?, None)
        }
        _ if dry_run != DryRun::None => session.get(region, id, false).await?,
        Kind::Secret => {
            let request =
                secrets::DeleteRequest { region: region.to_string(), namespace, name, ..Default::default() };
            let answer = session.change(region, completion, Client::delete, request).await?;
            Resource::Secret(required(answer.secret, "secret")?, None)
        }
        Kind::Pod => {
            let request =
                pods::DeleteRequest { region: region.to_string(), namespace, name, ..Default::default() };
            let answer = session.change(region, completion, Client::delete_pod, request).await?;
            Resource::Pod(required(answer.pod, "pod")?)
        }
    };

    Ok(Done { line, warnings: Vec::new(), note: None, object: deleted.object()? })
}
