//! Runs a real Prometheus with the configuration in `deploy/prometheus`, and queries it over HTTP.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use pi_dev::{Process, Role, eventually};
use serde_json::Value;

use crate::Supervised;
use crate::monitoring::get;

/// The log text that precedes the listen address.
const LISTENS: &str = "msg=\"Listening on\" address=";

/// A running Prometheus. Dropping it stops the process and removes its files.
pub struct Prometheus {
    _process: Supervised,
    _dir: tempfile::TempDir,
    address: String,
}

/// One time series of a query result.
#[derive(Clone, Debug)]
pub struct Series {
    /// The labels, as a JSON object.
    pub labels: Value,
    /// The current value.
    pub value: f64,
}

impl Prometheus {
    /// The reason why Prometheus cannot run on this machine, if any.
    #[must_use]
    pub fn skip_reason() -> Option<&'static str> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let here = |name| std::env::split_paths(&path).any(|dir| dir.join(name).is_file());
        (!here("prometheus") || !here("promtool"))
            .then_some("prometheus is not installed (cargo xtask setup)")
    }

    /// Starts Prometheus with `config`, the rules in `deploy`, and `processes` as targets. It
    /// scrapes and evaluates every second, and alerts fire without their `for` delay.
    ///
    /// # Errors
    /// The configuration lacks a setting to replace, or Prometheus does not start.
    pub async fn start(deploy: &Path, config: &str, processes: &[&Process]) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("pi-e2e-prometheus-").tempdir()?;
        let file = |name: &str| dir.path().join(name).display().to_string();
        let mut config = with_targets(config, processes)?;
        for interval in ["scrape_interval", "evaluation_interval"] {
            config = replace(&config, &format!("{interval}: 15s"), &format!("{interval}: 1s"))?;
        }
        std::fs::write(file("prometheus.yml"), config)?;
        for name in ["alerts.yml", "alerts-central.yml"] {
            let rules = std::fs::read_to_string(deploy.join(name))?;
            std::fs::write(file(name), replace(&rules, "  for: ", "  # for: ")?)?;
        }
        let arguments = [
            format!("--config.file={}", file("prometheus.yml")),
            format!("--storage.tsdb.path={}", file("data")),
            "--web.listen-address=127.0.0.1:0".to_owned(),
        ];
        let process = Supervised::start(&PathBuf::from(file("log")), Path::new("prometheus"), &arguments)?;
        let listens = || async {
            let output = process.output();
            output.split_once(LISTENS)?.1.split_once('\n').map(|(address, _)| address.to_owned())
        };
        let address = eventually("prometheus listens", listens).await.with_context(|| process.output())?;
        let this = Self { _process: process, _dir: dir, address };
        let serves = || async { get(&this.address, "/-/ready").await.filter(|(status, _)| *status == 200) };
        eventually("prometheus serves", serves).await?;
        Ok(this)
    }

    /// Runs an instant query.
    ///
    /// # Errors
    /// The expression is invalid, or Prometheus does not answer.
    pub async fn query(&self, expression: &str) -> Result<Vec<Series>> {
        let data = self.api_get(&format!("/api/v1/query?query={}", encoded(expression))).await?;
        let series = data["result"].as_array().context("the result is not a vector")?.iter().map(|one| {
            let value = one["value"][1].as_str().and_then(|value| value.parse().ok());
            Ok(Series { labels: one["metric"].clone(), value: value.context("a series has a value")? })
        });
        series.collect()
    }

    /// The names and expressions of the loaded alerts.
    ///
    /// # Errors
    /// Prometheus does not answer.
    pub async fn alerts(&self) -> Result<Vec<(String, String)>> {
        let data = self.api_get("/api/v1/rules?type=alert").await?;
        let groups = data["groups"].as_array().context("there are groups of rules")?;
        let rules = groups.iter().filter_map(|group| group["rules"].as_array()).flatten();
        let text = |value: &Value| value.as_str().map(str::to_owned).context("a rule has a name and a query");
        rules.map(|rule| Ok((text(&rule["name"])?, text(&rule["query"])?))).collect()
    }

    async fn api_get(&self, path: &str) -> Result<Value> {
        let (status, body) = get(&self.address, path).await.context("prometheus does not answer")?;
        ensure!(status == 200, "{status}: {body}");
        Ok(serde_json::from_str::<Value>(&body)?["data"].take())
    }
}

/// Replaces every list of targets, so that no example address is ever scraped.
fn with_targets(config: &str, processes: &[&Process]) -> Result<String> {
    let ports = [(Role::Region, ":7103"), (Role::Gateway, ":7104"), (Role::Kubelet, ":7105")];
    let lines = config.lines().map(|line| {
        let Some((indent, examples)) = line.split_once("targets: ") else { return Ok(format!("{line}\n")) };
        let (role, _) = ports.iter().find(|(_, port)| examples.contains(port)).context("unknown targets")?;
        let of_role = processes.iter().filter(|process| process.role == *role);
        let addresses: Option<Vec<_>> = of_role.map(|process| monitor(process)).collect();
        Ok(format!("{indent}targets: {:?}\n", addresses.context("a process logged no monitoring address")?))
    });
    lines.collect()
}

/// The address of a monitoring listener, with or without TLS.
fn monitor(process: &Process) -> Option<String> {
    let log = std::fs::read_to_string(process.log()).ok()?;
    log.rsplit_once("monitoring on http")?.1.split('/').nth(2).map(str::to_owned)
}

fn replace(text: &str, from: &str, to: &str) -> Result<String> {
    ensure!(text.contains(from), "a file of deploy/prometheus has no {from}");
    Ok(text.replace(from, to))
}

fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}
