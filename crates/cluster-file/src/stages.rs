//! The stage of each seal key or CA in a rotation, and the rule that none goes back (adr/0024).
//!
//! `pi-region install` applies the rule to a machine, and `pi cluster rollout` to a Helm release.
//! The chart's `_helpers.tpl` repeats it for the checks that Helm and the API server run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::Stage::{Active, New, Replaced, Restored, Retired, Spare};

/// The stage of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// Servers accept it. Nothing records whether it is newer than the active key.
    Spare,
    /// Servers accept it, and will use it after the next step of a rotation.
    New,
    /// Servers encrypt with it, or have certificates from it.
    Active,
    /// It was active, and servers still accept it.
    Replaced,
    /// Servers no longer accept it.
    Retired,
    /// It was retired, and the operator has put it back to restore a backup.
    Restored,
}

/// The stages of a region's seal keys, or of a cluster's CAs, by id. Contains no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stages(pub BTreeMap<String, Stage>);

impl Stages {
    /// The stages for a server that has the keys `held`, the active one first. `self` has the
    /// earlier stages. A key that was in use and is no longer held becomes retired.
    #[must_use]
    pub fn holding(&self, held: &[String]) -> Self {
        // If `held` is empty, the server has lost its key file, which retires no key.
        let may_retire = |stage| !held.is_empty() && !matches!(stage, Spare | New);
        let has_ended = |stage| stage == Retired || may_retire(stage);
        let ended = self.0.iter().filter(|(_, stage)| has_ended(**stage));
        let mut stages: BTreeMap<_, _> = ended.map(|(id, _)| (id.clone(), Retired)).collect();

        for id in held {
            let stage = match self.get(id).unwrap_or(Spare) {
                _ if *id == held[0] => Active,
                Active | Retired => Replaced,
                stage => stage,
            };
            stages.insert(id.clone(), stage);
        }
        Self(stages)
    }

    /// Overwrites the stages with those of `later`, except `Spare`, which says nothing about order.
    #[must_use]
    pub fn updated(mut self, later: &Self) -> Self {
        self.0.extend(later.0.clone().into_iter().filter(|(_, stage)| *stage != Spare));
        self
    }

    /// `None` for a key that is not known here.
    pub fn get(&self, id: &str) -> Option<Stage> {
        self.0.get(id).copied()
    }

    /// What the change to `next` would undo, such as "would bring back the retired CA 1f…". `kind`
    /// names the keys.
    pub fn undone_by(&self, next: &Self, kind: &str) -> Option<String> {
        let active = self.0.iter().find(|(_, stage)| **stage == Active).map(|(id, _)| id);
        // If `next` has replaced our active key, it is from a later rotation and undoes nothing.
        if active.is_some_and(|id| matches!(next.get(id), Some(Replaced | Retired | Restored))) {
            return None;
        }

        self.0.keys().chain(next.0.keys()).find_map(|id| match (self.get(id), next.get(id)) {
            (None, _) if active.is_none() => None,
            (Some(Retired), Some(Spare | Active | Replaced)) | (None, Some(Replaced)) => {
                Some(format!("would bring back the retired {kind} {id}"))
            }
            (Some(Replaced | Restored), Some(Active)) => Some(format!("would use the old {kind} {id} again")),
            (Some(Active), Some(New)) => Some(format!("would undo the switch to the {kind} {id}")),
            (Some(New), None) => Some(format!("would remove the new {kind} {id}")),
            (None, Some(Active)) => Some(format!("would switch to the unknown {kind} {id}")),
            _ => None,
        })
    }
}
