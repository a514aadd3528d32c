//! Replaces a region's seal key, which encrypts its seeds, in three steps. From `add` to `retire`,
//! `seal.next` has a copy of the new key: the order in `seal.keys` does not show which is newer.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use pi_seal::kms::key_file::{self, KEYS_MAX, Key};
use pi_types::RegionName;

use super::running::{self, Outdated, Running};
use super::{NO_ROTATION, Rotation, Step};
use crate::setup::disk;
use crate::setup::stages::Rotated;
use crate::setup::steps_back::{Action, StepsBack};

/// Takes the step in each chosen region, after checking all. Returns advice for the operator.
pub(super) fn take_step(rotation: &Rotation<'_>) -> Result<String> {
    let Rotation { directory, options } = rotation;
    let chosen = directory.sealed_by_file.iter().filter(|it| options.region.is_none_or(|name| name == *it));
    let mut files: Vec<_> = chosen.map(|region| SealFile::read(rotation, region)).collect::<Result<_>>()?;
    ensure!(
        !files.is_empty(),
        "{} has no region{} with a key file. Rotate a KMS's key in the KMS \
         (/usr/share/doc/pi-secrets/operating/sealing.md)",
        directory.file.display(),
        options.region.map(|name| format!(" {name}")).unwrap_or_default()
    );
    files.iter_mut().try_for_each(|file| file.check(rotation))?;

    let take = match options.step {
        Step::Add => SealFile::add,
        Step::Activate => SealFile::activate,
        Step::Retire => SealFile::retire,
        Step::Abandon => SealFile::abandon,
    };
    let done: String = files.into_iter().map(take).collect::<Result<_>>()?;
    ensure!(!done.is_empty(), NO_ROTATION);

    let keys = directory.keys.dir.display();
    Ok(match options.step {
        Step::Add => format!(
            "{done}Save a new copy of {keys} now. After the next step, your old copy opens no new backup.\n"
        ),
        Step::Activate | Step::Abandon => done,
        Step::Retire => format!("{done}Save a new copy of {keys}.\n"),
    })
}

/// The seal keys of one region.
struct SealFile<'a> {
    region: &'a RegionName,
    path: PathBuf,
    /// At least one. The first is active.
    keys: Vec<Arc<Key>>,
    next_path: PathBuf,
    next: Option<Arc<Key>>,
    steps_back: PathBuf,
    /// The ids of the keys that `abandon` drops, once `check` has run.
    unwanted: BTreeSet<String>,
}

impl<'a> SealFile<'a> {
    fn read(rotation: &Rotation<'_>, region: &'a RegionName) -> Result<Self> {
        let path = rotation.directory.keys.seal(region);
        let next_path = rotation.directory.keys.next_seal(region);
        let next = if next_path.exists() { disk::read_seal_keys(&next_path)?.pop() } else { None };
        let steps_back = rotation.directory.keys.seal_steps_back(region);
        Ok(Self {
            region,
            keys: disk::read_seal_keys(&path)?,
            path,
            next_path,
            next,
            steps_back,
            unwanted: BTreeSet::new(),
        })
    }

    /// The position of the new key in `seal.keys`.
    fn position(&self) -> Option<usize> {
        let next = self.next.as_ref()?;
        self.keys.iter().position(|key| key.id == next.id)
    }

    /// Refuses a step that is out of order, or for which the nodes are not ready.
    fn check(&mut self, rotation: &Rotation<'_>) -> Result<()> {
        let region = self.region;
        match rotation.options.step {
            Step::Add => {
                ensure!(
                    self.position().is_some() || self.keys.len() < KEYS_MAX,
                    "{} has {KEYS_MAX} keys, which is the limit. First run {}",
                    self.path.display(),
                    rotation.command(Step::Retire)
                );
                // After `activate`, a node may still use the old key until its file is installed.
                let expected = if self.position() == Some(0) { &self.keys[..] } else { &self.keys[..1] };
                running::wait_until(rotation, region, |running| self.check_current(running, expected))?;
            }
            Step::Activate => {
                let at = self.position().with_context(|| {
                    format!("region {region} has no new seal key. First run {}", rotation.command(Step::Add))
                })?;
                if at > 0 {
                    self.wait_until(rotation, |running| has_key(running, &self.keys[at].id))?;
                }
            }
            Step::Retire => {
                ensure!(
                    self.next.is_none() || self.position() == Some(0),
                    "the new seal key of region {region} is not active. First run {}",
                    rotation.command(Step::Activate)
                );
                if self.keys.len() > 1 {
                    self.wait_until(rotation, |running| needs_only(running, &self.keys[0].id))?;
                }
            }
            Step::Abandon => self.unwanted = self.check_abandon(rotation)?,
        }
        Ok(())
    }

    /// Refuses to drop a key that data may need. Returns the ids of the new key, and of those that
    /// only the nodes have because this copy of `keys` is from before `add`.
    fn check_abandon(&self, rotation: &Rotation<'_>) -> Result<BTreeSet<String>> {
        ensure!(
            self.position() != Some(0),
            "the new seal key of region {} is active, so the region's data may need it. Nothing was changed. \
             Deploy that step, finish with {}, and then rotate again",
            self.region,
            rotation.command(Step::Retire)
        );

        let known = Rotated::SealKeys.in_keys(&self.path, &self.next_path)?;
        let unwanted = |running: &Running| -> BTreeSet<String> {
            let unknown = running.seal_keys.values().flatten().filter(|id| known.get(id).is_none());
            unknown.chain(self.next.iter().map(|key| &key.id)).cloned().collect()
        };
        let running = running::wait_until(rotation, self.region, |running| {
            self.check_current(running, &self.keys[..1])?;
            for seed in &running.seeds {
                let needs = format!("encryption seed {} needs the seal key {}", seed.id, seed.key_id);
                ensure!(!unwanted(running).contains(&seed.key_id), Outdated(needs));
            }
            Ok(())
        })?;
        // With `--force`, only the new key is known.
        Ok(unwanted(&running.unwrap_or_default()))
    }

    /// Waits for `check`, unless a node encrypts with a key that this file lacks.
    fn wait_until(&self, rotation: &Rotation<'_>, check: impl Fn(&Running) -> Result<()>) -> Result<()> {
        let check = |running: &Running| self.check_current(running, &self.keys).and_then(|()| check(running));
        running::wait_until(rotation, self.region, check).map(drop)
    }

    /// Fails if a node's active key is not in `expected`: the directory `keys` may be outdated.
    fn check_current(&self, running: &Running, expected: &[Arc<Key>]) -> Result<()> {
        for (node, keys) in &running.seal_keys {
            ensure!(
                expected.iter().any(|key| keys.first() == Some(&key.id)),
                Outdated(format!(
                    "node {node} does not encrypt with {}, the first key of {}",
                    self.keys[0].id,
                    self.path.display()
                ))
            );
        }
        Ok(())
    }

    fn add(mut self) -> Result<String> {
        if let Some(at) = self.position() {
            return Ok(format!(
                "Region {} already has the new seal key {}.\n",
                self.region, self.keys[at].id
            ));
        }
        if self.next.is_none() {
            key_file::create_key_file(&self.next_path)?;
        }

        let next = disk::read_seal_keys(&self.next_path)?.remove(0);
        let line = format!("Region {} gets the new seal key {}.\n", self.region, next.id);
        self.keys.push(next);
        self.write()?;
        Ok(line)
    }

    fn activate(mut self) -> Result<String> {
        let at = self.position().expect("`check` found the new key");
        self.keys[..=at].rotate_right(1);
        self.write()?;
        Ok(format!("Region {} switches to the seal key {}.\n", self.region, self.keys[0].id))
    }

    fn retire(mut self) -> Result<String> {
        let mut text = String::new();
        for old in self.keys.split_off(1) {
            let saved = self.path.with_file_name(format!("retired-{}.keys", old.id));

            // A file that was written by hand may have the only copy of another key.
            let found = pi_runtime::files::read(&saved).unwrap_or_default();
            let mut keys = key_file::parse(&saved, &found).unwrap_or_default();
            keys.retain(|key| key.id != old.id);
            keys.push(old);
            disk::write_key(&saved, &key_file::to_text(&keys))?;
            text += &format!("Keep {} for as long as you keep earlier backups.\n", saved.display());
        }

        self.write()?;
        disk::remove(&self.next_path)?;
        Ok(format!("Region {} keeps only the seal key {}.\n{text}", self.region, self.keys[0].id))
    }

    /// Returns no text for a region that has no rotation to abandon.
    fn abandon(mut self) -> Result<String> {
        let (region, active) = (self.region, self.keys[0].id.clone());
        let mut text = String::new();
        for id in &self.unwanted {
            StepsBack::append(&self.steps_back, Action::Abandoned, id, &active)?;
            text += &format!("Region {region} abandons the seal key {id}.\n");
        }

        if let Some(next) = self.next.take() {
            let saved = self.path.with_file_name(format!("abandoned-{}.keys", next.id));
            disk::write_key(&saved, &disk::read_key(&self.next_path)?)?;
            self.keys.retain(|key| key.id != next.id);
            self.write()?;
            disk::remove(&self.next_path)?;
        }

        if StepsBack::read(&self.steps_back)?.ends_with(Action::Abandoned, &active) {
            text += &format!("Region {region} keeps the seal key {active}.\n");
        }
        Ok(text)
    }

    fn write(&self) -> Result<()> {
        disk::write_key(&self.path, &key_file::to_text(&self.keys)).map(drop)
    }
}

/// Checks that every node can decrypt with the key `id`.
fn has_key(running: &Running, id: &String) -> Result<()> {
    for (node, keys) in &running.seal_keys {
        ensure!(keys.contains(id), "node {node} has not loaded the new seal key {id}");
    }
    Ok(())
}

/// Checks that every seed is encrypted with the key `id`, and that every node encrypts with it.
fn needs_only(running: &Running, id: &String) -> Result<()> {
    for (node, keys) in &running.seal_keys {
        ensure!(keys.first() == Some(id), "node {node} does not encrypt with the seal key {id}");
    }
    for seed in &running.seeds {
        ensure!(seed.key_id == *id, "encryption seed {} still needs the seal key {}", seed.id, seed.key_id);
    }
    Ok(())
}
