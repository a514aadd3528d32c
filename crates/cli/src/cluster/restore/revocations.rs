//! Keeps a restore from giving back access that was taken away after the backup. This is the last
//! step before the old nodes stop, on machines and in Kubernetes:
//!
//! 1. Save the old region (`undo`). That backup has the revocations, also for a repeated command.
//! 2. Unless it continues the restored backup's own Raft group, ask the regions too (`listing`).
//! 3. Let the local `pi-region` write a copy of the backup in which the revocations are made, by
//!    the rules in `pi_cluster_file::revocations`. The first node restores that copy.
//!
//! **Invariants:**
//! - A region that has a leader is replaced only after it was saved, or with `--force`.
//! - The copy has no name, so nothing of it stays after a kill.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::time::Duration;

use pi_auth::AccessKeyId;
use pi_client::KeyFile;
use pi_client::settings::Side;
use pi_cluster_file::Region;
use pi_cluster_file::restore::Backup;
use pi_cluster_file::revocations::Source;
use pi_cluster_file::revocations::exchange::{self, Change, Report};

use super::undo::{self, Saved};
use super::{advice, listing};
use crate::cluster::availability::regions_that_are_down;
use crate::cluster::file::ClusterFile;
use crate::cluster::findings::{Findings, Override};
use crate::cluster::generator::option;
use crate::cluster::options::RestoreArgs;
use crate::cluster::pi_region;
use crate::cluster::program::Printed;
use crate::config;
use crate::context::{Context, unreadable};
use crate::failure::{Failure, Result};

/// How often [`Revocations::keep_until`] looks for a new revocation.
const POLL_EVERY: Duration = Duration::from_millis(500);

/// What is left of the region that the restore replaces.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldRegion {
    /// It has a leader.
    Serves,
    /// Only single nodes answer.
    Answers,
    Silent,
}

/// One restore's search for revocations.
pub(crate) struct Revocations<'a> {
    pub file: &'a ClusterFile<'a>,
    pub region: &'a Region,
    pub args: &'a RestoreArgs,
    pub backup: &'a Backup,
    pub old: OldRegion,
    /// The members of the old region's Raft group. Empty if they are unknown.
    pub members: &'a BTreeSet<u64>,
    /// The context whose requests reach that group.
    pub cx: &'a Context,
}

/// Refuses to replace a region that has a leader, but cannot be saved for this `cause`.
pub(crate) fn refuse_unsaved(region: &Region, cause: &dyn Display, found: &Findings) {
    let name = &region.name;
    let refusal = Failure::local(format!(
        "region {name} still has a leader, but no backup of it can be saved: {cause}"
    ))
    .advise(
        "\nThe region keeps running. Remove the cause, and repeat the command. If that is impossible, for \
             example because no operator can log in, add --force. The restore then cannot be undone, and \
             credentials that were revoked after the backup may work again",
    );
    found.refuse_unless(Override::Force, "saved backup", refusal);
}

impl Revocations<'_> {
    /// Takes the three steps above, prints each changed credential, and then runs `stop`, which
    /// ends the old region. That can wait many minutes for a commit. So the region is saved again
    /// whenever its credentials change. Returns the backup that the first node restores: the copy,
    /// or the original if nothing was revoked.
    pub(crate) async fn keep_until(&self, stop: impl Future<Output = Result>) -> Result<File> {
        let Self { file, region, backup, cx, .. } = *self;
        let list = async || listing::of_region(file, region, backup, cx).await.ok();
        let at_first = if self.old == OldRegion::Serves { list().await } else { None };
        let mut saved = self.save().await?;
        let amended = self.amend(saved.as_ref(), None).await?;

        let (mut in_saved, mut unsaved) = (at_first.clone(), None);
        let watch = async {
            loop {
                if let Some(now) = list().await.filter(|now| in_saved.as_ref() != Some(now)) {
                    // The region may stop before it is saved.
                    unsaved = Some(now);
                    let ca_key = self.args.ca_key.as_deref();
                    if let Ok(again) = undo::save(file, region, self.members, ca_key, cx).await {
                        (saved, in_saved) = (Some(again), unsaved.take());
                    }
                }
                tokio::time::sleep(POLL_EVERY).await;
            }
        };
        tokio::select! {
            stopped = stop => stopped?,
            () = watch, if self.old == OldRegion::Serves => unreachable!("it never ends"),
        }

        if in_saved == at_first && unsaved.is_none() {
            return Ok(amended);
        }
        cx.note(
            "note: credentials may have changed after the first saved backup, so they are compared again",
        );
        self.amend(saved.as_ref(), unsaved).await
    }

    /// Step 1. A region without a leader may be too broken for a backup, and must stay replaceable.
    async fn save(&self) -> Result<Option<Saved>> {
        let Self { file, region, args, cx, .. } = *self;
        if self.old == OldRegion::Silent {
            return Ok(None);
        }

        let cause = match undo::save(file, region, self.members, args.ca_key.as_deref(), cx).await {
            Ok(saved) => return Ok(Some(saved)),
            Err(cause) => cause,
        };
        // Just after an outage has begun, a gateway still reports the region as serving.
        let is_down =
            async || regions_that_are_down(cx).await.is_some_and(|down| down.contains(region.name.as_str()));
        if self.old == OldRegion::Serves && !is_down().await {
            let found = Findings::default();
            refuse_unsaved(region, &cause, &found);
            found.settle(Ok(()), &args.overrides(), cx)?;
        }
        cx.warn(&format!(
            "cannot save a backup of region {}, so only an earlier backup can undo this restore: {cause}",
            region.name
        ));
        Ok(None)
    }

    /// Steps 2 and 3. `unsaved` has the region's records if they have changed after `saved`.
    async fn amend(&self, saved: Option<&Saved>, unsaved: Option<Source>) -> Result<File> {
        let Self { file, region, args, backup, cx, .. } = *self;
        let is_complete = saved.is_some_and(|it| it.is_confirmed && backup.is_of_group(&it.group));
        let mut listed = Vec::new();
        if !is_complete {
            let asks_own = saved.is_none() && self.old == OldRegion::Serves;
            let names = file.all_regions.iter().filter(|name| asks_own || **name != backup.region);
            listed =
                listing::of_regions(file, region, names.flat_map(|name| name.parse()), backup, cx).await?;
        }
        listed.extend(unsaved);

        let (copy, report) = self.write_copy(saved, &listed).await?;
        let found = Findings::default();
        if let Some(cause) = &report.just_saved_failure {
            let refusal = Failure::local(format!("cannot read the saved backup: {cause}"))
                .advise("To restore without it, add --force");
            found.refuse_unless(Override::Force, "saved backup", refusal);
        }
        for cause in &report.unreadable {
            found.warn(format!("cannot look for revocations in a saved backup: {cause}"));
        }
        found.settle(Ok(()), &args.overrides(), cx)?;

        if let Some(own) = self.own_key().filter(|own| report.revoked_operators.contains(&own.to_string())) {
            return Err(advice::revoked_operator(&format!("your operator {own} was disabled or deleted")));
        }
        self.print(&report.changes);

        if report.changes.is_empty() {
            return File::open(args.backup()).map_err(unreadable(args.backup().display()));
        }
        Ok(copy)
    }

    /// Runs `pi-region describe amended`.
    async fn write_copy(&self, saved: Option<&Saved>, listed: &[Source]) -> Result<(File, Report)> {
        let Self { file, region, cx, .. } = *self;
        let mut words = Vec::from(["describe", "amended"].map(OsString::from));
        words.extend(undo::directory(region, cx).map(|dir| option("--saved-dir", &dir)));
        words.extend(saved.map(|saved| option("--just-saved", &saved.path)));

        // In Kubernetes, the chart's Job adds the other nodes with an operator of its own.
        let of_job = KeyFile::read(&file.keys().job_credential(&region.name)).ok().map(|it| it.access_key);
        words.extend(self.own_key().into_iter().chain(of_job).map(|key| format!("--operator={key}").into()));
        words.extend(["--".into(), self.args.backup().into()]);

        let unwritable = |cause: io::Error| {
            let cause = pi_client::plain(&cause);
            Failure::local(format!("cannot write a temporary file: {cause}"))
                .advise("To choose another disk, set TMPDIR")
        };
        let input = unnamed_file(&exchange::encode(listed)).map_err(unwritable)?;
        let mut copy = unnamed_file(&[]).map_err(unwritable)?;
        let output = copy.try_clone().map_err(unwritable)?;

        let Printed { err, .. } =
            pi_region::run(pi_region::command().args(words).stdin(input).stdout(output)).await?;
        copy.rewind().map_err(unwritable)?;
        Ok((copy, pi_region::description(&Printed { out: err, err: String::new() })?))
    }

    /// The access key with which the command acts.
    fn own_key(&self) -> Option<AccessKeyId> {
        let cx = &self.cx.in_regions(vec![self.region.name.to_string()]);
        config::complete_settings(Side::Operator, cx).ok()?.access_key()?.parse().ok()
    }

    fn print(&self, changes: &[Change]) {
        self.cx.lines(changes.iter().map(|Change { access_key, tenant, principal, text, .. }| {
            let name = match (tenant, principal) {
                (Some(tenant), Some(name)) => format!("{tenant}:{name}"),
                (_, name) => name.as_deref().unwrap_or("an operator").to_owned(),
            };
            format!("credential/{access_key} ({name}) {text}")
        }));

        let disabled =
            Vec::from_iter(changes.iter().filter(|it| it.disables).map(|it| it.access_key.as_str()));
        if !disabled.is_empty() {
            self.cx.note(&format!(
                "note: if the restore should undo these revocations, run this afterwards, without the keys that \
                 must stay revoked: `pi credential enable {key}`",
                key = disabled.join(" ")
            ));
        }
    }
}

/// A temporary file without a name, ready to be read from its start.
fn unnamed_file(content: &[u8]) -> io::Result<File> {
    let mut file = tempfile::tempfile()?;
    file.write_all(content)?;
    file.rewind()?;
    Ok(file)
}
