//! `pi secret outdated`: lists the logins in Pi, or in Kubernetes, that lack a secret's current
//! password. `holders::search` decides which those are.
//!
//! **Invariant:** the command succeeds only if it has seen every region, the regions agree on the
//! current login, and no other login of that user, or of the user in `--old-username`, is left.

use std::path::PathBuf;

use clap::Args;

use super::holders::login::Login;
use super::holders::search::{self, Finding, Search};
use super::holders::{self, Copies, Holder};
use crate::context::Context;
use crate::failure::{Cause, EXIT_DIFFERS, Failure, Result};
use crate::input;
use crate::manifest::values::{self, SecretValue};
use crate::object::{Id, Kind};
use crate::output::{Table, or_none};
use crate::session::Session;

/// `pi secret outdated`.
#[derive(Debug, Args)]
pub(crate) struct SecretOutdatedArgs {
    /// Name of the secret that has the current password
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Compare only with the secret's login for this registry
    #[arg(long, value_name = "SERVER")]
    docker_server: Option<String>,
    /// User of the old password, if the new password belongs to another user
    #[arg(long, value_name = "NAME")]
    old_username: Option<String>,
    /// Search this output of `kubectl get secrets -o json` ("-" for standard input) instead of Pi
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    paths: Vec<PathBuf>,
}

/// One value of a Secret in Kubernetes, with its logins.
struct Exported {
    value: SecretValue,
    logins: Vec<Login>,
}

/// Prints the outdated logins.
pub(crate) async fn run(args: &SecretOutdatedArgs, cx: &Context) -> Result {
    let name = input::only_secret(&args.names, "pi secret outdated")?;
    if args.old_username.as_deref() == Some("") {
        return Err(
            Failure::usage("--old-username is empty").advise("Check the variable that sets the option")
        );
    }
    let exported = (!args.paths.is_empty()).then(|| read_exported(&args.paths, cx)).transpose()?;

    let mut session = Session::open(&cx.in_regions(cx.global.region.clone())).await?;
    let id = session.id(Kind::Secret, &name);
    let Copies { copies, mut tally, .. } = holders::copies(&mut session, &id).await?;
    let (search, regions_agree) = search_for(&id, &copies, args, cx)?;

    let findings = if let Some(exported) = &exported {
        print_exported(&search, exported, cx)
    } else {
        let searched = holders::all(&session).await;
        tally = searched.tally.with_failures_of(tally);

        let rows = search.rows(&searched.holders, |holder| &holder.logins);
        cx.text(&search::table(&rows));
        searched.note_other_tenants(search.current.iter().copied(), cx);
        rows.iter().map(|row| row.finding).collect()
    };

    if findings.contains(&Finding::OtherUser) && args.old_username.is_none() {
        cx.note("note: if the old password belongs to another user, name that user with --old-username");
    }
    tally.outcome()?;
    if findings.contains(&Finding::SameUser) || !regions_agree {
        return Err(Cause::Findings(EXIT_DIFFERS).into());
    }

    if findings.is_empty() {
        cx.note("note: found no outdated login");
    }
    Ok(())
}

/// Takes the current logins from the copy whose payload was stored last. Also returns whether all
/// other regions agree with that copy.
fn search_for<'a>(
    id: &Id,
    copies: &'a [Holder],
    args: &'a SecretOutdatedArgs,
    cx: &Context,
) -> Result<(Search<'a>, bool)> {
    let mut chosen = Vec::new();
    for copy in copies {
        let logins = match &args.docker_server {
            Some(server) => Vec::from_iter(copy.login_for(server)?),
            None => unambiguous_logins(copy)?,
        };
        chosen.extend((!logins.is_empty()).then_some((copy, logins)));
    }

    chosen.sort_by_key(|(copy, _)| copy.stored_ms);
    let (newest, current) = chosen.pop().ok_or_else(|| holders::no_login(id, copies))?;
    let search = Search { current, former_user: args.old_username.as_deref(), old: Vec::new() };

    chosen.retain(|(_, logins)| logins.iter().any(|login| search.judge(login).is_some()));
    for (copy, _) in &chosen {
        cx.warn(&format!(
            "secret \"{}\" has different logins in {} and {}. The search uses the one in {2}, which was \
             updated last",
            id.name, copy.region, newest.region
        ));
    }
    Ok((search, chosen.is_empty()))
}

/// All logins of a secret. Fails if the secret has two different logins of one user, or for one
/// registry. The command could not tell which of the two has the current password.
fn unambiguous_logins(copy: &Holder) -> Result<Vec<&Login>> {
    let is_outdated_by = |login: &Login, current| {
        Search { current: vec![current], former_user: None, old: Vec::new() }.judge(login).is_some()
    };

    let logins = &copy.logins;
    if logins.iter().any(|login| logins.iter().any(|other| is_outdated_by(login, other))) {
        return Err(copy.ambiguous(logins));
    }
    Ok(logins.iter().collect())
}

fn read_exported(paths: &[PathBuf], cx: &Context) -> Result<Vec<Exported>> {
    let read = |value: SecretValue| {
        let logins = Login::all_in(&value.data);
        if value.is_for_pulls() && logins.is_empty() {
            let (namespace, name) = (or_none(&value.namespace), &value.name);
            cx.warn(&format!("{namespace}: secret/{name} has no readable login in {}", value.key));
        }
        Exported { value, logins }
    };
    Ok(values::read(paths, cx)?.into_iter().map(read).collect())
}

/// Prints the table for Kubernetes. The key and the number of logins decide how to repair a Secret.
fn print_exported(search: &Search<'_>, exported: &[Exported], cx: &Context) -> Vec<Finding> {
    let rows = search.rows(exported, |it| &it.logins);
    let table = Table::new(&rows)
        .column("NAMESPACE", |row| or_none(&row.holder.value.namespace))
        .column("NAME", |row| &row.holder.value.name)
        .column("KEY", |row| &row.holder.value.key)
        .column("ENTRIES", |row| row.holder.logins.len())
        .column("REGISTRY", |row| &row.login.shown)
        .column("LOGIN", |row| row.finding.text());

    cx.text(&table.render_rows(false));
    rows.iter().map(|row| row.finding).collect()
}
