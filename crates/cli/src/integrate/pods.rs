//! `pi integrate kubelet --pods`: the kubelet's configuration and the RBAC rule with which each pod
//! logs in to Pi with its own service account token. With `--shared`, a second provider uses a
//! node's key for the logins that every pod may have. The kubelet tries the logins of both.

use std::path::Path;

use pi_auth::oidc;
use pi_client::settings::{Regions, Side};
use pi_types::credential::{Role, Roles, Scope};
use pi_types::terminal::shell_word;
use pi_types::{ClusterName, Namespace, RegionName};
use serde_json::{Value, json};

use super::{
    Configuration, Inputs, IntegrateArgs, KUBELET_FILE, KUBELET_PLUGINS, NODE_CONFIG, PROVIDER, Puller,
    provider, provider_config,
};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::object::{Kind, Resource};
use crate::session::{Filter, Session};
use crate::{config, output};

/// The name of the second provider. The kubelet runs the file that has a provider's name.
pub(super) const SHARED_PROVIDER: &str = "pi-credential-provider-shared";
/// The recommended path of the second provider's credential.
const SHARED_CONFIG: &str = "/etc/pi/shared";

/// What the pods' credential file determines.
struct Pods {
    audience: String,
    access_key: String,
    /// The only region that accepts the audience, if it names one.
    region: Option<RegionName>,
}

/// The second provider's credential file, and its only namespace.
struct Shared<'a> {
    file: &'a Path,
    namespace: Namespace,
}

/// The configuration for the credential in `file`, or with `--rbac` its RBAC rule.
pub(super) async fn configuration(file: &Path, args: &IntegrateArgs, cx: &Context) -> Result<Configuration> {
    if args.puller != Puller::Kubelet {
        return Err(Failure::usage("--pods can only be used with `pi integrate kubelet`"));
    }
    let pods = Pods::read(file, cx)?;
    if args.rbac {
        return pods.rbac();
    }

    if cx.global.namespace.as_ref().is_some_and(|list| list.contains(',')) {
        return Err(Failure::usage(
            "with --pods, each pod uses its own namespace, so -n cannot list several",
        )
        .advise("To add a namespace for all pods, use --shared FILE"));
    }

    let regions = pods.regions(cx)?;
    let shared = args.shared.as_deref().map(|file| Shared::read(file, &regions, cx)).transpose()?;
    let cx = &cx.in_regions(regions.iter().map(ToString::to_string).collect());
    let registries = match args.registries.as_slice() {
        [] => all_registries(&regions[0], cx).await?,
        named => named.to_vec(),
    };

    let inputs = Inputs::of(&IntegrateArgs { registries, ..args.clone() }, cx).await?;
    pods.provider(&inputs, &cx.global.region.join(","), file, shared.as_ref())
}

/// The registries of the secrets in all namespaces.
async fn all_registries(region: &RegionName, cx: &Context) -> Result<Vec<String>> {
    let listed = Session::open(cx).await?.region(region).list(Kind::Secret, &Filter::default()).await?;
    let secrets = listed.iter().filter_map(Resource::as_secret);
    Ok(secrets.flat_map(super::shared_registries).collect())
}

impl<'a> Shared<'a> {
    /// Refuses a credential that allows more than pulls from one namespace, because every node gets
    /// its key, and every pod its logins.
    fn read(file: &'a Path, regions: &[RegionName], cx: &Context) -> Result<Self> {
        let key_file = config::load_key_file(file, cx)?;
        let grant = &key_file.grant;
        let unfit = |why: &str| {
            Failure::usage(format!("the credential in {} {why}", file.display())).advise(
                "To create one for --shared: `pi credential create shared-pulls --tenant TENANT --role pull \
                 --namespaces shared -r REGION --output FILE`",
            )
        };

        if grant.binding().is_some() {
            return Err(unfit("has no key, so a node cannot use it"));
        }
        if grant.roles() != Roles::NONE.with(Role::Puller) {
            return Err(unfit("must have only the role \"pull\", because every node gets its key"));
        }

        let listed = key_file.connection.as_ref().and_then(|it| it.region.as_deref());
        let lacks =
            |region: &&RegionName| listed.is_some_and(|it| !it.split(',').any(|it| it == region.as_str()));
        if let Some(region) = regions.iter().find(lacks) {
            return Err(unfit(&format!("is not for region {region}, which the pods use")));
        }

        match grant.restrictions().map(|restrictions| restrictions.scope()) {
            Some(Scope::Only(namespaces)) if let [only] = namespaces.as_slice() => {
                Ok(Self { file, namespace: only.clone() })
            }
            _ => Err(unfit("must be limited to one namespace, because every pod gets its logins")),
        }
    }

    fn provider(&self, inputs: &Inputs, regions: &str) -> Value {
        let env = json!([
            {"name": "PI_CONFIG", "value": SHARED_CONFIG},
            {"name": "PI_REGION", "value": regions},
            {"name": "PI_NAMESPACE", "value": self.namespace.as_str()},
        ]);
        provider(SHARED_PROVIDER, inputs, [("env", env)])
    }

    fn note(&self) -> String {
        format!(
            "every pod also gets the logins of namespace {}. Before you start the kubelet:\n  \
             1. Copy the credential file {} to {SHARED_CONFIG}, readable only by root.\n  \
             2. Give the plugin its second name: `ln -sf {PROVIDER} {KUBELET_PLUGINS}/{SHARED_PROVIDER}`",
            self.namespace,
            shell_word(&self.file.to_string_lossy())
        )
    }
}

impl Pods {
    fn read(path: &Path, cx: &Context) -> Result<Self> {
        let file = config::load_key_file(path, cx)?;
        let unfit = || {
            Failure::usage(format!("{} is not a credential file for pods", path.display())).advise(
                "To create one: `pi credential create pods --tenant TENANT --role pull --issuer ISSUER \
                 --namespace-from-token -r REGION --output FILE`",
            )
        };

        let (Some(connection), Some(_)) = (&file.connection, file.grant.binding()) else {
            return Err(unfit());
        };
        let cluster: ClusterName = connection.cluster_name.parse().map_err(|_| unfit())?;

        let region = connection.region.as_deref().and_then(|region| region.parse().ok());
        let audience = oidc::audience(&cluster, region.as_ref(), &file.access_key);
        Ok(Self { audience, access_key: file.access_key.to_string(), region })
    }

    /// The regions that the provider asks. At least one.
    fn regions(&self, cx: &Context) -> Result<Vec<RegionName>> {
        match &self.region {
            Some(only) if cx.global.region.iter().all(|given| given == only.as_str()) => {
                if cx.global.region.is_empty() && cx.var("PI_REGION").is_some_and(|list| list.contains(',')) {
                    cx.warn(&format!(
                        "PI_REGION is ignored, and pods do not fail over, because the file of --pods is valid only \
                         in region {only}. Export it again when the other regions have the credential"
                    ));
                }
                Ok(vec![only.clone()])
            }
            Some(only) => Err(Failure::usage(format!(
                "--pods points to a credential file that is valid only in region {only}"
            ))
            .advise(
                "To use several regions, create a credential with -r FIRST,SECOND, or copy this one and \
                 export it again",
            )),
            None => match config::settings(Side::Tenant, cx)?.regions()?.clone() {
                Regions::One(region) => Ok(vec![region]),
                Regions::Several(regions) => Ok(regions),
                Regions::All => {
                    Err(Failure::usage("specify the regions that the plugin should use with -r REGION"))
                }
            },
        }
    }

    fn provider(
        &self,
        inputs: &Inputs,
        regions: &str,
        file: &Path,
        shared: Option<&Shared<'_>>,
    ) -> Result<Configuration> {
        let token = json!({
            "serviceAccountTokenAudience": self.audience,
            // The kubelet caches per token, so each pod asks Pi and appears in the audit trail.
            "cacheType": "Token",
            "requireServiceAccount": true,
        });
        let env = json!([
            {"name": "PI_CONFIG", "value": NODE_CONFIG},
            {"name": "PI_REGION", "value": regions},
        ]);
        let mut providers = vec![provider(PROVIDER, inputs, [("tokenAttributes", token), ("env", env)])];
        providers.extend(shared.map(|shared| shared.provider(inputs, regions)));

        let file = file.to_string_lossy();
        let file = shell_word(&file);
        let mut notes = vec![
            format!(
                "to set up a Kubernetes node (version 1.34 or later):\n  \
                 1. Save this configuration as {KUBELET_FILE}.\n  \
                 2. Copy the credential file {file} to {NODE_CONFIG}.\n  \
                 3. Install the plugin {PROVIDER} in the directory {KUBELET_PLUGINS}.\n  \
                 4. Start the kubelet with these flags:\n     \
                 --image-credential-provider-config={KUBELET_FILE}\n     \
                 --image-credential-provider-bin-dir={KUBELET_PLUGINS}"
            ),
            format!(
                "kubelets need permission to request service account tokens for pods. To grant it: `pi \
                 integrate kubelet --pods {file} --rbac | kubectl apply -f -`"
            ),
            "up to Kubernetes 1.34, any pod can by default run a private image that is cached on its node, \
             without credentials. To prevent this in every version, enable the admission plugin AlwaysPullImages"
                .to_owned(),
        ];
        if let Some(shared) = shared {
            notes.insert(1, shared.note());
        }
        notes.extend(inputs.gateways_note());

        Ok(Configuration { text: output::yaml(&provider_config(&providers))?, notes })
    }

    fn rbac(&self) -> Result<Configuration> {
        const GROUP: &str = "rbac.authorization.k8s.io";
        let metadata = json!({"name": format!("pi-pods-{}", self.access_key.to_lowercase())});

        let role = json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": "ClusterRole",
            "metadata": metadata,
            "rules": [{
                "apiGroups": [""],
                "resources": [self.audience],
                "verbs": ["request-serviceaccounts-token-audience"],
            }],
        });

        let binding = json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": "ClusterRoleBinding",
            "metadata": metadata,
            "roleRef": {"apiGroup": GROUP, "kind": "ClusterRole", "name": metadata["name"]},
            "subjects": [{"apiGroup": GROUP, "kind": "Group", "name": "system:nodes"}],
        });

        let text = format!("{}---\n{}", output::yaml(&role)?, output::yaml(&binding)?);
        Ok(Configuration { text, notes: vec!["apply this manifest with `kubectl apply -f -`".to_owned()] })
    }
}
