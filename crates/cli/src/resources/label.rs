//! `pi label secrets NAME... team=a old-`: sets and removes single labels, as kubectl does.

use std::collections::BTreeMap;

use clap::Args;
use pi_client::secrets::UpdateRequest;
use pi_types::Labels;

use crate::args::ChangeOutput;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::input::{self, Names};
use crate::object::Kind;
use crate::runner::Done;
use crate::secrets::update::{replacement, retry_on_conflict};
use crate::session::{ObjectOrigin, Region, Session};

/// `pi label`.
#[derive(Debug, Args)]
pub(crate) struct LabelArgs {
    /// "secrets", the secret names, then the labels. KEY=VALUE sets a label; "KEY-" removes it
    #[arg(value_name = "TYPE NAME... KEY=VALUE", required = true, allow_hyphen_values = false)]
    pub words: Vec<String>,
    /// Allow changing the value of an existing label
    #[arg(long)]
    pub overwrite: bool,
    #[command(flatten)]
    pub output: ChangeOutput,
}

struct Edit {
    set: BTreeMap<String, String>,
    remove: Vec<String>,
    overwrite: bool,
}

pub(crate) async fn run(args: &LabelArgs, cx: &Context) -> Result {
    let mut edit = Edit { set: BTreeMap::new(), remove: Vec::new(), overwrite: args.overwrite };
    let mut resources = Vec::new();
    for word in &args.words {
        match (word.split_once('='), word.strip_suffix('-')) {
            (Some((key, value)), _) => _ = edit.set.insert(key.to_owned(), value.to_owned()),
            (None, Some(key)) => edit.remove.push(key.to_owned()),
            (None, None) => resources.push(word.clone()),
        }
    }

    let resources = input::resources(&resources)?;
    let [Names { kind: Kind::Secret, names }] = resources.as_slice() else {
        return Err(Failure::usage("labels of pods cannot be changed, because pods are immutable"));
    };

    if names.is_empty() {
        return Err(Failure::usage(
            "at least one secret name is required: `pi label secrets NAME... KEY=VALUE`",
        ));
    }

    edit.check()?;
    let mut session = Session::open(cx).await?;
    session.source = ObjectOrigin::Applied;
    let change =
        async |region: Region<'_>, name: &String| retry_on_conflict(|| edit.apply(region, name)).await;

    let ids = Vec::from_iter(names.iter().map(|name| session.id(Kind::Secret, name)));
    let changes = session.change_each(names, |name| name, args.output.format, change);
    session.noting_other_regions(&ids, changes).await.outcome()
}

impl Edit {
    fn check(&self) -> Result {
        if let Some(key) = self.remove.iter().find(|key| self.set.contains_key(*key)) {
            return Err(Failure::usage(format!("label {key:?} cannot be both set and removed")));
        }
        if self.set.is_empty() && self.remove.is_empty() {
            return Err(Failure::usage(
                "at least one label update is required: 'KEY=VALUE' sets a label, and 'KEY-' removes one",
            ));
        }
        Labels::from_map(self.set.clone()).map(drop).map_err(input::usage)
    }

    async fn apply(&self, region: Region<'_>, name: &str) -> Result<Done> {
        let id = region.session.id(Kind::Secret, name);
        let mut secret = region.get_secret(&id, false).await?;
        for (key, value) in &self.set {
            let old = secret.labels.insert(key.clone(), value.clone());
            if let Some(old) = old.filter(|old| old != value && !self.overwrite) {
                return Err(Failure::local(format!("secret {name:?} already has the label {key}={old}"))
                    .advise("To replace it, add --overwrite"));
            }
        }

        secret.labels.retain(|key, _| !self.remove.contains(key));
        let labels =
            Labels::from_map(secret.labels).map_err(|invalid| Failure::local(invalid.to_string()))?;
        let request = UpdateRequest {
            labels: Some(replacement(labels.as_map())),
            expect_uid: secret.uid,
            expect_revision: secret.revision,
            ..UpdateRequest::default()
        };

        let updated = region.update(&id, request).await?;
        Done::from_secret(updated.secret, if updated.changed { "labeled" } else { "not labeled" })
    }
}
