//! Reads how far each seal key or CA has come in its rotation (its [`Stages`]): from the operator's
//! directory `keys`, or from the *record*, a file beside a server's keys.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use pi_auth::pki::Description;
use pi_cluster_file::stages::{Stage, Stages};
use pi_seal::kms::key_file::key_ids;

use super::bundle::{CA_FILE, SEAL_FILE};
use super::disk;

/// The keys that are rotated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rotated {
    SealKeys,
    Cas,
}

/// A CA's id in messages, file names and records.
pub(super) fn ca_id(ca: &Description) -> String {
    format!("{:016x}", ca.ca_id())
}

/// Whether `name` is a record of stages or of steps back. Only `install` reads those.
pub(super) fn is_record(name: &str) -> bool {
    [Rotated::SealKeys, Rotated::Cas].iter().any(|it| it.record() == name || it.steps_back() == name)
}

/// The ids of the unsaved seal keys (see [`Rotated::in_keys`]) in a node's generated files.
pub(super) fn unsaved_seal_keys(files: &BTreeMap<String, String>) -> Result<Vec<String>> {
    let record: Stages = toml::from_str(files.get(Rotated::SealKeys.record()).map_or("", String::as_str))?;
    let known = Rotated::SealKeys.in_files(files, Path::new(""))?;
    Ok(record.0.into_keys().filter(|id| known.get(id).is_none()).collect())
}

impl Rotated {
    /// The file among a server's files that has the keys.
    pub(super) const fn file(self) -> &'static str {
        match self {
            Self::SealKeys => SEAL_FILE,
            Self::Cas => CA_FILE,
        }
    }

    /// The file among a server's files that records their stages.
    pub(super) const fn record(self) -> &'static str {
        match self {
            Self::SealKeys => "seal.stages",
            Self::Cas => "ca.stages",
        }
    }

    /// The file that lists the steps back, among a server's files and in `keys`. `install` writes
    /// files in the order of their names, and must write this one after the keys and their record.
    pub(super) const fn steps_back(self) -> &'static str {
        match self {
            Self::SealKeys => "seal.step-back",
            Self::Cas => "ca.step-back",
        }
    }

    /// The keys' name in messages.
    pub(super) const fn noun(self) -> &'static str {
        match self {
            Self::SealKeys => "seal key",
            Self::Cas => "CA",
        }
    }

    /// The ids in the text of the file at `path`, the active one first.
    pub(super) fn ids(self, path: &Path, text: &str) -> Result<Vec<String>> {
        Ok(match self {
            Self::SealKeys => key_ids(path, text.as_bytes())?,
            Self::Cas => Description::all(text).map(|ca| ca_id(&ca)).collect(),
        })
    }

    /// The stages in the directory `keys`. `current` is the file of the keys, and `next` is the one
    /// that exists during a rotation.
    ///
    /// A seal key is *unsaved* if neither `current` nor its own `retired-ID.keys` holds it. It gets
    /// the stage `Spare`, which every release drops for a key that it is not given.
    pub(super) fn in_keys(self, current: &Path, next: &Path) -> Result<Stages> {
        let held = self.ids(current, &disk::read(current)?)?;
        let mut known = BTreeMap::new();
        let mut unsaved = Vec::new();
        for path in disk::entries(pi_runtime::files::parent_dir(current)) {
            let id = path.file_stem().and_then(|stem| stem.to_str()?.strip_prefix("retired-"));
            let Some(id) = id.filter(|_| path.extension() == current.extension()).map(str::to_owned) else {
                continue;
            };
            let saved = disk::read(&path).and_then(|text| self.ids(&path, &text)).unwrap_or_default();
            match self {
                Self::SealKeys if held.contains(&id) => _ = known.insert(id, Stage::Restored),
                // An operator's own name, such as `retired-2026.keys`, stands for no key.
                Self::SealKeys if id.len() != held[0].len() => {}
                Self::SealKeys if !saved.contains(&id) => unsaved.push((id, Stage::Spare)),
                _ => _ = known.insert(id, Stage::Retired),
            }
        }

        let next = disk::read_if_exists(next)?.map(|text| self.ids(next, &text)).transpose()?;
        if let Some(next) = next.and_then(|mut ids| ids.pop()) {
            for id in held.iter().filter(|_| held[0] == next) {
                known.entry(id.clone()).or_insert(Stage::Replaced);
            }
            known.entry(next).or_insert(Stage::New);
        }
        Ok(Stages(Stages(known).holding(&held).0.into_iter().chain(unsaved).collect()))
    }

    /// The stages of a server with these files. `dir` is their place, for errors.
    pub(super) fn in_files(self, files: &BTreeMap<String, String>, dir: &Path) -> Result<Stages> {
        let record = toml::from_str::<Stages>(files.get(self.record()).map_or("", String::as_str));
        let mut known =
            record.with_context(|| format!("cannot read {}", dir.join(self.record()).display()))?;
        let Some(text) = files.get(self.file()) else { return Ok(known.holding(&[])) };

        // Stored data: the files of 0.5.0 have no record. Only the ages of their CAs show which one
        // is new.
        if self == Self::Cas && !files.contains_key(self.record()) {
            let cas: Vec<_> = Description::all(text).collect();
            for ca in &cas {
                let stage = match ca.validity.not_before.cmp(&cas[0].validity.not_before) {
                    Ordering::Less => Stage::Replaced,
                    Ordering::Equal => Stage::Spare,
                    Ordering::Greater => Stage::New,
                };
                known.0.insert(ca_id(ca), stage);
            }
        }
        Ok(known.holding(&self.ids(&dir.join(self.file()), text)?))
    }
}
