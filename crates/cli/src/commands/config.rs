//! `pi config …`: shows and edits the configuration file. Global options such as `--region` and
//! `--access-key` supply the values to write. Environment variables are never written.

mod keyless;
mod user;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use pi_auth::pki::TrustedCas;
use pi_client::config::{Cluster, NamedCluster, NamedContext, NamedUser};
use pi_client::settings::{Authority, given};
use pi_types::terminal::shell_word;
use zeroize::Zeroizing;

use self::keyless::Consent;
use self::user::SetCredentialsArgs;
use crate::args::{Format, formats};
use crate::config::{Config, edit, load, load_current, secrets_of};
use crate::context::{Context, unreadable};
use crate::failure::{Failure, Result};
use crate::hint::Audience;
use crate::input;
use crate::key_output;
use crate::output::{self, Table};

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
    /// Specify the new values with --user, --cluster, --region and --namespace. With a list such as
    /// -n web,shared, the plugins search each namespace in turn, and `pi` uses the first.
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

/// Runs `pi config …`.
pub(super) fn run(command: ConfigCommand, cx: &Context) -> Result {
    let (loaded, _) = load_current(cx)?;
    let message = match command {
        ConfigCommand::View { output, raw } => return view(&loaded.config, output, raw, cx),
        ConfigCommand::GetContexts { output, no_headers } => {
            return get_contexts(&loaded.config, output, no_headers, cx);
        }
        ConfigCommand::CurrentContext => current_context(&loaded.config)?,
        ConfigCommand::SetCredentials(args) => user::set_credentials(&args, cx)?,
        ConfigCommand::Import { file, allow_exec } => {
            let source = read_import(&file, Consent::from_flag(allow_exec), cx)?;
            edit(cx, |target, path| import(&mut target.config, path, source, cx))?
        }
        ConfigCommand::SetCluster { name } => edit(cx, |file, _| set_cluster(&mut file.config, &name, cx))?,
        ConfigCommand::SetContext { name, current, cluster, pull_secrets, login_secret } => {
            edit(cx, |file, _| {
                let config = &mut file.config;
                let name = match (name, current) {
                    (Some(name), false) => name,
                    (None, true) => current_context(config)?,
                    _ => return Err(Failure::usage("specify either a context NAME or --current")),
                };
                let secrets =
                    pull_secrets.iter().chain(&login_secret).flat_map(|list| list.split(',')).map(str::trim);
                for secret in secrets.filter(|secret| !secret.is_empty()) {
                    input::bare_secret_name(secret)?;
                }
                let options = [&cluster, &pull_secrets, &login_secret, &cx.global.user, &cx.global.namespace];
                let sets_nothing = options.iter().all(|it| it.is_none()) && cx.global.region.is_empty();
                let message = set_context(config, &name, cluster, cx)?;
                if sets_nothing && config.current_context != name {
                    cx.note(&format!(
                    "note: the current context is still {:?}. To switch, run use-context instead of set-context",
                    config.current_context
                ));
                }
                if let Some(secret) = login_secret.as_ref().filter(|secret| !secret.is_empty()) {
                    cx.note(&format!(
                    "note: docker login and docker logout replace and remove logins in secret {secret:?}, so \
                     it must not be a secret that others rely on"
                ));
                }
                let context = config.context_entry(&name);
                set(&mut context.pull_secrets, pull_secrets);
                set(&mut context.login_secret, login_secret);
                Ok(message)
            })?
        }
        ConfigCommand::UseContext { name, operator } => {
            edit(cx, |file, _| use_context(&mut file.config, name, operator))?
        }
        ConfigCommand::DeleteCredentials { name } => {
            edit(cx, |file, path| delete_user(&mut file.config, &name, path))?
        }
        ConfigCommand::DeleteContext { name } => {
            edit(cx, |file, path| delete_context(&mut file.config, &name, path, cx))?
        }
    };

    cx.line(message);
    Ok(())
}

fn delete_user(config: &mut Config, name: &str, path: &Path) -> Result<String> {
    let file = path.display();
    if config.users.extract_if(.., |user| user.name == name).count() == 0 {
        return Err(Failure::local(format!("cannot delete user {name}, not in {file}")));
    }
    Ok(format!("deleted user {name} from {file}"))
}

fn delete_context(config: &mut Config, name: &str, path: &Path, cx: &Context) -> Result<String> {
    let file = path.display();
    if config.contexts.extract_if(.., |entry| entry.name == name).count() == 0 {
        return Err(Failure::local(format!("cannot delete context {name}, not in {file}")));
    }
    if config.current_context == name {
        // Same message as kubectl.
        cx.warn("this removed your active context, use `pi config use-context` to select a different one");
    }
    Ok(format!("deleted context {name} from {file}"))
}

fn view(config: &Config, output: Option<Format>, raw: bool, cx: &Context) -> Result {
    let shown = if raw { config.clone() } else { config.redacted() };
    let text = match output {
        Some(Format::Json) => Zeroizing::new(output::json(&shown)?),
        _ => shown.to_yaml()?,
    };

    if raw && !secrets_of(config).is_empty() {
        key_output::check_output_untracked(cx)?;
        key_output::print(&text, cx);
    } else {
        cx.print(text.as_bytes());
    }
    Ok(())
}

fn get_contexts(config: &Config, output: Option<Format>, no_headers: bool, cx: &Context) -> Result {
    let mut contexts: Vec<&NamedContext> = config.contexts.iter().collect();
    contexts.sort_by(|a, b| a.name.cmp(&b.name));
    if output.is_some() {
        cx.lines(contexts.iter().map(|entry| entry.name.clone()));
        return Ok(());
    }

    let table = Table::new(contexts)
        .column("CURRENT", |entry| if entry.name == config.current_context { "*" } else { "" })
        .column("OPERATOR", |entry| if entry.name == config.operator_context { "*" } else { "" })
        .column("NAME", |entry| &entry.name)
        .column("CLUSTER", |entry| &entry.context.cluster)
        .column("USER", |entry| &entry.context.user)
        .column("REGION", |entry| entry.context.region.as_deref().unwrap_or_default())
        .column("NAMESPACE", |entry| entry.context.namespace.as_deref().unwrap_or_default());
    cx.print(table.render_part(&mut Vec::new(), no_headers));
    Ok(())
}

fn current_context(config: &Config) -> Result<String> {
    if config.current_context.is_empty() {
        // Same message as kubectl.
        return Err(Failure::local("current-context is not set"));
    }
    Ok(config.current_context.clone())
}

/// Reads a file to import, and gets the user's consent to its login commands.
fn read_import(file: &Path, consent: Consent, cx: &Context) -> Result<Config> {
    if !file.exists() {
        return Err(Failure::local(format!("{}: no such file", file.display())));
    }
    let directory = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    let source = load(file, cx)?.resolved(&directory);

    // Refuse unsupported fields: merging into an equal-looking entry would drop their restriction.
    source.check_all_supported().map_err(|reason| Failure::local(format!("{}: {reason}", file.display())))?;

    let other = source.config;
    if other.contexts.is_empty() && other.users.is_empty() && other.clusters.is_empty() {
        return Err(Failure::local(format!(
            "nothing to import: {} contains no cluster, user or context",
            file.display()
        )));
    }

    let servers: Vec<&str> = other.clusters.iter().map(|entry| &*entry.cluster.server).collect();
    for NamedUser { name, user } in &other.users {
        let keyless = user.keyless();
        keyless.check().map_err(|why| Failure::local(format!("{}: user {name:?}: {why}", file.display())))?;
        keyless.command.iter().try_for_each(|command| consent.check(command, file, &servers, cx))?;
    }
    Ok(other)
}

/// Merges the clusters, users and contexts of `other` into `target`. Existing entries are kept. An
/// imported entry whose name is taken by a different one gets a numeric suffix. Only known fields
/// count in that comparison, and only a new entry gets the unknown fields of the imported one.
fn import(target: &mut Config, path: &Path, mut other: Config, cx: &Context) -> Result<String> {
    target.name_only_cluster();
    other.name_only_cluster();
    let before = target.contexts.clone();
    let has_one_context = other.contexts.len() == 1;

    // Map each imported name to its name in the target, so that contexts can follow a rename.
    let mut clusters = BTreeMap::new();
    let mut users = BTreeMap::new();
    let mut contexts = BTreeMap::new();
    for entry in other.clusters {
        clusters.insert(entry.name.clone(), add_cluster(target, path, &entry, cx)?);
    }

    for entry in other.users {
        users.entry(entry.name.clone()).or_insert_with(|| add_user(target, entry));
    }

    for NamedContext { name: own, mut context } in other.contexts {
        for (name, names) in [(&mut context.cluster, &clusters), (&mut context.user, &users)] {
            if let Some(new) = names.get(name) {
                name.clone_from(new);
            }
        }
        // Match an earlier import of this context, even with an edited region or namespace.
        let is_same = |present: &&NamedContext| {
            present.context.cluster == context.cluster
                && present.context.user == context.user
                && (has_one_context || present.name == own || present.context == context)
        };
        let name = if let Some(present) = before.iter().find(is_same) {
            present.name.clone()
        } else {
            let name = free_name(&own, |name| target.context(name).is_some());
            target.contexts.push(NamedContext { name: name.clone(), context });
            name
        };
        contexts.insert(own, name);
    }

    // An import never switches away from a context that the user has chosen.
    if target.current_context.is_empty() {
        target.current_context = contexts.get(&other.current_context).cloned().unwrap_or_default();
    }

    let names: Vec<&str> = contexts.values().map(String::as_str).collect();
    let used = if names.contains(&target.current_context.as_str()) {
        "the current one".to_owned()
    } else {
        let name = shell_word(names.first().unwrap_or(&"NAME"));
        let command = format!("pi config use-context {name}");
        format!("to use it: `{}`", cx.typed.complete(&command, Audience::User))
    };

    Ok(format!("Imported context {} ({used}).", names.join(", ")))
}

/// Returns the first unused name among `name`, `name-2`, `name-3` and so on.
fn free_name(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2_u64..).map(|number| format!("{name}-{number}"));
    std::iter::once(name.to_owned())
        .chain(numbered)
        .find(|candidate| !is_taken(candidate))
        .unwrap_or_default()
}

/// Adds a user unless `target` has an equal one. Returns its name in `target`.
fn add_user(target: &mut Config, NamedUser { name, mut user }: NamedUser) -> String {
    if let Some(present) = target.users.iter().find(|present| present.user == user) {
        return present.name.clone();
    }

    // This lists the command in `requires`, which a file written by hand may not do.
    let keyless = user.keyless();
    if keyless.command.is_some() {
        user.set_keyless(keyless);
    }

    let name = free_name(&name, |name| target.user(name).is_some());
    *target.user_entry(&name) = user;
    name
}

/// Adds a cluster unless `target` has an equivalent one. Returns its name in `target`.
fn add_cluster(target: &mut Config, path: &Path, new: &NamedCluster, cx: &Context) -> Result<String> {
    let pem = |cluster: &Cluster| match cluster.authority()? {
        Some(Authority::File(file)) => Ok(pi_runtime::files::read_public(&file).ok()),
        Some(Authority::Pem(pem)) => Ok(Some(pem)),
        Some(Authority::None) | None => Ok::<_, Failure>(None),
    };

    let authority = pem(&new.cluster)?;
    let origin = Path::new("the imported CA file");
    let parsed = authority.as_ref().map(|bytes| pi_auth::pem::certificates(origin, bytes));
    if let Some(warning) =
        parsed.and_then(|it| it.map_or_else(|error| Some(error.to_string()), |it| it.skipped))
    {
        cx.warn(&warning);
    }
    let is_same = |present: &Cluster| {
        let names = (&present.cluster_name, &new.cluster.cluster_name);
        present.server == new.cluster.server
            && present.insecure_plaintext == new.cluster.insecure_plaintext
            && !matches!(names, (Some(present), Some(new)) if present != new)
            // A cluster with invalid CA settings never matches.
            && pem(present).is_ok_and(|present| present == authority)
    };

    let present = target.clone().resolved(path).clusters;
    if let Some(present) = present.into_iter().find(|entry| is_same(&entry.cluster)) {
        return Ok(present.name);
    }

    let name = free_name(&new.name, |name| target.cluster(name).is_some());
    *target.cluster_entry(&name) = new.cluster.clone();
    cx.note(&format!("note: created the cluster entry {name:?} for {}", new.cluster.server));
    Ok(name)
}

fn set_cluster(config: &mut Config, name: &str, cx: &Context) -> Result<String> {
    check_name("cluster", name)?;
    let server = given(&cx.global.server);
    let cluster_name = given(&cx.global.cluster_name);
    if let Some(text) = &cluster_name {
        text.parse::<pi_types::ClusterName>()
            .map_err(|invalid| Failure::usage(format!("invalid cluster name {text:?}: {invalid}")))?;
    }

    let is_new = config.cluster(name).is_none();
    let others =
        cx.global.certificate_authority.is_some() || cx.global.insecure_plaintext || cluster_name.is_some();
    if server.is_none() && (is_new || !others) {
        return Err(Failure::usage(
            "the gateway's address is required: `pi config set-cluster NAME --server HOST:PORT`",
        ));
    }

    // Store an absolute path, because later commands run in other directories.
    let absolute = |file: &Path| file.canonicalize().map_err(unreadable(file.display()));
    let certificate_authority = cx.global.certificate_authority.as_deref().map(absolute).transpose()?;
    if let Some(file) = &certificate_authority {
        let cas = TrustedCas::read(file).map_err(|error| Failure::local(pi_runtime::causes::text(&error)))?;
        cas.material().skipped().into_iter().for_each(|warning| cx.warn(&warning));
    }

    if is_new {
        config.name_only_cluster();
    }
    let cluster = config.cluster_entry(name);
    if let Some(server) = server {
        cluster.server = server;
    }

    // Plaintext and a CA are mutually exclusive, so setting one clears the other.
    if cx.global.insecure_plaintext || certificate_authority.is_some() {
        cluster.insecure_plaintext = cx.global.insecure_plaintext;
        cluster.certificate_authority_data = None;
        cluster.certificate_authority = certificate_authority;
    }

    set(&mut cluster.cluster_name, cluster_name);
    warn_of_other_entries(config, name, cx);
    Ok(format!("Cluster {name:?} set."))
}

/// Warns if the current or the operator context uses another cluster entry than the changed `name`.
fn warn_of_other_entries(config: &Config, name: &str, cx: &Context) {
    let mut in_use = vec![("current", &config.current_context), ("operator", &config.operator_context)];
    in_use.dedup_by_key(|(_, context)| *context);

    for (kind, context) in in_use {
        let Some(other) = config.context(context).map(|it| &it.cluster) else { continue };
        if !other.is_empty() && other != name {
            cx.warn(&format!(
                "the {kind} context {context:?} uses the cluster entry {other:?}, so this change does not \
                 affect it. If it should, repeat the command with {} in place of {}",
                shell_word(other),
                shell_word(name)
            ));
        }
    }
}

fn set_context(config: &mut Config, name: &str, cluster: Option<String>, cx: &Context) -> Result<String> {
    check_name("context", name)?;
    if cx.global.all_regions {
        return Err(Failure::usage("a context cannot store --all-regions").advise("List the regions: -r A,B"));
    }

    let namespace = input::explicit_namespaces(cx)?.map(|list| list.to_string());
    let region = regions(cx)?;
    let verb = if config.context(name).is_some() { "modified" } else { "created" };
    let context = config.context_entry(name);
    if let Some(cluster) = cluster {
        context.cluster = cluster;
    }

    if let Some(user) = &cx.global.user {
        context.user.clone_from(user);
    }
    set(&mut context.namespace, namespace);
    set(&mut context.region, region);
    if config.current_context.is_empty() {
        config.current_context = name.to_owned();
    }

    Ok(format!("Context {name:?} {verb}."))
}

fn use_context(config: &mut Config, name: String, operator: bool) -> Result<String> {
    if config.context(&name).is_none() {
        return Err(Failure::local(format!("no context exists with the name: {name:?}"))
            .advise("To list them: `pi config get-contexts`"));
    }
    Ok(if operator {
        config.operator_context = name;
        format!("Operator commands now use context {:?}.", config.operator_context)
    } else {
        config.current_context = name;
        format!("Switched to context {:?}.", config.current_context)
    })
}

fn set<T>(field: &mut Option<T>, value: Option<T>) {
    if value.is_some() {
        *field = value;
    }
}

/// Validates `--region` and returns it as the comma-separated list that the file stores.
fn regions(cx: &Context) -> Result<Option<String>> {
    for region in &cx.global.region {
        input::region(region)?;
    }
    Ok((!cx.global.region.is_empty()).then(|| cx.global.region.join(",")))
}

fn check_name(what: &str, name: &str) -> Result {
    match name.trim().is_empty() {
        true => Err(Failure::usage(format!("the {what} name must not be empty"))),
        false => Ok(()),
    }
}
