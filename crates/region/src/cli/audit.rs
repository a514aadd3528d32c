//! `pi-region audit`: commands for the audit trail. They never modify a node's data, because its
//! disk may be evidence.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Subcommand;
use pi_audit::{Anchor, Report};
use pi_storage::rocks::RocksStore;
use pi_types::{Namespace, SecretName, TenantId};

use crate::config::Checked;
use crate::operations::anchor::anchors;

/// What can be done with a trail.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Proves that nothing was changed, cut out or put in; exits with 1 and the first bad record's
    /// place when not.
    Verify {
        /// The node's configuration.
        #[arg(long, value_name = "FILE", required_unless_present = "dir")]
        config: Option<PathBuf>,
        /// A directory of segments, such as a copy of the node's.
        #[arg(long, value_name = "DIR", conflicts_with = "config")]
        dir: Option<PathBuf>,
        /// Heads committed in the region's log, one JSON object a line (`pi-region audit heads`).
        /// Default with --config: what the node's own store holds. Without any only the chain
        /// itself is proven.
        #[arg(long, value_name = "FILE")]
        heads: Option<PathBuf>,
    },
    /// Prints the heads that this node's store holds, of all nodes. For `verify --heads` elsewhere.
    Heads {
        /// The node's configuration.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Prints the name under which a secret's records are found when names are hashed.
    /// Run it as the node's user.
    Name {
        /// The node's configuration; its key is used.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// The secret's tenant; without one, the name under which denials of callers who have none
        /// are found.
        #[arg(long)]
        tenant: Option<TenantId>,
        /// The secret's namespace.
        #[arg(long, short, default_value = "default")]
        namespace: Namespace,
        /// The secret's name.
        name: SecretName,
    },
    /// Makes the key that secrets' names are hashed with, for `names_key` in `[audit]`: with one
    /// for all nodes of a region, one hash finds a secret's records on all of them.
    NamesKey {
        /// Where it is written. An existing file is never overwritten.
        #[arg(value_name = "FILE")]
        path: PathBuf,
    },
}

impl Command {
    /// Returns the command's output.
    pub fn run(&self) -> anyhow::Result<String> {
        match self {
            Self::Verify { config, dir, heads } => verify(config.as_deref(), dir.clone(), heads.as_deref()),
            Self::Heads { config } => {
                Ok(own_heads(&Checked::load(config)?)?.iter().map(|anchor| anchor.line() + "\n").collect())
            }
            Self::Name { config, tenant, namespace, name } => {
                let config = Checked::load(config)?.plain;
                let names = config.audit.names(&config.data_dir)?;
                let tenant = tenant.as_ref().map_or("", TenantId::as_str);
                let hashed = names.hashed(tenant, namespace.as_str(), name.as_str());
                Ok(hashed.context("audit.names is \"clear\": search for the namespace and the name")? + "\n")
            }
            Self::NamesKey { path } => {
                crate::audit::config::make_key(path)?;
                Ok(format!(
                    "copy the file to every node of the region, make the node's user its owner, and name it \
                     in their configuration:\n\n[audit]\nnames_key = \"{}\"\n",
                    std::path::absolute(path).context("naming the key file")?.display()
                ))
            }
        }
    }
}

fn verify(config: Option<&Path>, dir: Option<PathBuf>, heads: Option<&Path>) -> anyhow::Result<String> {
    let config = config.map(Checked::load).transpose()?;
    let dir = dir.or_else(|| config.as_ref().map(|it| it.plain.audit.dir(&it.plain.data_dir)));
    let dir = dir.context("either --config or --dir is needed")?;
    let mut anchors = match (heads, &config) {
        (Some(path), _) => read_heads(path)?,
        (None, Some(config)) => own_heads(config).context(
            "the region's heads cannot be read from the node's store; name a file of them with --heads, or check the chain \
             alone with --dir",
        )?,
        (None, None) => Vec::new(),
    };
    if let Some(config) = &config {
        // `pi_audit::verify` cannot filter by node if the trail has no records.
        anchors.retain(|anchor| anchor.node == config.identity.node_id);
    }
    let report = pi_audit::verify(&dir, &anchors).context("the audit trail is not whole")?;
    Ok(describe(&dir, &report, &anchors))
}

/// The audit heads of all nodes, as stored in this node's state.
fn own_heads(config: &Checked) -> anyhow::Result<Vec<Anchor>> {
    let dir = &config.plain.data_dir;
    let state = RocksStore::read_only(dir, &config.expected_marker())
        .with_context(|| format!("reading data_dir {}", dir.display()))?;
    Ok(anchors(&state)?)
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

fn describe(dir: &Path, report: &Report, anchors: &[Anchor]) -> String {
    let Report { node, segments, first, head, anchored, torn_bytes, .. } = report;
    let records = format!("records {first} to {}, last hash {}", head.sequence, head.hash);
    let mut lines = vec![format!("{}: whole: node {node}, {segments} segments, {records}", dir.display())];
    lines.push(match report.unanchored() {
        _ if anchors.is_empty() => "not anchored: no head of this node was given (--heads), so whoever \
                                    controls the node could have rewritten all of it"
            .to_owned(),
        0 => "anchored: the region's log vouches for all of it".to_owned(),
        count => format!(
            "anchored: the region's log vouches for records up to {anchored}; not yet anchored: {count}, \
             since {}",
            report.unanchored_since.as_deref().unwrap_or("?")
        ),
    });
    if *torn_bytes > 0 {
        let cause = "a write under way, or torn by a crash";
        lines.push(format!("{torn_bytes} bytes behind the last record: {cause}"));
    }
    lines.extend(report.notes.iter().map(|note| format!("note: {note}")));
    lines.join("\n") + "\n"
}
