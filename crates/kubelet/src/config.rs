//! The kubelet's settings, with their defaults and validation.
//!
//! `pi_runtime::config` loads them, and `pi-kubelet --dump-config` prints the effective values.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use pi_net::monitor;
use pi_registry::reference;
use pi_runtime::backoff::{self, Backoff};
use pi_runtime::config::{Problem, Problems, Settings};
use pi_runtime::proxy::Proxy;
use pi_runtime::telemetry::Log;
use pi_types::credential::NodeName;
use pi_types::limits::MACHINE_PODS_MAX;
use pi_types::{ClusterName, RegionName};
use serde::{Deserialize, Serialize};

use crate::plan::Policy;

/// Prefix of environment variables: `PI_KUBELET_REGION`, `PI_KUBELET_PULL__CONCURRENT`.
pub const ENV_PREFIX: &str = "PI_KUBELET";
/// Default of `pull.timeout_ms` if pi-kubelet pulls: 24 hours.
const OWN_PULL_TIMEOUT_MS: u64 = 86_400_000;
/// Default of `pull.timeout_ms` if a container runtime pulls: 30 minutes.
const RUNTIME_PULL_TIMEOUT_MS: u64 = 1_800_000;

/// The whole configuration file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The cluster's name, as configured on its nodes. pi-kubelet's tokens are valid only in that
    /// cluster.
    pub cluster: ClusterName,
    /// The region that this machine belongs to.
    pub region: RegionName,
    /// This machine's name. Must match the name that its credential was created for
    /// (`pi credential create NAME --kubelet MACHINE`).
    pub node_name: NodeName,
    /// Gateway addresses (`host:port`), in order of preference. pi-kubelet keeps using the first
    /// one that responds.
    pub gateways: Vec<String>,
    /// An HTTP proxy for the connections to gateways: `http://[USER:PASSWORD@]HOST:PORT`.
    /// `HTTPS_PROXY` applies only to registries. `--dump-config` omits the username and password.
    #[serde(default, skip_serializing_if = "Option::is_none", serialize_with = "without_login")]
    pub gateway_proxy: Option<String>,
    /// Address (`IP:port`) that serves `/metrics`, `/livez` and `/readyz`; empty disables it. A
    /// non-loopback address requires `[monitor]`.
    #[serde(default = "monitor_listen")]
    pub monitor_listen: String,
    /// Directory for images, and for the lock that prevents a second pi-kubelet from using it.
    pub data_dir: PathBuf,
    /// pi-kubelet's credential file, from `pi credential create`; mode 0600.
    pub credential: PathBuf,
    /// PEM file with the CA certificates used to verify gateways. Required unless
    /// `insecure_plaintext` is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// Connects to gateways without TLS, for development. Allowed only on loopback, and not
    /// together with `ca`.
    #[serde(default)]
    pub insecure_plaintext: bool,
    /// This machine's labels, which a pod's `nodeSelector` is matched against.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Maximum number of pods on this machine, 1 to 10,000. Kubernetes also defaults to 110.
    #[serde(default = "pods_max")]
    pub pods_max: u32,
    /// Socket of the container runtime that pulls images, such as
    /// `unix:///run/containerd/containerd.sock`. By default pi-kubelet pulls images itself, into
    /// `data_dir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cri: Option<String>,
    /// How pi-kubelet fetches pull secrets.
    #[serde(default)]
    pub secrets: Secrets,
    /// How pi-kubelet pulls images.
    #[serde(default)]
    pub pull: Pull,
    /// Logging.
    #[serde(default)]
    pub log: Log,
    /// Monitoring from other machines.
    #[serde(default)]
    pub monitor: monitor::Config,
}

/// How pull secrets are fetched. Updates that arrive on the stream do not depend on these settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Secrets {
    /// Initial delay before a failed fetch is retried, in milliseconds. It doubles after each
    /// failure.
    pub retry_initial_ms: u64,
    /// Maximum delay before a failed fetch is retried, in milliseconds.
    pub retry_max_ms: u64,
    /// Interval between full resyncs, in milliseconds. A resync is one request, regardless of the
    /// number of pods.
    pub resync_ms: u64,
    /// Maximum number of concurrent secret fetches.
    pub concurrent: usize,
}

/// How images are pulled.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Pull {
    /// Initial delay before a failed pull is retried, in milliseconds. It doubles after each
    /// failure.
    pub retry_initial_ms: u64,
    /// Maximum delay before a failed pull is retried, in milliseconds.
    pub retry_max_ms: u64,
    /// Maximum number of concurrent pulls; one tenant gets at most half. A pull that takes over
    /// 30 s counts only for its namespace, so that a slow registry delays no other.
    pub concurrent: usize,
    /// A pull fails if the registry sends no data for this many milliseconds. A slow pull
    /// continues. Does not apply to pulls by a container runtime.
    pub progress_timeout_ms: u64,
    /// Maximum total duration of one pull, in milliseconds, even if it makes progress. With `cri`
    /// the default is 1800000 (30 minutes), because only this limit detects a hung runtime.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Maximum total size of an image's layers and configuration, in bytes. Does not apply to pulls
    /// by a container runtime.
    pub image_bytes_max: u64,
    /// PEM file with certificates used to verify registries, in addition to the system's. These can
    /// be CA certificates or the registries' own. Does not apply to pulls by a container runtime.
    /// The file is read only at start, so restart `pi-kubelet` after you change it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry_ca: Option<PathBuf>,
    /// Registries (`host:port`, as in an image name) that are contacted over plain HTTP, including
    /// their token servers and storage. This exposes passwords on the network. Does not apply to
    /// pulls by a container runtime.
    pub insecure_registries: Vec<String>,
}

impl Default for Secrets {
    fn default() -> Self {
        Self { retry_initial_ms: 1_000, retry_max_ms: 300_000, resync_ms: 60_000, concurrent: 16 }
    }
}

impl Default for Pull {
    fn default() -> Self {
        Self {
            retry_initial_ms: 10_000,
            retry_max_ms: 300_000,
            concurrent: 4,
            progress_timeout_ms: 300_000,
            timeout_ms: None,
            image_bytes_max: 10 << 30,
            registry_ca: None,
            insecure_registries: Vec::new(),
        }
    }
}

fn without_login<S: serde::Serializer>(url: &Option<String>, serializer: S) -> Result<S::Ok, S::Error> {
    let proxy = url.as_ref().and_then(|url| url.parse::<Proxy>().ok());
    proxy.map(|proxy| proxy.to_string()).unwrap_or_default().serialize(serializer)
}

fn monitor_listen() -> String {
    "127.0.0.1:7105".to_owned()
}

fn pods_max() -> u32 {
    110
}

impl Settings for Config {
    const EXAMPLE: &'static str = r#"
        cluster = "pi"
        region = "us-central1"
        node_name = "m1.example.com"
        gateways = ["10.0.0.1:7100"]
        data_dir = "/var/lib/pi-kubelet"
        credential = "/etc/pi/m1.yaml"
        ca = "/etc/pi/ca.crt"
    "#;

    fn problems(&self) -> Problems {
        let mut problems = Problems::default();
        if self.gateways.is_empty() {
            problems.push(Problem::found("gateways", "none", "at least one \"host:port\""));
        }
        if self.gateway_proxy.as_ref().is_some_and(|url| url.parse::<Proxy>().is_err()) {
            // The value is not quoted, because it may contain a password.
            problems.push(Problem::found(
                "gateway_proxy",
                "an invalid URL",
                "http://[USER:PASSWORD@]HOST:PORT",
            ));
        }

        match (&self.ca, self.insecure_plaintext) {
            (None, false) => {
                let expected = "a PEM file with the CA certificates of the gateways";
                problems.push(Problem::found("ca", "nothing", expected).against("insecure_plaintext"));
            }
            (Some(_), true) => {
                problems.push(Problem::found(
                    "insecure_plaintext",
                    "true together with `ca`",
                    "only one of the settings `ca` and `insecure_plaintext`",
                ));
            }
            (Some(_), false) | (None, true) => {}
        }

        problems.keep(monitor::address(&self.monitor_listen, &self.monitor));
        self.log.check(&mut problems);
        problems.absolute("data_dir", &self.data_dir);
        problems.absolute("credential", &self.credential);
        self.ca.iter().for_each(|path| problems.absolute("ca", path));
        problems.within("pods_max", self.pods_max.into(), 1..=MACHINE_PODS_MAX.into());
        for registry in &self.pull.insecure_registries {
            if registry.contains('/') || reference::parse(&format!("{registry}/a")).is_none() {
                let expected = "a registry address such as registry.example.com:5000";
                problems.push(Problem::found("pull.insecure_registries", format!("`{registry}`"), expected));
            }
        }

        for (key, value, max) in [
            ("secrets.retry_initial_ms", self.secrets.retry_initial_ms, 3_600_000),
            ("secrets.retry_max_ms", self.secrets.retry_max_ms, 3_600_000),
            ("secrets.resync_ms", self.secrets.resync_ms, 3_600_000),
            ("secrets.concurrent", self.secrets.concurrent as u64, 1_000),
            ("pull.retry_initial_ms", self.pull.retry_initial_ms, 3_600_000),
            ("pull.retry_max_ms", self.pull.retry_max_ms, 3_600_000),
            ("pull.concurrent", self.pull.concurrent as u64, 1_000),
            ("pull.progress_timeout_ms", self.pull.progress_timeout_ms, 86_400_000),
            ("pull.timeout_ms", self.pull_timeout_ms(), 86_400_000),
            ("pull.image_bytes_max", self.pull.image_bytes_max, 1 << 50),
        ] {
            problems.within(key, value, 1..=max);
        }

        let mut at_most = |key, value: u64, max_key, max| {
            if value > max {
                problems
                    .push(Problem::found(key, value, format!("at most {max_key} ({max})")).against(max_key));
            }
        };
        let Secrets { retry_initial_ms, retry_max_ms, .. } = self.secrets;
        at_most("secrets.retry_initial_ms", retry_initial_ms, "secrets.retry_max_ms", retry_max_ms);
        let Pull { retry_initial_ms, retry_max_ms, .. } = self.pull;
        at_most("pull.retry_initial_ms", retry_initial_ms, "pull.retry_max_ms", retry_max_ms);
        problems
    }
}

impl Config {
    /// Applies the option `--cri` and fills in the default that depends on it, so that
    /// `--dump-config` shows the effective values.
    #[must_use]
    pub fn with_cri_option(mut self, cri: Option<String>) -> Self {
        self.cri = cri.or(self.cri);
        self.pull.timeout_ms = Some(self.pull_timeout_ms());
        self
    }

    /// The value of `pull.timeout_ms`, or its default for the program that pulls.
    pub(crate) fn pull_timeout_ms(&self) -> u64 {
        let default = if self.cri.is_some() { RUNTIME_PULL_TIMEOUT_MS } else { OWN_PULL_TIMEOUT_MS };
        self.pull.timeout_ms.unwrap_or(default)
    }

    /// The delays between retries. Cannot fail for a configuration that was loaded.
    pub fn policy(&self) -> Result<Policy, backoff::Invalid> {
        let backoff = |initial_ms, max_ms, jitter| {
            Backoff::new(Duration::from_millis(initial_ms), Duration::from_millis(max_ms), 2.0, jitter)
        };
        let region = backoff(self.secrets.retry_initial_ms, self.secrets.retry_max_ms, 0.5)?;
        // No jitter, as in Kubernetes' image back-off.
        let images = backoff(self.pull.retry_initial_ms, self.pull.retry_max_ms, 0.0)?;
        Ok(Policy { region, images })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(overrides: &[(&str, &str)]) -> Result<Config, String> {
        let text = "cluster = 'pi'\nregion = 'eu'\nnode_name = 'm1'\ngateways = ['localhost:1']\ndata_dir = '/d'\n\
                    credential = '/k.yaml'\nca = '/ca.crt'\n";
        let flags: Vec<_> = overrides.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let file = Some((std::path::Path::new("kubelet.toml"), text));
        pi_runtime::config::from_sources(file, ENV_PREFIX, std::iter::empty(), &flags)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn all_missing_settings_are_reported() {
        let loaded = pi_runtime::config::from_sources::<Config>(None, ENV_PREFIX, std::iter::empty(), &[]);
        let message = loaded.unwrap_err().to_string();
        assert!(message.starts_with("7 settings are missing"), "{message}");
        let file = Some((std::path::Path::new("example"), Config::EXAMPLE));
        pi_runtime::config::from_sources::<Config>(file, ENV_PREFIX, std::iter::empty(), &[]).unwrap();
    }

    #[test]
    fn a_minimal_configuration_gets_the_defaults() {
        let config = config(&[]).unwrap();
        assert_eq!((config.pods_max, config.pull.concurrent), (110, 4));
        assert_eq!(config.pull.progress_timeout_ms, 300_000);
    }

    #[test]
    fn registries_are_named_as_in_images() {
        let registries = "['127.0.0.1:5000', '[::1]:5000', 'localhost']";
        assert_eq!(
            config(&[("pull.insecure_registries", registries)]).unwrap().pull.insecure_registries.len(),
            3
        );
    }

    #[test]
    fn values_out_of_bounds_are_named_with_what_was_expected() {
        for (key, value, message) in [
            ("gateways", "[]", "key `gateways`: found none"),
            ("insecure_plaintext", "true", "key `insecure_plaintext`: found true together with `ca`"),
            ("data_dir", "d", "key `data_dir`: found d, expected an absolute path"),
            ("pods_max", "10001", "key `pods_max`: found 10001, expected 1 to 10000"),
            ("pull.concurrent", "0", "key `pull.concurrent`: found 0, expected 1 to 1000"),
            ("pull.retry_initial_ms", "300001", "key `pull.retry_initial_ms`: found 300001"),
            (
                "pull.progress_timeout_ms",
                "0",
                "key `pull.progress_timeout_ms`: found 0, expected 1 to 86400000",
            ),
            (
                "pull.insecure_registries",
                "['not a registry']",
                "key `pull.insecure_registries`: found `not a registry`",
            ),
            ("node_name", "M1", "node_name"),
            ("pull.unknown", "1", "unknown field"),
        ] {
            let error = config(&[(key, value)]).unwrap_err();
            assert!(error.contains(message), "{error}");
        }
    }
}
