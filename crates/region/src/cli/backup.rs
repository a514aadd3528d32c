//! The arguments of `pi-region backup`, `restore` and `recover`. `crate::backup` does the work.

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use pi_node::config::Checked;
use pi_node::parsers::backup::Confirmation::{Confirmed, Unconfirmed};
use pi_node::parsers::backup::Metadata;
use pi_runtime::{errln, outln};
use pi_types::backup_name::EXTENSION;

use crate::backup::contents::{Contents, Input};
use crate::backup::recover::{Mode, Survivor};
use crate::backup::restore::{Members, Options};
use crate::backup::{advise_in_pod, check_owner, key, recover, rehearsal, report, restore};

/// What can be done with a backup.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Checks that a backup is complete and undamaged, and exits with 1 if it is not.
    ///
    /// With --key-file or --config, it also checks that the key opens the backup. This does not
    /// prove who wrote the backup.
    ///
    /// It exits with 3 for an undamaged backup that may lack changes, because no majority of its
    /// region confirmed it. In a directory, a later confirmed backup of that region makes up for
    /// it.
    Verify {
        /// Also check that this key file opens the backup.
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Also check that the key file or KMS of this node's configuration opens the backup.
        #[arg(long, value_name = "FILE", conflicts_with = "key_file")]
        config: Option<PathBuf>,
        /// The backup file, or a directory. In a directory, every *.pibackup is checked, and there
        /// must be at least one.
        #[arg(value_name = "BACKUP")]
        path: PathBuf,
    },
}

impl Command {
    /// Returns the command's output.
    pub(super) fn run(&self) -> anyhow::Result<String> {
        let Self::Verify { key_file, config, path } = self;
        let configured = config.as_deref().map(Checked::load).transpose()?.map(|config| config.seal);
        let seal = configured.or_else(|| key_file.as_ref().map(pi_seal::Config::key_file));

        let verified = if path.is_dir() {
            verify_directory(path, seal.as_ref())?
        } else {
            vec![verify_file(path, seal.as_ref())?]
        };
        if seal.is_none() {
            errln!(
                "note: to also check that your key opens the backup, add --key-file FILE or --config FILE"
            );
        }
        check_up_to_date(&verified)?;
        report::send_in_cron_job(&verified);
        Ok(String::new())
    }
}

/// The error for an undamaged backup that may lack changes. It has an exit code of its own.
#[derive(Debug)]
pub(super) struct OutOfDate {
    region: String,
}

impl fmt::Display for OutOfDate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the latest backup of region {0} is undamaged and can be restored, but may lack changes. If the \
             region has a leader, take another one: `pi cluster backup -r {0} --output FILE`",
            self.region
        )
    }
}

impl std::error::Error for OutOfDate {}

/// Fails for an unconfirmed backup, unless its region also has a later confirmed one.
fn check_up_to_date(verified: &[Metadata]) -> Result<(), OutOfDate> {
    let with = |confirmation| verified.iter().filter(move |it| it.confirmation == confirmation);
    let replaces = |later: &Metadata, doubted: &Metadata| {
        let (ours, theirs) = (&later.manifest, &doubted.manifest);
        ours.cluster == theirs.cluster && ours.region == theirs.region && later.time_ms >= doubted.time_ms
    };

    let is_last = |doubted: &&Metadata| !with(Confirmed).any(|later| replaces(later, doubted));
    with(Unconfirmed).find(is_last).map_or(Ok(()), |it| Err(OutOfDate { region: it.manifest.region.clone() }))
}

/// Verifies one backup, with the key of `seal` if there is one, and prints the result.
fn verify_file(path: &Path, seal: Option<&pi_seal::Config>) -> anyhow::Result<Metadata> {
    let contents = Contents::read(path)?;
    contents.warning().lines().for_each(|line| errln!("{line}"));

    let path = path.display();
    if let Some(seal) = seal {
        key::check(seal, &contents.inventory.seeds).with_context(|| format!("{path} is undamaged"))?;
    }

    let state = if contents.about.confirmation == Unconfirmed { "undamaged" } else { "good" };
    outln!("{path}: {state}: {}", contents.about);
    outln!("{path}: has every change up to {}", contents.data_time());
    if seal.is_some() {
        outln!("{path}: the key opens the backup");
    }
    Ok(contents.about)
}

/// Verifies the backups in `dir`, and prints each result and a summary. It continues after a
/// failure, because the operator may be looking for a backup that is still good.
fn verify_directory(dir: &Path, seal: Option<&pi_seal::Config>) -> anyhow::Result<Vec<Metadata>> {
    let shown = dir.display();
    let mut paths: Vec<PathBuf> = fs::read_dir(dir)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
        .with_context(|| format!("cannot list {shown}"))?;

    // Hidden files are no backups: macOS keeps a file's attributes in `._NAME` beside it.
    let is_backup = |name: &str| name.ends_with(EXTENSION) && !name.starts_with('.');
    paths.retain(|path| path.file_name().is_some_and(|name| is_backup(&name.to_string_lossy())));
    paths.sort();
    ensure!(
        !paths.is_empty(),
        "{shown} has no file whose name ends with {EXTENSION}. If the backup is hidden or has another name, \
         pass the file"
    );

    let verify = |path: &PathBuf| verify_file(path, seal).inspect_err(|error| errln!("{error:#}")).ok();
    let verified = Vec::from_iter(paths.iter().filter_map(verify));

    let failures = paths.len() - verified.len();
    ensure!(failures == 0, "{failures} of {} backup(s) in {shown} failed the check", paths.len());
    outln!("{shown}: {} backup(s) verified", paths.len());
    Ok(verified)
}

/// `pi-region restore`.
#[derive(Debug, Args)]
pub(super) struct Restore {
    /// This node's configuration file. The node must be stopped, and must never have joined a
    /// region. A member's data is refused.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Restore as a single-node region. You can add more nodes later.
    ///
    /// By default, the region keeps the voters and addresses that are in the backup. The other
    /// voters must then start with empty data directories.
    #[arg(long)]
    alone: bool,
    /// Restore even if the configured key cannot open the backup. Its payloads stay unreadable
    /// until the nodes get the right key.
    #[arg(long)]
    accept_wrong_key: bool,
    /// Only check the backup and the key, and list what would come back. The nodes may be running.
    #[arg(long)]
    dry_run: bool,
    /// The data directory is a scratch directory of `pi-region install --rehearse`. Open every
    /// payload, and print the result as JSON.
    #[arg(long, hide = true, conflicts_with = "dry_run")]
    rehearsal: bool,
    /// End with a report in JSON, for `pi cluster restore`.
    #[arg(long, hide = true)]
    json: bool,
    /// The backup file, or `-` for standard input.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
}

impl Restore {
    /// Returns the command's output. After a failure, the command can be repeated.
    pub(super) fn run(&self) -> anyhow::Result<String> {
        let config = Checked::load(&self.config)?;
        let advise = |error| advise_in_pod(error, &config, &self.config);
        let input = self.input(&config).map_err(advise)?;
        if self.rehearsal {
            return Ok(serde_json::to_string(&rehearsal::run(&config, &input)?)? + "\n");
        }

        let members = if self.alone { Members::Alone } else { Members::AsBefore };
        let options = Options { members, accept_wrong_key: self.accept_wrong_key, dry_run: self.dry_run };
        let (text, report) = restore::restore(&config, &input, options).map_err(advise)?;
        Ok(if self.json { format!("{text}{}\n", serde_json::to_string(&report)?) } else { text })
    }

    /// Whether the backup comes from standard input.
    pub(super) fn reads_stdin(&self) -> bool {
        self.backup == Path::new("-")
    }

    fn input(&self, config: &Checked) -> anyhow::Result<Input> {
        if !self.reads_stdin() {
            return Input::open(&self.backup);
        }
        if self.dry_run {
            return Ok(Input::stdin()?);
        }

        // Check before copying, so that the copy takes no space from a member.
        restore::check_not_joined(config)?;
        check_owner(&config.plain.data_dir)?;

        // The backup is read twice, because it is verified before anything is written.
        Input::stdin()?.copy_to(&config.plain.data_dir)
    }
}

/// Reads the rest of the backup, because `kubectl exec -i` hangs if much of its input stays unread.
pub(super) fn discard_stdin() {
    if !io::stdin().is_terminal() {
        _ = io::copy(&mut io::stdin(), &mut io::sink());
    }
}

/// `pi-region recover`.
#[derive(Debug, Args)]
pub(super) struct Recover {
    /// This node's configuration file. The node must be stopped.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The JSON line that `pi-region recover` printed on another surviving node, or a file that
    /// contains it. Repeat for each surviving node.
    #[arg(long = "survivor", value_name = "LINE", value_parser = Survivor::read)]
    survivors: Vec<Survivor>,
    /// Recover with this node as the only member. Acknowledged writes that this node does not have
    /// are lost.
    #[arg(long)]
    accept_loss: bool,
    /// Only print a report in JSON, for `pi cluster deploy`.
    #[arg(long, hide = true, conflicts_with_all = ["survivors", "accept_loss"])]
    json: bool,
}

impl Recover {
    /// Returns the command's output.
    pub(super) fn run(&self) -> anyhow::Result<String> {
        let mode = if self.accept_loss { Mode::AcceptLoss } else { Mode::DryRun };
        let config = Checked::load(&self.config)?;
        if self.json {
            return Ok(serde_json::to_string(&recover::survey(&config)?)? + "\n");
        }
        recover::recover(&config, &self.survivors, mode)
            .map_err(|error| advise_in_pod(error, &config, &self.config))
    }
}
