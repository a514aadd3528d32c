//! Pulls from mock registries on 127.0.0.1, and through a mock container runtime.

mod access;
mod causes;
mod hostile;
mod interrupted;
mod manifests;
mod mock;
mod namespaces;
mod runtime;

use std::path::PathBuf;
use std::sync::Arc;

use pi_kubelet::config::Pull;
use pi_kubelet::plan::{PullFailure, Pulled, SecretPath, Version};
use pi_kubelet::pull::oci::Oci;
use pi_kubelet::pull::{Image, Puller, Secret};
use pi_types::pod::PullPolicy;
use tempfile::TempDir;
use zeroize::Zeroizing;

const PASSWORD: &str = "a-password-that-must-not-show";
/// The `Authorization` header for `bob` and [`PASSWORD`].
const LOGIN: &str = "Basic Ym9iOmEtcGFzc3dvcmQtdGhhdC1tdXN0LW5vdC1zaG93";

/// Installs rustls's crypto provider, unless another test already has.
fn install_provider() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// A puller's directory and settings.
struct Machine {
    dir: TempDir,
    settings: Pull,
}

impl Machine {
    /// A machine with the default settings.
    fn new() -> Self {
        install_provider();
        Self { dir: tempfile::tempdir().unwrap(), settings: Pull::default() }
    }

    /// A machine that uses plain HTTP for `registry`.
    fn of(registry: &str) -> Self {
        let mut machine = Self::new();
        machine.settings.insecure_registries.push(registry.to_owned());
        machine
    }

    /// A machine that also trusts this certificate.
    fn trusting(pem: &str) -> Self {
        let mut machine = Self::new();
        let file = machine.dir.path().join("registry.crt");
        std::fs::write(&file, pem).unwrap();
        machine.settings.registry_ca = Some(file);
        machine
    }

    fn images(&self) -> PathBuf {
        self.dir.path().join("images")
    }

    fn puller(&self) -> Puller {
        Puller::Oci(Oci::new(self.images(), &self.settings).unwrap())
    }

    /// Pulls `app:1` from a registry, with the login in secret `default/hub`.
    async fn pull(&self, registry: &str) -> Result<Pulled, PullFailure> {
        self.pull_with(registry, vec![secret("hub", registry)]).await
    }

    async fn pull_with(&self, registry: &str, secrets: Vec<Arc<Secret>>) -> Result<Pulled, PullFailure> {
        let result = pull(&self.puller(), &format!("{registry}/app:1"), PullPolicy::Always, secrets).await;
        if let Err(failure) = &result {
            assert!(!failure.message.contains(PASSWORD), "{failure:?}");
            println!("{}", failure.message);
        }
        result
    }

    /// Expects the pull to fail, and returns the message.
    async fn fails(&self, registry: &str) -> String {
        self.pull(registry).await.unwrap_err().message
    }
}

/// Pulls for the tenant `acme`.
async fn pull(
    puller: &Puller,
    image: &str,
    policy: PullPolicy,
    secrets: Vec<Arc<Secret>>,
) -> Result<Pulled, PullFailure> {
    pull_in("default", puller, image, policy, secrets).await
}

/// Pulls for one namespace of the tenant `acme`.
async fn pull_in(
    namespace: &str,
    puller: &Puller,
    image: &str,
    policy: PullPolicy,
    secrets: Vec<Arc<Secret>>,
) -> Result<Pulled, PullFailure> {
    let image = Image::parse("acme".parse().unwrap(), namespace.parse().unwrap(), image.to_owned(), policy)?;
    puller.pull(&image, &secrets, 0).await
}

/// A secret with the right login for one registry.
fn secret(name: &str, registry: &str) -> Arc<Secret> {
    secret_with(name, registry, PASSWORD)
}

fn secret_with(name: &str, registry: &str, password: &str) -> Arc<Secret> {
    let payload = serde_json::json!({"auths": {registry: {"username": "bob", "password": password}}});
    Arc::new(Secret {
        key: SecretPath {
            tenant: "acme".parse().unwrap(),
            namespace: "default".parse().unwrap(),
            name: name.parse().unwrap(),
        },
        version: Version { uid: "00000000-0000-4000-8000-000000000001".parse().unwrap(), generation: 3 },
        payload: Zeroizing::new(payload.to_string().into_bytes()),
    })
}
