//! What a restore tries while the old nodes still run: both of its releases, `kubectl exec`, and
//! the KMS.

use std::collections::BTreeSet;
use std::fs::File;
use std::process::Stdio;

use pi_cluster_file::reports::Restored;
use serde_json::Value;

use super::Restore;
use crate::cluster::findings::Findings;
use crate::cluster::kubernetes::admission::Change;
use crate::cluster::kubernetes::chart::Overrides;
use crate::cluster::kubernetes::helm::Lookup;
use crate::cluster::kubernetes::keys;
use crate::cluster::kubernetes::kubectl::NODE_CONFIG;
use crate::cluster::kubernetes::objects::{Objects, POD};
use crate::cluster::pi_region;
use crate::cluster::preview::Preview;
use crate::cluster::program::{CALL_TIMEOUT, Printed};
use crate::cluster::restore::RESTORE_FACTOR;
use crate::cluster::workload::{is_terminating, name_of, runs_node};
use crate::context::unreadable;
use crate::failure::{Failure, Result};

impl Restore<'_> {
    /// Refuses a restore that could not start the new nodes. `held` has its first release.
    pub(super) async fn check_obstacles(
        &self,
        held: &Objects,
        preview: &Preview,
        found: &Findings,
    ) -> Result {
        let release = &self.release;

        // The chart's templates would compare the second release with the old nodes.
        let no_hold = Overrides { hold: Some(BTreeSet::new()), gateway_image: None };
        let wanted = release.render(preview, &no_hold, Lookup::Off).await?;
        let secrets = keys::changed_secrets(&release.kubectl, release.region, preview.dir()).await?;
        let change = Change { held: Some(held), wanted: &wanted, secrets: &secrets };

        let mut obstacles = release.ask_kubernetes(&change, found).await.obstacles;
        // A pod on a lost machine would delay the restore of a region that is down.
        if release.serves() {
            obstacles.extend(self.try_old_pods().await);
        }
        if let Some(finding) = release.finding_of(&obstacles) {
            found.push(finding);
        }
        Ok(())
    }

    /// Why no running old pod can do what the held pod must do later. One machine may be
    /// unreachable, so a single pod's success is enough.
    async fn try_old_pods(&self) -> Option<String> {
        let pods = self.release.objects.of_nodes(POD).into_values();
        let mut obstacle = None;
        for pod in pods.filter(|pod| runs_node(pod) && !is_terminating(pod)) {
            obstacle = Some(self.try_pod(pod).await.err()?.to_string());
        }
        obstacle
    }

    async fn try_pod(&self, pod: &Value) -> Result {
        let (kubectl, name) = (&self.release.kubectl, name_of(pod));
        let version = kubectl.pi_region(pod, &["--version"], Stdio::null(), CALL_TIMEOUT).await;
        version.and_then(answered).map_err(|cause| {
            Failure::local(format!("a restore needs `kubectl exec`, which fails for the pod {name}: {cause}"))
        })?;
        if !self.backup.uses_kms {
            return Ok(());
        }

        let cause = match self.try_key(pod).await {
            Ok(Restored { key_failure: None }) => return Ok(()),
            Ok(Restored { key_failure: Some(cause) }) => cause,
            Err(failure) => failure.to_string(),
        };
        Err(Failure::local(format!("the KMS of the pod {name} does not open the backup: {cause}")))
    }

    /// Runs a dry run of `pi-region restore` in a pod.
    async fn try_key(&self, pod: &Value) -> Result<Restored> {
        let (kubectl, limit) = (&self.release.kubectl, self.release.file.wait.saturating_mul(RESTORE_FACTOR));
        let backup = File::open(self.args.backup()).map_err(unreadable(self.args.backup().display()))?;
        let words = ["restore", "--config", NODE_CONFIG, "--alone", "--dry-run", "-", "--json"];
        pi_region::description(&answered(kubectl.pi_region(pod, &words, backup.into(), limit).await?)?)
    }
}

/// Fails if there is no output. kubectl exits with 0 if its connection breaks.
fn answered(printed: Printed) -> Result<Printed> {
    if printed.out.is_empty() {
        return Err(Failure::local("the connection has ended without an answer"));
    }
    Ok(printed)
}
