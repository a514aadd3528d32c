//! Records the credentials that `pi cluster restore` has changed in its copy of a backup.
//!
//! No request has made these changes, and the new node has no audit trail before its first start.
//! So `pi-region restore` leaves them in a file of the data directory, which the node moves into
//! its trail before it serves.

use std::path::Path;
use std::{fs, io};

use pi_audit::Resource;
use pi_types::authorize::Action;
use serde::{Deserialize, Serialize};

use super::Recorder;

/// The file's name. It has an [`Amendment`] as JSON on each line.
pub const FILE: &str = "restored-amendments";
/// How many records wait for one sync. The trail's queue must have space for them.
const BATCH: usize = 1_000;

/// One change of a restore.
#[derive(Debug, Serialize, Deserialize)]
pub struct Amendment {
    /// The access key. `None` in a last line that counts the changes that did not fit.
    pub credential: Option<String>,
    /// The credential's tenant.
    pub tenant: Option<String>,
    /// What has changed, in words.
    pub change: String,
}

impl Recorder {
    /// Moves the file's lines into the trail. After a failure, the next start tries again.
    pub(crate) async fn record_amendments(&self, data_dir: &Path) {
        let path = data_dir.join(FILE);
        if let Err(error) = self.move_amendments(&path).await {
            tracing::warn!(%error, path = %path.display(), "cannot add the restore's changes to the audit trail");
        }
    }

    async fn move_amendments(&self, path: &Path) -> anyhow::Result<()> {
        let text = match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            text => text?,
        };
        let amendments: Vec<Amendment> = text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;

        for batch in amendments.chunks(BATCH) {
            let records = batch.iter().map(|Amendment { credential, tenant, change }| {
                let resource = Resource {
                    credential: credential.as_deref(),
                    tenant: tenant.as_deref(),
                    ..Resource::default()
                };
                let detail = serde_json::json!({ "from": "a restore", "change": change });
                let body = self.system_body(Action::ChangeCredential.record_name(), resource, "OK", &detail);
                self.trail().record_flushed(body)
            });
            futures::future::try_join_all(records).await?;
        }
        Ok(fs::remove_file(path)?)
    }
}
