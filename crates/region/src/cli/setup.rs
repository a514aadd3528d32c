//! `pi-region generate`, `rotate` and `install`: their arguments. [`crate::setup`] does the work.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use pi_runtime::files;
use pi_types::RegionName;

use crate::setup::bundle::Bundle;
use crate::setup::generate::{self, NodeChoice};
use crate::setup::install::{self, rehearse};
use crate::setup::machine::{self, Machine};
use crate::setup::report::{self, Outcome, Warnings};
use crate::setup::rotate;

#[derive(Debug, Args)]
pub(crate) struct Generate {
    /// The cluster file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Create the keys of a new cluster or a new region. Without it, a missing CA or seal key is an
    /// error.
    #[arg(long)]
    new: bool,
    /// Copy the keys of a running cluster from this directory: those of `pi-region cert`, or
    /// copies of the machines' files. None of the file's nodes is then formatted.
    #[arg(long, value_name = "DIR", conflicts_with = "new")]
    import: Option<PathBuf>,
    /// The CA's key, if it is not `keys/ca/ca.key`. It is read only to issue a certificate.
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
    /// Renew all certificates, even those that are not due.
    #[arg(long)]
    renew: bool,
    /// Let `pi-region install` format this node's empty data directory for another 24 hours. Only
    /// for a node that has never joined its region, or after a restore. Can be repeated.
    #[arg(long, value_name = "[REGION/]ID")]
    format: Vec<NodeChoice>,
    /// Prepare the restore of this backup: check it against the keys, and give the nodes the
    /// retired seal keys that it needs.
    #[arg(long, value_name = "BACKUP", conflicts_with_all = ["new", "import"])]
    backup: Option<PathBuf>,
    /// Only warn of a mistake that stops no server. For a recovery, and for the last steps of
    /// `pi cluster restore`, which no longer name the backup.
    #[arg(long, hide = true)]
    repair: bool,
    /// Write everything below this directory, with links to `keys`. For the dry runs of `pi`.
    #[arg(long, value_name = "DIR", hide = true, conflicts_with = "import")]
    preview: Option<PathBuf>,
    #[command(flatten)]
    output: Format,
}

impl Generate {
    /// Returns the command's output.
    pub(crate) fn run(&self) -> anyhow::Result<String> {
        let options = |warnings| generate::Options {
            creates_keys: self.new,
            import: self.import.as_deref(),
            ca_key: self.ca_key.as_deref(),
            renews_all: self.renew,
            format: &self.format,
            backup: self.backup.as_deref(),
            is_repair: self.backup.is_some() || self.repair,
            preview: self.preview.as_deref(),
            warnings,
        };
        self.output.run(&self.file, |warnings| generate::run(&self.file, &options(warnings)))
    }
}

/// For whom `generate` and `rotate` print.
#[derive(Debug, Args)]
struct Format {
    /// Print one JSON document, for `pi cluster deploy` and `restore`.
    #[arg(long, hide = true)]
    json: bool,
}

impl Format {
    fn run(
        &self,
        file: &Path,
        work: impl FnOnce(Warnings) -> anyhow::Result<Outcome>,
    ) -> anyhow::Result<String> {
        if self.json { report::print_json(file, work).map(|()| String::new()) } else { report::as_text(work) }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Rotate {
    /// What to replace.
    #[arg(value_name = "KEY")]
    kind: rotate::Kind,
    /// The step to take.
    step: rotate::Step,
    /// The cluster file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace the seal key of this region only, instead of those of all regions.
    #[arg(short, long)]
    region: Option<RegionName>,
    /// The key of the CA that signs after this step, if you moved it out of `keys`.
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
    /// How long to wait until the servers have loaded the previous step.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = pi_types::duration::parse)]
    wait: Duration,
    /// Do not ask the servers. Those that lack the previous step will fail.
    #[arg(long, conflicts_with = "wait")]
    force: bool,
    #[command(flatten)]
    output: Format,
}

impl Rotate {
    /// Returns the command's output.
    pub(crate) fn run(&self) -> anyhow::Result<String> {
        let options = |warnings| rotate::Options {
            kind: self.kind,
            step: self.step,
            region: self.region.as_ref(),
            ca_key: self.ca_key.as_deref(),
            wait: (!self.force).then_some(self.wait),
            warnings,
        };
        self.output.run(&self.file, |warnings| rotate::run(&self.file, &options(warnings)))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Install {
    /// This machine's file from the directory `hosts`, or `-` for standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Install below this directory instead of `/`, for the current user, and start no server.
    #[arg(long, value_name = "DIR")]
    root: Option<PathBuf>,
    /// Replace a configuration that was written or changed by hand. A copy of it is kept.
    #[arg(long)]
    take_over: bool,
    /// Replace the node's `seal.keys`, as a step of a key rotation. A file that would undo a
    /// step is refused.
    #[arg(long)]
    replace_seal_keys: bool,
    /// If the data directory belongs to one of these removed nodes, stop that node, and move its
    /// data into the subdirectory `.set-aside`. Use this only if a majority of the region runs
    /// without that node, or for a restore.
    #[arg(long, value_name = "ID,…", value_delimiter = ',')]
    set_aside: Vec<u64>,
    /// Accept a file that undoes a rotation's step after `pi-region rotate KEY abandon`. An
    /// outdated file is still refused.
    #[arg(long)]
    step_back: bool,
    /// Show what would change on this machine, and change nothing. No key is shown.
    #[arg(long)]
    dry_run: bool,
    /// Rehearse a restore for `pi cluster restore`. Standard input has a line of `pi-region
    /// describe rehearsal`, and then the backup.
    #[arg(long, hide = true, requires = "dry_run")]
    rehearse: bool,
    /// Leave out the warnings that `pi cluster restore` causes itself.
    #[arg(long, hide = true)]
    for_restore: bool,
    /// End with a report in JSON, for `pi cluster deploy` and `restore`.
    #[arg(long, hide = true)]
    json: bool,
}

impl Install {
    /// Prints each step when it is done, because a later one can fail.
    pub(crate) fn run(&self) -> anyhow::Result<String> {
        let root = std::path::absolute(self.root.as_deref().unwrap_or(Path::new("/")))?;
        if self.rehearse {
            let request = rehearse::Request::read()?;
            return rehearse::run(&request, &root, &*self.machine(&request.bundle)?);
        }

        let bundle = self.read().with_context(|| format!("cannot install {}", self.file.display()))?;
        let options = install::Options {
            root: &root,
            takes_over: self.take_over,
            replaces_seal_keys: self.replace_seal_keys,
            steps_back: self.step_back,
            is_dry_run: self.dry_run,
            is_for_restore: self.for_restore,
            set_aside: &self.set_aside,
        };
        let report = install::run(&bundle, &options, &*self.machine(&bundle)?)?;
        Ok(if self.json { serde_json::to_string(&report)? + "\n" } else { String::new() })
    }

    fn machine(&self, bundle: &Bundle) -> anyhow::Result<Box<dyn Machine>> {
        Ok(match self.root {
            Some(_) => Box::new(machine::Directory),
            None => Box::new(machine::Systemd::find(bundle)?),
        })
    }

    fn read(&self) -> anyhow::Result<Bundle> {
        let bytes = if self.file == Path::new("-") {
            files::read_bounded(std::io::stdin(), files::WHOLE_BYTES_MAX)?
        } else {
            files::read(&self.file)?
        };
        Bundle::parse(str::from_utf8(&files::decode(&self.file, &bytes)?).unwrap_or_default())
    }
}
