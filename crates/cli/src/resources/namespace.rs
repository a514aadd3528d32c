//! `pi create namespace` and `pi get namespaces`. Regions store no namespaces: every valid name is
//! usable, and a list shows those that hold a secret or a pod.

use std::collections::BTreeMap;

use clap::Args;
use pi_types::Namespace;
use serde_json::{Value, json};

use super::read::ReadOptions;
use crate::args::{ChangeOptions, DryRun, IgnoredInChanges};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::input;
use crate::object::{Kind, Object};
use crate::output::{Table, labelled};
use crate::print::{Envelope, Report, STALE_NOTE};
use crate::runner::{Done, print_unsent};
use crate::session::{Filter, Region, Session};
use crate::unsupported::{self, NAMESPACE_WORDS};

/// `pi create namespace`.
#[derive(Debug, Args)]
pub(crate) struct NamespaceCreateArgs {
    /// Name of the namespace
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub change: ChangeOptions,
    #[command(flatten)]
    pub ignored: IgnoredInChanges,
}

/// What a namespace holds in one region.
struct Row {
    region: String,
    name: String,
    secrets: usize,
    pods: usize,
}

pub(crate) fn is_type(word: &str) -> bool {
    NAMESPACE_WORDS.contains(&word)
}

fn names(words: &[String]) -> Result<Vec<Namespace>> {
    input::names_of_type(words, is_type)?.iter().map(|name| name.parse().map_err(input::usage)).collect()
}

pub(super) async fn create(args: &NamespaceCreateArgs, cx: &Context) -> Result {
    let name = input::only_name(&args.names, "pi create namespace")?.parse().map_err(input::usage)?;
    let format = args.change.output.format;
    if cx.dry_run == DryRun::Client {
        return print_unsent([needs_no_creation(&name)], format, cx);
    }

    let session = Session::open(cx).await?;
    session.change_once(format, async |region| confirm(region, &name).await).await.outcome()
}

/// Stands in for a creation. Like one, it fails for a wrong region or credential.
pub(super) async fn confirm(region: Region<'_>, name: &Namespace) -> Result<Done> {
    region.describe(true).await?;
    Ok(needs_no_creation(name))
}

/// The result of asking for a namespace, with the manifest that kubectl prints.
pub(super) fn needs_no_creation(name: &Namespace) -> Done {
    let object = Object { reference: format!("namespace/{name}"), value: manifest(name.as_str()) };
    Done::new(object, "needs no creation")
}

fn manifest(name: &str) -> Value {
    json!({"kind": "Namespace", "apiVersion": "v1", "metadata": {"name": name}, "spec": {}, "status": {}})
}

/// The error of `pi delete namespace`. A success would leave the namespace's passwords behind.
pub(crate) fn refuse_deletion(words: &[String], cx: &Context) -> Failure {
    let names = names(words).unwrap_or_default();
    let name = if let [only] = names.as_slice() { only.as_str() } else { "NAME" };
    Failure::usage(unsupported::deleting_namespace(name, &cx.global))
}

/// Prints the named namespaces, or else all that hold something.
pub(crate) async fn get(words: &[String], read: &ReadOptions, cx: &Context) -> Result {
    let names = Vec::from_iter(names(words)?.iter().map(Namespace::to_string));
    read.allow_only(&["--field-selector", "--all-namespaces", "--stale", "--show-labels"])?;
    read.check_fields(&names, &["metadata.name", "status.phase"])?;
    read.warn_of_templates(cx);

    let mut session = Session::open(cx).await?;
    session.offers_stale = !read.stale;
    let (found, tally) = session.read_each(async |region| count(region, &names, read).await).await;
    let (values, rows) = read.arrange(found.into_iter().flat_map(|(_, rows)| rows).collect(), Row::value);

    let names_regions = session.targets.named;
    let table = Table::new(&rows)
        .column_if(names_regions, "REGION", |row| &row.region)
        .column("NAME", |row| &row.name)
        .column("SECRETS", |row| row.secrets)
        .column("PODS", |row| row.pods)
        .column_if(read.table.show_labels, "LABELS", |_| "<none>");
    let reference =
        |row: &Row| labelled(names_regions.then_some(&*row.region), &format!("namespace/{}", row.name));
    let envelope = if names.len() == 1 && !names_regions { Envelope::ListIfSeveral } else { Envelope::List };
    Report::new(envelope, values)
        .names(rows.iter().map(reference))
        .text(table.render_rows(read.table.no_headers))
        .if_empty("No resources found", tally)
        .print(read.output, cx)?;

    if read.stale && tally.done > 0 {
        cx.note(STALE_NOTE);
    }
    tally.outcome()
}

/// Counts secrets and pods. A named namespace gets a row even if it is empty, so that a script's
/// check passes before the first secret.
async fn count(region: Region<'_>, names: &[String], read: &ReadOptions) -> Result<Vec<Row>> {
    let empty = |name: &String| Row { region: region.to_string(), name: name.clone(), secrets: 0, pods: 0 };
    let mut rows = BTreeMap::from_iter(names.iter().map(|name| (name.clone(), empty(name))));

    let scopes = if names.is_empty() { vec![String::new()] } else { rows.keys().cloned().collect() };
    for namespace in scopes {
        let filter = Filter { namespace, stale: read.stale, ..Filter::default() };
        for secret in region.list(Kind::Secret, &filter).await? {
            rows.entry(secret.id().namespace).or_insert_with_key(empty).secrets += 1;
        }
        for pod in region.list(Kind::Pod, &filter).await? {
            rows.entry(pod.id().namespace).or_insert_with_key(empty).pods += 1;
        }
    }
    Ok(rows.into_values().collect())
}

impl Row {
    fn value(&self) -> Value {
        let mut value = manifest(&self.name);
        value["metadata"]["region"] = json!(self.region);
        value["status"] = json!({"phase": "Active", "secrets": self.secrets, "pods": self.pods});
        value
    }
}
