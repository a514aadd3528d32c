//! `rotate ca abandon`. Before `activate`, it moves the new CA to `abandoned-ID.crt` and `.key`.
//! After `activate`, it returns to the old CA, and the servers still trust both.
//!
//! The list of steps back is written first, so that a repeated run takes the same step.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Result, bail, ensure};
use pi_auth::pki::Description;
use pi_cluster_file::layout::Pair;

use super::{CaStage, Cas};
use crate::setup::disk;
use crate::setup::import::EMERGENCIES;
use crate::setup::rotate::running::{self, Outdated, Running};
use crate::setup::rotate::{NO_ROTATION, Step};
use crate::setup::stages::{Rotated, ca_id};
use crate::setup::steps_back::{Action, StepsBack};

/// The ids of the CAs that the running servers have loaded.
#[derive(Default)]
struct InUse {
    trusted: BTreeSet<u64>,
    signing: BTreeSet<u64>,
}

impl Cas<'_> {
    /// Takes the step back. Returns advice for the operator.
    pub(super) fn abandon(&mut self) -> Result<String> {
        let stage = self.stage()?;
        let (old, rest) = match stage {
            CaStage::Idle | CaStage::Added { .. } => (self.trusted.first(), Step::Add),
            CaStage::Activated => (self.trusted.get(1), Step::Retire),
        };
        let old = old.map(|ca| ca.about.clone()).filter(|ca| SystemTime::now() < ca.validity.not_after);
        let Some(old) = old else {
            bail!("the old CA is expired or retired. Continue with {}", self.rotation.command(rest));
        };

        let steps_back = StepsBack::read(&self.steps_back())?;
        let new = self.new_ca(stage);
        let in_use = match &new {
            Some(new) if stage == CaStage::Activated => {
                self.check_old_key(&old)?;
                return self.return_to(&old, new);
            }
            Some(new) if steps_back.ends_with(Action::Returned, &ca_id(&old)) => {
                return self.finish_return(&old, new);
            }
            _ => self.ask_servers()?,
        };

        // This copy of `keys` is from before an `activate` that the servers have loaded.
        if let Some(new) = new.filter(|new| in_use.signing.contains(&new.ca_id())) {
            return self.return_to(&old, &new);
        }

        let dropped = self.drop_new(&old, &in_use)?;
        ensure!(!dropped.is_empty() || steps_back.ends_with(Action::Abandoned, &ca_id(&old)), NO_ROTATION);
        let lines: String = dropped.iter().map(|id| format!("Abandoned the CA {id}.\n")).collect();
        let trusted = self.current.certificate.display();
        Ok(format!("{lines}Give {trusted} to the clients that already trust the abandoned CA.\n"))
    }

    /// Fails if a server has a certificate of a CA that `keys` does not trust.
    fn ask_servers(&self) -> Result<InUse> {
        let is_known = |id: &u64| self.trusted.iter().any(|ca| ca.about.ca_id() == *id);
        let mut in_use = InUse::default();
        for region in self.rotation.directory.cluster.regions.keys() {
            let running = running::wait_until(self.rotation, region, |running| {
                let is_current = running.servers().all(|server| server.signing_cas.iter().any(is_known));
                ensure!(is_current, Outdated("a server has a certificate of an unknown CA".to_owned()));
                Ok(())
            })?;

            for server in running.iter().flat_map(Running::servers) {
                in_use.trusted.extend(&server.trusted_cas);
                in_use.signing.extend(&server.signing_cas);
            }
        }
        Ok(in_use)
    }

    /// Abandons the new CA, and those that only the servers have. Returns their ids.
    fn drop_new(&mut self, old: &Description, in_use: &InUse) -> Result<Vec<String>> {
        let known = Rotated::Cas.in_keys(&self.current.certificate, &self.next.certificate)?;
        let pem = disk::read_if_exists(&self.next.certificate)?.unwrap_or_default();
        let new = Description::first(&pem);

        let trusted = in_use.trusted.iter().map(|id| format!("{id:016x}"));
        let mut ids: BTreeSet<_> = trusted.filter(|id| known.get(id).is_none()).collect();
        ids.extend(new.as_ref().map(ca_id));
        for id in &ids {
            StepsBack::append(&self.steps_back(), Action::Abandoned, id, &ca_id(old))?;
        }

        if let Some(new) = new {
            self.switch_keys_back(old, &new)?;
            self.trusted.retain(|ca| ca.about.ca_id() != new.ca_id());
            self.write()?;

            let saved = Pair::new(self.dir(), &format!("abandoned-{}", ca_id(&new)));
            if self.next.key.exists() {
                move_key(&self.next.key, &saved.key)?;
            }
            disk::write(&saved.certificate, &pem)?;
            disk::remove(&self.next.certificate)?;
        }
        Ok(ids.into_iter().collect())
    }

    /// Checks that `generate` will be able to sign with the old CA.
    fn check_old_key(&self, old: &Description) -> Result<()> {
        let has_key = match self.rotation.options.ca_key {
            Some(path) => old.is_for_key(&disk::read_key(path)?),
            None => is_key_of(old, &self.current.key) || self.saved_key(old).is_some(),
        };
        ensure!(
            has_key,
            "the key of the old CA {} was not found. If you keep it offline, name it with `--ca-key FILE`. If \
             it is lost, put back your copy of `keys` from after `add`, and repeat the command ({EMERGENCIES})",
            ca_id(old)
        );
        Ok(())
    }

    fn return_to(&mut self, old: &Description, new: &Description) -> Result<String> {
        StepsBack::append(&self.steps_back(), Action::Returned, &ca_id(new), &ca_id(old))?;
        self.trusted.sort_by_key(|ca| ca.about.ca_id() != old.ca_id());
        self.write()?;
        self.finish_return(old, new)
    }

    fn finish_return(&self, old: &Description, new: &Description) -> Result<String> {
        self.switch_keys_back(old, new)?;
        Ok(format!(
            "The old CA {} signs again. The servers still trust the new CA.\n\
             Once all clients have {}, continue with {}. To drop the new CA instead, deploy this step, run {}, \
             and abandon again.\n",
            ca_id(old),
            self.current.certificate.display(),
            self.rotation.command(Step::Activate),
            self.rotation.command(Step::Add)
        ))
    }

    /// Undoes [`Self::switch_keys`], also an interrupted one. Skips a key that is kept offline.
    fn switch_keys_back(&self, old: &Description, new: &Description) -> Result<()> {
        if is_key_of(new, &self.current.key) {
            move_key(&self.current.key, &self.next.key)?;
        }
        match self.saved_key(old) {
            Some(saved) if !self.current.key.exists() => move_key(&saved, &self.current.key),
            _ => Ok(()),
        }
    }

    /// The file in which `activate` has saved the key of this CA.
    fn saved_key(&self, ca: &Description) -> Option<PathBuf> {
        let is_saved =
            |path: &PathBuf| path.file_name().is_some_and(|it| it.to_string_lossy().starts_with("retired-"));
        disk::entries(self.dir()).into_iter().filter(is_saved).find(|path| is_key_of(ca, path))
    }

    fn dir(&self) -> &Path {
        pi_runtime::files::parent_dir(&self.current.certificate)
    }
}

fn is_key_of(ca: &Description, path: &Path) -> bool {
    disk::read(path).is_ok_and(|key| ca.is_for_key(&key))
}

fn move_key(from: &Path, to: &Path) -> Result<()> {
    disk::write_key(to, &disk::read(from)?)?;
    disk::remove(from)
}
