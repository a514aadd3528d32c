//! Options of `pi config …`. These commands reuse global options such as `--server` and `--region`
//! for the values that they write to the file.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pi_client::Hidden;

use super::{Format, formats};

/// `pi config …`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Set who a user is: set-credentials NAME --access-key=KEY (asks for the secret key), and its
    /// --region
    ///
    /// A user has one of: an API credential (--access-key and its secret key, or --from-file),
    /// --token, --insecure-tenant, --insecure-operator. Setting one removes the others. The secret
    /// key is asked for on a terminal; --secret-key-stdin reads it from standard input.
    SetCredentials(SetCredentialsArgs),
    /// Set where a cluster is: set-cluster NAME --server=ADDRESS --certificate-authority=FILE
    /// --cluster-name=NAME
    ///
    /// Tokens are signed for the cluster's own name. Without --cluster-name, pi asks the gateway
    /// for it.
    SetCluster {
        /// Name of the cluster in this configuration
        name: String,
    },
    /// Take over server, user and context from a file that 'pi credential create' wrote, or from
    /// another configuration
    ///
    /// What the configuration has stays. Where a name is taken by something else, the new one gets
    /// a number.
    Import {
        /// The file
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Set user, cluster, region or namespace of a context: set-context NAME --user=USER
    SetContext {
        /// Name of the context
        name: Option<String>,
        /// The current context
        #[arg(long)]
        current: bool,
        /// Name of the cluster
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
        /// Secrets in which Docker, Podman and kubelets look for credentials, separated by commas;
        /// "" for all
        #[arg(long, value_name = "NAMES")]
        pull_secrets: Option<String>,
        /// Secret in which 'docker login' may store credentials, and 'docker logout' delete them;
        /// "" for none
        #[arg(long, value_name = "NAME")]
        login_secret: Option<String>,
    },
    /// Make a context the one used by default
    UseContext {
        /// Name of the context
        name: String,
        /// The default of operators' commands (pi credential, pi cluster) instead
        #[arg(long)]
        operator: bool,
    },
    /// List the contexts
    GetContexts {
        /// Output format: name
        #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Name]))]
        output: Option<Format>,
        /// Leave out the table's header
        #[arg(long)]
        no_headers: bool,
    },
    /// Print the name of the current context
    CurrentContext,
    /// Delete a user
    DeleteCredentials {
        /// Name of the user
        name: String,
    },
    /// Delete a context
    DeleteContext {
        /// Name of the context
        name: String,
    },
    /// Show the configuration, with secret keys and tokens hidden
    View {
        /// Output format: yaml or json
        #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Yaml, Format::Json]))]
        output: Option<Format>,
        /// Show secret keys and tokens
        #[arg(long)]
        raw: bool,
    },
}

/// `pi config set-credentials`.
#[derive(Debug, Args)]
pub struct SetCredentialsArgs {
    /// Name of the user
    pub name: String,
    /// Read the secret key from standard input; one newline at the end is dropped. A terminal gets
    /// a prompt
    #[arg(long)]
    pub secret_key_stdin: bool,
    /// Take access key and secret key from a file that 'pi credential create --output' wrote
    #[arg(long, value_name = "FILE", group = "identity")]
    pub from_file: Option<PathBuf>,
    /// A bearer token, sent as it is
    #[arg(long, value_name = "TOKEN", group = "identity")]
    pub token: Option<Hidden>,
    /// Claim to be this tenant; accepted by development clusters, on the same machine only
    #[arg(long, value_name = "TENANT", group = "identity")]
    pub insecure_tenant: Option<pi_types::TenantId>,
    /// Claim to be an operator of this name; accepted by development clusters, on the same machine
    /// only
    #[arg(long, value_name = "NAME", group = "identity")]
    pub insecure_operator: Option<pi_types::PrincipalName>,
}
