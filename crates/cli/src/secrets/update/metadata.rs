//! The labels and annotations of an update. A region replaces each map as a whole, so a merge
//! happens here.

use std::collections::BTreeMap;

use pi_client::secrets::{Secret, StringMap};
use pi_types::{Annotations, Invalid, Labels};

use super::Update;
use crate::failure::{Failure, Result};
use crate::secrets::marks;
use crate::session::Region;

type Map = BTreeMap<String, String>;

impl Update<'_> {
    /// The secret's new labels. `None` if they stay.
    pub(super) fn new_labels(&self, region: Region<'_>, old: &Secret) -> Result<Option<StringMap>> {
        let Some(given) = &self.labels else { return Ok(None) };
        let labels = self.merged(&old.labels, given.as_map().clone());
        if !self.args.clear_labels {
            self.check_none_dropped(region, "labels", &old.labels, &labels)?;
        }
        Ok(Some(replacement(Labels::try_from(labels).map_err(refused)?.as_map())))
    }

    /// The secret's new annotations. `None` if they stay.
    pub(super) fn new_annotations(&self, region: Region<'_>, old: &Secret) -> Result<Option<StringMap>> {
        let Some(given) = &self.annotations else { return Ok(None) };
        let annotations = self.merged(&old.annotations, marks::keeping_own(given.as_map(), &old.annotations));
        if !self.args.clear_annotations {
            self.check_none_dropped(region, "annotations", &old.annotations, &annotations)?;
        }
        Ok(Some(replacement(Annotations::try_from(annotations).map_err(refused)?.as_map())))
    }

    fn merged(&self, old: &Map, given: Map) -> Map {
        if self.args.merge { old.clone().into_iter().chain(given).collect() } else { given }
    }

    fn check_none_dropped(&self, region: Region<'_>, kind: &str, old: &Map, new: &Map) -> Result {
        let dropped = Vec::from_iter(removed_keys(old, Some(new)).map(String::as_str));
        if dropped.is_empty() {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "secret \"{}\" in {region} has {kind} that the command does not name: {}",
            self.id.name,
            dropped.join(", ")
        ))
        .no_effect()
        .advise(format!("To keep them, add --merge. To remove them, add --clear-{kind}")))
    }
}

fn refused(invalid: Invalid) -> Failure {
    Failure::local(invalid.to_string())
}

/// The field of an update that replaces all labels or all annotations.
pub(crate) fn replacement(entries: &Map) -> StringMap {
    StringMap { entries: entries.clone() }
}

/// The keys that are removed if `new` replaces `old`. Empty if `new` is `None`.
pub(crate) fn removed_keys<'a>(old: &'a Map, new: Option<&Map>) -> impl Iterator<Item = &'a String> {
    old.keys().filter(move |key| new.is_some_and(|new| !new.contains_key(*key)))
}
