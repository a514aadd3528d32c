//! Options of `pi integrate`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::{Format, formats};

/// A program that pulls images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Puller {
    /// Docker, and others that read its configuration: BuildKit, crane, oras
    Docker,
    /// Podman, Buildah and Skopeo
    Podman,
    /// The kubelet of a Kubernetes node
    Kubelet,
    /// containerd without Kubernetes, by nerdctl
    Containerd,
    /// The service accounts of a Kubernetes cluster
    Kubernetes,
}

/// `pi integrate`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct IntegrateArgs {
    /// The program that pulls images
    #[arg(value_name = "PROGRAM")]
    pub puller: Puller,
    /// Registries to pull from, such as registry.example.com; by default those of the namespace's
    /// secrets, and with --check those that the program is configured for
    #[arg(value_name = "REGISTRY")]
    pub registries: Vec<String>,
    /// Verify this machine instead: is the plugin installed, does the program's configuration name
    /// it, does it get a credential for each registry
    #[arg(long)]
    pub check: bool,
    /// With --check: the kubelet's configuration of credential providers
    #[arg(long, value_name = "FILE", requires = "check", default_value = KUBELET_FILE)]
    pub file: PathBuf,
    /// With --check: the directory in which the kubelet finds credential providers
    #[arg(long, value_name = "DIRECTORY", requires = "check", default_value = KUBELET_PLUGINS)]
    pub bin_dir: PathBuf,
    /// Output format: json
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = formats([Format::Json]))]
    pub output: Option<Format>,
}

/// Default path of the kubelet's `CredentialProviderConfig`.
pub const KUBELET_FILE: &str = "/etc/kubernetes/credential-provider.yaml";
/// Default directory of the kubelet's credential providers.
pub const KUBELET_PLUGINS: &str = "/usr/bin";

const EXAMPLES: &str = "\
Examples:
  pi integrate docker
  pi integrate podman > /etc/containers/registries.conf.d/50-pi.conf
  pi integrate kubelet -n prod > /etc/kubernetes/credential-provider.yaml
  pi integrate docker --check";
