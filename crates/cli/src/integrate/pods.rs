//! `pi integrate kubelet --pods`: the kubelet's configuration and the RBAC rule with which each pod
//! logs in to Pi with its own service account token.

use std::path::Path;

use pi_auth::oidc;
use pi_client::settings::{Regions, Side};
use pi_types::terminal::shell_word;
use pi_types::{ClusterName, RegionName};
use serde_json::json;

use super::{
    Configuration, Inputs, IntegrateArgs, KUBELET_FILE, KUBELET_PLUGINS, NODE_CONFIG, PROVIDER, Puller,
    provider_config,
};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::object::{Kind, Resource};
use crate::session::{Filter, Session};
use crate::{config, output};

/// What the pods' credential file determines.
struct Pods {
    audience: String,
    access_key: String,
    /// The only region that accepts the audience, if it names one.
    region: Option<RegionName>,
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

    let regions = pods.regions(cx)?;
    let cx = &cx.in_regions(regions.iter().map(ToString::to_string).collect());
    let registries = match args.registries.as_slice() {
        [] => all_registries(&regions[0], cx).await?,
        named => named.to_vec(),
    };

    let inputs = Inputs::of(&IntegrateArgs { registries, ..args.clone() }, cx).await?;
    pods.provider(&inputs, &cx.global.region.join(","), file)
}

/// The registries of the secrets in all namespaces.
async fn all_registries(region: &RegionName, cx: &Context) -> Result<Vec<String>> {
    let listed = Session::open(cx).await?.region(region).list(Kind::Secret, &Filter::default()).await?;
    let secrets = listed.iter().filter_map(Resource::as_secret);
    Ok(secrets.flat_map(super::shared_registries).collect())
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

    fn provider(&self, inputs: &Inputs, regions: &str, file: &Path) -> Result<Configuration> {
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
        let value = provider_config(inputs, [("tokenAttributes", token), ("env", env)]);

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
        notes.extend(inputs.gateways_note());

        Ok(Configuration { text: output::yaml(&value)?, notes })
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
