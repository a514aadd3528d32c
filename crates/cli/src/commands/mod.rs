//! What each command does: its arguments → requests → text. One file a family; this one dispatches and holds what
//! they share.

mod api_credential;
mod apply;
mod backup;
mod cluster;
mod config;
mod create;
mod delete;
mod docs;
mod integrate;
mod label;
mod machine;
mod man;
mod members;
mod pod;
mod read;
mod region;
mod show;
mod sync;
mod update;
mod verify;
mod version;
mod watch;

use std::collections::BTreeMap;

use pi_types::{Annotations, Labels, PodName, SecretName};

use crate::args::{
    Cli, Command, CreateArgs, CreateKind, CreateSecretKind, Format, GlobalArgs, MetadataArgs, PodReadOptions,
    SecretCommand,
};
use crate::failure::{Failure, Tally, error_line};
use crate::fanout::{self, Targets, labelled};
use crate::host::Host;
use crate::manifest::Kind;
use crate::object::{self, Printable};
use crate::service::Service;
use crate::settings::{Settings, Side};

pub use docs::reference;

/// Said with every answer to `--stale`.
const STALE_NOTE: &str = "note: answered by one node of each region from its own state; it may be behind";

/// Runs a command.
pub async fn run(cli: Cli, host: &mut Host) -> Result<(), Failure> {
    let global = &cli.global;
    if global.secret_key.is_some() {
        host.warn(match cli.command {
            Command::Config(_) => {
                "the process list and the shell's history show --secret-key; --secret-key-stdin, --from-file or the \
                 prompt do not"
            }
            _ => {
                "the process list and the shell's history show --secret-key; PI_SECRET_KEY and the configuration do not"
            }
        });
    }
    match cli.command {
        Command::Secret(command) => secret(command, global, host).await,
        Command::Create(args) => create_or_files(args, global, host).await,
        Command::Apply(args) => {
            apply::run(apply::Verb::Apply, &args.files, args.dry_run, args.output, global, host).await
        }
        Command::Pod(command) => pod::run(command, global, host).await,
        Command::Get(args) => get(&args, global, host).await,
        Command::Describe(args) => match resources_of(&args.resources)? {
            Resources { secrets: Some(names), pods: None } => {
                read::describe(&names, &args.select, global, host).await
            }
            Resources { secrets: None, pods: Some(names) } => {
                pod::describe(&names, &args.select, global, host).await
            }
            _ => Err(Failure::usage(ONE_KIND)),
        },
        Command::Delete(args) if !args.files.is_empty() => {
            delete::files(&args.files, &args.delete, global, host).await
        }
        Command::Delete(args) => {
            let Resources { secrets, pods } = resources_of(&args.resources)?;
            // First the pods: what names something goes before what is named.
            let pods = match pods {
                Some(names) => delete::run(Kind::Pod, &names, &args.delete, global, host).await,
                None => Ok(()),
            };
            let secrets = match secrets {
                Some(names) => delete::run(Kind::Secret, &names, &args.delete, global, host).await,
                None => Ok(()),
            };
            pods.and(secrets)
        }
        Command::Label(args) => label::run(&args, global, host).await,
        Command::Region(crate::args::RegionCommand::List(args)) => region::list(&args, global, host).await,
        Command::Info(args) => region::info(&args, global, host).await,
        Command::Credential(command) => api_credential::run(command, global, host).await,
        Command::Machine(command) => machine::run(command, global, host).await,
        Command::Cluster(command) => cluster::run(command, global, host).await,
        Command::Config(command) => config::run(command, global, host),
        Command::Integrate(args) => integrate::run(&args, global, host).await,
        Command::Sync(args) => sync::run(&args, global, host).await,
        Command::Completion { shell } => completion(shell, host),
        Command::Version(args) => version::run(&args, global, host).await,
        Command::InternalMan { dir } => man::write(&dir),
        Command::InternalDocs => host.print(docs::reference()),
    }
}

async fn secret(command: SecretCommand, global: &GlobalArgs, host: &mut Host) -> Result<(), Failure> {
    match command {
        SecretCommand::Create(args) => create::run(&args, create::Spelling::Pi, global, host).await,
        SecretCommand::Get(args) | SecretCommand::List(args) => {
            read::get(create::Spelling::Pi, &names(&args.names)?, &args.read, global, host).await
        }
        SecretCommand::Describe(args) => {
            read::describe(&names(&args.names)?, &args.select, global, host).await
        }
        SecretCommand::Update(args) => update::run(&args, global, host).await,
        SecretCommand::Delete(args) => {
            delete::run(Kind::Secret, &names(&args.names)?, &args.delete, global, host).await
        }
        SecretCommand::Verify(args) => verify::run(&args, global, host).await,
        SecretCommand::Watch(args) => watch::run(&args, global, host).await,
    }
}

/// `pi create -f …` and `pi create secret docker-registry …`.
async fn create_or_files(args: CreateArgs, global: &GlobalArgs, host: &mut Host) -> Result<(), Failure> {
    let kind = match (args.kind, args.files.is_empty()) {
        (None, false) => {
            return apply::run(apply::Verb::Create, &args.files, args.dry_run, args.output, global, host)
                .await;
        }
        (None, true) => {
            return Err(Failure::usage("must specify -f FILE, or what to create: see 'pi create -h'"));
        }
        (Some(_), false) => return Err(Failure::usage("-f does not go with 'secret': give one of them")),
        (Some(kind), true) => kind,
    };
    match kind {
        CreateKind::Secret(CreateSecretKind::DockerRegistry(args)) => {
            create::run(&args, create::Spelling::Kubectl, global, host).await
        }
        CreateKind::Secret(CreateSecretKind::Generic(args)) => {
            create::run(&create::of_generic(args)?, create::Spelling::Generic, global, host).await
        }
        CreateKind::Secret(CreateSecretKind::Tls(_)) => Err(Failure::usage(create::ONLY_TYPE)),
        CreateKind::Pod(args) => pod::create(&args, "pi create pod", global, host).await,
    }
}

const ONE_KIND: &str = "give secrets or pods, not both: their columns differ";

async fn get(args: &crate::args::GetArgs, global: &GlobalArgs, host: &mut Host) -> Result<(), Failure> {
    match resources_of(&args.resources)? {
        Resources { secrets: Some(names), pods: None } => {
            read::get(create::Spelling::Kubectl, &names, &args.read, global, host).await
        }
        Resources { secrets: None, pods: Some(names) } => {
            if args.read.reveal {
                return Err(Failure::usage("--reveal shows payloads, and pods have none"));
            }
            if args.read.output == Some(Format::Kubernetes) {
                return Err(Failure::usage("-o kubernetes is for secrets. For pods: -o yaml"));
            }
            let read = PodReadOptions {
                select: args.read.select.clone(),
                output: args.read.output,
                stale: args.read.stale,
                table: args.read.table.clone(),
                watch: args.read.watch,
                ignore_not_found: args.read.ignore_not_found,
            };
            pod::get(&names, &read, global, host).await
        }
        _ => Err(Failure::usage(ONE_KIND)),
    }
}

fn completion(shell: clap_complete::Shell, host: &mut Host) -> Result<(), Failure> {
    let shells = clap_complete::env::Shells::builtins();
    let shell = shells
        .completer(&shell.to_string())
        .ok_or_else(|| Failure::usage(format!("{shell} has no completion of pi")))?;
    let mut script = Vec::new();
    shell.write_registration(crate::COMPLETE, "pi", "pi", "pi", &mut script).map_err(Failure::Output)?;
    host.print(script)
}

/// Options, environment and configuration file, merged.
pub fn settings(global: &GlobalArgs, side: Side, host: &Host) -> Result<Settings, Failure> {
    let path = crate::config::path(global, host)?;
    let config = crate::config::load(&path)?.resolved(&path);
    Ok(Settings::merge(&global.options(), &|name| host.var(name).map(str::to_owned), &config, side)?)
}

/// A tenant's settings, a client, and the regions to act in.
pub async fn connect(global: &GlobalArgs, host: &mut Host) -> Result<(Settings, Service, Targets), Failure> {
    connect_as(Side::Tenant, global, host).await
}

/// The same for either side.
async fn connect_as(
    side: Side,
    global: &GlobalArgs,
    host: &mut Host,
) -> Result<(Settings, Service, Targets), Failure> {
    let settings = settings(global, side, host)?;
    // What is wrong here is reported before a connection is tried.
    settings.check().map_err(Failure::from).map_err(|failure| {
        let path = crate::config::path(global, host).unwrap_or_default();
        let missing = if path.exists() { "" } else { ", which does not exist" };
        let text = format!(
            "{failure}\nThe configuration is {}{missing}; --config or PI_CONFIG name another",
            path.display()
        );
        if let Failure::Usage(_) = failure { Failure::Usage(text) } else { Failure::Local(text) }
    })?;
    let (service, listed) = Service::connect(&settings, global.typed.as_deref(), host).await?;
    let targets = Targets::resolve(&settings, listed.as_deref())?;
    Ok((settings, service, targets))
}

/// What a command names: of each kind the names, `Some` and empty for all of it.
#[derive(Debug, Default, PartialEq, Eq)]
struct Resources {
    secrets: Option<Vec<SecretName>>,
    pods: Option<Vec<PodName>>,
}

impl Resources {
    fn add(&mut self, kind: &str, texts: &[String]) -> Result<(), Failure> {
        match Kind::of_word(kind) {
            Some(Kind::Secret) => self.secrets.get_or_insert_default().extend(names(texts)?),
            Some(Kind::Pod) => self.pods.get_or_insert_default().extend(pod::names(texts)?),
            None => {
                let instead = match kind {
                    "node" | "nodes" | "machine" | "machines" => ". For machines: 'pi machine list'",
                    "region" | "regions" => ". For regions: 'pi region list'",
                    "credential" | "credentials" => ". For credentials: 'pi credential list'",
                    _ => "",
                };
                return Err(Failure::usage(format!(
                    "unknown type {kind:?}: this command is for secrets and pods{instead}"
                )));
            }
        }
        Ok(())
    }
}

/// `secrets`, `secrets a b`, `secrets/a pods/b` → names; no name means all.
fn resources_of(resources: &[String]) -> Result<Resources, Failure> {
    let mut found = Resources::default();
    let Some(first) = resources.first() else {
        return Err(Failure::usage(
            "you must specify what: secrets or pods, secrets NAME... or secrets/NAME...",
        ));
    };
    if !first.contains('/') {
        if let Some(mixed) = resources[1..].iter().find(|it| it.contains('/')) {
            // kubectl's words.
            return Err(Failure::usage(format!(
                "there is no need to specify a resource type as a separate argument when passing arguments in \
                 resource/name form (e.g. 'pi get secrets/{}' instead of 'pi get secrets {mixed}')",
                mixed.split('/').nth(1).unwrap_or_default()
            )));
        }
        for kind in first.split(',') {
            found.add(kind, &resources[1..])?;
        }
        return Ok(found);
    }
    for resource in resources {
        let Some((kind, name)) = resource.split_once('/') else {
            return Err(Failure::usage(format!(
                "{resource:?}: give every argument as secrets/NAME or pods/NAME, or none"
            )));
        };
        found.add(kind, &[name.to_owned()])?;
    }
    Ok(found)
}

fn names(texts: &[String]) -> Result<Vec<SecretName>, Failure> {
    texts.iter().map(|text| name(text)).collect()
}

fn name(text: &str) -> Result<SecretName, Failure> {
    text.parse().map_err(|invalid: pi_types::Invalid| Failure::usage(invalid.to_string()))
}

/// Labels from `-l a=b,c=d`; `None` when the option was not given.
fn labels(args: &MetadataArgs) -> Result<Option<Labels>, Failure> {
    let map = pairs(&args.labels, "label")?;
    map.map(|it| Labels::try_from(it).map_err(|invalid| Failure::usage(invalid.to_string()))).transpose()
}

/// Annotations from `--annotation a=b`; `None` when the option was not given.
fn annotations(args: &MetadataArgs) -> Result<Option<Annotations>, Failure> {
    let map = pairs(&args.annotations, "annotation")?;
    map.map(|it| Annotations::try_from(it).map_err(|invalid| Failure::usage(invalid.to_string()))).transpose()
}

fn pairs(texts: &[String], what: &str) -> Result<Option<BTreeMap<String, String>>, Failure> {
    let mut map = BTreeMap::new();
    for text in texts.iter().filter(|it| !it.is_empty()) {
        let (key, value) = text
            .split_once('=')
            .ok_or_else(|| Failure::usage(format!("{what} {text:?}: expected KEY=VALUE")))?;
        if map.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(Failure::usage(format!("{what} {key:?} is given twice")));
        }
    }
    Ok((!texts.is_empty()).then_some(map))
}

/// One thing done in one region.
struct Done {
    /// `secret/x created`.
    line: String,
    /// What the region warned of.
    warnings: Vec<String>,
    /// What else there is to know.
    note: Option<String>,
    /// What is there now.
    object: Box<dyn Printable>,
}

/// Does the same in each region and prints what was done: a line each, or the objects at the end.
async fn act<Work>(
    targets: &Targets,
    output: Option<Format>,
    host: &mut Host,
    work: impl Fn(pi_types::RegionName) -> Work,
) -> Result<(), Failure>
where
    Work: std::future::Future<Output = Vec<Result<Done, Failure>>>,
{
    let mut tally = Tally::default();
    let mut objects = Vec::new();
    fanout::each(targets, host, work, |host, region, outcomes| {
        let label = targets.label(region);
        for outcome in outcomes {
            match outcome {
                Ok(done) => {
                    tally.done += 1;
                    let place = label.map_or(String::new(), |region| format!("{region}: "));
                    for warning in &done.warnings {
                        host.warn(&format!("{place}{warning}"));
                    }
                    if let Some(note) = &done.note {
                        host.note(&format!("note: {place}{note}"));
                    }
                    match output {
                        None => host.print(labelled(label, &done.line))?,
                        Some(Format::Name) => host.print(labelled(label, &done.object.reference()))?,
                        Some(_) => objects.push(done.object),
                    }
                }
                Err(failure) => {
                    tally.fail(&failure);
                    host.note(&error_line(label, &failure));
                }
            }
        }
        Ok(())
    })
    .await?;
    print_objects(&objects, output, host)?;
    tally.outcome()
}

/// Prints objects as JSON or YAML: one as itself, several as a `List`; none as nothing.
fn print_objects(objects: &[impl Printable], output: Option<Format>, host: &mut Host) -> Result<(), Failure> {
    let (Some(format @ (Format::Json | Format::Yaml)), false) = (output, objects.is_empty()) else {
        return Ok(());
    };
    let value = match objects {
        [only] => only.value()?,
        several => object::list(several)?,
    };
    print_value(value, format, host)
}

/// Prints a value as JSON or (sorted, as kubectl does) YAML.
fn print_value(value: serde_json::Value, format: Format, host: &mut Host) -> Result<(), Failure> {
    match format {
        Format::Yaml => host.print(crate::output::yaml(&crate::output::sorted(value))?),
        _ => host.print(crate::output::json(&value)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(resources: &[&str]) -> Result<Vec<String>, String> {
        let resources: Vec<String> = resources.iter().map(|it| (*it).to_owned()).collect();
        let Resources { secrets, pods } = resources_of(&resources).map_err(|it| it.to_string())?;
        let secrets = secrets.unwrap_or_default().into_iter().map(|it| it.to_string());
        Ok(secrets.chain(pods.unwrap_or_default().into_iter().map(|it| format!("pods/{it}"))).collect())
    }

    #[test]
    fn resources_are_named_in_kubectls_ways() {
        assert_eq!(found(&["secrets"]).unwrap(), [""; 0]);
        assert_eq!(found(&["secret", "a", "b"]).unwrap(), ["a", "b"]);
        assert_eq!(found(&["secrets/a", "secret/b"]).unwrap(), ["a", "b"]);
        assert!(found(&[]).unwrap_err().contains("must specify"));
        assert!(found(&["secrets", "secrets/a"]).unwrap_err().contains("no need to specify"));
        assert!(found(&["secrets/a", "b"]).is_err());
        assert_eq!(found(&["pods", "a"]).unwrap(), ["pods/a"]);
        assert_eq!(found(&["po/a", "secrets/b", "pod/c"]).unwrap(), ["b", "pods/a", "pods/c"]);
        assert_eq!(
            found(&["widgets"]).unwrap_err(),
            "unknown type \"widgets\": this command is for secrets and pods"
        );
        assert!(found(&["nodes"]).unwrap_err().ends_with("For machines: 'pi machine list'"));
        assert!(found(&["secrets", "Bad_Name"]).unwrap_err().contains("RFC 1123"));
    }

    #[test]
    fn labels_are_pairs() {
        let args = |texts: &[&str]| texts.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        assert_eq!(pairs(&[], "label").unwrap(), None);
        assert_eq!(pairs(&args(&["a=1", "b="]), "label").unwrap().unwrap().len(), 2);
        assert!(pairs(&args(&["a"]), "label").is_err());
        assert!(pairs(&args(&["a=1", "a=2"]), "label").is_err());
    }
}
