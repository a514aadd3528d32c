//! Checks `docker-credential-pi` with the configuration of Docker (`docker.rs`) or Podman
//! (`podman.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use pi_client::settings::Side;
use pi_types::docker_config::{HUB, is_docker_hub};
use pi_types::terminal::{shell_path, shell_word};

use super::super::{HELPER, host_of, image_host};
use super::docker::{Docker, nerdctl_login};
use super::login::Login;
use super::plugin::Plugin;
use super::podman::Podman;
use super::{Check, PullSource, helper_in_path};
use crate::context::Context;
use crate::integrate::Puller;
use crate::payload::docker_login::HelperAnswer;

/// A program that uses credential helpers.
enum Program {
    Docker(Docker),
    Podman(Podman),
}

/// Checks the targets, or without any the registries that the program is configured for.
pub(super) async fn run(puller: Puller, mut targets: Vec<PullSource>, cx: &Context) -> Vec<Check> {
    let helper = helper_in_path(HELPER, cx);
    let program = match puller {
        Puller::Podman => Podman::load(cx).await.map(Program::Podman),
        _ => Docker::load(cx).map(Program::Docker),
    };

    let mut checks = vec![
        Check::new("plugin", helper.as_ref().map(|path| path.display())),
        Check::new("configuration", program.as_ref().map(Program::files)),
    ];

    // Without the plugin or its configuration, every further check would fail for the same reason.
    let (Ok(helper), Ok(program)) = (helper, program) else { return checks };

    if targets.is_empty() {
        targets = configured_targets(&program, &helper, &mut checks).await;
    }
    let mut served_hosts = BTreeSet::new();
    for target in targets {
        checks.push(match login(puller, &program, &helper, &target, cx).await {
            Ok((login, pulled)) => {
                let check = Check { check: target.text, ..login.check(&pulled, cx).await };
                served_hosts.extend(check.ok.then_some(pulled.host));
                check
            }
            Err(why) => Check::failed(&target.text, why),
        });
    }

    // While Pi has no working login for a registry, the saved password may be the only one.
    let saved = served_hosts.iter().filter_map(|host| program.saved_password(host, cx));
    checks.extend(saved.map(|why| Check::failed("saved password", why)));
    checks
}

impl Program {
    fn files(&self) -> String {
        let files = match self {
            Self::Docker(docker) => vec![docker.file.as_path()],
            Self::Podman(podman) => podman.files(),
        };
        files.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
    }

    /// Describes a password for `host` that remains in the file which sends the program to Pi.
    fn saved_password(&self, host: &str, cx: &Context) -> Option<String> {
        let (file, config, logout) = match self {
            Self::Docker(docker) => (docker.file.as_path(), &docker.config, "docker logout".to_owned()),
            Self::Podman(podman) => {
                let (file, config) = podman.file_assigning(host)?;
                (file, config, format!("podman logout --authfile {}", shell_path(file)))
            }
        };

        // The logout must not reach the login secret, which may have the login that Pi serves. A
        // blank variable overrides the context's setting, and an empty one would not.
        let settings = crate::config::settings(Side::Tenant, cx);
        let has_login_secret = settings.is_ok_and(|it| matches!(it.login_secret(), Ok(Some(_))));
        let logout = if has_login_secret { format!("PI_LOGIN_SECRET=' ' {logout}") } else { logout };

        // A logout removes only the spelling that it names.
        let keys = config.keys_with_login().filter(|key| image_host(host_of(key)) == host);
        let commands = Vec::from_iter(keys.map(|key| format!("{logout} {}", shell_word(key))));
        (!commands.is_empty()).then(|| {
            format!(
                "{} still has a password for {host}, although pulls get their login from Pi. To remove it: `{}`",
                file.display(),
                commands.join(" && ")
            )
        })
    }
}

/// One target for each registry that the program should get from Pi. Adds a failed check for each
/// registry that cannot be tried.
async fn configured_targets(program: &Program, helper: &Path, checks: &mut Vec<Check>) -> Vec<PullSource> {
    let (mut registries, asks_for_every_registry) = match program {
        Program::Docker(docker) => (docker.registries(), docker.asks_for_every_registry()),
        Program::Podman(podman) => (podman.registries(), podman.asks_for_every_registry()),
    };

    if asks_for_every_registry {
        match list(helper, checks).await {
            Ok(listed) => registries.extend(listed),
            Err(why) if registries.is_empty() => checks.push(Check::failed("list", why)),
            // A credential with the role `pull` cannot list. Check only the registries that the
            // configuration names.
            Err(_) => {}
        }
    }

    // A key with another name of Docker Hub does not cover images such as `team/app`.
    if registries.iter().any(|registry| is_docker_hub(registry)) {
        registries.push(HUB.to_owned());
    }

    // Several spellings of one host get a single row.
    let mut targets: Vec<PullSource> = Vec::new();
    for registry in registries {
        match PullSource::registry(&registry) {
            Some(target) if targets.iter().any(|known| known.host == target.host) => {}
            Some(target) => targets.push(target),
            None => {
                checks.push(Check::failed(&registry, "credHelpers accepts only host names, not wildcards"))
            }
        }
    }
    targets
}

/// Lists the registries that the helper has a credential for. Adds a failed check for each registry
/// that the helper skipped.
async fn list(helper: &Path, checks: &mut Vec<Check>) -> Result<Vec<String>, String> {
    let failed = |why: &str| format!("{why}. To check a single registry, use --check REGISTRY");
    let answer = Plugin::helper(helper, "list").run("").await.map_err(|why| failed(&why))?;
    let listed: BTreeMap<String, String> = serde_json::from_slice(&answer.out)
        .map_err(|_| failed("the credential helper's response is not a list of registries"))?;

    // The helper must not fail a `list`, so it reports problems on standard error only.
    let left_out = answer.explanation.left_out;
    checks.extend(left_out.iter().map(|(registry, why)| Check::failed(registry, why)));

    match (listed.is_empty() && left_out.is_empty(), answer.warnings.is_empty()) {
        (false, _) => Ok(listed.into_keys().collect()),
        (true, true) => Err("the credential helper found no secret with a registry login. See `pi \
             secret list -A`"
            .to_owned()),
        (true, false) => Err(failed(&answer.warnings.join(" "))),
    }
}

/// The login that the program gets from Pi for `target`, and what it pulls with it.
async fn login(
    puller: Puller,
    program: &Program,
    helper: &Path,
    target: &PullSource,
    cx: &Context,
) -> Result<(Login, PullSource), String> {
    let (server, pulled) = match program {
        Program::Docker(docker) => (docker.server_name(&target.host)?, target.clone()),
        Program::Podman(podman) => {
            let pulled = podman.redirect(target)?;
            (podman.server_name(&pulled, cx).await?, pulled)
        }
    };

    let mut login = get(helper, &server).await?;
    match program {
        // Docker ignores nerdctl's login, so its row only gets a remark.
        Program::Docker(docker) => match nerdctl_login(&docker.config, &docker.file, &server) {
            Some(earlier) if puller == Puller::Containerd => return Err(earlier),
            earlier => login.warnings.extend(earlier),
        },
        Program::Podman(podman) => login.certs_directory = podman.certs_directory(&pulled.host, cx),
    }

    // These programs send only the host, so the image may get the login of another project.
    if pulled.repository.is_some() && !login.covers(&pulled) {
        return Err(format!(
            "wrong login for this image: Pi returns {}, but that login is for {}. Docker and \
             Podman send only the registry host to Pi, not the image's path. To choose another secret, set \
             PI_PULL_SECRETS=NAME",
            login.describe(),
            login.explanation.entry
        ));
    }
    if let (None, Some(other)) = (&pulled.repository, &login.explanation.other_login) {
        return Err(format!(
            "wrong login for some images: Pi returns {}, which is only for {}, but {other}. Docker and Podman \
             send only the registry host to Pi, not the image's path. Store one login for the whole registry. \
             Or keep each path's login in its own secret, and choose one with PI_PULL_SECRETS=NAME",
            login.describe(),
            login.explanation.entry
        ));
    }
    Ok((login, pulled))
}

async fn get(helper: &Path, server: &str) -> Result<Login, String> {
    let answer = Plugin::helper(helper, "get").run(server).await?;
    let HelperAnswer { username, secret } = serde_json::from_slice(&answer.out)
        .map_err(|_| "the credential helper's response is not a valid login")?;
    Ok(Login {
        username,
        password: secret,
        explanation: answer.explanation,
        warnings: answer.warnings,
        certs_directory: None,
    })
}
