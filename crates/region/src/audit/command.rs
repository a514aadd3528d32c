//! `pi-region audit …`: commands on a trail. None of them changes anything that a node has: its disk may be evidence.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use pi_audit::{Anchor, Report};
use pi_storage::rocks::RocksStore;
use pi_types::{Namespace, SecretName, TenantId};

use crate::config::Checked;

/// What can be done with a trail.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Proves that nothing was changed, cut out or put in; exits with 1 and the first bad record's place when not.
    Verify(Verify),
    /// Prints the heads that this node's store holds, of all nodes. For `verify --heads` elsewhere.
    Heads(Heads),
    /// Prints the name under which a secret's records are found when names are hashed.
    /// Run it as the node's user.
    Name(Name),
    /// Makes the key that secrets' names are hashed with, for `names_key` in `[audit]`: with one for all nodes of a region,
    /// one hash finds a secret's records on all of them.
    NamesKey(NamesKey),
}

/// `pi-region audit verify`.
#[derive(Debug, Args)]
pub struct Verify {
    /// The node's configuration.
    #[arg(long, value_name = "FILE", required_unless_present = "dir")]
    config: Option<PathBuf>,
    /// A directory of segments, such as a copy of the node's.
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    dir: Option<PathBuf>,
    /// Heads committed in the region's log, one JSON object a line (`pi-region audit heads`). Default with --config: what
    /// the node's own store holds. Without any only the chain itself is proven.
    #[arg(long, value_name = "FILE")]
    heads: Option<PathBuf>,
}

/// `pi-region audit heads`.
#[derive(Debug, Args)]
pub struct Heads {
    /// The node's configuration.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

/// `pi-region audit name`.
#[derive(Debug, Args)]
pub struct Name {
    /// The node's configuration; its key is used.
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// The secret's tenant; without one, the name under which denials of callers who have none are found.
    #[arg(long)]
    tenant: Option<TenantId>,
    /// The secret's namespace.
    #[arg(long, short, default_value = "default")]
    namespace: Namespace,
    /// The secret's name.
    name: SecretName,
}

/// `pi-region audit names-key`.
#[derive(Debug, Args)]
pub struct NamesKey {
    /// Where it is written. An existing file is never overwritten.
    #[arg(value_name = "FILE")]
    path: PathBuf,
}

/// Runs one; what it finds goes to standard output.
///
/// # Errors
/// The trail is not whole, or cannot be read.
pub fn run(command: &Command) -> anyhow::Result<()> {
    match command {
        Command::Verify(command) => verify(command),
        Command::Heads(command) => heads(command),
        Command::Name(command) => name(command),
        Command::NamesKey(command) => names_key(command),
    }
}

fn verify(command: &Verify) -> anyhow::Result<()> {
    let config = command.config.as_deref().map(Checked::load).transpose()?;
    let dir = match (&command.dir, &config) {
        (Some(dir), _) => dir.clone(),
        (None, Some(config)) => config.plain.audit.dir(&config.data_dir),
        (None, None) => anyhow::bail!("either --config or --dir is needed"),
    };
    let mut anchors = match (&command.heads, &config) {
        (Some(path), _) => read_heads(path)?,
        (None, Some(config)) => own_heads(config).context(
            "the region's heads cannot be read from the node's store; name a file of them with --heads, or check the chain \
             alone with --dir",
        )?,
        (None, None) => Vec::new(),
    };
    if let Some(config) = &config {
        // A trail without records does not say whose it is.
        anchors.retain(|anchor| anchor.node == config.node_id);
    }
    let report = pi_audit::verify(&dir, &anchors).context("the audit trail is not whole")?;
    print!("{}", shown(&dir, &report, anchors.is_empty()));
    Ok(())
}

/// What the log, as far as this node applied it, says of the region's trails.
fn own_heads(config: &Checked) -> anyhow::Result<Vec<Anchor>> {
    let dir = &config.data_dir;
    let state = RocksStore::read_only(dir, &crate::node::expect(config))
        .with_context(|| format!("reading data_dir {}", dir.display()))?;
    Ok(super::anchor::anchors(&state)?)
}

fn heads(command: &Heads) -> anyhow::Result<()> {
    for anchor in own_heads(&Checked::load(&command.config)?)? {
        println!("{}", anchor.line());
    }
    Ok(())
}

fn read_heads(path: &Path) -> anyhow::Result<Vec<Anchor>> {
    let text =
        std::fs::read_to_string(path).with_context(|| format!("{}: cannot be read", path.display()))?;
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let read = lines.map(|(at, line)| {
        Anchor::read(line).map_err(|error| anyhow::anyhow!("{}: line {}: {error}", path.display(), at + 1))
    });
    read.collect()
}

fn shown(dir: &Path, report: &Report, no_heads: bool) -> String {
    let mut text = String::new();
    let (head, unanchored) = (report.head, report.unanchored());
    // Writing into a String cannot fail.
    _ = writeln!(
        text,
        "{}: whole: node {}, {} segments, records {} to {}, last hash {}",
        dir.display(),
        report.node,
        report.segments,
        report.first,
        head.sequence,
        head.hash
    );
    _ = match (no_heads, unanchored) {
        (true, _) => writeln!(
            text,
            "not anchored: no head of this node was given (--heads), so whoever controls the node could have rewritten \
             all of it"
        ),
        (false, 0) => writeln!(text, "anchored: the region's log vouches for all of it"),
        (false, count) => writeln!(
            text,
            "anchored: the region's log vouches for records up to {}; not yet anchored: {count}, since {}",
            report.anchored,
            report.unanchored_since.as_deref().unwrap_or("?")
        ),
    };
    if report.torn_bytes > 0 {
        _ = writeln!(
            text,
            "{} bytes behind the last record: a write under way, or torn by a crash",
            report.torn_bytes
        );
    }
    for note in &report.notes {
        _ = writeln!(text, "note: {note}");
    }
    text
}

fn name(command: &Name) -> anyhow::Result<()> {
    let config = Checked::load(&command.config)?;
    let section = &config.plain.audit;
    let names = section.names(&config.data_dir)?;
    let hashed = names.hashed(
        command.tenant.as_ref().map_or("", TenantId::as_str),
        command.namespace.as_str(),
        command.name.as_str(),
    );
    let hashed = hashed.context("audit.names is \"clear\": search for the namespace and the name")?;
    println!("{hashed}");
    Ok(())
}

fn names_key(command: &NamesKey) -> anyhow::Result<()> {
    super::config::make_key(&command.path)?;
    let path = std::path::absolute(&command.path).context("naming the key file")?;
    println!(
        "copy the file to every node of the region, make the node's user its owner, and name it in \
         their configuration:\n\n[audit]\nnames_key = \"{}\"",
        path.display()
    );
    Ok(())
}
