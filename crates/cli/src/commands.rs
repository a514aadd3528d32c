//! Defines the top-level commands, and dispatches each to the part that implements it.
//!
//! Only the small commands that belong to no part are in this folder, such as `pi config`,
//! `pi machine` and `pi version`.

pub(crate) mod completion;
mod config;
mod docs;
mod machine;
mod man;
mod region;
pub(crate) mod sync;
mod version;

use std::path::PathBuf;

use clap::Subcommand;

use self::config::ConfigCommand;
use self::machine::MachineCommand;
use self::region::RegionCommand;
use self::sync::SyncArgs;
use crate::args::{DataOutput, DeleteOptions, ManifestFiles, Prune, SelectArgs, help};
use crate::cluster::ClusterCommand;
use crate::context::Context;
use crate::credentials::{ApiCredentialCommand, AuthCommand};
use crate::failure::Result;
use crate::integrate::IntegrateArgs;
use crate::resources::apply::ApplyArgs;
use crate::resources::create::CreateArgs;
use crate::resources::label::LabelArgs;
use crate::resources::pod::PodCommand;
use crate::resources::read::{ReadOptions, Style};
use crate::resources::replace::ReplaceArgs;
use crate::resources::run::RunArgs;
use crate::resources::secret::SecretCommand;
use crate::resources::verb::Verb;
use crate::resources::wait::WaitArgs;
use crate::resources::{access, apply, create, delete, label, namespace, pod, read, run, secret, wait};
use crate::{cluster, credentials, input, integrate};

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create, show, update and delete secrets
    #[command(alias = "secrets", subcommand)]
    Secret(SecretCommand),
    /// Create, show and delete pods
    #[command(alias = "pods", subcommand)]
    Pod(PodCommand),
    /// Create secrets and pods from manifests or command-line options
    Create(CreateArgs),
    /// Create or update the objects in manifests
    ///
    /// Credentials and quotas need files of their own, and use the operator's context by default. A
    /// disabled credential stays disabled.
    Apply(ApplyArgs),
    /// Replace secrets or pods with their manifests
    ///
    /// A secret loses the logins, labels and annotations that its manifest omits, except Pi's own
    /// annotations. The command fails if the secret is missing, or has changed since the manifest's
    /// resourceVersion. Pods require --force.
    Replace(ReplaceArgs),
    /// Show what a manifest of credentials and quotas would change
    ///
    /// The exit code is 0 without differences, and 7 with differences.
    Diff {
        #[command(flatten)]
        files: ManifestFiles,
        #[command(flatten)]
        prune: Prune,
    },
    /// Show secrets, pods, events, namespaces and other objects
    ///
    /// Credentials, quotas, tenants and issuers use the operator's context by default. For
    /// credentials and quotas, -o yaml prints manifests for `pi apply`.
    Get {
        /// "secrets", "pods", "events", "namespaces", "credentials", "quotas", "tenants" or
        /// "issuers", optionally followed by names. TYPE/NAME also works
        #[arg(value_name = "TYPE [NAME]")]
        resources: Vec<String>,
        #[command(flatten)]
        read: ReadOptions,
    },
    /// Show secrets or pods in detail
    Describe {
        /// "secrets" or "pods", optionally followed by names. TYPE/NAME also works
        #[arg(value_name = "TYPE [NAME]")]
        resources: Vec<String>,
        #[command(flatten)]
        select: SelectArgs,
    },
    /// Delete secrets or pods
    Delete {
        /// "secrets" or "pods", followed by the names. TYPE/NAME also works
        #[arg(value_name = "TYPE [NAME]")]
        resources: Vec<String>,
        /// Delete the objects defined in this file or directory ("-" for standard input)
        #[arg(short = 'f', long = "filename", value_name = "FILE", conflicts_with = "resources")]
        files: Vec<PathBuf>,
        #[command(flatten)]
        delete: DeleteOptions,
    },
    /// Set or remove labels of secrets
    Label(LabelArgs),
    /// Create a pod that pulls an image, as `kubectl run` does
    ///
    /// Pi starts no container. The command does not wait for the pull: use `pi wait` for that.
    Run(RunArgs),
    /// Wait until a pod's images are pulled, or for another condition
    ///
    /// Pi runs no containers, so a pod never becomes Ready. ImagesPulled also holds for an image
    /// that the machine already had. To test a password, create a new pod with the policy Always.
    /// Image volumes are not pulled.
    ///
    /// After a timeout, the error gives the pod's cause, and the exit code is 1. It is 3 if only
    /// some regions succeed. Requires the "read" role.
    Wait(WaitArgs),
    /// Show the regions of the cluster
    #[command(alias = "regions", subcommand)]
    Region(RegionCommand),
    /// Show your region, tenant and quota usage
    Info {
        #[command(flatten)]
        output: DataOutput,
        /// Allow out-of-date results. Works even if the region has no leader
        #[arg(long)]
        stale: bool,
    },
    /// Manage the API credentials of users, machines and operators
    ///
    /// These commands apply to all regions unless you pass -r. If you have run `pi config
    /// use-context --operator`, they use that context by default.
    #[command(alias = "credentials", subcommand)]
    Credential(ApiCredentialCommand),
    /// Show your own API credential, or print a token for it
    #[command(subcommand)]
    Auth(AuthCommand),
    /// List and delete the machines that run pods
    ///
    /// If you have run `pi config use-context --operator`, these commands use that context by
    /// default.
    #[command(alias = "machines", subcommand)]
    Machine(MachineCommand),
    /// Manage regions: status, nodes, quotas, backups and keys
    ///
    /// If you have run `pi config use-context --operator`, these commands use that context by
    /// default.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show and edit the configuration file
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Print or check the setup for Docker, Podman or Kubernetes
    ///
    /// The generated configuration goes to standard output. The installation steps go to standard
    /// error.
    Integrate(IntegrateArgs),
    /// Keep a Kubernetes cluster's pull secrets in sync with Pi
    ///
    /// Runs until stopped, and copies each change to Kubernetes within a second. Unrelated
    /// Kubernetes secrets are not modified. To run it in the cluster, use the Helm chart
    /// /usr/share/pi-secrets/helm/pi-sync.
    ///
    /// With several regions (-r FIRST,SECOND), only the first creates and deletes copies. A login
    /// in a copy follows a later region if `pi secret rotate` has replaced it there, or if the
    /// first region is down and the later one has a fresher token.
    Sync(SyncArgs),
    /// Print a shell completion script
    ///
    /// The script also completes the names of secrets, pods, regions and contexts.
    Completion {
        /// Shell to print the script for: bash, zsh, fish, elvish or powershell
        shell: clap_complete::Shell,
    },
    /// Show client and server versions, and check their compatibility
    ///
    /// A region must not run an older version than the gateway (patch numbers are ignored). The
    /// exit code is 0 even if a server is unreachable or incompatible. Scripts can use -o json,
    /// where the field "fit" is true if the servers' versions are compatible.
    Version {
        /// Show only the client version, without contacting a server
        #[arg(long)]
        client: bool,
        #[command(flatten)]
        output: DataOutput,
    },
    /// Show global options, environment variables and exit codes
    Options,
    /// Print the reference of all commands, in Markdown
    #[command(hide = true)]
    InternalDocs,
    /// Write the man pages
    #[command(hide = true)]
    InternalMan {
        /// Existing directory to write the man pages to
        dir: PathBuf,
    },
}

/// Runs a command. `root` builds the whole command tree, for the commands that document it.
pub(crate) async fn run(command: Command, root: fn() -> clap::Command, cx: &Context) -> Result {
    if cx.global.secret_key.is_some() {
        let safer = match command {
            Command::Config(_) => "Use --secret-key-stdin or --from-file, or type the key at the prompt",
            _ => "Use PI_SECRET_KEY or the configuration file",
        };
        cx.warn(&format!("--secret-key is visible in the process list and your shell history. {safer}"));
    }

    let print = |text: String| {
        cx.print(text);
        Ok(())
    };
    match command {
        Command::Secret(command) => secret::run(command, cx).await,
        Command::Pod(command) => pod::run(command, cx).await,
        Command::Create(args) => create::run_kubectl(args, cx).await,
        Command::Apply(args) => {
            let verb = if args.force { Verb::ForceApply } else { Verb::Apply };
            apply::run(verb, &args.files.paths, args.prune, args.change, &args.verify, cx).await
        }
        Command::Replace(args) => {
            let verb = if args.force { Verb::ForceReplace } else { Verb::Replace };
            apply::run(verb, &args.files.paths, Prune::default(), args.change, &args.verify, cx).await
        }
        Command::Diff { files, prune } => access::diff(&files.paths, prune, cx).await,
        Command::Get { resources, read } => get(&resources, read, cx).await,
        Command::Describe { resources, select } => {
            read::describe(input::one_kind(&resources)?, &select, cx).await
        }
        Command::Delete { files, delete, .. } if !files.is_empty() => {
            delete::files(&files, &delete, cx).await
        }
        Command::Delete { resources, .. } if namespace::is_type(input::first_type(&resources)) => {
            Err(namespace::refuse_deletion(&resources, cx))
        }
        Command::Delete { resources, delete, .. } => {
            let mut kinds = input::resources(&resources)?;
            // Delete pods first, because they refer to secrets.
            kinds.reverse();
            delete::run(&kinds, &delete, cx).await
        }
        Command::Label(args) => label::run(&args, cx).await,
        Command::Run(args) => run::run(&args, cx).await,
        Command::Wait(args) => wait::run(&args, cx).await,
        Command::Region(RegionCommand::List { output }) => region::list(output, cx).await,
        Command::Info { output, stale } => region::info(output.format, stale, cx).await,
        Command::Credential(command) => credentials::run(command, cx).await,
        Command::Auth(AuthCommand::Whoami { output }) => credentials::whoami(output.format, cx).await,
        Command::Auth(AuthCommand::Token) => credentials::token(cx).await,
        Command::Machine(command) => machine::run(command, cx).await,
        Command::Cluster(command) => cluster::run(command, cx).await,
        Command::Config(command) => config::run(command, cx),
        Command::Integrate(args) => integrate::run(&args, cx).await,
        Command::Sync(args) => sync::run(&args, cx).await,
        Command::Completion { shell } => print(completion::script(shell)?),
        Command::Version { client, output } => version::run(client, output.format, cx).await,
        Command::Options => print(help::global_options(root())),
        Command::InternalMan { dir } => man::write(root(), &dir),
        Command::InternalDocs => print(docs::reference(&root())),
    }
}

/// `pi get`, for each type that it shows.
async fn get(words: &[String], read: ReadOptions, cx: &Context) -> Result {
    match (access::Listing::from_words(words)?, input::first_type(words)) {
        (Some(listing), _) => listing.print(&read, cx).await,
        (None, word) if namespace::is_type(word) => namespace::get(words, &read, cx).await,
        (None, word) if read::events::is_type(word) => read::events::get(words, &read, cx).await,
        (None, _) => read::get(input::one_kind(words)?, read, Style::Kubectl, cx).await,
    }
}
