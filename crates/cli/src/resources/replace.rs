//! The options of `pi replace`, and its new creation of a pod. `apply` runs the command.
//!
//! kubectl's `--force` deletes an object and creates it again. A secret is updated instead: pulls
//! would fail in between, and would afterwards prefer another secret as the older one.

use clap::Args;
use pi_client::pods::DeleteRequest;
use pi_client::{Client, reason};
use pi_types::pod::Manifest;

use super::batch::Batch;
use super::pod;
use crate::args::{ChangeOptions, Format, IgnoredInChanges, IgnoredInDeletions, ManifestFiles};
use crate::failure::{Failure, Result};
use crate::object::{self, Id};
use crate::runner::Done;
use crate::secrets::precheck::VerifyArgs;
use crate::session::Region;

/// `pi replace`.
#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    pub files: ManifestFiles,
    #[command(flatten)]
    pub change: ChangeOptions,
    /// Create a missing object, and ignore resourceVersion. A pod is deleted and created again. A
    /// secret is never absent in between
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub ignored: IgnoredInChanges,
    #[command(flatten)]
    pub ignored_for_pods: IgnoredInDeletions,
    #[command(flatten)]
    pub verify: VerifyArgs,
}

/// Creates a pod in place of the one with its name, if that exists.
pub(super) async fn pod(
    region: Region<'_>,
    id: &Id,
    manifest: &Manifest,
    batch: &Batch,
    format: Option<Format>,
) -> Result<Done> {
    let Id { namespace, name, .. } = id;
    let as_replaced = |done| Done { line: format!("pod/{name} replaced"), ..done };

    // The region checks the manifest and the caller's role while the old pod still exists.
    match region.validate(Client::create_pod, pod::request(region, id, manifest)).await {
        Ok(_) => return pod::send(region, id, manifest, batch).await.map(as_replaced),
        Err(failure) if failure.is(reason::POD_EXISTS) => {}
        Err(failure) => return Err(failure),
    }
    let expect_uid = region.get_pod(id, false).await?.uid;
    if region.cx().dry_run.is_set() {
        return Ok(Done::new(object::pod::unsent(manifest, None, None)?, "replaced"));
    }

    let request = DeleteRequest {
        region: region.to_string(),
        namespace: namespace.clone(),
        name: name.clone(),
        expect_uid,
    };
    region.change(region.session.completion(id), Client::delete_pod, request).await?;
    if format.is_none() {
        region.line(&format!("pod \"{name}\" deleted"));
    }

    let is_gone = format!("pod \"{name}\" was deleted, but not created again");
    match pod::send(region, id, manifest, batch).await {
        // An interrupt itself would count the pod as unchanged.
        Err(failure) if failure.is_interrupt() => {
            Err(Failure::local(format!("interrupted: {is_gone}")).advise("Repeat the command"))
        }
        Err(failure) if !failure.may_have_happened() => {
            region.warn(&format!("{is_gone}. Fix the error, and repeat the command"));
            Err(failure)
        }
        created => created.map(as_replaced),
    }
}
