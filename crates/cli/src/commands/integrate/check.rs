//! `pi integrate PROGRAM --check`: verifies that the credential plugin is installed, is configured
//! and returns credentials.
//!
//! The check runs the plugin exactly as the program would. It discards the returned passwords.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use zeroize::Zeroizing;

use super::{HELPER, PROVIDER, docker_server_name};
use crate::args::{IntegrateArgs, Puller};
use crate::docker_login::{self, DockerConfig};
use crate::failure::{Failure, Result, Tally};
use crate::host::{Host, read_file};
use crate::output::{self, Table};

/// Maximum size of a Podman or kubelet configuration file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// Longer than the plugins' own 5 s timeout, so that they can report their error.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(6);

/// One row of the result.
#[derive(Serialize)]
struct Check {
    check: String,
    ok: bool,
    /// The finding, or the problem and how to fix it.
    detail: String,
}

impl Check {
    fn new(check: &str, found: Result<impl ToString, impl ToString>) -> Check {
        let ok = found.is_ok();
        Check {
            check: check.to_owned(),
            ok,
            detail: found.map_or_else(|it| it.to_string(), |it| it.to_string()),
        }
    }

    fn failed(check: &str, fault: &str) -> Check {
        Check { check: check.to_owned(), ok: false, detail: fault.to_owned() }
    }
}

/// The output of a successful plugin run.
struct Answer {
    out: Zeroizing<Vec<u8>>,
    stderr: String,
}

/// The command with which a program runs its plugin.
struct Plugin {
    path: PathBuf,
    args: Vec<String>,
    env: BTreeMap<String, String>,
}

/// Runs and prints all checks. The exit code is 1 if any check fails.
pub async fn run(args: &IntegrateArgs, host: &mut Host) -> Result {
    let checks = match args.puller {
        Puller::Docker | Puller::Containerd | Puller::Podman => helper(args, host).await,
        Puller::Kubelet => provider(args).await,
        Puller::Kubernetes => {
            return Err(Failure::usage(
                "a cluster has no plugin to verify. To see its secrets: `kubectl get secrets`; to see whether a credential \
                 works: `pi secret verify NAME`",
            ));
        }
    };
    let failed = checks.iter().filter(|it| !it.ok).count();
    if args.output.is_some() {
        host.print(output::json(&json!({"ok": failed == 0, "checks": checks}))?)?;
    } else {
        let table = Table::new(&checks)
            .column("CHECK", |it| &it.check)
            .column("RESULT", |it| if it.ok { "ok" } else { "FAILED" })
            .column("DETAIL", |it| &it.detail);
        host.print(table.render())?;
    }
    Tally { failed, ..Tally::default() }.outcome()
}

/// Checks `docker-credential-pi`.
async fn helper(args: &IntegrateArgs, host: &Host) -> Vec<Check> {
    let program = format!("docker-credential-{HELPER}");
    let directories = std::env::split_paths(host.var("PATH").unwrap_or_default()).collect::<Vec<_>>();
    let found = executable(&program, &directories, "PATH");
    let configured = match args.puller {
        Puller::Podman => check_podman_config(host).map(|file| (file, Vec::new())),
        _ => check_docker_config(host, &args.registries),
    };
    let mut checks = vec![
        Check::new("plugin", found.as_ref().map(|it| it.display())),
        Check::new("configuration", configured.as_ref().map(|(file, _)| file)),
    ];
    let (_, named) = configured.unwrap_or_default();
    let mut registries = if args.registries.is_empty() { named } else { args.registries.clone() };
    let Ok(path) = found else { return checks };
    let plugin =
        |word: &str| Plugin { path: path.clone(), args: vec![word.to_owned()], env: BTreeMap::new() };
    if registries.is_empty() {
        registries = list(&plugin("list"), &mut checks).await.unwrap_or_else(|why| {
            checks.push(Check::failed("list", &why));
            Vec::new()
        });
    }
    for registry in registries {
        let answer = plugin("get").run(docker_server_name(&registry)).await;
        let found = answer.and_then(|answer| {
            let answer: HelperAnswer =
                serde_json::from_slice(&answer.out).map_err(|_| "not a credential".to_owned())?;
            Ok(format!("user {}", answer.username))
        });
        checks.push(Check::new(&registry, found));
    }
    checks
}

/// Lists the registries that the helper has a credential for. Adds a failed check for each registry
/// that the helper skipped.
async fn list(helper: &Plugin, checks: &mut Vec<Check>) -> Result<Vec<String>, String> {
    let failed = |why: &str| format!("{why}. To check one registry, name it behind --check");
    let answer = helper.run("").await.map_err(|why| failed(&why))?;
    let listed: BTreeMap<String, String> =
        serde_json::from_slice(&answer.out).map_err(|_| failed("not a list of registries"))?;
    // Docker's protocol cannot report skipped registries, so the helper prints them to stderr.
    let left_out: Vec<_> = answer.stderr.lines().filter_map(|it| it.split_once(" is left out: ")).collect();
    if listed.is_empty() && left_out.is_empty() {
        return Err("no secret has a credential for a registry: `pi secret list -A`".to_owned());
    }
    for (before, why) in left_out {
        checks.push(Check::failed(before.rsplit(' ').next().unwrap_or_default(), why));
    }
    Ok(listed.into_keys().collect())
}

#[derive(Deserialize)]
struct HelperAnswer {
    #[serde(rename = "Username")]
    username: String,
}

/// Returns the path of Docker's configuration and the registries that it assigns to Pi's helper.
fn check_docker_config(host: &Host, wanted: &[String]) -> Result<(String, Vec<String>), String> {
    let (file, DockerConfig { helpers, store, .. }) =
        docker_login::read_config(host).map_err(|it| it.to_string())?;
    let file = file.display();
    let remedy = "To print what belongs there: `pi integrate docker`";
    let named: Vec<String> =
        helpers.iter().filter(|(_, name)| name == HELPER).map(|(registry, _)| registry.clone()).collect();
    if store != HELPER {
        if named.is_empty() {
            return Err(format!("{file} does not name the credential helper {HELPER:?}. {remedy}"));
        }
        if let Some(other) =
            wanted.iter().find(|it| !named.iter().any(|named| named == docker_server_name(it)))
        {
            return Err(format!(
                "{file} does not name the credential helper {HELPER:?} for {other}. {remedy}"
            ));
        }
    }
    Ok((file.to_string(), named))
}

/// Returns the Podman configuration file that enables Pi's helper. If several files set
/// `credential-helpers`, the last one wins.
fn check_podman_config(host: &Host) -> Result<String, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "kebab-case")]
    struct Registries {
        credential_helpers: Option<Vec<String>>,
    }
    let own = host.home().map(|home| home.join(".config/containers"));
    let mut files = Vec::new();
    for directory in [Some(PathBuf::from("/etc/containers")), own].into_iter().flatten() {
        files.push(directory.join("registries.conf"));
        let entries = std::fs::read_dir(directory.join("registries.conf.d")).into_iter().flatten().flatten();
        let mut added: Vec<PathBuf> = entries.map(|it| it.path()).collect();
        added.sort();
        files.extend(added.into_iter().filter(|it| it.extension().is_some_and(|it| it == "conf")));
    }
    let mut last = None;
    for file in files.into_iter().filter(|it| it.exists()) {
        let bytes = read_file(&file, FILE_BYTES_MAX).map_err(|failure| failure.to_string())?;
        let read = str::from_utf8(&bytes).ok().and_then(|text| toml::from_str::<Registries>(text).ok());
        let read = read.ok_or_else(|| format!("{} is not valid TOML", file.display()))?;
        last = read.credential_helpers.map(|helpers| (file, helpers)).or(last);
    }
    match last {
        Some((file, helpers)) if helpers.iter().any(|it| it == HELPER) => Ok(shown(&file)),
        Some((file, _)) => Err(format!("credential-helpers in {} lacks {HELPER:?}: add it", file.display())),
        None => Err(format!(
            "no file names the credential helper {HELPER:?}. To make one: `pi integrate podman > \
             /etc/containers/registries.conf.d/50-pi.conf`"
        )),
    }
}

/// The fields of the kubelet's `CredentialProviderConfig` that the check needs.
#[derive(Deserialize)]
struct Providers {
    providers: Vec<Provider>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Provider {
    name: String,
    match_images: Vec<String>,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<Variable>,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    value: String,
}

/// Checks `pi-credential-provider`.
async fn provider(args: &IntegrateArgs) -> Vec<Check> {
    let file = args.file.display();
    let remedy = "To print one: `pi integrate kubelet`";
    let read = read_file(&args.file, FILE_BYTES_MAX).map_err(|failure| format!("{failure}. {remedy}"));
    let configured = read.and_then(|bytes| {
        let text = str::from_utf8(&bytes).unwrap_or_default();
        let read = serde_saphyr::from_str::<Providers>(text);
        let read = read.map_err(|_| format!("{file} is not a CredentialProviderConfig. {remedy}"))?;
        let ours = read.providers.into_iter().find(|it| it.name.starts_with(PROVIDER));
        ours.ok_or_else(|| format!("{file} has no provider whose name begins with {PROVIDER}. {remedy}"))
    });
    let name = configured.as_ref().map_or(PROVIDER, |it| it.name.as_str());
    let found = executable(name, std::slice::from_ref(&args.bin_dir), &shown(&args.bin_dir));
    let mut checks = vec![
        Check::new("plugin", found.as_ref().map(|it| it.display())),
        Check::new("configuration", configured.as_ref().map(|_| &file)),
    ];
    let (Ok(path), Ok(Provider { match_images, args: words, env, .. })) = (found, configured) else {
        return checks;
    };
    let env = env.into_iter().map(|it| (it.name, it.value)).collect();
    let plugin = Plugin { path, args: words, env };
    let registries = if args.registries.is_empty() { &match_images } else { &args.registries };
    // A wildcard pattern cannot be sent as an image name.
    for registry in registries.iter().filter(|it| !it.contains('*')) {
        let request = json!({
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            "kind": "CredentialProviderRequest",
            "image": registry,
        });
        let found = plugin.run(&request.to_string()).await.and_then(|answer| provider_username(&answer.out));
        checks.push(Check::new(registry, found));
    }
    checks
}

fn provider_username(answer: &[u8]) -> Result<String, String> {
    #[derive(Deserialize)]
    struct Answer {
        #[serde(default)]
        auth: BTreeMap<String, Credential>,
    }
    #[derive(Deserialize)]
    struct Credential {
        username: String,
    }
    let answer: Answer =
        serde_json::from_slice(answer).map_err(|_| "not an answer for a kubelet".to_owned())?;
    let credential = answer.auth.into_values().next();
    credential.map(|it| format!("user {}", it.username)).ok_or_else(|| {
        "no secret has a credential for it. To see what there is: `pi secret list -A`".to_owned()
    })
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}

/// Searches `directories` for an executable. `place` describes them in the error message.
fn executable(name: &str, directories: &[PathBuf], place: &str) -> Result<PathBuf, String> {
    let candidates: Vec<PathBuf> =
        directories.iter().map(|it| it.join(name)).filter(|it| it.is_file()).collect();
    let is_executable =
        |path: &&PathBuf| path.metadata().is_ok_and(|it| it.permissions().mode() & 0o111 != 0);
    match (candidates.iter().find(is_executable), candidates.first()) {
        (Some(path), _) => Ok(path.clone()),
        (None, Some(path)) => Err(format!("{0} is not executable: `chmod 0755 {0}`", path.display())),
        (None, None) => Err(format!("there is no {name} in {place}: install it, to /usr/bin for example")),
    }
}

impl Plugin {
    /// Runs the plugin with `input` on stdin. Returns its output or its error message.
    async fn run(&self, input: &str) -> Result<Answer, String> {
        let mut command = Command::new(&self.path);
        command.args(&self.args).envs(&self.env).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let exchange = async {
            let mut child = command.spawn()?;
            if let Some(mut stdin) = child.stdin.take() {
                // The plugin may exit without reading stdin. Only its result matters.
                _ = stdin.write_all(input.as_bytes()).await;
            }
            child.wait_with_output().await
        };
        let path = self.path.display();
        let result = tokio::time::timeout(PLUGIN_TIMEOUT, exchange).await;
        let result =
            result.map_err(|_| format!("{path} did not end within {} s", PLUGIN_TIMEOUT.as_secs()))?;
        let output = result.map_err(|cause| format!("{path} cannot be run: {}", pi_client::plain(&cause)))?;
        let out = Zeroizing::new(output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        if output.status.success() {
            return Ok(Answer { out, stderr: stderr.into_owned() });
        }
        let stderr = stderr.trim();
        Err(stderr.split_once(": ").map_or(stderr, |(_, text)| text).to_owned())
    }
}
