//! The credentials that `pi cluster form -f` sets up after it has *formed* the regions (created
//! their Raft groups): one for the Helm chart's Jobs, and optionally a first tenant's
//! administrator. Both use the code of `pi credential create`.
//!
//! A credential's keys are generated locally. A region accepts them only after the credential was
//! *registered* (stored) there.

use std::path::{Path, PathBuf};

use pi_auth::Roles;
use pi_cluster_file::Region;
use pi_types::TenantId;
use pi_types::terminal::shell_path;

use super::ClusterFile;
use crate::config;
use crate::context::Context;
use crate::credentials::create::ApiCredentialCreateArgs;
use crate::credentials::{create, fetch};
use crate::failure::{Failure, Result};

/// The name and the role of a tenant's first credential.
const ADMIN: &str = "admin";

/// Registers the generated credential with which the Helm chart's Jobs manage `region`. It is
/// stored in that region's Kubernetes namespace, so it must not be valid in any other region.
pub(super) async fn register_jobs(file: &ClusterFile<'_>, region: &Region, cx: &Context) -> Result {
    // `pi-region generate` has already written the credential to a file in the directory `keys`.
    // `resume` is the option `--resume FILE`, which registers that file's credential instead of
    // generating a new one.
    let resume = Some(file.keys().job_credential(&region.name));
    let existing = ApiCredentialCreateArgs { resume, ..Default::default() };
    create::run(&existing, &in_regions(vec![region.name.to_string()], cx)).await
}

/// Creates the administrator of `tenant` in the chosen regions, and writes its credential to
/// `TENANT.yaml` in the working directory. If that file exists, it is only checked.
pub(super) async fn create_admin(file: &ClusterFile<'_>, tenant: TenantId, cx: &Context) -> Result {
    let cx = &in_regions(file.cluster.regions.keys().map(ToString::to_string).collect(), cx);
    let path = PathBuf::from(format!("{tenant}.yaml"));
    if path.exists() {
        check_registered(file, &tenant, &path, cx).await?;
        cx.warn(&format!("{} exists, so no credential was created for tenant {tenant}", path.display()));
        return Ok(());
    }
    let admin = ApiCredentialCreateArgs {
        name: Some(ADMIN.parse().expect("it is a valid name")),
        role: Some(ADMIN.parse::<Roles>().expect("it is a role")),
        tenant: Some(tenant.clone()),
        output: Some(path.clone()),
        ..Default::default()
    };
    create::run(&admin, cx).await?;

    let path = shell_path(&path);
    cx.note(&format!(
        "note: the credential of the administrator of tenant {tenant} is in {path}. To use it, give `pi` the \
         option --config {path}"
    ));
    Ok(())
}

/// The context for [`create::run`], which would refuse the `-n` that `pi cluster` ignores.
fn in_regions(regions: Vec<String>, cx: &Context) -> Context {
    let mut cx = cx.in_regions(regions);
    cx.global.namespace = None;
    cx
}

/// Fails if a region lacks the credential in `path`. This does not register a missing credential,
/// because an operator may have revoked it on purpose.
async fn check_registered(file: &ClusterFile<'_>, tenant: &TenantId, path: &Path, cx: &Context) -> Result {
    let access_key = config::load_key_file(path, cx)?.access_key.to_string();
    for region in file.cluster.regions.values() {
        let session = file.open(region, cx).await?;
        let stored = fetch::stored(session.region(&region.name), Some(tenant)).await?;
        if !stored.iter().any(|credential| credential.access_key_id == access_key) {
            return Err(Failure::local(format!(
                "{path} exists, but tenant {tenant} has no such credential in region {name}",
                name = region.name,
                path = path.display()
            ))
            .advise(format!(
                "If another region has it: `pi credential copy {access_key} --from OTHER -r {name}`. If an \
                 earlier run was interrupted, register it: `pi credential create --resume {}`. For a new \
                 credential, move the file away and repeat the command",
                shell_path(path),
                name = region.name
            )));
        }
    }
    Ok(())
}
