//! Keeps a disabled operator out of a region that starts empty.
//!
//! Such a region accepts only the *configured* operator, that of `keys/operator.toml`, and cannot
//! know that other regions have disabled it. So `generate` asks those regions, and replaces a
//! disabled operator with the one whose credential is in the file `config` beside the cluster file.
//!
//! **Invariant:** a credential becomes the configured operator only after a region has confirmed
//! that it is an enabled operator's. `config` may also hold a tenant's key, or a disabled one.

use std::path::Path;

use anyhow::{Result, bail};
use pi_auth::SecretKey;
use pi_client::admin::credential::Grant;
use pi_client::admin::{GetCallerRequest, ListCredentialsRequest};
use pi_client::{Client, reason};
use pi_cluster_file::Cluster;
use pi_cluster_file::layout::CONFIG;
use pi_types::RegionName;
use pi_types::terminal::shell_path;
use toml::Value;

use super::bundle::setting;
use super::keys::Keys;
use super::report::Warnings;
use super::rotate::running;

const GUIDE: &str = "/usr/share/doc/pi-secrets/operating/api-credentials.md";

/// What the regions report about the configured operator, from the weakest answer to the strongest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Unknown,
    /// A region refuses the credential of `config`, with this error.
    CallerRefused(String),
    Enabled,
    /// A region has disabled or deleted it.
    Revoked,
}

/// What [`review`] does if no region can report on the configured operator.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfUnchecked {
    /// Warn, because the next step may form an empty region.
    Warn,
    Continue,
}

/// Replaces the configured operator if a region has disabled it. `empty` has the regions that start
/// without data. Returns a line about the change.
pub(super) fn review(
    file: &Path,
    cluster: &Cluster,
    keys: &Keys,
    empty: &[&RegionName],
    if_unchecked: IfUnchecked,
    warnings: &Warnings,
) -> Result<Option<String>> {
    let section = keys.operator_section()?;
    let configured = setting(&section, "operator.access_key_id").and_then(Value::as_str).unwrap_or_default();
    let own = own_keys(file, empty[0]);
    let is_own = own.as_ref().is_some_and(|(id, _)| id == configured);

    // If `config` has the configured operator itself, there is no other operator to choose. The
    // empty regions are then not asked: during a restore they are stopped, and would only delay it.
    let formed = cluster.regions.values().filter(|region| region.formed_record(file).exists());
    let asked = formed.map(|region| &region.name).filter(|name| !is_own || !empty.contains(name));
    let standing = asked.map(|name| standing(file, cluster, name, configured, empty.contains(&name))).max();

    let path = keys.operator();
    let keep_unchecked = |cause: &str| {
        if if_unchecked == IfUnchecked::Continue {
            return Ok(None);
        }
        warnings.add(format!(
            "cannot check whether the operator {configured} of {} is still enabled, because {cause}\n\
             A region without data accepts only that operator. If it was disabled, replace the configured \
             operator before you form a region ({GUIDE})",
            path.display()
        ));
        Ok(None)
    };

    let problem = match (standing, own) {
        (Some(Standing::Revoked), Some((id, secret))) => {
            keys.set_operator(&id, &secret.public_key())?;
            return Ok(Some(format!(
                "Replaced the operator {configured} in {} with {id} of `config`, because a region has \
                 disabled or deleted {configured}. Save a new copy of {}",
                path.display(),
                keys.dir.display()
            )));
        }
        (Some(Standing::Revoked), None) => {
            format!("the disabled operator {configured} of {}. Replace it ({GUIDE})", path.display())
        }
        (Some(Standing::CallerRefused(cause)), _) if is_own => format!(
            "the operator {configured}, which another region refuses: {cause}\n\
             Put an enabled operator's credential into {config}, and repeat the command: `pi --config {config} \
             config set-credentials root --from-file FILE`. If no operator is left: {GUIDE}",
            config = shell_path(&file.with_file_name(CONFIG))
        ),
        (Some(Standing::CallerRefused(cause)), _) => {
            return keep_unchecked(&format!("a region refuses the credential of `config`: {cause}"));
        }
        (Some(Standing::Unknown), _) => return keep_unchecked("no region has answered"),
        (None, _) => return keep_unchecked("there is no other region to ask"),
        (Some(Standing::Enabled), _) => return Ok(None),
    };

    // A region that was formed before may get its data from its old nodes or from a backup. That
    // data records which operators are disabled, so a move or a restore must not be stopped.
    if let Some(new) = empty.iter().find(|name| !cluster.regions[**name].formed_record(file).exists()) {
        bail!("region {new} would trust {problem}");
    }
    warnings.add(format!("if region {} is formed again without its data, it trusts {problem}", empty[0]));
    Ok(None)
}

/// The access key and the secret key with which `config` acts as an operator.
fn own_keys(file: &Path, region: &RegionName) -> Option<(String, SecretKey)> {
    let (config, settings) = running::settings(file, region).ok()?;
    config.config.users.iter().find_map(|named| {
        let id = named.user.access_key.as_ref()?.expose();
        let secret = SecretKey::parse(named.user.secret_key.as_ref()?.expose()).ok()?;
        settings.acts_with(id).then(|| (id.to_owned(), secret))
    })
}

/// Asks one region about the operator `id`. The nodes of an empty region may already run, and know
/// only their configured operator. So if they do not know the caller, that proves nothing.
fn standing(file: &Path, cluster: &Cluster, region: &RegionName, id: &str, is_empty: bool) -> Standing {
    let ask = async |client: Client| match look_up(&client, region, id).await {
        Err(error) if is_empty && error.is_unknown_credential() => Ok(Standing::Unknown),
        Err(error) if error.reason() == Some(reason::UNAUTHENTICATED) => {
            Ok(Standing::CallerRefused(error.to_string()))
        }
        answer => answer,
    };
    running::ask_once(file, cluster, region, ask).unwrap_or(Standing::Unknown)
}

async fn look_up(client: &Client, region: &RegionName, id: &str) -> Result<Standing, pi_client::Error> {
    let request = GetCallerRequest { region: region.to_string() };
    let caller = client.get_caller(request, running::short_deadline()).await?.credential.unwrap_or_default();
    if !matches!(caller.grant, Some(Grant::Operator(_))) {
        return Ok(Standing::CallerRefused("the credential is not an operator's".to_owned()));
    }

    let mut request = ListCredentialsRequest { region: region.to_string(), ..Default::default() };
    loop {
        let page = client.list_credentials(request.clone(), running::short_deadline()).await?;
        if page.credentials.iter().any(|it| it.access_key_id == id && !it.disabled) {
            return Ok(Standing::Enabled);
        }
        if page.next_page_token.is_empty() {
            return Ok(Standing::Revoked);
        }
        request.page_token = page.next_page_token;
    }
}
