//! `pi integrate`: prints the configuration that lets Docker, Podman or Kubernetes pull images with
//! the credentials in Pi. It reads no payloads, because a secret's metadata lists its registries.
//! `write.rs` adds it to the program's file instead, and `check.rs` tests it.
//!
//! All that `pi` knows about configuring those programs belongs here. This part uses no other.

mod check;
mod pods;
mod write;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use pi_client::Error;
use pi_client::secrets::Secret;
use pi_client::settings::{Regions, Side, given};
use pi_types::docker_config::{HUB, ImageName, Personal, are_all_personal, is_docker_hub, same_registry};
use pi_types::{DEFAULT_SERVER, NamespaceList, RegionName, SecretName};
use serde_json::{Map, Value, json};

use crate::args::{Format, GlobalArgs, formats};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::hint::Audience;
use crate::object::{Kind, Resource};
use crate::session::{Filter, Region, Session};
use crate::{config, output};

/// The name of `docker-credential-pi` in Docker's configuration.
const HELPER: &str = "pi";
/// The executable of the kubelet's credential provider.
const PROVIDER: &str = "pi-credential-provider";
/// The recommended path of the API credential on a Kubernetes node.
const NODE_CONFIG: &str = "/etc/pi/config";

/// Default path of the kubelet's `CredentialProviderConfig`.
pub(crate) const KUBELET_FILE: &str = "/etc/kubernetes/credential-provider.yaml";
/// Default directory of the kubelet's credential providers.
pub(crate) const KUBELET_PLUGINS: &str = "/usr/bin";

/// A program that pulls images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Puller {
    /// Docker, and tools that read its configuration: BuildKit, crane, oras
    Docker,
    /// Podman, Buildah and Skopeo
    Podman,
    /// The kubelet of a Kubernetes node
    Kubelet,
    /// Standalone containerd, used through nerdctl
    Containerd,
    /// The service accounts of a Kubernetes cluster
    Kubernetes,
}

/// `pi integrate`.
#[derive(Debug, Clone, Args)]
pub(crate) struct IntegrateArgs {
    /// Program to configure: docker (also BuildKit, crane, oras), podman (also Buildah, Skopeo),
    /// kubelet, containerd (nerdctl) or kubernetes (service accounts)
    #[arg(value_name = "PROGRAM")]
    pub puller: Puller,
    /// Registries to set up (default: all that have a secret in the namespaces). With --check, the
    /// registries or images to test (default: all configured ones)
    #[arg(value_name = "REGISTRY")]
    pub registries: Vec<String>,
    /// Make Podman use Pi only for the selected registries (recommended)
    #[arg(long, conflicts_with = "check")]
    pub per_registry: bool,
    /// Add the entries to the configuration file of Docker or Podman, and keep its other content.
    /// For podman, this implies --per-registry
    #[arg(long, conflicts_with_all = ["check", "pods"])]
    pub write: bool,
    /// Check this machine's setup, and show which secret is used for each registry or image
    #[arg(long)]
    pub check: bool,
    /// File or directory with the kubelet's credential provider configuration, for --check
    #[arg(long, value_name = "FILE", requires = "check", default_value = KUBELET_FILE)]
    pub file: PathBuf,
    /// Directory with the kubelet's credential provider plugins, for --check
    #[arg(long, value_name = "DIRECTORY", requires = "check", default_value = KUBELET_PLUGINS)]
    pub bin_dir: PathBuf,
    /// For kubelet only: limit each pod to the secrets of its own namespace, based on the pod's
    /// service account token. Create FILE with
    /// `pi credential create --issuer ISSUER --namespace-from-token`
    #[arg(long, value_name = "FILE", conflicts_with = "check")]
    pub pods: Option<PathBuf>,
    /// With --pods: add a second provider, which gives every pod the logins of one shared
    /// namespace. Create FILE with `pi credential create --role pull --namespaces NAMESPACE`
    #[arg(long, value_name = "FILE", requires = "pods")]
    pub shared: Option<PathBuf>,
    /// With --pods: print the RBAC rule that lets kubelets request service account tokens
    #[arg(long, requires = "pods")]
    pub rbac: bool,
    /// Output format: json
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json]))]
    pub output: Option<Format>,
}

/// The generated configuration for another program.
struct Configuration {
    text: String,
    /// Installation instructions for the user.
    notes: Vec<String>,
}

/// Prints a configuration, or verifies one.
pub(crate) async fn run(args: &IntegrateArgs, cx: &Context) -> Result {
    if args.check {
        let GlobalArgs { namespace, region, config, context, .. } = &cx.global;
        if namespace.is_some() || !region.is_empty() || config.is_some() || context.is_some() {
            return Err(Failure::usage("--check cannot be used with -n, -r, --config or --context").advise(
                "Set the environment variables PI_NAMESPACE, PI_REGION, PI_CONFIG or PI_CONTEXT instead. \
                 For a kubelet, set them under `env` in the CredentialProviderConfig",
            ));
        }
        return check::run(args, cx).await;
    }
    if args.write {
        return write::run(args, cx).await;
    }

    let configuration = match args.puller {
        _ if let Some(file) = &args.pods => pods::configuration(file, args, cx).await?,
        Puller::Podman if !args.per_registry => podman(),
        Puller::Kubelet => kubelet(&Inputs::of(args, cx).await?)?,
        Puller::Kubernetes => kubernetes(&Inputs::of(args, cx).await?)?,
        Puller::Docker | Puller::Containerd | Puller::Podman => {
            per_registry(&Inputs::of(args, cx).await?, args.puller)?
        }
    };

    if args.output.is_some() {
        let value = json!({"configuration": configuration.text, "notes": configuration.notes});
        cx.print(output::json(&value)?);
        return Ok(());
    }

    for note in &configuration.notes {
        cx.note_for(Audience::Operator, &format!("note: {note}"));
    }
    cx.print(configuration.text);
    Ok(())
}

/// The inputs from which a configuration is generated.
struct Inputs {
    /// In the order in which a plugin asks them. Empty only for `credHelpers` of named registries.
    regions: Vec<RegionName>,
    /// The gateways of `--server` or `PI_SERVER`, if there are several. A single address may be the
    /// operator's tunnel, which a node cannot use.
    gateways: Option<String>,
    namespaces: NamespaceList,
    /// The secrets of the first region. Empty if the command line names the registries.
    secrets: Vec<Secret>,
    /// Addresses from the command line or from the secrets, not normalized.
    registries: Vec<String>,
}

impl Inputs {
    async fn of(args: &IntegrateArgs, cx: &Context) -> Result<Inputs> {
        let merged = config::settings(Side::Tenant, cx)?;
        let needs_region =
            args.registries.is_empty() || matches!(args.puller, Puller::Kubelet | Puller::Kubernetes);
        let regions = match merged.regions().cloned() {
            Err(missing) if needs_region => return Err(missing.into()),
            Err(_) => Vec::new(),
            Ok(Regions::One(region)) => vec![region],
            Ok(Regions::Several(regions)) => regions,
            Ok(Regions::All) => {
                return Err(Failure::usage(
                    "--all-regions is not supported, because the credential plugin needs an ordered list of \
                     regions to try",
                )
                .advise("Use -r REGION or -r FIRST,SECOND"));
            }
        };

        let has_chosen_servers = given(&cx.global.server).is_some() || cx.var("PI_SERVER").is_some();
        let servers = merged.endpoints().unwrap_or_default();
        let mut inputs = Inputs {
            regions,
            gateways: (has_chosen_servers && servers.len() > 1).then(|| servers.join(",")),
            namespaces: merged.pull_namespaces(),
            secrets: Vec::new(),
            registries: args.registries.clone(),
        };

        let is_invalid =
            |registry: &&String| !registry.contains('*') && ImageName::from_server(registry).is_err();
        if let Some(invalid) = args.registries.iter().find(is_invalid) {
            return Err(Failure::usage(format!(
                "invalid registry {invalid:?}: expected a host such as registry.example.com or \
                 127.0.0.1:5000"
            )));
        }

        if args.registries.is_empty() {
            // The helper names the user's login secret, and so gets its personal logins.
            let uses_helper = !matches!(args.puller, Puller::Kubelet | Puller::Kubernetes);
            let (named, own) = if uses_helper {
                (merged.pull_secrets()?, merged.login_secret()?)
            } else {
                (Vec::new(), None)
            };
            inputs.read_secrets(&Session::open(cx).await?, &named, own.as_ref()).await?;
        }
        Ok(inputs)
    }

    /// Takes the registries from the first region's secrets, and warns of those that a later region
    /// could not serve. Personal logins count only in the `named` secrets, and in the `own` one.
    async fn read_secrets(
        &mut self,
        session: &Session,
        named: &[SecretName],
        own: Option<&SecretName>,
    ) -> Result {
        let first = &self.regions[0];
        let namespaces = &self.namespaces;
        self.secrets = secrets_in(namespaces, session.region(first)).await?;
        for Secret { name, .. } in self.secrets.iter().filter(|secret| secret.registries.is_empty()) {
            session.cx.warn(&format!(
                "skipped secret {name}, because its registry address is unknown. Possible fixes:\n  \
                 - Check that the secret contains a valid address.\n  \
                 - If the region was upgraded from version 0.1.0, ask an operator to finalize the \
                 upgrade.\n  \
                 - Specify the registries yourself: `pi integrate PROGRAM REGISTRY`"
            ));
        }

        let served = |secret: &Secret| {
            let own = own.filter(|_| secret.namespace == namespaces.first().as_str());
            let is_named = named.iter().chain(own).any(|name| name.as_str() == secret.name);
            if is_named { secret.registries.clone() } else { shared_registries(secret) }
        };
        self.registries = self.secrets.iter().flat_map(served).collect();
        if self.registries.is_empty() {
            let namespace = namespaces.first();
            return Err(Failure::local(format!(
                "no registries found in the secrets of namespace {namespaces} in region {first}"
            ))
            .advise(format!(
                "To create a secret: `pi secret create NAME -n {namespace} -r {first}`. To search all \
                 namespaces: `pi secret list -A -r {first}`"
            )));
        }

        // A later region is a fallback only for the registries that it has a secret for.
        for region in &self.regions[1..] {
            let secrets = secrets_in(namespaces, session.region(region)).await?;
            let there: Vec<String> = secrets.iter().flat_map(served).collect();
            let is_lacking = |registry: &String| !there.iter().any(|other| same_registry(registry, other));
            for secret @ Secret { namespace, .. } in &self.secrets {
                for lacking in served(secret).into_iter().filter(is_lacking) {
                    session.cx.warn_once(&format!(
                        "fallback region {region} has no secret for registry {lacking}. Pulls from this \
                         registry may fail if region {first} is down. To create the secret: `pi secret \
                         create NAME -n {namespace} -r {region}`"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The value of `-r` or `PI_REGION`.
    fn region_list(&self) -> String {
        self.regions.iter().map(RegionName::as_str).collect::<Vec<_>>().join(",")
    }

    /// The reminder that a helper takes its regions from its own configuration.
    fn regions_note(&self) -> Option<String> {
        (self.regions.len() > 1).then(|| {
            let list = self.region_list();
            format!(
                "the credential helper fails over between the regions of PI_REGION or of the current context. \
                 If neither lists them yet, set PI_REGION={list} or run `pi config set-context --current -r \
                 {list}`"
            )
        })
    }

    /// The reminder that a helper takes its namespaces from its own configuration.
    fn namespaces_note(&self) -> Option<String> {
        let list = &self.namespaces;
        list.has_several().then(|| {
            format!(
                "the credential helper searches the namespaces of PI_NAMESPACE or of the current context. If \
                 neither lists them yet, set PI_NAMESPACE={list} or run `pi config set-context --current -n \
                 {list}`"
            )
        })
    }

    /// The note that a kubelet's configuration has its own list of gateways.
    fn gateways_note(&self) -> Option<String> {
        let list = self.gateways.as_ref()?;
        Some(format!(
            "this configuration sets PI_SERVER={list}, which replaces the gateways in {NODE_CONFIG}. The nodes \
             must reach these addresses"
        ))
    }

    /// Returns the registries' plain hosts and wildcard hosts.
    fn hosts(&self) -> (BTreeSet<String>, BTreeSet<String>) {
        let mut hosts = BTreeSet::new();
        let mut patterns = BTreeSet::new();
        for registry in &self.registries {
            match ImageName::from_server(registry) {
                Ok(name) => _ = hosts.insert(name.host().to_owned()),
                Err(_) => _ = patterns.insert(host_of(registry).to_owned()),
            }
        }

        // A login for any name of Docker Hub also serves images such as `team/app`.
        if hosts.iter().any(|host| is_docker_hub(host)) {
            hosts.insert(HUB.to_owned());
        }
        (hosts, patterns)
    }
}

/// The secrets of the namespaces. Like a pull, it skips those that the credential does not cover.
async fn secrets_in(namespaces: &NamespaceList, region: Region<'_>) -> Result<Vec<Secret>> {
    let mut secrets = Vec::new();
    for namespace in namespaces.as_slice() {
        let filter = Filter { namespace: namespace.to_string(), ..Filter::default() };
        match region.list(Kind::Secret, &filter).await {
            Err(failure)
                if namespaces.has_several() && failure.service().is_some_and(Error::is_out_of_scope) =>
            {
                region.session.cx.warn_once(&format!(
                    "the registries of namespace {namespace} are left out, because your credential cannot use \
                     it. To name the registries yourself: `pi integrate PROGRAM REGISTRY`"
                ));
            }
            listed => secrets.extend(listed?.iter().filter_map(Resource::as_secret).cloned()),
        }
    }
    Ok(secrets)
}

/// The registries of a secret whose logins are not personal.
fn shared_registries(secret: &Secret) -> Vec<String> {
    Personal::of(&secret.annotations).shared_among(&secret.registries)
}

/// Strips the scheme and path from a registry address. The host may contain wildcards.
fn host_of(registry: &str) -> &str {
    let address = registry.split_once("://").map_or(registry, |(_, address)| address);
    address.split('/').next().unwrap_or_default()
}

/// The server name that Docker passes to a credential helper for this registry.
fn docker_server_name(registry: &str) -> &str {
    match image_host(host_of(registry)) {
        HUB => DEFAULT_SERVER,
        host => host,
    }
}

/// A registry's host as Docker and Podman write it in the names of images.
fn image_host(host: &str) -> &str {
    if ImageName::from_server(host).is_ok_and(|name| name.is_on_hub()) { HUB } else { host }
}

/// The entries of `credHelpers` that send the registries of [`Inputs`] to Pi.
struct Entries {
    /// The registries, as the program spells them.
    keys: Vec<String>,
    /// Notes for the user on what these entries do not cover.
    notes: Vec<String>,
}

impl Entries {
    fn of(inputs: &Inputs, puller: Puller) -> Entries {
        let (hosts, patterns) = inputs.hosts();
        let (keys, for_all) = match puller {
            Puller::Podman => (Vec::from_iter(hosts), "`pi integrate podman`".to_owned()),
            _ => (
                hosts.iter().map(|host| docker_server_name(host).to_owned()).collect(),
                format!("{{\"credsStore\": \"{HELPER}\"}}"),
            ),
        };

        let mut notes = Vec::new();
        if puller == Puller::Containerd {
            notes.push(
                "containerd does not run credential helpers, so this configuration applies only to clients \
                 such as nerdctl. On a Kubernetes node, use `pi integrate kubelet`"
                    .to_owned(),
            );
        }

        if !patterns.is_empty() {
            notes.push(format!(
                "{}: credHelpers does not support wildcards. Add each registry by name, or use Pi for all \
                 registries: {for_all}",
                Vec::from_iter(patterns).join(", ")
            ));
        }

        notes.extend(inputs.regions_note());
        notes.extend(inputs.namespaces_note());
        Entries { keys, notes }
    }
}

/// The configuration of Docker, nerdctl or Podman that names Pi's helper for each registry.
fn per_registry(inputs: &Inputs, puller: Puller) -> Result<Configuration> {
    let (file, program) = match puller {
        Puller::Podman => ("~/.config/containers/auth.json", "podman"),
        Puller::Containerd => ("~/.docker/config.json", "nerdctl"),
        _ => ("~/.docker/config.json", "docker"),
    };
    let Entries { keys, mut notes } = Entries::of(inputs, puller);
    let install = format!(
        "add this configuration to {file} for each user who runs {program}; --write does that for you. Make \
         sure that docker-credential-pi is in the user's PATH. {}",
        how_to_verify(puller)
    );
    notes.insert(0, install);

    let helpers: Map<String, Value> = keys.into_iter().map(|key| (key, HELPER.into())).collect();
    Ok(Configuration { text: output::json(&json!({"credHelpers": helpers}))?, notes })
}

fn how_to_verify(puller: Puller) -> &'static str {
    match puller {
        Puller::Podman => "To verify the setup: `pi integrate podman --check`",
        Puller::Containerd => "To verify the setup: `pi integrate containerd --check`",
        _ => "To verify the setup: `pi integrate docker --check`",
    }
}

fn podman() -> Configuration {
    Configuration {
        text: format!("credential-helpers = [\"containers-auth.json\", \"{HELPER}\"]\n"),
        notes: vec![
            "to set up Podman:\n  \
             1. Save this configuration as /etc/containers/registries.conf.d/50-pi.conf.\n     \
             For a single user, save it as ~/.config/containers/registries.conf.d/50-pi.conf.\n     \
             If XDG_CONFIG_HOME is set, Podman 6 uses it instead of ~/.config.\n  \
             2. Make sure that docker-credential-pi is in PATH.\n  \
             3. Verify the setup: `pi integrate podman --check REGISTRY`\n  \
             Logins from `podman login` take precedence over those in Pi"
                .to_owned(),
            "with this configuration, Podman contacts Pi for every image pull, so a Pi outage delays all \
             pulls. Recommended instead: `pi integrate podman --write`"
                .to_owned(),
        ],
    }
}

/// One of the kubelet's providers, which gets these further fields.
fn provider(name: &str, inputs: &Inputs, fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let (hosts, patterns) = inputs.hosts();
    let mut provider = json!({
        "name": name,
        "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
        "matchImages": hosts.iter().chain(&patterns).collect::<Vec<_>>(),
        "defaultCacheDuration": "10s",
    });
    for (name, value) in fields {
        provider[name] = value;
    }
    if let (Some(list), Some(Value::Array(env))) = (&inputs.gateways, provider.get_mut("env")) {
        env.push(json!({"name": "PI_SERVER", "value": list}));
    }
    provider
}

/// The kubelet's configuration.
fn provider_config(providers: &[Value]) -> Value {
    json!({
        "apiVersion": "kubelet.config.k8s.io/v1",
        "kind": "CredentialProviderConfig",
        "providers": providers,
    })
}

fn kubelet(inputs: &Inputs) -> Result<Configuration> {
    let region = inputs.region_list();
    let env = json!([
        {"name": "PI_CONFIG", "value": NODE_CONFIG},
        {"name": "PI_REGION", "value": region.as_str()},
        {"name": "PI_NAMESPACE", "value": inputs.namespaces.to_string()},
    ]);
    let value = provider_config(&[provider(PROVIDER, inputs, [("env", env)])]);

    let mut notes = vec![
        format!(
            "to set up a Kubernetes node:\n  \
             1. Save this configuration as {KUBELET_FILE}.\n  \
             2. Install the plugin {PROVIDER} in the directory {KUBELET_PLUGINS}.\n  \
             3. Start the kubelet with these flags:\n     \
             --image-credential-provider-config={KUBELET_FILE}\n     \
             --image-credential-provider-bin-dir={KUBELET_PLUGINS}"
        ),
        format!(
            "the file {NODE_CONFIG} must contain a pull-only credential. To create one, an operator runs: \
             `pi credential create nodes --tenant TENANT --role pull -r {region} --output FILE`"
        ),
        "to verify the setup, run on the node: `pi integrate kubelet --check`".to_owned(),
    ];
    notes.extend(inputs.gateways_note());

    Ok(Configuration { text: output::yaml(&value)?, notes })
}

fn kubernetes(inputs: &Inputs) -> Result<Configuration> {
    let Inputs { regions, namespaces, secrets, .. } = inputs;
    let namespace = namespaces.first();
    let [region] = regions.as_slice() else {
        return Err(Failure::usage("a Kubernetes cluster can use the secrets of only one region")
            .advise("Specify one with -r REGION"));
    };

    if secrets.is_empty() {
        return Err(Failure::usage(
            "`pi integrate kubernetes` takes no REGISTRY argument, because imagePullSecrets lists secret \
             names, not registries",
        ));
    }

    let (personal, shared): (Vec<_>, Vec<_>) =
        secrets.iter().partition(|secret| are_all_personal(&secret.registries, &secret.annotations));
    let names = BTreeSet::from_iter(shared.iter().map(|secret| &secret.name));
    let names = Vec::from_iter(names.iter().map(|name| json!({"name": name})));
    let value = json!({
        "apiVersion": "v1",
        "kind": "ServiceAccount",
        "metadata": {"name": "default", "namespace": namespace.as_str()},
        "imagePullSecrets": names,
    });

    let later: String = namespaces.as_slice()[1..].iter().map(|it| format!(",{it}:{namespace}")).collect();
    let mut notes = vec![
        "apply this manifest with `kubectl apply --server-side -f -`. Pods of the default service account \
         then use the listed secrets, unless they set their own imagePullSecrets"
            .to_owned(),
        format!(
            "the secrets in this manifest must also exist in Kubernetes.\n  \
             To copy them continuously and keep the service account up to date:\n    \
             `pi sync --kubeconfig FILE --namespaces {namespace}{later} --service-accounts default`\n  \
             To copy a single secret of {namespace}:\n    \
             `pi secret get NAME --reveal -o kubernetes -n {namespace} -r {region} | kubectl apply \
             --server-side -f -`"
        ),
    ];
    for Secret { name, .. } in personal {
        notes.push(format!("secret {name} is not listed, because it has only personal logins"));
    }

    Ok(Configuration { text: output::yaml(&value)?, notes })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inputs() -> Inputs {
        let registries = [
            "https://index.docker.io/v1/",
            "r.example.com/team",
            "r.example.com",
            "*.azurecr.io/x",
            "nas:5000",
        ];
        Inputs {
            regions: vec!["eu".parse().unwrap(), "us".parse().unwrap()],
            gateways: None,
            namespaces: NamespaceList::default(),
            secrets: Vec::new(),
            registries: registries.map(str::to_owned).to_vec(),
        }
    }

    #[test]
    fn docker_config_lists_each_host_once_and_notes_wildcards() {
        let configuration = per_registry(&inputs(), Puller::Docker).unwrap();
        let expected = json!({"credHelpers": {"https://index.docker.io/v1/": "pi", "nas:5000": "pi", "r.example.com": "pi"}});
        assert_eq!(serde_json::from_str::<Value>(&configuration.text).unwrap(), expected);
        assert!(configuration.notes[1].starts_with("*.azurecr.io: "), "{}", configuration.notes[1]);
    }

    #[test]
    fn podman_knows_docker_hub_by_another_key_than_docker() {
        let configuration = per_registry(&inputs(), Puller::Podman).unwrap();
        let expected = json!({"credHelpers": {"docker.io": "pi", "nas:5000": "pi", "r.example.com": "pi"}});
        assert_eq!(serde_json::from_str::<Value>(&configuration.text).unwrap(), expected);
    }

    #[test]
    fn every_name_of_docker_hub_also_configures_its_usual_one() {
        for alias in ["registry-1.docker.io", "registry.hub.docker.com", "hub.docker.com", "docker.io:443"] {
            let inputs = Inputs { registries: vec![format!("https://{alias}/v2/")], ..inputs() };
            assert_eq!(Entries::of(&inputs, Puller::Docker).keys, [DEFAULT_SERVER, alias]);
            assert_eq!(Entries::of(&inputs, Puller::Podman).keys, [HUB, alias]);
            assert_eq!(provider(PROVIDER, &inputs, [])["matchImages"], json!([HUB, alias]));
        }
    }

    #[test]
    fn kubelet_config_matches_hosts_and_wildcards() {
        let configuration = kubelet(&inputs()).unwrap();
        let value: Value = serde_saphyr::from_str(&configuration.text).unwrap();
        let images = &value["providers"][0]["matchImages"];
        assert_eq!(*images, json!(["docker.io", "nas:5000", "r.example.com", "*.azurecr.io"]));
        assert_eq!(value["providers"][0]["env"][1], json!({"name": "PI_REGION", "value": "eu,us"}));
    }
}
