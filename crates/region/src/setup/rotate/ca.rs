//! Replaces the CA in three steps. From `add` until `retire`, `ca/next` has the new CA certificate,
//! and until `activate` also its key. `retire` keeps the old certificates as `retired-ID.crt`.

mod abandon;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail, ensure};
use pi_auth::pki::{self, Description};
use pi_client::admin::Loaded;
use pi_cluster_file::layout::Pair;
use pi_runtime::files;
use pi_types::text::paste_hint;

use super::running::{self, Poller, Running};
use super::{Rotation, Step};
use crate::setup::certificates::PEM_END;
use crate::setup::disk;
use crate::setup::generate::Directory;
use crate::setup::stages::ca_id;
use crate::setup::steps_back::{Action, StepsBack};

/// Takes the step. Returns advice for the operator, and the step that the rotation has reached.
pub(super) fn take_step(rotation: &Rotation<'_>) -> Result<(String, Step)> {
    let mut cas = Cas::read(rotation)?;
    let was_active = cas.stage()? == CaStage::Activated;
    let step = rotation.options.step;
    match step {
        Step::Add => cas.add()?,
        Step::Activate => cas.activate()?,
        Step::Retire => cas.retire()?,
        Step::Abandon => return Ok((cas.abandon()?, step)),
    }

    let is_active = cas.stage()? == CaStage::Activated;
    let (trusted, keys) = (cas.current.certificate.display(), rotation.directory.keys.dir.display());
    let advice = match step {
        Step::Add if was_active => format!(
            "No CA was created, because a replacement is under way. If a key has leaked, finish it with {}, and \
             then take all three steps again.\n",
            rotation.command(Step::Retire)
        ),
        Step::Add if is_active => format!(
            "The old CA has expired, so the new CA was also activated. Give {trusted} to all clients, and give \
             Prometheus its new files. Save a new copy of {keys}.\n"
        ),
        Step::Add => format!(
            "Once every machine has accepted its file, give {trusted} to all clients and to Prometheus. No command \
             can check that they have it, and after the next step they cannot connect without it. With \
             `tls.user_certificate`, append that certificate's CA to what you give to clients.\n"
        ),
        Step::Activate => format!("Save a new copy of {keys}, and give Prometheus its new certificate.\n"),
        Step::Retire | Step::Abandon => format!(
            "Give {trusted} to all clients again, and save a new copy of {keys}. If a key has leaked, finish by \
             restarting each server, which closes old connections.\n"
        ),
    };
    Ok((advice, if is_active { Step::Activate } else { step }))
}

/// Whether the directory `keys` has only one CA, as after `retire`.
pub(super) fn is_retired(rotation: &Rotation<'_>) -> Result<bool> {
    Ok(Cas::read(rotation)?.trusted.len() == 1)
}

/// Waits until no server of any region trusts another CA than the one in `keys`.
pub(super) fn check_retired(rotation: &Rotation<'_>, limit: Duration) -> Result<String> {
    let cas = Cas::read(rotation)?;
    let id = cas.trusted[0].about.ca_id();
    let check =
        |running: &Running| cas.check(running, "trusts an old CA", |server| server.trusted_cas == [id]);

    for region in rotation.directory.cluster.regions.keys() {
        if let Err(unready) = Poller::new(rotation, region)?.poll(limit, check) {
            bail!(
                "the rotation is not finished: {unready}\n{}Then repeat the command",
                rotation.how_to_install()
            );
        }
    }
    Ok("No server trusts an old CA.\n".to_owned())
}

struct Certificate {
    pem: String,
    about: Description,
}

/// Reads at least one certificate.
fn read_certificates(path: &Path) -> Result<Vec<Certificate>> {
    let parse =
        |pem: &str| Some(Certificate { about: Description::first(pem)?, pem: format!("{}\n", pem.trim()) });
    let text = disk::read(path)?;
    let all: Vec<_> = text.split_inclusive(PEM_END).filter_map(parse).collect();
    ensure!(!all.is_empty(), "{}: expected a certificate{}", path.display(), paste_hint(&text));
    Ok(all)
}

/// How far the directory `keys/ca` has come in a rotation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CaStage {
    /// No new CA is trusted.
    Idle,
    /// The new CA is at this position among the trusted ones. The old CA still signs.
    Added { at: usize },
    /// The new CA signs.
    Activated,
}

/// The directory `keys/ca`.
struct Cas<'a> {
    rotation: &'a Rotation<'a>,
    current: Pair,
    next: Pair,
    /// At least one. The first signs.
    trusted: Vec<Certificate>,
}

impl<'a> Cas<'a> {
    fn read(rotation: &'a Rotation<'a>) -> Result<Self> {
        let current = rotation.directory.keys.ca();
        let next = rotation.directory.keys.next_ca();
        Ok(Self { rotation, trusted: read_certificates(&current.certificate)?, current, next })
    }

    fn stage(&self) -> Result<CaStage> {
        let next = disk::read_if_exists(&self.next.certificate)?.and_then(|pem| Description::first(&pem));
        let next = next.as_ref().map(Description::ca_id);
        Ok(match self.trusted.iter().position(|ca| Some(ca.about.ca_id()) == next) {
            None => CaStage::Idle,
            Some(0) => CaStage::Activated,
            Some(at) => CaStage::Added { at },
        })
    }

    fn new_ca(&self, stage: CaStage) -> Option<Description> {
        match stage {
            CaStage::Idle => None,
            CaStage::Added { at } => Some(self.trusted[at].about.clone()),
            CaStage::Activated => Some(self.trusted[0].about.clone()),
        }
    }

    fn steps_back(&self) -> PathBuf {
        self.rotation.directory.keys.ca_steps_back()
    }

    fn has_expired(&self) -> bool {
        self.trusted[0].about.validity.not_after <= SystemTime::now()
    }

    fn add(&mut self) -> Result<()> {
        let cluster = &self.rotation.directory.cluster.name;
        ensure!(
            self.trusted[0].about.names.contains(&format!("pi://{cluster}/ca")),
            "{} is not a CA of the cluster {cluster}. Check `name` in the cluster file",
            self.current.certificate.display()
        );

        // If `abandon` has returned to the old CA, record that the rotation continues. The next
        // `abandon` then drops the new CA, instead of repeating the return to the old one.
        let active = ca_id(&self.trusted[0].about);
        let stage = self.stage()?;
        if let Some(new) = self.new_ca(stage)
            && StepsBack::read(&self.steps_back())?.ends_with(Action::Returned, &active)
        {
            StepsBack::append(&self.steps_back(), Action::Resumed, &ca_id(&new), &active)?;
        }

        if stage == CaStage::Idle {
            if !self.next.key.exists() {
                // An interrupted run can leave a certificate without a key.
                disk::remove(&self.next.certificate)?;
                pki::create_ca(files::parent_dir(&self.next.key), cluster, SystemTime::now())?;
            }
            self.trusted.extend(read_certificates(&self.next.certificate)?);
            self.write()?;
        }

        // With an expired CA no server accepts connections, so activate the new one immediately.
        if self.has_expired() { self.activate() } else { Ok(()) }
    }

    fn activate(&mut self) -> Result<()> {
        let stage = self.stage()?;
        let new = self
            .new_ca(stage)
            .with_context(|| format!("there is no new CA. First run {}", self.rotation.command(Step::Add)))?;
        let is_active = stage == CaStage::Activated;

        let mut outdated = self.rotation.directory.keys.issued();
        outdated.retain(|pair| {
            let issued = disk::read(&pair.certificate).ok().and_then(|pem| Description::first(&pem));
            pair.key.exists() && !issued.is_some_and(|issued| issued.is_from(&new))
        });
        if !is_active || !outdated.is_empty() {
            self.check_key(&new)?;
        }
        if !is_active && !self.has_expired() {
            self.wait_until("does not trust the new CA", |server| server.trusted_cas.contains(&new.ca_id()))?;
        }

        self.switch_keys(&new)?;
        if let CaStage::Added { at } = stage {
            self.trusted[..=at].rotate_right(1);
        }
        self.write()?;

        // Delete the servers' old keys, which may have leaked. `generate` then creates new ones.
        outdated.iter().try_for_each(|pair| disk::remove(&pair.key))
    }

    /// Checks that `generate` will be able to sign with the new CA.
    fn check_key(&self, new: &Description) -> Result<()> {
        let own = if self.next.key.exists() { &self.next.key } else { &self.current.key };
        let path = self.rotation.options.ca_key.unwrap_or(own);
        ensure!(
            path.exists() && new.is_for_key(&disk::read_key(path)?),
            "{} is not the key of the new CA, which was created as {}. Name it with `--ca-key FILE` only if you \
             moved it. If it is lost, run {}",
            path.display(),
            self.next.key.display(),
            self.rotation.command(Step::Abandon)
        );
        Ok(())
    }

    /// Saves the old CA's key, and puts the new one in its place. Skips a key that is kept offline.
    fn switch_keys(&self, new: &Description) -> Result<()> {
        let key = &self.current.key;
        let old = key.exists().then(|| disk::read_key(key)).transpose()?;
        if let Some(old) = old.filter(|old| !new.is_for_key(old)) {
            let name = format!("retired-{}.key", &blake3::hash(old.as_bytes()).to_hex()[..16]);
            disk::write_key(&key.with_file_name(name), &old)?;
            disk::remove(key)?;
        }

        if self.next.key.exists() {
            disk::write_key(key, &disk::read_key(&self.next.key)?)?;
            disk::remove(&self.next.key)?;
        }
        Ok(())
    }

    fn retire(&mut self) -> Result<()> {
        ensure!(
            !self.next.certificate.exists() || self.stage()? == CaStage::Activated,
            "the new CA is not active. First run {}",
            self.rotation.command(Step::Activate)
        );

        if self.trusted.len() > 1 {
            let id = self.trusted[0].about.ca_id();
            self.wait_until("has a certificate of the old CA", |server| server.signing_cas.contains(&id))?;
            for old in self.trusted.split_off(1) {
                let name = format!("retired-{}.crt", ca_id(&old.about));
                disk::write(&self.current.certificate.with_file_name(name), &old.pem)?;
            }
            self.write()?;
        }
        disk::remove(&self.next.certificate)
    }

    /// Waits for the servers of all regions. `otherwise` describes a server that is not ready.
    fn wait_until(&self, otherwise: &str, is_ready: impl Fn(&Loaded) -> bool) -> Result<()> {
        for region in self.rotation.directory.cluster.regions.keys() {
            running::wait_until(self.rotation, region, |running| self.check(running, otherwise, &is_ready))?;
        }
        Ok(())
    }

    /// Fails unless each node of a region, and each gateway of the file, is ready.
    fn check(&self, running: &Running, otherwise: &str, is_ready: impl Fn(&Loaded) -> bool) -> Result<()> {
        for (id, loaded) in &running.nodes {
            ensure!(is_ready(loaded), "node {id} {otherwise}");
        }

        let Directory { cluster, keys, .. } = &self.rotation.directory;
        for gateway in &cluster.gateways {
            let name = keys.gateway_name(&cluster.name, &gateway.host)?;
            ensure!(running.gateway(&name)?.iter().all(&is_ready), "gateway {name} {otherwise}");
        }
        Ok(())
    }

    fn write(&self) -> Result<()> {
        let text: String = self.trusted.iter().map(|ca| ca.pem.as_str()).collect();
        disk::write(&self.current.certificate, &text).map(drop)
    }
}
