//! Reads what a backup holds, and lists for the operator what a restore brings back.
//!
//! A restore undoes later purges, and by hand also revocations, and the backup cannot show which.
//! So the list has all valid credentials, each tenant's payload counts, and the commands to review
//! them.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Seek as _};
use std::os::fd::AsFd as _;
use std::path::Path;

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use pi_node::parsers::backup::{Backup, Confirmation, Metadata};
use pi_runtime::process::User;
use pi_state::query::{Holding, Inventory, InventoryBuilder};
use pi_types::credential::{CredentialRecord, Grant};
use pi_types::terminal::{escaped, shell_word};

/// The maximum length of each list. A region can have 100,000 credentials.
const LISTED_MAX: usize = 100;

/// An open backup file.
pub(crate) struct Input {
    pub file: File,
    /// Its name in messages.
    pub name: String,
}

impl Input {
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let shown = path.display().to_string();
        let file = match File::open(path) {
            // `pi cluster backup` writes the file with mode 0600, usually as another user.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let user = User::current();
                bail!(
                    "{shown}: permission denied for user {user}. As root, give that user a copy, and pass the \
                     copy instead: `install -o {user} -m 0600 {} /var/tmp/restore.pibackup`",
                    shell_word(&shown)
                )
            }
            file => file.context(shown.clone())?,
        };
        Ok(Self { file, name: shown })
    }

    /// Standard input, which can be read only once.
    pub(crate) fn stdin() -> io::Result<Self> {
        Ok(Self { file: io::stdin().as_fd().try_clone_to_owned()?.into(), name: "standard input".to_owned() })
    }

    /// A copy that can be read twice. It has no name, so it stays on no disk after a crash. It lies
    /// in `data_dir` if that is possible, because the temporary directory may be small or root's.
    pub(crate) fn copy_to(mut self, data_dir: &Path) -> anyhow::Result<Self> {
        let failed = || format!("cannot copy the backup to {}", data_dir.display());
        let copy = tempfile::tempfile_in(data_dir).or_else(|cause| tempfile::tempfile().map_err(|_| cause));
        let mut file = copy.with_context(failed)?;

        io::copy(&mut self.file, &mut file).with_context(failed)?;
        file.rewind()?;
        Ok(Self { file, ..self })
    }

    /// Reads the backup to its end, and keeps the pairs of its inventory.
    pub(crate) fn scan(&self) -> anyhow::Result<(Metadata, InventoryBuilder)> {
        let mut inventory = InventoryBuilder::default();
        let mut add = |key: &[u8], value: &[u8]| {
            inventory.add(key, value);
            Ok(())
        };
        let about = Backup::open(BufReader::new(&self.file)).and_then(|backup| backup.pairs(&mut add));
        Ok((about.context(self.name.clone())?, inventory))
    }
}

/// What a restore does with the revocations after its backup.
#[derive(Clone, Copy)]
pub(crate) enum Revocations {
    /// `pi cluster restore` makes them again.
    Kept,
    /// `pi-region restore` alone knows only the backup.
    Undone,
}

/// A backup that was read to its end and is intact.
pub(crate) struct Contents {
    pub about: Metadata,
    pub inventory: Inventory,
}

impl Contents {
    /// Verifies the backup at `path`.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        Self::of(&Input::open(path)?)
    }

    /// Verifies an open backup.
    pub(crate) fn of(input: &Input) -> anyhow::Result<Self> {
        let (about, inventory) = input.scan()?;
        Ok(Self { about, inventory: inventory.finish().context(input.name.clone())? })
    }

    /// Identifies the backup's data: backups with equal ids restore the same region.
    pub(crate) fn id(&self) -> String {
        format!(
            "Raft group {}, revision {}, taken at {}\n",
            self.about.group, self.about.revision, self.about.time_ms
        )
    }

    /// The time up to which the backup has every change.
    pub(crate) fn data_time(&self) -> Timestamp {
        Timestamp::from_millisecond(self.about.data_ms).unwrap_or_default()
    }

    /// A warning of one line if the backup's data may be older than the backup. Otherwise empty.
    pub(crate) fn warning(&self) -> String {
        if self.about.confirmation != Confirmation::Unconfirmed {
            return String::new();
        }
        format!(
            "Warning: the backup may be out of date: its last change is from {}. Node {} was removed, cut off \
             or behind, or its region had no majority. Another node's backup may have later changes. To \
             compare: `pi-region backup verify FILE`\n",
            self.data_time(),
            self.about.node_id
        )
    }

    /// Lists the credentials and payloads that a restore at `now_ms` makes usable.
    pub(crate) fn what_comes_back(&self, revocations: Revocations, now_ms: i64) -> String {
        let Inventory { keeps_history, holdings, credentials, .. } = &self.inventory;
        let region = &self.about.manifest.region;
        let (warning, time) = (self.warning(), self.data_time());

        // Operators come first, so that a shortened list still has them.
        let mut valid: Vec<_> =
            credentials.iter().filter(|it| !it.disabled && !it.grant.is_expired(now_ms)).collect();
        valid.sort_by_key(|&it| (it.grant != Grant::Operator, it.grant.tenant(), it.principal.as_str()));

        let secrets: u64 = holdings.iter().map(|holding| u64::from(holding.secrets)).sum();
        let versions: u64 = holdings.iter().map(|holding| u64::from(holding.versions)).sum();
        let history = if *keeps_history { "on" } else { "off" };
        let (undone, validity, review) = match revocations {
            Revocations::Kept => (
                "purges. It keeps the later revocations that it can find, and lists them before it stops a node",
                "in the backup",
                String::new(),
            ),
            Revocations::Undone => (
                "revocations and purges",
                "with these roles, even if they were deleted or disabled or lost roles later",
                format!(
                    "- Review the credentials: `pi credential list`. One that differs between regions has \
                     several rows.\n\
                     - Revoke again: `pi credential disable ACCESS_KEY`, or with `set-roles -r {region}`.\n"
                ),
            ),
        };
        format!(
            "{warning}A restore undoes every change after {time}, including {undone}.\n\
             {} credential(s) are valid {validity}:\n\
             {}\
             {secrets} secret(s) and {versions} earlier payload(s) come back, even if they were deleted or \
             purged later:\n\
             {}\
             History is {history}. Once the region runs:\n\
             {review}\
             - Ask the tenants to review their secrets (`pi secret list -A -r {region}`), and to repeat \
             their updates, deletes and purges.\n",
            valid.len(),
            list(&valid, |credential| describe_credential(credential)),
            list(holdings, describe_holding),
        )
    }
}

/// One indented line for each of the first [`LISTED_MAX`] items.
fn list<T>(items: &[T], describe: impl Fn(&T) -> String) -> String {
    let more = (items.len() > LISTED_MAX).then(|| format!("and {} more", items.len() - LISTED_MAX));
    let lines = items.iter().take(LISTED_MAX).map(describe).chain(more);
    lines.map(|line| format!("  {}\n", escaped(&line))).collect()
}

fn describe_credential(credential: &CredentialRecord) -> String {
    let holder = match &credential.grant {
        Grant::Operator => "operator".to_owned(),
        Grant::Kubelet { node_name, .. } => format!("kubelet of {node_name}"),
        Grant::Tenant { tenant, roles } | Grant::Restricted { tenant, roles, .. } => {
            format!("tenant {tenant}, roles {roles}")
        }
    };
    format!("{} {}: {holder}", credential.access_key_id, credential.principal.as_str())
}

fn describe_holding(Holding { tenant, secrets, versions }: &Holding) -> String {
    format!("tenant {tenant}: {secrets} secret(s), {versions} earlier payload(s)")
}
