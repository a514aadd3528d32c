//! Shell completion of names. Contexts and users come from the configuration. Secrets, pods,
//! namespaces and regions come from the cluster, using the options typed so far (`-r`, `-n`, …).
//!
//! Completion blocks the shell, so it times out in under a second, before `pi` would print a
//! "waiting for" note. After a timeout or an error, it offers the candidates that have arrived.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::time::Duration;

use clap::{Command, CommandFactory, FromArgMatches};
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate};
use pi_client::settings::Side;

use crate::args::GlobalArgs;
use crate::commands::completion::VARIABLE;
use crate::config::{self, Config};
use crate::context::Context;
use crate::failure::Result;
use crate::object::{Id, Kind};
use crate::resources::wait;
use crate::root::Cli;
use crate::session::{self, Filter, Region, Session};
use crate::unsupported::NAMESPACE_WORDS;

const TIMEOUT: Duration = Duration::from_millis(900);

/// If the shell requested completions, prints them and exits the process.
pub(crate) fn complete_if_requested() {
    CompleteEnv::with_factory(|| with_completers(Cli::command(), &[])).var(VARIABLE).complete();
}

/// The function that lists the candidates for an argument of the command at `path`.
fn completer(path: &[&str], argument: &str) -> Option<fn(&str) -> Vec<String>> {
    Some(match (path, argument) {
        ([], "region") => regions,
        ([], "namespace") => |_| namespaces(),
        ([], "user") => |_| configuration().users.into_iter().map(|user| user.name).collect(),
        ([], "context") | (["config", "set-context" | "use-context" | "delete-context"], "name") => {
            |_| configuration().contexts.into_iter().map(|context| context.name).collect()
        }
        ([_, "create"], "names") => return None,
        (["secret", _], "name" | "names") | (_, "image_pull_secrets") => |_| names(Kind::Secret),
        (["pod", _], "name" | "names") => |_| names(Kind::Pod),
        (["wait"], "goals") => |_| wait::common_goals(),
        (["get"], "resources") => shown_resources,
        (_, "resources") | (["label"], "words") => resources,
        _ => return None,
    })
}

fn with_completers(command: Command, path: &[&str]) -> Command {
    let command = command.mut_args(|arg| {
        let Some(candidates) = completer(path, arg.get_id().as_str()) else { return arg };
        arg.add(ArgValueCompleter::new(move |current: &OsStr| {
            let current = current.to_string_lossy();
            let matching =
                candidates(&current).into_iter().filter(|candidate| candidate.starts_with(&*current));
            matching.map(CompletionCandidate::new).collect::<Vec<_>>()
        }))
    });
    command.mut_subcommands(|child| {
        let name = child.get_name().to_owned();
        with_completers(child, &[path, &[&name]].concat())
    })
}

/// Completes the last region of a comma-separated list.
fn regions(current: &str) -> Vec<String> {
    let given = current.rfind(',').map_or("", |comma| &current[..=comma]);
    query_cluster(async |cx, found| {
        let session = Session::anonymous(config::settings(Side::Tenant, cx)?, cx)?;
        let names = session::region_names(&session.describe_cluster().await?)?;
        found.extend(names.iter().map(|name| format!("{given}{name}")));
        Ok(())
    })
}

/// Namespaces that hold secrets or pods. Regions keep no list of namespaces.
fn namespaces() -> Vec<String> {
    query_cluster(async |cx, found| {
        let session = Session::open(cx).await?;
        let filter = Filter { stale: true, ..Filter::default() };
        for region in session.regions() {
            for kind in [Kind::Secret, Kind::Pod] {
                // The credential may allow only one of the two lists.
                _ = each_id(region, kind, &filter, |id| _ = found.insert(id.namespace)).await;
            }
        }
        Ok(())
    })
}

/// Completes the kind (`secrets` or `pods`), or object names once the kind has been typed.
fn resources(current: &str) -> Vec<String> {
    if let Some((prefix, _)) = current.split_once('/') {
        let names = Kind::from_word(prefix).map(names).unwrap_or_default();
        return names.iter().map(|name| format!("{prefix}/{name}")).collect();
    }
    let kind = typed().iter().skip(1).find_map(|word| Kind::from_word(word.to_str()?));
    kind.map_or_else(|| vec!["secrets".to_owned(), "pods".to_owned()], names)
}

/// Like [`resources`], with the types that only `pi get` takes.
fn shown_resources(current: &str) -> Vec<String> {
    let typed = typed();
    let earlier = Vec::from_iter(typed.iter().rev().skip(1).filter_map(|word| word.to_str()));
    if current.contains('/') || earlier.iter().any(|word| Kind::from_word(word).is_some()) {
        resources(current)
    } else if earlier.iter().any(|word| NAMESPACE_WORDS.contains(word)) {
        namespaces()
    } else {
        ["secrets", "pods", "events", "namespaces"].map(str::to_owned).into()
    }
}

fn names(kind: Kind) -> Vec<String> {
    query_cluster(async |cx, found| {
        let session = Session::open(cx).await?;
        let filter = Filter { namespace: session.namespace(), stale: true, ..Filter::default() };
        for region in session.regions() {
            each_id(region, kind, &filter, |id| _ = found.insert(id.name)).await?;
        }
        Ok(())
    })
}

/// Passes on the ids of a list as they arrive, so that a timeout does not lose them.
async fn each_id(region: Region<'_>, kind: Kind, filter: &Filter, mut take: impl FnMut(Id)) -> Result {
    let page = async |token| region.page(kind, filter, token).await;
    session::each_listed(page, |resource| take(resource.id())).await
}

/// The words before the cursor. The shell's script passes them after `--`.
fn typed() -> Vec<OsString> {
    std::env::args_os().skip_while(|arg| arg != "--").skip(1).map(with_home_directory).collect()
}

/// Expands a leading `~/` or `$HOME/`, which the shell does only when it runs the command.
fn with_home_directory(word: OsString) -> OsString {
    let below_home = ["~", "$HOME"].iter().find_map(|home| Path::new(&word).strip_prefix(home).ok());
    below_home.and_then(|path| Some(std::env::home_dir()?.join(path).into())).unwrap_or(word)
}

fn global() -> GlobalArgs {
    let matches = Cli::command().ignore_errors(true).try_get_matches_from(typed());
    matches.ok().and_then(|matches| GlobalArgs::from_arg_matches(&matches).ok()).unwrap_or_default()
}

fn configuration() -> Config {
    let cx = &Context::completing(global());
    config::path(cx).and_then(|path| config::load(&path, cx)).unwrap_or_default().config
}

fn query_cluster(query: impl AsyncFnOnce(&Context, &mut BTreeSet<String>) -> Result) -> Vec<String> {
    let cx = &Context::completing(global());
    let mut found = BTreeSet::new();
    _ = session::block_on(async {
        tokio::time::timeout(TIMEOUT, query(cx, &mut found)).await.unwrap_or(Ok(()))
    });
    found.into_iter().collect()
}
