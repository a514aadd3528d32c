//! Decides whether a Kubernetes Secret is written, deleted or left alone, and gives the reason. A
//! *copy* is a Secret that a sync wrote, and its *original* is the secret in Pi. An *installation*
//! is one Raft group of a region: forming, restoring or recovering the region begins another.
//!
//! **Invariant:** without `--adopt`, a payload is deleted or overwritten only if the region that
//! answers has or had its secret. Any other copy may be the last place that has the password.
//!
//! # Example
//!
//! Region `eu` runs as the Raft group A, and has the secrets `app` and `ci`. The sync copies both,
//! and marks each copy with its original's uid and with `eu:A`. A user then deletes `ci` in Pi. The
//! group that answers is the one that had `ci`, so the deletion is certain: [`Step::Delete`].
//!
//! The operator takes a backup. Afterwards a user creates `web`, which is copied too. Then the
//! region is lost, and is restored from the backup as group B. B has `app` under the same uid, so
//! that copy is updated, and marked with `eu:B` and one restore. B lacks `web`, just as A lacked
//! `ci`. But that copy is marked `eu:A`, so B may never have had the secret, and the copy may hold
//! the only password: [`Step::Leave`], with the command that stores it in Pi again.
//!
//! Later the old nodes of A start again, and the sync reaches them. They have `app`, perhaps with a
//! password that was replaced in B. They report no restore while the copy records one, so they are
//! outdated: [`Step::Refuse`].

use super::{GROUP, Observed, Original, Ownership, Plan, RESTORES};

const ADOPT: &str = ". Or run `pi sync` with --adopt to overwrite the Secret";

/// What a Secret needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Nothing,
    /// The Secret differs from Pi, and stays until a person acts. The text has reason and remedy.
    Leave(String),
    /// Nodes from before a restore are answering, so the sync retries. The text has the remedy.
    Refuse(String),
    Write(Write),
    Delete,
}

/// How a copy is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Write {
    Create,
    Update,
    /// Overwrite in place a Secret that was not a copy from this region.
    Adopt,
    /// Overwrite in place a copy from another source.
    Move,
    /// Delete an immutable Secret and create it again, if a dry run shows that this will succeed.
    Replace,
}

impl Write {
    /// The word for the log.
    pub(crate) fn verb(self) -> &'static str {
        match self {
            Write::Create => "created",
            Write::Update => "updated",
            Write::Adopt => "adopted",
            Write::Move => "updated from another namespace in Pi",
            Write::Replace => "replaced",
        }
    }
}

/// Where a copy comes from, as far as the region that answers can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The region has the copy's secret, or had it and deleted it.
    ThisInstallation,
    /// The copy records another Raft group, and the region does not have its secret.
    OtherInstallation,
    /// The copy records no group, and the region does not have its secret.
    Unknown,
}

impl Plan<'_> {
    fn source_of(&self, observed: &Observed) -> Source {
        if self.is_listed(observed) {
            return Source::ThisInstallation;
        }
        match observed.mark(GROUP) {
            Some(group) if group == self.own_group() => Source::ThisInstallation,
            Some(_) => Source::OtherInstallation,
            None => Source::Unknown,
        }
    }

    /// The step for a name that the sync [maintains](Self::maintains).
    pub(crate) fn step(&self, original: &Original, observed: Option<&Observed>) -> Step {
        let Some(observed) = observed else { return Step::Write(Write::Create) };
        let write = match self.right_to_write(original, observed) {
            Ok(write) => write,
            Err(text) => return Step::Leave(text),
        };

        let has_payload = observed.has_payload_of(original);
        // A copy from a later restore usually means that nodes from before the restore answer, and
        // have its secret under the same uid. An equal payload under another uid means instead that
        // a user has stored the copy's payload in a new installation.
        let is_stored_again = has_payload && !self.is_listed(observed);
        if self.is_from_later_restore(observed) && !is_stored_again {
            Step::Refuse(self.outdated_nodes(observed))
        } else if self.is_current(original, observed) {
            Step::Nothing
        } else if has_payload || !observed.is_immutable {
            Step::Write(write)
        } else if observed.finalizers.is_empty() {
            Step::Write(Write::Replace)
        } else {
            Step::Leave(self.held_by_finalizer(observed, "is immutable and has an outdated password"))
        }
    }

    /// The step for a Secret whose name Pi does not have, or whose namespace is not selected.
    pub(crate) fn step_without_original(&self, observed: &Observed) -> Step {
        if !self.is_copy(observed) || !self.is_responsible_for(observed) {
            return Step::Nothing;
        }
        let source = self.source_of(observed);

        // With `--keep`, a copy gets a warning only if no restore explains its other installation.
        let is_unexplained = source == Source::OtherInstallation && self.listing.restores == 0;
        if self.keep && !is_unexplained {
            return Step::Nothing;
        }
        if observed.is_deleted {
            return Step::Leave(self.held_by_finalizer(observed, "was deleted, but still has its password"));
        }

        match source {
            Source::ThisInstallation if self.is_from_later_restore(observed) => {
                Step::Refuse(self.outdated_nodes(observed))
            }
            Source::ThisInstallation => Step::Delete,
            Source::OtherInstallation | Source::Unknown => Step::Leave(self.unknown_to_region(observed)),
        }
    }

    /// Whether another source may overwrite this source's copy: only if this plan could delete it.
    pub(crate) fn releases(&self, observed: &Observed) -> bool {
        Plan { keep: false, ..*self }.step_without_original(observed) == Step::Delete
    }

    /// How the sync may overwrite a Secret that has the name of a secret in Pi, or why it may not.
    fn right_to_write(&self, original: &Original, observed: &Observed) -> Result<Write, String> {
        let is_known = self.source_of(observed) == Source::ThisInstallation;
        let (what, alternative) = match self.ownership(observed) {
            _ if !observed.is_pull_secret => ("this Secret is not an image pull secret".to_owned(), ""),
            Ownership::Own if is_known => return Ok(Write::Update),
            // With `former_region`: a user has relabelled another region's copy for this region.
            Ownership::Own
                if self.adopt
                    || observed.has_payload_of(original)
                    || self.former_region(observed).is_some() =>
            {
                return Ok(Write::Adopt);
            }
            Ownership::Own => return Err(self.unknown_to_region(observed) + ADOPT),
            Ownership::User if self.adopt => return Ok(Write::Adopt),
            Ownership::User => ("this Secret was not created by pi sync".to_owned(), ADOPT),
            Ownership::OtherSync if self.takes_over => return Ok(Write::Move),
            Ownership::OtherSync => (format!("this Secret was synced from {}", observed.origin()), ""),
        };
        Err(format!(
            "{what}. The Kubernetes Secret was left unchanged. To have it replaced with the secret from Pi, \
             delete it: `{}`{alternative}",
            self.delete_command(&observed.name)
        ))
    }

    /// The region that wrote a copy, if that is not this one.
    fn former_region<'f>(&self, observed: &'f Observed) -> Option<&'f str> {
        let (region, _) = observed.mark(GROUP)?.split_once(':')?;
        (region != self.owner.region).then_some(region)
    }

    /// Whether a copy comes from a later restore than the region that answers. The nodes from
    /// before a restore can still form a majority, so their reads are linearizable and yet old.
    fn is_from_later_restore(&self, observed: &Observed) -> bool {
        self.restores_of(observed) > self.listing.restores
    }

    fn unknown_to_region(&self, observed: &Observed) -> String {
        let (Plan { namespace, source, .. }, region, name) = (self, &self.owner.region, &observed.name);
        let other_installation = format!(
            "another installation (region {region} was formed again, or the credential is for another \
             cluster with the same names)"
        );
        let cause = if let Some(former) = self.former_region(observed) {
            format!("this copy is from region {former}, and region {region} does not have its secret")
        } else if observed.mark(GROUP).is_none() {
            format!(
                "this copy does not record its installation, so its secret was either deleted in Pi, or is \
                 from {other_installation}"
            )
        } else if self.is_from_later_restore(observed) {
            format!(
                "this copy is from {other_installation}, or the nodes that answer are from before a restore"
            )
        } else if self.listing.restores > 0 {
            format!(
                "region {region} was restored or recovered without this copy's secret, or the copy is from \
                 another installation"
            )
        } else {
            format!("this copy is from {other_installation}")
        };

        let (action, verb) = if self.listing.uids.contains_key(name) {
            ("replace the secret in Pi with it", "update")
        } else {
            ("store it in Pi", "create")
        };
        format!(
            "{cause}. It was kept, because Pi may not have its password. To adopt it, {action}: \
             `kubectl get secret {name} -n {namespace} -o jsonpath='{{.data.\\.dockerconfigjson}}' | base64 -d \
             | pi secret {verb} {name} --from-file - -n {source} -r {region}`. To discard it: `{}`",
            self.delete_command(name)
        )
    }

    fn outdated_nodes(&self, observed: &Observed) -> String {
        let (Plan { namespace, .. }, region, name) = (self, &self.owner.region, &observed.name);
        let accept = format!("kubectl annotate secret {name} -n {namespace} {RESTORES}-");
        if self.is_listed(observed) {
            format!(
                "refusing to change this Secret: pi sync is connected to outdated nodes. They still serve the \
                 data that region {region} had before it was restored from a backup. Stop these nodes. To \
                 accept their outdated data instead, run `{accept}`"
            )
        } else {
            format!(
                "refusing to change this Secret: it is from a restored region, and the nodes that answer are \
                 either another installation or from before that restore. To overwrite it with their \
                 secret, run `{accept}`"
            )
        }
    }

    fn held_by_finalizer(&self, observed: &Observed, state: &str) -> String {
        format!(
            "this Secret {state}. It cannot be removed or replaced while it has the finalizers {}. Ask their \
             owner, or remove them: `kubectl patch secret {} -n {} -p '{{\"metadata\":{{\"finalizers\":null}}}}'`",
            observed.finalizers.join(", "),
            observed.name,
            self.namespace
        )
    }

    /// What to add to Kubernetes' refusal of the dry run for a [`Write::Replace`].
    pub(crate) fn replacement_refused(&self, name: &str) -> String {
        format!(
            ". The immutable Secret keeps its outdated password, because Kubernetes would refuse its \
             replacement. If only this Secret fills a quota, delete it: `{}`",
            self.delete_command(name)
        )
    }

    pub(super) fn delete_command(&self, name: &str) -> String {
        format!("kubectl delete secret {name} -n {}", self.namespace)
    }
}
