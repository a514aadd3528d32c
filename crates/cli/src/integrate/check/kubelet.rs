//! Checks `pi-credential-provider` with the kubelet's configuration (`providers.rs`).

use std::collections::BTreeMap;
use std::path::PathBuf;

use pi_client::Hidden;
use pi_types::docker_config::matches_image_pattern;
use pi_types::terminal::shell_word;
use serde::Deserialize;
use serde_json::json;

use super::super::PROVIDER;
use super::super::pods::SHARED_PROVIDER;
use super::login::Login;
use super::plugin::{Environment, Explanation, Plugin, executable};
use super::providers::{self, Provider};
use super::{Check, PullSource, pods};
use crate::context::Context;
use crate::integrate::IntegrateArgs;

const REMEDY: &str = "To print a configuration: `pi integrate kubelet`";
/// Replaces each wildcard of a pattern, to get a host that the plugin can be asked for.
const ANY_LABEL: &str = "any";

/// One of Pi's providers, with its program.
struct Installed {
    provider: Provider,
    plugin: Plugin,
    /// The result of checking the setup for pod tokens. `None` if the provider uses the node's key.
    pods: Option<Result<String, String>>,
    /// The `matchImages` for which pods also ask another provider as themselves. For those, this
    /// provider need not have a login.
    served_by_pods: Vec<String>,
}

/// What a provider that did not fail answered.
enum Response {
    Login(Login),
    NoLogin(Explanation),
}

/// Checks the targets, or without any every entry of `matchImages` of each of Pi's providers.
pub(super) async fn run(args: &IntegrateArgs, targets: Vec<PullSource>, cx: &Context) -> Vec<Check> {
    let file = args.file.display().to_string();
    let program = |name: &str| {
        executable(name, std::slice::from_ref(&args.bin_dir), &args.bin_dir.display().to_string())
    };

    let loaded = providers::load(&args.file).and_then(|all| {
        let none = || format!("{file} has no provider whose name begins with {PROVIDER}");
        if all.iter().any(is_pi) { Ok(all) } else { Err(none()) }
    });

    let all = match loaded {
        Ok(all) => all,
        Err(why) => {
            let plugin = Check::new("plugin", program(PROVIDER).as_ref().map(|path| path.display()));
            return vec![plugin, Check::failed("configuration", format!("{why}. {REMEDY}"))];
        }
    };

    // The kubelet does not start if the program of any provider is missing, Pi's or not.
    let mut checks = Vec::new();
    let mut installed = Vec::new();
    for provider in all {
        let path = program(&provider.name).map_err(|why| match provider.name.as_str() {
            SHARED_PROVIDER => {
                let link = args.bin_dir.join(SHARED_PROVIDER);
                format!(
                    "{why}. A link is enough: `ln -sf {PROVIDER} {}`",
                    shell_word(&link.to_string_lossy())
                )
            }
            _ => why,
        });
        checks.push(Check::new("plugin", path.as_ref().map(|path| path.display())));
        if is_pi(&provider)
            && let Ok(path) = path
        {
            installed.push(Installed::new(provider, path).await);
        }
    }

    checks.push(Check::passed("configuration", file));

    let of_pods = installed.iter().filter(|one| one.pods.is_some());
    let served_by_pods = Vec::from_iter(of_pods.flat_map(|one| one.provider.match_images.clone()));
    for one in &mut installed {
        one.served_by_pods.clone_from(&served_by_pods);
    }

    for target in &targets {
        checks.push(check_named(&installed, target, cx).await);
    }
    if targets.is_empty() {
        for one in &installed {
            let suffix =
                if installed.len() > 1 { format!(" ({})", one.provider.name) } else { String::new() };
            let rows = one.check_all(cx).await;
            checks
                .extend(rows.into_iter().map(|row| Check { check: format!("{}{suffix}", row.check), ..row }));
        }
    }
    checks
}

fn is_pi(provider: &Provider) -> bool {
    provider.name.starts_with(PROVIDER)
}

/// Checks one target. The kubelet tries the logins of all matching providers, so one must work. A
/// provider for pods is never tested, so it must not hide the result of one with a key.
async fn check_named(installed: &[Installed], target: &PullSource, cx: &Context) -> Check {
    let mut matching = Vec::from_iter(installed.iter().filter(|one| one.matches(target)));
    if matching.iter().any(|one| one.pods.is_none()) {
        matching.retain(|one| !matches!(one.pods, Some(Ok(_))));
    }

    let mut checks = Vec::new();
    for one in matching {
        checks.push(one.check(target, cx).await);
    }
    // The first row with a login that passes, or else the first failure.
    let has_login = |check: &Check| check.ok && check.secret.is_some();
    let best = checks.into_iter().min_by_key(|check| (!has_login(check), check.ok));
    best.unwrap_or_else(|| {
        let why =
            format!("the kubelet does not use Pi for this registry. Add {} to matchImages", target.host);
        Check::failed(&target.text, why)
    })
}

impl Installed {
    async fn new(mut provider: Provider, path: PathBuf) -> Self {
        let variables = provider.env.take().into_iter().flatten();
        let variables =
            variables.map(|variable| (variable.name, variable.value.unwrap_or_default())).collect();
        let args = provider.args.take().unwrap_or_default();
        let plugin = Plugin { path, args, environment: Environment::Service(variables) };

        let pods = match provider.token_audience() {
            Some(audience) => pods::check(&plugin, audience).await,
            None => None,
        };
        Self { provider, plugin, pods, served_by_pods: Vec::new() }
    }

    fn matches(&self, target: &PullSource) -> bool {
        self.provider.match_images.iter().any(|pattern| matches_image_pattern(pattern, &target.image()))
    }

    /// Whether it is no fault that this provider has no login for `target`.
    fn is_left_to_pods(&self, target: &PullSource, why: &Explanation) -> bool {
        let is_served = |pattern: &String| matches_image_pattern(pattern, &target.image());
        why.failover_faults.is_empty() && self.served_by_pods.iter().any(is_served)
    }

    /// One row for each entry of `matchImages`.
    async fn check_all(&self, cx: &Context) -> Vec<Check> {
        let mut checks = Vec::new();
        match &self.pods {
            Some(Ok(finding)) => checks.push(Check::passed("pods", finding)),
            Some(Err(why)) => return vec![Check::failed("pods", why)],
            None => {}
        }

        let mut unknown = Vec::new();
        for pattern in &self.provider.match_images {
            match self.check_pattern(pattern, cx).await {
                Some(check) => checks.push(Check { check: pattern.clone(), ..check }),
                None => unknown.push(pattern),
            }
        }

        // Beside a provider for pods, single entries may lack a login, but not all of them.
        let has_wildcard = self.provider.match_images.iter().any(|pattern| pattern.contains('*'));
        if self.pods.is_none() && !has_wildcard && checks.iter().all(|it| it.ok && it.secret.is_none()) {
            let why = "this provider has no login for any of its matchImages. Compare its namespace with `pi \
                 secret list -A`";
            checks.push(Check::failed("logins", why));
        }

        // An untested pattern is no fault if another entry shows that the provider works.
        let works = checks.iter().any(|check| check.ok);
        for pattern in unknown {
            let why = "cannot test this matchImages pattern: it contains a wildcard, and the plugin cannot \
                 list the secrets' registries. To test one image, use --check IMAGE";
            checks.push(if works { Check::untested(pattern, why) } else { Check::failed(pattern, why) });
        }
        checks
    }

    /// Checks one entry of `matchImages`. `None` if it has a wildcard and secrets cannot be listed.
    async fn check_pattern(&self, pattern: &str, cx: &Context) -> Option<Check> {
        let sample = PullSource::under(&pattern.replace('*', ANY_LABEL));
        let Some(sample) = sample.filter(|sample| matches_image_pattern(pattern, &sample.image())) else {
            let why = "invalid matchImages pattern: no image can match it. Write the registry as it \
                 appears in image names, without a scheme. For Docker Hub, use docker.io";
            return Some(Check::failed(pattern, why));
        };

        if !pattern.contains('*') || self.pods.is_some() {
            return Some(self.check(&sample, cx).await);
        }

        let explanation = match self.ask(&sample).await {
            Ok(Response::Login(login)) => return Some(login.check(&sample, cx).await),
            Ok(Response::NoLogin(why)) if self.is_left_to_pods(&sample, &why) => {
                return Some(Check::untested(pattern, "to test a wildcard, name an image: --check IMAGE"));
            }
            Ok(Response::NoLogin(explanation)) => explanation,
            Err(why) => return Some(Check::failed(pattern, why)),
        };

        // The made-up host has no login, but a secret may be for a real host in the pattern.
        let mut stored =
            explanation.registries?.into_iter().filter_map(|registry| PullSource::under(&registry));
        Some(match stored.find(|target| matches_image_pattern(pattern, &target.image())) {
            Some(target) => self.check(&target, cx).await,
            None => Check::failed(
                pattern,
                "no secret has a login for any registry in this matchImages pattern. See `pi secret \
                 list -A`",
            ),
        })
    }

    async fn check(&self, target: &PullSource, cx: &Context) -> Check {
        if let Some(setup) = &self.pods {
            return match setup {
                Ok(_) => Check::untested(&target.text, pods::UNTESTED),
                Err(why) => Check::failed(&target.text, why),
            };
        }

        match self.ask(target).await {
            Ok(Response::Login(login)) => login.check(target, cx).await,
            Ok(Response::NoLogin(why)) if self.is_left_to_pods(target, &why) => {
                Check::untested(&target.text, format!("only a pod's own login can pull this: {}", why.reason))
            }
            Ok(Response::NoLogin(why)) if !why.reason.is_empty() => {
                Check::failed(&target.text, why.with_failover_faults(why.reason.clone()))
            }
            Ok(Response::NoLogin(_)) => Check::failed(
                &target.text,
                "no secret has a login for this image or registry. See `pi secret list -A`",
            ),
            Err(why) => Check::failed(&target.text, why),
        }
    }

    /// Sends the kubelet's request, and reads the response as the kubelet does.
    async fn ask(&self, target: &PullSource) -> Result<Response, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Body {
            api_version: String,
            #[serde(default)]
            auth: BTreeMap<String, ProviderLogin>,
        }
        #[derive(Deserialize)]
        struct ProviderLogin {
            username: String,
            password: Hidden,
        }

        let version = &self.provider.api_version;
        let image = target.image();
        let request = json!({"apiVersion": version, "kind": "CredentialProviderRequest", "image": image});
        let answer = self.plugin.run(&request.to_string()).await?;

        let body =
            serde_json::from_slice::<Body>(&answer.out).ok().filter(|body| body.api_version == *version);
        let body = body.ok_or_else(|| format!("the plugin's output is not a valid {version} response"))?;
        let explanation = answer.explanation;
        let warnings = answer.warnings;
        Ok(match body.auth.into_iter().find(|(key, _)| matches_image_pattern(key, &image)) {
            Some((_, ProviderLogin { username, password })) => {
                Response::Login(Login { username, password, explanation, warnings, certs_directory: None })
            }
            None => Response::NoLogin(explanation),
        })
    }
}
