//! Options of `pi integrate`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::{Format, formats};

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
    /// Registries to set up (default: all that have a secret in the namespace). With --check, the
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
    /// With --pods: print the RBAC rule that lets kubelets request service account tokens
    #[arg(long, requires = "pods")]
    pub rbac: bool,
    /// Output format: json
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json]))]
    pub output: Option<Format>,
}

/// Default path of the kubelet's `CredentialProviderConfig`.
pub(crate) const KUBELET_FILE: &str = "/etc/kubernetes/credential-provider.yaml";
/// Default directory of the kubelet's credential providers.
pub(crate) const KUBELET_PLUGINS: &str = "/usr/bin";
