//! `pi-region audit`: commands for the audit trail. They never modify a node's data, because its
//! disk may be evidence.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Subcommand;
use pi_audit::{Anchor, Report};
use pi_node::config::Checked;
use pi_node::parsers::anchors;
use pi_storage::rocks::RocksStore;
use pi_types::text::paste_hint;
use pi_types::{Namespace, SecretName, TenantId};

use crate::trails;

/// What can be done with a trail.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Prints the node's audit records, oldest first, as one line of JSON each.
    ///
    /// It does not check the records. `pi-region audit verify` does that.
    Print {
        /// The node's configuration file.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Checks that no audit record was changed, removed or inserted.
    ///
    /// If the check fails, prints the location of each gap and bad record, and exits with 1.
    Verify {
        /// The node's configuration file.
        #[arg(long, value_name = "FILE", required_unless_present = "dir")]
        config: Option<PathBuf>,
        /// A directory of audit segment files, such as a copy of a node's audit trail.
        #[arg(long, value_name = "DIR", conflicts_with = "config")]
        dir: Option<PathBuf>,
        /// A file with the output of `pi-region audit heads`, to verify the audit trail against.
        ///
        /// With --config, these checkpoint hashes are read from the node's data directory by
        /// default. Without them, only the hash chain is checked.
        #[arg(long, value_name = "FILE")]
        heads: Option<PathBuf>,
    },
    /// Prints each node's audit checkpoint hash (the latest record hash committed to the Raft log),
    /// for `pi-region audit verify --heads`.
    Heads {
        /// The node's configuration file.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Prints the hash that replaces a secret's name in the audit trail. Run it as the OS user that
    /// runs the node.
    Name {
        /// The node's configuration file, used to find the key that hashes secret names.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// The secret's tenant. Omit it to search for denied requests by callers without a tenant.
        #[arg(long)]
        tenant: Option<TenantId>,
        /// The secret's namespace.
        #[arg(long, short, default_value = "default")]
        namespace: Namespace,
        /// The secret's name.
        name: SecretName,
    },
    /// Generates the key that hashes secret names in the audit trail (`audit.names_key`).
    ///
    /// Give all nodes of a region the same key, so that a secret has the same hash on all of them.
    NamesKey {
        /// The key file to create. An existing file is never overwritten.
        #[arg(value_name = "FILE")]
        path: PathBuf,
    },
}

impl Command {
    /// Returns the command's output.
    pub(super) fn run(&self) -> anyhow::Result<String> {
        match self {
            // A trail can have gigabytes, so it is not collected in memory.
            Self::Print { config } => print(&Checked::load(config)?).map(|()| String::new()),
            Self::Verify { config, dir, heads } => verify(config.as_deref(), dir.clone(), heads.as_deref()),
            Self::Heads { config } => {
                Ok(own_heads(&Checked::load(config)?)?.iter().map(|anchor| anchor.line() + "\n").collect())
            }
            Self::Name { config, tenant, namespace, name } => {
                let config = Checked::load(config)?.plain;
                let names = config.audit.names(&config.data_dir)?;
                let tenant = tenant.as_ref().map_or("", TenantId::as_str);
                let hashed = names.hashed(tenant, namespace.as_str(), name.as_str());
                Ok(hashed.context(
                    "secret names are not hashed in this node's audit trail (see the setting audit.names). \
                     Search the audit trail for the plain name",
                )? + "\n")
            }
            Self::NamesKey { path } => {
                pi_node::config::make_audit_key(path)?;
                Ok(format!(
                    "Next steps:\n\
                     1. Copy the key file to every node of the region.\n\
                     2. Make the user that runs pi-region the owner of the key file.\n\
                     3. Add these lines to each node's configuration:\n\n\
                     [audit]\n\
                     names_key = \"{}\"\n",
                    std::path::absolute(path).context("cannot resolve the key file's path")?.display()
                ))
            }
        }
    }
}

fn print(config: &Checked) -> anyhow::Result<()> {
    let dir = config.plain.audit.dir(&config.plain.data_dir);
    let segments = pi_audit::files::segments(&dir)
        .with_context(|| format!("cannot read the audit trail in {}", dir.display()))?;
    anyhow::ensure!(!segments.is_empty(), "{} contains no audit trail", dir.display());

    trails::print(segments.into_iter().map(|segment| segment.path))
}

fn verify(config: Option<&Path>, dir: Option<PathBuf>, heads: Option<&Path>) -> anyhow::Result<String> {
    let config = config.map(Checked::load).transpose()?;
    let dir = dir.or_else(|| config.as_ref().map(|config| config.plain.audit.dir(&config.plain.data_dir)));
    let dir = dir.context("either --config or --dir is required")?;
    let mut anchors = match (heads, &config) {
        (Some(path), _) => read_heads(path)?,
        (None, Some(config)) => own_heads(config).context(
            "cannot read the audit trail's expected hashes from the data directory. Run \
             `pi-region audit heads` on another node, and pass its output with --heads FILE. To verify \
             the trail without expected hashes, use --dir instead of --config",
        )?,
        (None, None) => Vec::new(),
    };
    if let Some(config) = &config {
        // Keep only this node's hashes. In an empty trail, `verify` cannot find the node's id.
        anchors.retain(|anchor| anchor.node == config.identity.node_id);
    }
    let report = pi_audit::verify(&dir, &anchors).context("the audit trail failed verification")?;
    Ok(describe(&dir, &report, &anchors))
}

/// Each node's latest audit hash that was committed to the Raft log, read from this node's state.
fn own_heads(config: &Checked) -> anyhow::Result<Vec<Anchor>> {
    let dir = &config.plain.data_dir;
    let state = RocksStore::read_only(dir, &config.expected_marker())
        .with_context(|| format!("cannot read data_dir {}", dir.display()))?;
    Ok(anchors(&state)?)
}

fn read_heads(path: &Path) -> anyhow::Result<Vec<Anchor>> {
    /// Operators append to the file for years. This size holds over a million heads.
    const BYTES_MAX: u64 = 256 * 1024 * 1024;

    let unreadable = || format!("cannot read {}", path.display());
    let bytes = pi_runtime::files::read_at_most(path, BYTES_MAX).with_context(unreadable)?;
    let text = pi_types::text::read(&bytes).with_context(unreadable)?;

    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let read = lines.map(|(at, line)| {
        Anchor::read(line).map_err(|error| {
            anyhow::anyhow!("{}: line {}: {error}{}", path.display(), at + 1, paste_hint(&*text))
        })
    });
    read.collect()
}

fn describe(dir: &Path, report: &Report, anchors: &[Anchor]) -> String {
    let Report { node, segments, first, head, anchored, torn_bytes, .. } = report;
    let records = format!("records {first} to {}, last hash {}", head.sequence, head.hash);
    let mut lines = vec![format!("{}: whole: node {node}, {segments} segments, {records}", dir.display())];
    lines.push(match report.unanchored() {
        _ if anchors.is_empty() => {
            "not anchored: the audit trail was not compared with a checkpoint hash, so this check cannot \
             detect a fully rewritten trail. Supply the node's checkpoint hash with --heads FILE"
                .to_owned()
        }
        0 => "anchored: all audit records match the checkpoint hash in the Raft log".to_owned(),
        count => format!(
            "anchored: audit records up to number {anchored} match the checkpoint hash in the Raft log. The \
             {count} record(s) written since {} have no checkpoint yet",
            report.unanchored_since.as_deref().unwrap_or("?")
        ),
    });
    if *torn_bytes > 0 {
        let cause = "a record is still being written, or a crash interrupted the write";
        lines.push(format!("{torn_bytes} trailing bytes after the last complete record: {cause}"));
    }
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    lines.join("\n") + "\n"
}
