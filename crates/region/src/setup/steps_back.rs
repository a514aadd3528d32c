//! The list of the steps back that `pi-region rotate KEY abandon` has taken. It shows `install`
//! that a file undoes a step of a rotation on purpose, and is not outdated (adr/0024).
//!
//! The list lies beside the keys in the directory `keys`, and is part of each server's files. A
//! server keeps every entry that it has installed.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use pi_cluster_file::stages::{Stage, Stages};
use serde::{Deserialize, Serialize};

use super::disk;
use super::stages::Rotated;

/// What happened to a new key.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    /// It was removed from the keys that servers accept.
    Abandoned,
    /// It was the active CA, and the old CA signs again.
    Returned,
    /// `add` has continued the key's rotation, after `abandon` had returned to the old CA.
    Resumed,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    action: Action,
    /// The id of the new key.
    new: String,
    /// The id of the key that is active afterwards.
    active: String,
    /// Distinguishes two returns to the same CA. It is never used for ordering.
    time: String,
}

/// The steps back of a region's seal keys or of a cluster's CAs, oldest first.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StepsBack {
    #[serde(default)]
    steps: Vec<Entry>,
}

impl StepsBack {
    /// Reads the list at `path`, which need not exist.
    pub(super) fn read(path: &Path) -> Result<Self> {
        Self::parse(&disk::read_if_exists(path)?.unwrap_or_default(), path)
    }

    /// The list among a server's files. `dir` is their place, for errors.
    pub(super) fn in_files(rotated: Rotated, files: &BTreeMap<String, String>, dir: &Path) -> Result<Self> {
        let name = rotated.steps_back();
        Self::parse(files.get(name).map_or("", String::as_str), &dir.join(name))
    }

    fn parse(text: &str, path: &Path) -> Result<Self> {
        toml::from_str(text).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Appends to the list at `path`. A key is abandoned only once.
    pub(super) fn append(path: &Path, action: Action, new: &str, active: &str) -> Result<()> {
        let mut list = Self::read(path)?;
        if action == Action::Abandoned && list.has(action, new) {
            return Ok(());
        }

        let time = Timestamp::now().to_string();
        list.steps.push(Entry { action, new: new.to_owned(), active: active.to_owned(), time });
        disk::write(path, &toml::to_string(&list)?).map(drop)
    }

    fn has(&self, action: Action, new: &str) -> bool {
        self.steps.iter().any(|step| step.action == action && step.new == new)
    }

    /// Whether the last entry has this action, and no later rotation has replaced its active key.
    pub(super) fn ends_with(&self, action: Action, active: &str) -> bool {
        self.steps.last().is_some_and(|step| step.action == action && step.active == active)
    }

    /// The text of a server's list after it has installed `offered`. `None` for an empty list.
    pub(super) fn with(mut self, offered: Self) -> Result<Option<String>> {
        for step in offered.steps {
            if !self.steps.contains(&step) {
                self.steps.push(step);
            }
        }
        Ok((!self.steps.is_empty()).then(|| toml::to_string(&self)).transpose()?)
    }

    /// A server's `stages` after these steps. `taken` has the steps that the server has already
    /// installed.
    ///
    /// A return to the old CA is skipped if it is in `taken`. Otherwise an outdated file, which
    /// still lists that return, could undo a later `activate`.
    pub(super) fn applied_to(&self, mut stages: Stages, taken: &Self) -> Stages {
        for step in &self.steps {
            match (step.action, stages.get(&step.new), stages.get(&step.active)) {
                (Action::Abandoned, Some(Stage::New), _) => _ = stages.0.remove(&step.new),
                (Action::Returned, Some(Stage::Active), Some(Stage::Replaced))
                    if !taken.steps.contains(step) =>
                {
                    stages.0.extend([(step.new.clone(), Stage::New), (step.active.clone(), Stage::Active)]);
                }
                _ => {}
            }
        }
        stages
    }

    /// Whether the list `offered` has the server's latest step of this kind for this key. A step
    /// that is new to the server counts too: `abandon` was repeated in another copy of `keys`.
    fn is_known_to(&self, offered: &Self, step: &Entry) -> bool {
        // A key is abandoned only once, but the servers can return to the old CA several times.
        if step.action == Action::Abandoned {
            return offered.has(step.action, &step.new);
        }
        let is_alike = |it: &&Entry| it.action == step.action && it.new == step.new;
        let latest = self.steps.iter().rfind(is_alike);
        offered.steps.iter().filter(is_alike).any(|it| Some(it) == latest || !self.steps.contains(it))
    }

    /// Detects a file that was generated before one of the server's steps back, and would reverse
    /// that step. Returns the id of the affected key.
    ///
    /// The file has the list `offered`, and changes the server's stages from `old` to `new`.
    pub(super) fn undone_by(&self, offered: &Self, old: &Stages, new: &Stages) -> Option<&str> {
        let mut unknown = self.steps.iter().filter(|step| !self.is_known_to(offered, step));
        let undone = unknown.find(|step| {
            matches!(
                (step.action, old.get(&step.new), new.get(&step.new)),
                (Action::Abandoned, None, Some(Stage::New | Stage::Active | Stage::Replaced | Stage::Spare))
                    | (Action::Returned, Some(Stage::New), Some(Stage::Active))
            )
        });
        undone.map(|step| step.new.as_str())
    }
}
