//! `pi integrate PROGRAM --check`: tells whether the program would get a working credential from
//! Pi, and from which secret.
//!
//! The check reads the program's configuration by the program's own rules (`helper.rs`,
//! `kubelet.rs`), runs the plugin as the program would (`plugin.rs`), and judges the answer
//! (`login.rs`) at the registry (`reach.rs`). It prints no password.

mod docker;
mod helper;
mod kubelet;
mod login;
mod plugin;
mod podman;
mod pods;
mod providers;
mod reach;
mod target;

use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::json;

pub(super) use self::docker::{helper_of, nerdctl_login, parse, read_text};
use self::target::PullSource;
use super::{IntegrateArgs, Puller};
use crate::context::Context;
use crate::failure::{Failure, Result, Tally};
use crate::output::{self, Table};

/// Maximum size of another program's configuration file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// One row of the result.
#[derive(Serialize)]
struct Check {
    check: String,
    ok: bool,
    /// The row passes, but no registry has accepted its login.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    untested: bool,
    /// The finding, or the problem and how to fix it.
    detail: String,
    /// The secret that the registry or image gets.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
}

impl Check {
    fn new(check: &str, found: Result<impl ToString, impl ToString>) -> Check {
        found.map_or_else(|why| Check::failed(check, why), |detail| Check::passed(check, detail))
    }

    fn passed(check: &str, detail: impl ToString) -> Check {
        Check { check: check.to_owned(), ok: true, untested: false, detail: detail.to_string(), secret: None }
    }

    fn untested(check: &str, why: impl ToString) -> Check {
        Check { untested: true, ..Check::passed(check, why) }
    }

    fn result(&self) -> &'static str {
        match (self.ok, self.untested) {
            (false, _) => "FAILED",
            (true, true) => "not tested",
            (true, false) => "ok",
        }
    }

    fn failed(check: &str, why: impl ToString) -> Check {
        Check { ok: false, ..Check::passed(check, why) }
    }
}

/// Runs and prints all checks. The exit code is 1 if any check fails.
pub(super) async fn run(args: &IntegrateArgs, cx: &Context) -> Result {
    let targets = args.registries.iter().map(|text| target(text)).collect::<Result<Vec<_>>>()?;
    let checks = match args.puller {
        Puller::Docker | Puller::Containerd | Puller::Podman => helper::run(args.puller, targets, cx).await,
        Puller::Kubelet => kubelet::run(args, targets, cx).await,
        Puller::Kubernetes => {
            let failure = Failure::usage("--check is not supported for kubernetes, which uses no plugin");
            return Err(failure.advise(
                "To list the cluster's secrets: `kubectl get secrets`. To test a login: `pi secret verify NAME`",
            ));
        }
    };

    let failed = checks.iter().filter(|row| !row.ok).count();
    if args.output.is_some() {
        cx.print(output::json(&json!({"ok": failed == 0, "checks": checks}))?);
    } else {
        let table = Table::new(&checks)
            .column("CHECK", |row| &row.check)
            .column("RESULT", |row| row.result())
            .column("DETAIL", |row| &row.detail);
        cx.print(table.render());
    }

    Tally { failed, ..Tally::default() }.outcome()
}

fn target(text: &str) -> Result<PullSource> {
    PullSource::parse(text).ok_or_else(|| {
        Failure::usage(format!(
            "{text:?} is neither a registry nor an image: {}. Examples: registry.example.com, \
             registry.example.com/team/app:v1",
            pi_types::docker_config::ImageName::why_invalid(
                text.split_once("://").map_or(text, |(_, name)| name)
            )
        ))
    })
}

/// Finds the Docker credential helper `name`.
pub(super) fn helper_in_path(name: &str, cx: &Context) -> Result<PathBuf, String> {
    let directories: Vec<PathBuf> = std::env::split_paths(cx.var("PATH").unwrap_or_default()).collect();
    plugin::executable(&format!("docker-credential-{name}"), &directories, "PATH")
}

/// The files of a directory that have one of the extensions, sorted by name.
fn files_in(directory: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let is_wanted = |path: &PathBuf| {
        // A link to /dev/null counts, because it hides a drop-in of the same name.
        path.metadata().is_ok_and(|it| !it.is_dir())
            && path.extension().is_some_and(|found| extensions.iter().any(|extension| found == *extension))
    };

    let mut files: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(is_wanted).collect();
    files.sort();
    files
}
