//! Options of `pi credential …`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand};
use pi_auth::{AccessKeyId, DeclaredName, NodeName, Roles};
use pi_types::credential::IssuerName;
use pi_types::{Namespace, PrincipalName, TenantId};

use super::{Format, formats, output_file};

/// `pi credential …`.
#[derive(Debug, Subcommand)]
pub(crate) enum ApiCredentialCommand {
    /// Create an API credential and register it in every region
    ///
    /// The secret key is generated locally and never sent to a server. pi prints it once, unless
    /// you save it with --output or --set-credentials. If registration fails in a region, retry
    /// with --resume.
    Create(Box<ApiCredentialCreateArgs>),
    /// List API credentials
    ///
    /// Operators see all credentials. Users with the role "admin" or "manage" see those of their
    /// own tenant. A credential appears in several rows if its settings differ between regions.
    #[command(visible_alias = "ls")]
    List(ApiCredentialListArgs),
    /// Disable API credentials immediately
    Disable(RevokeArgs),
    /// Enable disabled API credentials
    Enable(CredentialNames),
    /// Replace the roles of a tenant's API credential
    SetRoles {
        #[command(flatten)]
        names: CredentialNames,
        /// New roles, separated by commas: "read" (list, describe), "write" (create, update,
        /// delete), "access" (reveal passwords), "pull" (get pull credentials), "admin" (these
        /// four), "manage" (manage the tenant's API credentials)
        #[arg(long, value_name = "ROLES", required = true)]
        role: Roles,
    },
    /// Delete API credentials
    #[command(visible_alias = "rm")]
    Delete(RevokeArgs),
    /// Print the credential file of an API credential that logs in with OIDC
    ///
    /// The file has the cluster's address and no secret. Use it as PI_CONFIG, or with `pi integrate
    /// kubelet --pods`.
    Export {
        /// NAME, TENANT:NAME or an access key
        #[arg(value_name = "CREDENTIAL")]
        name: CredentialName,
    },
}

/// `pi credential create`.
#[derive(Debug, Default, Args)]
pub(crate) struct ApiCredentialCreateArgs {
    /// Name of the user or program that will use the credential, such as "alice" or "ci"
    #[arg(value_name = "NAME", required_unless_present = "resume")]
    pub name: Option<PrincipalName>,
    /// Create a credential for a user of this tenant
    #[arg(long, value_name = "TENANT", group = "grant", requires = "role")]
    pub tenant: Option<TenantId>,
    /// Roles, separated by commas: "read" (list, describe), "write" (create, update, delete),
    /// "access" (reveal passwords), "pull" (get pull credentials), "admin" (these four), "manage"
    /// (manage the tenant's API credentials)
    #[arg(long, value_name = "ROLES", requires = "tenant")]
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

/// The options that restrict a tenant's credential.
#[derive(Debug, Default, Args)]
pub(crate) struct RestrictionArgs {
    /// Restrict the credential to these namespaces, separated by commas
    #[arg(long, value_name = "NAMESPACES", value_delimiter = ',', requires = "tenant")]
    pub namespaces: Vec<Namespace>,
    /// Expire the credential after a duration (12h, 90d) or at a time (2027-03-01T12:00:00Z).
    /// Default: never
    #[arg(long, value_name = "TIME", requires = "tenant")]
    pub expires: Option<String>,
    /// Authenticate with OIDC tokens from this issuer instead of a secret key
    #[arg(long, value_name = "ISSUER", requires = "tenant")]
    pub issuer: Option<IssuerName>,
    /// Require this claim in OIDC tokens; can be repeated. One claim must identify the owner.
    /// GitHub: "repository_id" or "repository_owner_id". GitLab: "project_id" or "namespace_id".
    /// Other issuers: "sub"
    #[arg(long = "claim", value_name = "NAME=VALUE", requires = "issuer", value_parser = claim)]
    pub claims: Vec<(String, String)>,
    /// Let each Kubernetes pod use only the Pi namespace with the same name as its own
    #[arg(long, requires = "issuer", conflicts_with = "namespaces")]
    pub namespace_from_token: bool,
}

/// `pi auth …`.
#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Show your name, tenant, roles, namespaces and credential expiry
    Whoami {
        /// Output format: json or yaml
        #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json, Format::Yaml]))]
        output: Option<Format>,
    },
    /// Print a bearer token for grpcurl and other gRPC clients
    ///
    /// The token has all rights of your credential. With a secret key, it is valid in one region
    /// for 5 minutes. With OIDC, it is the issuer's token.
    Token,
}

/// `pi credential list`.
#[derive(Debug, Args)]
pub(crate) struct ApiCredentialListArgs {
    /// List only the credentials of this tenant
    #[arg(long, value_name = "TENANT")]
    pub tenant: Option<TenantId>,
    /// Output format: json, yaml or name
    #[arg(short = 'o', long, value_name = "FORMAT",
          value_parser = formats([Format::Json, Format::Yaml, Format::Name]))]
    pub output: Option<Format>,
    /// Do not print column headers
    #[arg(long)]
    pub no_headers: bool,
}

/// The API credentials that a command changes.
#[derive(Debug, Args)]
pub(crate) struct CredentialNames {
    /// One or more credentials: NAME, TENANT:NAME or an access key. A name must be unique
    #[arg(value_name = "CREDENTIAL", required = true)]
    pub names: Vec<CredentialName>,
}

/// How a command line names an API credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CredentialName {
    AccessKey(AccessKeyId),
    /// `TENANT:NAME`. The credential need not be a declared one.
    InTenant(DeclaredName),
    /// A name in any tenant, or of an operator or a pi-kubelet.
    Anywhere(PrincipalName),
}

impl FromStr for CredentialName {
    type Err = String;

    /// The error does not quote the text, which could be a secret key.
    fn from_str(text: &str) -> Result<Self, String> {
        const LOOK_UP: &str = "To look it up: `pi credential list`";
        if text.starts_with("PIAK") {
            return text.parse().map(Self::AccessKey).map_err(|invalid| format!("{invalid}. {LOOK_UP}"));
        }

        // The name of a stored credential is a DNS label, like a namespace.
        let anywhere = || text.parse::<Namespace>().and(text.parse()).map(Self::Anywhere);
        (text.parse().map(Self::InTenant).or_else(|_| anywhere()))
            .map_err(|_| format!("expected a credential's NAME, TENANT:NAME or access key. {LOOK_UP}"))
    }
}

impl fmt::Display for CredentialName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AccessKey(key) => key.fmt(f),
            Self::InTenant(name) => name.fmt(f),
            Self::Anywhere(name) => name.fmt(f),
        }
    }
}

/// `pi credential disable` and `pi credential delete`.
#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    pub names: CredentialNames,
    /// Allow revoking the last enabled operator credential. Replacing it then requires restarting
    /// the nodes
    #[arg(long)]
    pub force: bool,
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as repository_id=123456")?;
    Ok((name.to_owned(), value.to_owned()))
}
