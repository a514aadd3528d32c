//! `pi credential create`: generates a key pair, registers the public key with the regions, and
//! hands the secret key to the user. The secret key is never sent. A credential with an issuer has
//! no keys.

use std::path::{Path, PathBuf};

use clap::Args;
use futures::future::{OptionFuture, select_ok};
use pi_auth::{Grant, NodeName, Roles, oidc};
use pi_client::admin::{self, create_credential_request::Grant as WireGrant};
use pi_client::settings::{Authority, Regions, Side};
use pi_client::{Client, Connection, KeyFile};
use pi_types::credential::Role;
use pi_types::terminal::shell_word;
use pi_types::{PrincipalName, RegionName, TenantId};

use super::restriction_args::{self, RestrictionArgs};
use super::tenants::NewTenant;
use super::{CONFIGURED_OPERATOR, keep_own_regions, open, resume, wire_roles};
use crate::args::output_file;
use crate::config::{self, ConfigFile};
use crate::context::{Context, unreadable};
use crate::failure::{Failure, Result, Tally};
use crate::input;
use crate::key_output;
use crate::output::labelled;
use crate::runner::Done;
use crate::session::{Completion, Region, Session, required};

/// `pi credential create`.
#[derive(Debug, Default, Args)]
pub(crate) struct ApiCredentialCreateArgs {
    /// Name of the user or program that will use the credential, such as "alice" or "ci"
    #[arg(value_name = "NAME", required_unless_present = "resume")]
    pub name: Option<PrincipalName>,
    /// Create a credential for a user of this tenant. Default with --role: your own tenant
    #[arg(long, value_name = "TENANT", group = "grant", requires = "role")]
    pub tenant: Option<TenantId>,
    /// Roles, separated by commas: "read" (list, describe), "write" (create, update, delete),
    /// "access" (reveal passwords), "pull" (get pull credentials), "audit" (search the audit trail,
    /// list API credentials), "admin" (these five), "manage" (manage the tenant's API credentials)
    #[arg(long, value_name = "ROLES", conflicts_with_all = ["kubelet", "operator", "resume"])]
    pub role: Option<Roles>,
    #[command(flatten)]
    pub restrictions: RestrictionArgs,
    /// Create a credential for pi-kubelet on the given machine; requires exactly one region (-r)
    #[arg(long, value_name = "NODE", group = "grant")]
    pub kubelet: Option<NodeName>,
    /// Create an operator credential
    #[arg(long, group = "grant")]
    pub operator: bool,
    /// Save the credential and the connection settings to a new file (mode 0600), for use with `pi
    /// --config FILE`
    #[arg(short = 'o', long, value_name = "FILE", value_parser = output_file())]
    pub output: Option<PathBuf>,
    /// Save the keys to this user entry of the configuration file
    #[arg(long, value_name = "USER")]
    pub set_credentials: Option<String>,
    /// Generate the keys, but do not register them until you run --resume. With --operator, also
    /// print the public key for the nodes' config
    #[arg(long, conflicts_with = "resume")]
    pub offline: bool,
    /// Read an API credential from this file, and register it in the regions where it is missing
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "grant", "output", "RestrictionArgs"])]
    pub resume: Option<PathBuf>,
}

/// Creates a credential, or with `--resume` registers an existing one again.
pub(crate) async fn run(args: &ApiCredentialCreateArgs, cx: &Context) -> Result {
    let mut new = match (&args.resume, &args.name) {
        (Some(file), _) => config::load_key_file(file, cx)?,
        (None, Some(name)) => KeyFile::generate(name.clone(), grant(args, cx).await?)?,
        (None, None) => return Err(Failure::usage("a NAME is required for the credential")),
    };

    if restriction_args::ignores_namespace(&new.grant, cx) {
        return Err(Failure::usage("-n does not limit a credential").no_effect().advise(
            "To limit a tenant's credential to namespaces, create it with --namespaces NAMESPACE. Otherwise \
             remove -n",
        ));
    }

    check_destination(&new, args, cx)?;
    if args.offline {
        return offline(&new, args, cx);
    }

    // `--resume` must register the credential everywhere. So it keeps even the regions that do not
    // know the caller, and reports them as failures.
    let mut session = open_for(&new, args.set_credentials.as_deref(), cx).await?;
    if args.resume.is_some() {
        resume::check(&new, &mut session).await?;
    } else {
        keep_own_regions(&mut session, cx).await;
    }
    let new_tenant = OptionFuture::from(new.grant.tenant().map(|tenant| NewTenant::find(&session, tenant)));
    let new_tenant = new_tenant.await.flatten();

    // A user's file also gets the connection settings, so that it works with `--config` alone.
    if args.resume.is_none() && args.set_credentials.is_none() && !matches!(new.grant, Grant::Kubelet { .. })
    {
        let connection = connection(&session, &new.grant).await?;
        if connection.region.is_none() && (args.output.is_some() || cx.prints_to_file()) {
            cx.note(
                "note: the credential file has no default region, so commands that use it need -r REGION",
            );
        }
        new.connection = Some(connection);

        // A file that is too large must fail before its key is registered.
        new.to_yaml()?;
    }

    // Write the file first, so that a registered key is not lost if this process dies.
    if let Some(file) = &args.output {
        new.write_outside_git(file)?;
    }

    let file = args.resume.as_deref().or(args.output.as_deref());
    let is_printed = file.is_none() && args.set_credentials.is_none();
    let tally = register(&new, &session, is_printed).await;
    if tally.done > 0 {
        note_audience(&new, &session);
        if let Some(tenant) = new_tenant {
            tenant.report(cx);
        }
    }

    // No region can have registered the key, so its file is useless.
    if tally.done == 0 && tally.unknown == 0 {
        if let Some(file) = &args.output
            && let Err(cause) = std::fs::remove_file(file)
        {
            cx.note(&format!(
                "note: the credential was not created, and its unused file {} cannot be removed: {cause}. \
                 Delete the file manually",
                file.display()
            ));
        }
        return tally.outcome();
    }

    // A region may have registered the key, so the user needs it even after a partial failure.
    hand_out(&new, args, cx)?;
    if tally.failed > 0 {
        let file = file.unwrap_or(Path::new("FILE")).display().to_string();
        let mut command = format!("pi credential create --resume {}", shell_word(&file));
        if !cx.global.region.is_empty() {
            command += &format!(" -r {}", session.targets.join(","));
        }
        let saved =
            if is_printed { ". FILE must contain the printed credential and have mode 0600" } else { "" };
        cx.note(&format!("note: to retry in the regions that failed, run `{command}`{saved}"));
    }
    tally.outcome()
}

/// Refuses to put a secret key into a file that Git tracks, before the key is registered.
fn check_destination(new: &KeyFile, args: &ApiCredentialCreateArgs, cx: &Context) -> Result {
    if new.grant.binding().is_some() {
        return Ok(());
    }
    if args.set_credentials.is_some() {
        let path = config::path(cx)?;
        key_output::check_untracked(&path.canonicalize().unwrap_or(path))?;
    }

    match (&args.output, &args.resume, &args.set_credentials) {
        (Some(file), ..) => key_output::check_untracked(file),
        (None, None, None) => key_output::check_output_untracked(cx),
        _ => Ok(()),
    }
}

/// Saves a registered key in the configuration. Prints it if it goes neither there nor to a file.
fn hand_out(new: &KeyFile, args: &ApiCredentialCreateArgs, cx: &Context) -> Result {
    let has_file = args.resume.is_some() || args.output.is_some();
    let handed_out = match &args.set_credentials {
        Some(user) => write_user(user, new, cx),
        None if !has_file => {
            let text = new.to_yaml()?;
            if new.grant.binding().is_some() {
                cx.print(text.as_bytes())
            } else {
                key_output::print(&text, cx)
            }
            cx.check_output()
        }
        None => Ok(()),
    };

    if handed_out.is_err() && !has_file {
        let key = &new.access_key;
        cx.note(&format!(
            "note: the secret key of credential {key} could not be saved, so the credential is unusable. \
             Delete it: `pi credential delete {key}`"
        ));
    }
    handed_out
}

/// Names the audience that the holder must request its tokens for.
fn note_audience(new: &KeyFile, session: &Session) {
    let cluster =
        new.connection.as_ref().map_or(&session.cluster_name, |connection| &connection.cluster_name);
    if let (Some(_), Ok(cluster)) = (new.grant.binding(), cluster.parse()) {
        let region = if let [only] = session.targets.regions.as_slice() { Some(only) } else { None };
        let audience = oidc::audience(&cluster, region, &new.access_key);
        session.cx.note(&format!(
            "note: this credential uses OIDC tokens instead of a secret key. Request tokens with the \
             audience {audience}"
        ));
    }
}

async fn grant(args: &ApiCredentialCreateArgs, cx: &Context) -> Result<Grant> {
    let raw = restriction_args::read(&args.restrictions, cx.now_ms())?;
    if args.role.is_none() && raw != Default::default() {
        return Err(Failure::usage("--namespaces, --expires and --issuer require --role"));
    }

    let tenant = match &args.tenant {
        None if args.role.is_some() && !args.offline => own_tenant(cx).await?,
        named => named.clone(),
    };
    match (tenant, args.role, &args.kubelet, args.operator) {
        (Some(tenant), Some(roles), None, false) => {
            Grant::for_tenant(tenant, roles, raw).map_err(|invalid| Failure::usage(invalid.to_string()))
        }
        (None, _, Some(name), false) => match input::explicit_region(cx) {
            Some(region) => Ok(Grant::Kubelet { node_name: name.clone(), region: input::region(region)? }),
            None => {
                Err(Failure::usage("--kubelet requires exactly one region").advise("Use --region REGION"))
            }
        },
        (None, _, None, true) => Ok(Grant::Operator),
        _ => Err(Failure::usage(
            "specify the type of credential:\n  \
             for a tenant: --tenant TENANT --role ROLES\n  \
             for pi-kubelet: --kubelet NODE --region REGION\n  \
             for an operator: --operator",
        )),
    }
}

/// The caller's tenant, by the first region that accepts the caller. `None` for an operator.
async fn own_tenant(cx: &Context) -> Result<Option<TenantId>> {
    let session = open(cx.global.region.clone(), cx).await?;
    let (caller, _) = select_ok(session.regions().map(|region| Box::pin(region.describe(true)))).await?;
    Ok(caller.tenant.parse().ok())
}

/// Opens a session in the credential's regions. Checks the user of `--set-credentials` before
/// anything is registered.
async fn open_for(new: &KeyFile, user: Option<&str>, cx: &Context) -> Result<Session> {
    let config = user.map(|user| config_for(user, cx)).transpose()?;
    let regions = match &new.grant {
        Grant::Kubelet { region, .. } => vec![region.to_string()],
        Grant::Tenant { .. } | Grant::Restricted { .. } | Grant::Operator => cx.global.region.clone(),
    };

    let session = open(regions, cx).await?;
    if let Some((name, (file, _))) = user.zip(config)
        && new.grant != Grant::Operator
        && let Some(key) = file.config.user(name).and_then(|user| user.access_key.as_ref())
        && session.settings.acts_with(key.expose())
    {
        return Err(Failure::usage(format!(
            "--set-credentials would overwrite the operator credential {name:?}, which you are currently \
             using"
        ))
        .advise("Choose another name"));
    }
    Ok(session)
}

/// Returns this session's connection settings, to be stored in the key file for its holder.
pub(super) async fn connection(session: &Session, grant: &Grant) -> Result<Connection> {
    let pem = match session.settings.authority()? {
        Authority::None => None,
        Authority::File(file) => {
            Some(pi_auth::pem::read(file).map_err(unreadable(file.display()))?.into_bytes())
        }
        Authority::Pem(pem) => Some(pem.clone()),
    };

    // Prefer the cluster name that a region reports. The configured name may differ.
    let mut cluster_name = session.cluster_name.clone();
    for region in session.regions() {
        if let Ok(info) = region.describe(true).await {
            cluster_name = info.cluster;
            break;
        }
    }

    Ok(Connection {
        server: session.settings.endpoints()?.join(","),
        cluster_name,
        certificate_authority_data: pem.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
        region: default_regions(session, grant)?,
    })
}

/// The default regions of a credential's holder, in the order in which a plugin asks them. `pi`
/// acts in every listed region, so a credential that can change something gets only one.
fn default_regions(session: &Session, grant: &Grant) -> Result<Option<String>> {
    let mut regions = session.targets.regions.clone();
    let can_change = [Role::Writer, Role::Manager].into_iter().any(|role| grant.roles().allow(role));
    if regions.len() > 1 && (can_change || grant.tenant().is_none()) {
        return Ok(None);
    }

    // The gateway's order is alphabetical. Those of `-r` or of the creator's context come first.
    let mut cx = session.cx.clone();
    cx.global.all_regions = false;
    let settings = config::settings(Side::Operator, &cx).ok();
    let preferred = match settings.as_ref().and_then(|settings| settings.regions().ok()) {
        Some(Regions::One(region)) => std::slice::from_ref(region),
        Some(Regions::Several(regions)) => regions.as_slice(),
        Some(Regions::All) | None => &[],
    };

    // Pulls would get the alphabetically first region's logins, which the team may never update.
    let has_first = regions.len() == 1 || regions.iter().any(|region| preferred.contains(region));
    if !has_first && grant.roles().allow(Role::Puller) {
        return Err(Failure::usage("a credential for pulls needs the order in which it asks the regions")
            .no_effect()
            .advise(format!(
                "Name them with -r FIRST,SECOND, and begin with the one in which the tenant works. The regions \
                 are {}",
                session.targets.join(", ")
            )));
    }

    regions.sort_by_key(|region| preferred.iter().position(|it| it == region).unwrap_or(usize::MAX));
    Ok(Some(Vec::from_iter(regions.iter().map(RegionName::as_str)).join(",")))
}

/// Registers the credential with all regions. `is_printed`: its keys will go to standard output.
async fn register(new: &KeyFile, session: &Session, is_printed: bool) -> Tally {
    let public_key =
        if new.grant.binding().is_none() { new.public_key().as_bytes().to_vec() } else { Vec::new() };

    let work = async |region: Region<'_>| {
        let request = admin::CreateCredentialRequest {
            region: region.to_string(),
            access_key_id: new.access_key.to_string(),
            public_key: public_key.clone(),
            principal: new.principal.to_string(),
            grant: Some(wire_grant(&new.grant)),
        };
        let completion = Completion::Repeat("pi credential create --resume FILE".to_owned());
        let answer = region.change(completion, Client::create_credential, request).await?;

        // A region that already has the access key keeps its record.
        let outcome =
            if required(answer.credential, "credential")?.disabled { "stays disabled" } else { "created" };
        let line = format!("credential/{} {outcome}", new.access_key);
        if is_printed {
            // Standard output is reserved for the keys.
            session.cx.note(&labelled(region.label(), &line));
            return Ok(Done::default());
        }
        Ok(Done::line(line))
    };
    session.change_once(None, work).await
}

pub(super) fn wire_grant(grant: &Grant) -> WireGrant {
    let user = |tenant: &TenantId, roles: &Roles| admin::TenantGrant {
        tenant: tenant.to_string(),
        roles: wire_roles(*roles),
    };

    match grant {
        Grant::Tenant { tenant, roles } => WireGrant::Tenant(user(tenant, roles)),
        Grant::Restricted { tenant, roles, restrictions } => WireGrant::Restricted(admin::RestrictedGrant {
            tenant: Some(user(tenant, roles)),
            restrictions: Some((&**restrictions).into()),
        }),
        Grant::Kubelet { node_name, .. } => {
            WireGrant::Kubelet(admin::KubeletGrant { node_name: node_name.to_string() })
        }
        Grant::Operator => WireGrant::Operator(admin::OperatorGrant {}),
    }
}

/// Saves the keys without registering them. For an operator, also prints the `[operator]` section
/// for the nodes' configuration.
fn offline(new: &KeyFile, args: &ApiCredentialCreateArgs, cx: &Context) -> Result {
    if args.output.is_none() && args.set_credentials.is_none() {
        return Err(Failure::usage(
            "--offline requires --output FILE or --set-credentials USER to save the keys",
        ));
    }

    if let Some(file) = &args.output {
        new.write_outside_git(file)?;
        cx.changes.record();
    }
    if let Some(user) = &args.set_credentials {
        write_user(user, new, cx)?;
    }

    if new.grant == Grant::Operator {
        let access_key = new.access_key;
        let public_key = new.public_key();
        if new.principal.as_str() != CONFIGURED_OPERATOR {
            cx.note(&format!(
                "note: lists and the audit trail show a credential from the nodes' configuration as \
                 \"{CONFIGURED_OPERATOR}\", not as \"{}\"",
                new.principal
            ));
        }
        cx.note("note: add this section to the configuration file of every pi-region node:");
        cx.line(format!("[operator]\naccess_key_id = \"{access_key}\"\npublic_key = \"{public_key}\""));
    }
    Ok(())
}

/// Validates the user name, and returns the configuration and its path.
fn config_for(user: &str, cx: &Context) -> Result<(ConfigFile, PathBuf)> {
    if user.trim().is_empty() {
        return Err(Failure::usage("--set-credentials: the user name must not be empty"));
    }
    config::load_current(cx)
}

fn write_user(user: &str, new: &KeyFile, cx: &Context) -> Result {
    let (_, path) = config_for(user, cx)?;
    config::edit(cx, |file, _| {
        new.write_user(file.config.user_entry(user));
        Ok(())
    })?;
    cx.note(&format!("note: saved the keys as user {user:?} in {}", path.display()));
    Ok(())
}
