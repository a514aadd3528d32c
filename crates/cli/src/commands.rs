//! Dispatches a parsed command line. Each group of commands has its own module. They share `input`,
//! which validates names and labels, and `print`, which prints results.

mod access;
mod api_credential;
mod apply;
mod batch;
mod cluster;
mod config;
mod create;
mod delete;
mod docs;
mod history;
mod import;
mod input;
mod integrate;
mod label;
mod machine;
mod man;
mod pod;
mod precheck;
mod print;
mod read;
mod readers;
mod region;
mod slips;
pub(crate) mod sync;
mod update;
mod verb;
mod verify;
mod version;
mod watch;

use self::input::Names;
use self::read::Style;
use self::verb::Verb;
use crate::args::{
    AuthCommand, Cli, Command, CreateArgs, CreateKind, GlobalArgs, PodCommand, RegionCommand, SecretCommand,
    help,
};
use crate::complete;
use crate::failure::{Failure, Result};
use crate::host::Host;
use crate::object::Kind;

pub(crate) async fn run(cli: Cli, host: &mut Host) -> Result {
    let global = &cli.global;
    if global.secret_key.is_some() {
        let safer = match cli.command {
            Command::Config(_) => "Use --secret-key-stdin or --from-file, or type the key at the prompt",
            _ => "Use PI_SECRET_KEY or the configuration file",
        };
        host.warn(&format!("--secret-key is visible in the process list and your shell history. {safer}"));
    }

    match cli.command {
        Command::Secret(command) => secret(command, global, host).await,
        Command::Pod(command) => pod(command, global, host).await,
        Command::Create(args) => create(args, global, host).await,
        Command::Apply { files, change, force, verify, .. } => {
            let verb = if force { Verb::Replace } else { Verb::Apply };
            apply::run(verb, &files, change, &verify, global, host).await
        }
        Command::Diff { files } => access::diff(&files, global, host).await,
        Command::Get { resources, read } => match access::Listing::from_words(&resources)? {
            Some(listing) => listing.print(&read, global, host).await,
            None => read::get(input::one_kind(&resources)?, read, Style::Kubectl, global, host).await,
        },
        Command::Describe { resources, select } => {
            read::describe(input::one_kind(&resources)?, &select, global, host).await
        }
        Command::Delete { files, delete, .. } if !files.is_empty() => {
            delete::files(&files, &delete, global, host).await
        }
        Command::Delete { resources, delete, .. } => {
            let mut kinds = input::resources(&resources)?;
            // Delete pods first, because they refer to secrets.
            kinds.reverse();
            delete::run(&kinds, &delete, global, host).await
        }
        Command::Label(args) => label::run(&args, global, host).await,
        Command::Region(RegionCommand::List { output }) => region::list(output, global, host).await,
        Command::Info { output, stale } => region::info(output, stale, global, host).await,
        Command::Credential(command) => api_credential::run(command, global, host).await,
        Command::Auth(AuthCommand::Whoami { output }) => api_credential::whoami(output, global, host).await,
        Command::Auth(AuthCommand::Token) => api_credential::token(global, host).await,
        Command::Machine(command) => machine::run(command, global, host).await,
        Command::Cluster(command) => cluster::run(command, global, host).await,
        Command::Config(command) => config::run(command, global, host),
        Command::Integrate(args) => integrate::run(&args, global, host).await,
        Command::Sync(args) => sync::run(&args, global, host).await,
        Command::Completion { shell } => host.print(complete::script(shell)?),
        Command::Version { client, output } => version::run(client, output, global, host).await,
        Command::Options => host.print(help::global_options()),
        Command::InternalMan { dir } => man::write(&dir),
        Command::InternalDocs => host.print(docs::reference()),
    }
}

async fn secret(command: SecretCommand, global: &GlobalArgs, host: &mut Host) -> Result {
    let secrets = |names| Names::new(Kind::Secret, names);
    match command {
        SecretCommand::Create(args) => create::run(&args, "pi secret create", global, host).await,
        SecretCommand::Import(args) => import::run(&args, global, host).await,
        SecretCommand::Get(args) | SecretCommand::List(args) => {
            read::get(secrets(args.names)?, args.read, Style::Pi, global, host).await
        }
        SecretCommand::Describe { names, select } => {
            read::describe(secrets(names)?, &select, global, host).await
        }
        SecretCommand::Update(args) => update::run(&args, global, host).await,
        SecretCommand::Delete { names, delete } => {
            delete::run(&[secrets(names)?], &delete, global, host).await
        }
        SecretCommand::History(args) => history::list(&args, global, host).await,
        SecretCommand::Rollback(args) => history::roll_back(&args, global, host).await,
        SecretCommand::Verify(args) => verify::run(&args, global, host).await,
        SecretCommand::Readers(args) => readers::run(&args, global, host).await,
        SecretCommand::Watch(args) => watch::run(Kind::Secret, &args, global, host).await,
    }
}

async fn pod(command: PodCommand, global: &GlobalArgs, host: &mut Host) -> Result {
    let pods = |names| Names::new(Kind::Pod, names);
    match command {
        PodCommand::Create(args) => pod::create(&args, "pi pod create", global, host).await,
        PodCommand::Get(args) | PodCommand::List(args) => {
            read::get(pods(args.names)?, args.read.into(), Style::Pi, global, host).await
        }
        PodCommand::Describe { names, select } => read::describe(pods(names)?, &select, global, host).await,
        PodCommand::Delete { names, delete } => delete::run(&[pods(names)?], &delete, global, host).await,
        PodCommand::Watch(args) => watch::run(Kind::Pod, &args, global, host).await,
    }
}

/// `pi create -f …`, `pi create secret …` and `pi create pod …`.
async fn create(args: CreateArgs, global: &GlobalArgs, host: &mut Host) -> Result {
    match (args.kind, args.files.as_slice()) {
        (None, []) => Err(Failure::usage("must specify -f FILE or a resource type. See `pi create -h`")),
        (None, files) => apply::run(Verb::Create, files, args.change, &args.verify, global, host).await,
        (Some(_), []) if args.verify.is_wanted() => Err(Failure::usage(
            "put --verify after the secret's name: `pi create secret docker-registry NAME --verify`",
        )),
        (Some(CreateKind::Secret(kind)), []) => create::run_kubectl(kind, global, host).await,
        (Some(CreateKind::Pod(args)), []) => pod::create(&args, "pi create pod", global, host).await,
        (Some(_), _) => Err(Failure::usage("-f cannot be used with a resource type")),
    }
}
