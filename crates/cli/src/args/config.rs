//! Options of `pi config …`. These commands reuse global options such as `--server` and `--region`
//! for the values that they write to the file.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use pi_client::Hidden;

use super::{Format, formats};

/// `pi config …`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Add or change a user entry in the configuration file
    ///
    /// Pass one of --access-key, --from-file, --token, --insecure-tenant or --insecure-operator. It
    /// replaces the entry's previous credentials. With --access-key, pi prompts for the secret key.
    /// To set the entry's default region, add --region. For single sign-on, --exec-command names a
    /// credential plugin of kubectl, such as kubelogin.
    SetCredentials(Box<SetCredentialsArgs>),
    /// Set the address and CA of a cluster
    ///
    /// Specify the settings with --server, --certificate-authority, --insecure-plaintext and
    /// --cluster-name. Without --cluster-name, pi gets the cluster's name from the gateway.
    SetCluster {
        /// Name of the cluster entry in the configuration file
        name: String,
    },
    /// Import a credential file or another configuration file
    ///
    /// Existing entries are kept. If a name is already in use, the imported entry gets a numeric
    /// suffix.
    Import {
        /// File written by `pi credential create`, or a configuration file
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Accept the file's login commands without a prompt. They run with your permissions
        #[arg(long)]
        allow_exec: bool,
    },
    /// Set the user, cluster, region or namespace of a context
    ///
    /// Specify the new values with --user, --cluster, --region and --namespace.
    SetContext {
        /// Name of the context
        name: Option<String>,
        /// Modify the current context
        #[arg(long)]
        current: bool,
        /// Name of the cluster entry to use
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
        /// Comma-separated list of secrets that Docker, Podman and kubelets may use. Pass "" to
        /// allow all secrets
        #[arg(long, value_name = "NAMES")]
        pull_secrets: Option<String>,
        /// Secret in which `docker login` stores registry logins. Pass "" to remove this
        /// setting
        #[arg(long, value_name = "NAME")]
        login_secret: Option<String>,
    },
    /// Set the current context
    UseContext {
        /// Name of the context
        name: String,
        /// Use this context only for the operator commands: `pi credential`, `pi machine` and `pi
        /// cluster`
        #[arg(long)]
        operator: bool,
    },
    /// List the contexts
    GetContexts {
        /// Pass "name" to print only the names
        #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Name]))]
        output: Option<Format>,
        /// Do not print column headers
        #[arg(long)]
        no_headers: bool,
    },
    /// Print the name of the current context
    CurrentContext,
    /// Delete a user entry from the configuration file
    DeleteCredentials {
        /// Name of the user entry in the configuration file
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
pub(crate) struct SetCredentialsArgs {
    /// Name of the user entry in the configuration file
    pub name: String,
    /// Read the secret key from standard input, ignoring a trailing newline
    #[arg(long)]
    pub secret_key_stdin: bool,
    /// Read the access key and secret key from a file written by `pi credential create`
    #[arg(long, value_name = "FILE", group = "identity")]
    pub from_file: Option<PathBuf>,
    /// Bearer token to send with each request
    #[arg(long, value_name = "TOKEN", group = "identity")]
    pub token: Option<Hidden>,
    /// Act as this tenant without authentication (local development clusters only)
    #[arg(long, value_name = "TENANT", group = "identity")]
    pub insecure_tenant: Option<pi_types::TenantId>,
    /// Act as this operator without authentication (local development clusters only)
    #[arg(long, value_name = "NAME", group = "identity")]
    pub insecure_operator: Option<pi_types::PrincipalName>,
    #[command(flatten)]
    pub keyless: KeylessArgs,
}

/// The options of `pi config set-credentials` for a user without a secret key.
#[derive(Debug, Args)]
pub(crate) struct KeylessArgs {
    /// Audience to request OIDC tokens for, if it does not name the access key. Pass "" to remove
    /// this setting
    #[arg(long, value_name = "AUDIENCE")]
    pub audience: Option<String>,
    /// Login command that prints a token, in the format of kubectl's credential plugins. Pass "" to
    /// remove the command
    #[arg(long, value_name = "PROGRAM")]
    pub exec_command: Option<String>,
    /// Argument of the login command. Can be repeated
    #[arg(long, value_name = "ARG", requires = "exec_command", allow_hyphen_values = true)]
    pub exec_arg: Vec<Hidden>,
    /// Environment variable of the login command. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "exec_command")]
    pub exec_env: Vec<Hidden>,
    /// Version of the ExecCredential that the login command prints. Default:
    /// client.authentication.k8s.io/v1
    #[arg(long, value_name = "VERSION", requires = "exec_command")]
    pub exec_api_version: Option<String>,
    /// Whether the login command gets the terminal's input: Never, IfAvailable (the default) or
    /// Always
    #[arg(long, value_name = "MODE", requires = "exec_command", value_parser = ["Never", "IfAvailable", "Always"])]
    pub exec_interactive_mode: Option<String>,
    /// Accept the login command in the file of --from-file without a prompt. It runs with your
    /// permissions
    #[arg(long, requires = "from_file", conflicts_with = "exec_command")]
    pub allow_exec: bool,
}
