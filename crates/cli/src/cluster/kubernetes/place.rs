//! Chooses the Kubernetes cluster of a region, and logs in there.
//!
//! **Invariant:** Helm acts where kubectl acts, and as the same user. Otherwise one server could
//! get the keys, and another one the release.

use std::ffi::OsString;

use pi_cluster_file::{Kubernetes, Region};

use super::kubectl::Kubectl;
use crate::cluster::file::ClusterFile;
use crate::cluster::options::KubernetesArgs;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// The variables with which Helm overrides a kubeconfig's server or user.
const HELM_VARIABLES: [&str; 7] = [
    "HELM_KUBEAPISERVER",
    "HELM_KUBEASGROUPS",
    "HELM_KUBEASUSER",
    "HELM_KUBECAFILE",
    "HELM_KUBEINSECURE_SKIP_TLS_VERIFY",
    "HELM_KUBETLS_SERVER_NAME",
    "HELM_KUBETOKEN",
];
const USE_KUBECONFIG: &str = "Put the server and the login into a kubeconfig, which both programs read. Name that \
     file in KUBECONFIG, and its context in `kubernetes.context` or pi's own option --kube-context";

/// Finds a region's Kubernetes cluster, and logs in. A login may need the terminal, so the callers
/// connect to one region at a time.
pub(super) async fn connect(
    file: &ClusterFile<'_>,
    region: &Region,
    args: &KubernetesArgs,
    cx: &Context,
) -> Result<Kubectl> {
    let kubernetes = region.kubernetes.as_ref().expect("all regions are in Kubernetes");
    check_helm_arguments(file, &args.helm_args)?;
    let chosen = choose_context(file, (region, kubernetes), args)?;
    let kubectl = Kubectl::new(chosen, kubernetes, cx).await.map_err(|failure| {
        Failure::local(format!("cannot find the Kubernetes cluster of region {}: {failure}", region.name))
    })?;

    if !kubernetes.gitops {
        check_helm_variables(cx)?;
    }
    if chosen.is_none() {
        check_helm_context(&kubectl, cx)?;
    }
    if let Err(failure) = kubectl.log_in().await {
        return Err(Failure::local(format!("cannot read region {} in {kubectl}: {failure}", region.name))
            .no_effect()
            .advise(format!(
                "Log in, or remove the cause that kubectl has printed above, and repeat the command{}",
                only_another(file)
            )));
    }
    Ok(kubectl)
}

/// The error for a namespace that the user cannot read after the login.
pub(super) fn cannot_read(
    file: &ClusterFile<'_>,
    region: &Region,
    kubectl: &Kubectl,
    failure: &Failure,
) -> Failure {
    Failure::local(format!("cannot read region {} in {kubectl}: {failure}", region.name)).no_effect().advise(
        format!(
            "The command needs the permissions of that namespace's administrator. To try them: {}{}",
            kubectl.advice("get pods,secrets"),
            only_another(file)
        ),
    )
}

fn only_another(file: &ClusterFile<'_>) -> &'static str {
    if file.has_several_regions { ". To change only another region, add -r REGION" } else { "" }
}

/// Refuses the arguments after `--` that no Helm would get, or that choose another place.
fn check_helm_arguments(file: &ClusterFile<'_>, words: &[OsString]) -> Result {
    let by_tool = file.cluster.in_kubernetes().find(|(_, kubernetes)| kubernetes.gitops);
    if let Some((region, _)) = by_tool.filter(|_| !words.is_empty()) {
        return Err(Failure::usage(format!(
            "the arguments after -- are for `helm upgrade`, which does not run for region {}, because it \
             has `kubernetes.gitops`",
            region.name
        ))
        .advise(format!(
            "Leave them out, and write any values into the values files{}",
            only_another(file)
        )));
    }

    for word in words.iter().map(|word| word.to_string_lossy()) {
        // The value may be a token.
        let option = word.split('=').next().unwrap_or_default();
        if option.starts_with("--kube") {
            return Err(Failure::usage(format!(
                "{option} after -- would reach only Helm, and not kubectl, which applies the keys. {USE_KUBECONFIG}"
            )));
        }
        // Helm also reads `-in NAME`, where `-i` stands for `--install`.
        let is_short =
            option.strip_prefix('-').is_some_and(|letters| letters.trim_start_matches('i').starts_with('n'));
        if option == "--namespace" || is_short {
            return Err(Failure::usage(
                "a namespace after -- would reach only Helm, and not kubectl, which applies the keys",
            )
            .advise(format!("Set `kubernetes.namespace` in {} instead", file.path.display())));
        }
    }
    Ok(())
}

fn check_helm_variables(cx: &Context) -> Result {
    // `helm env` prints "false" for a switch that is not set.
    let is_set = |name: &&str| cx.var(name).is_some_and(|value| value != "false");
    let Some(name) = HELM_VARIABLES.into_iter().find(is_set) else { return Ok(()) };
    Err(Failure::usage(format!(
        "the variable {name} would reach only Helm, and not kubectl, which applies the keys"
    ))
    .advise(format!("Unset it. {USE_KUBECONFIG}")))
}

/// Refuses to guess between Helm's default context and kubectl's.
fn check_helm_context(kubectl: &Kubectl, cx: &Context) -> Result {
    let Some(other) = cx.var("HELM_KUBECONTEXT").filter(|name| Some(*name) != kubectl.context()) else {
        return Ok(());
    };
    Err(Failure::usage(format!(
        "the variable HELM_KUBECONTEXT names the context {other}, but kubectl would act in {kubectl}"
    ))
    .advise("Choose the context with `kubernetes.context` in the cluster file, or with --kube-context NAME"))
}

/// The context of `--kube-context` or of the cluster file. `None` for kubectl's current one.
fn choose_context<'c>(
    file: &ClusterFile<'_>,
    (region, kubernetes): (&Region, &'c Kubernetes),
    args: &'c KubernetesArgs,
) -> Result<Option<&'c str>> {
    if args.kube_context.is_some() && file.has_several_regions {
        return Err(
            Failure::usage("--kube-context is for one region").advise("Specify that region with -r REGION")
        );
    }

    let context = args.kube_context.as_deref().or(kubernetes.context.as_deref());
    if context.is_none() && kubernetes.domain.is_some() {
        return Err(Failure::local(format!(
            "region {name} has a `kubernetes.domain`, so it may run in another Kubernetes cluster than \
             kubectl's current one",
            name = region.name
        ))
        .advise(format!(
            "Add `kubernetes.context = \"NAME\"` below [regions.{name}] in {}. To list the names: `kubectl \
             config get-contexts`",
            file.path.display(),
            name = region.name
        )));
    }
    Ok(context)
}
