//! Judges the login that a plugin returned: its expiry, and for an image the registry's answer.

use std::path::PathBuf;

use pi_client::Hidden;
use pi_registry::{Checked, Connections, Refused, Wanted, advice, status};
use pi_runtime::host::{is_loopback, without_port};
use pi_types::DEFAULT_NAMESPACE;
use pi_types::docker_config::{self, IDENTITY_TOKEN_USER, Keyring};
use pi_types::terminal::shell_word;

use super::plugin::Explanation;
use super::reach::{
    CertsDirectories, REGISTRY_TIMEOUT, connections, lacks_tls, may_need_client_certificate, uses_plain_http,
};
use super::{Check, PullSource};
use crate::context::Context;
use crate::output;

/// A plugin's answer. Has no `Debug`, because it holds a password.
pub(super) struct Login {
    pub username: String,
    pub password: Hidden,
    pub explanation: Explanation,
    pub warnings: Vec<String>,
    /// The program's directory with the registry's CAs. Without it, those of all programs count.
    pub certs_directory: Option<PathBuf>,
}

/// The verdict on a login that has no known fault.
enum Passed {
    Accepted,
    /// Why the registry has given no verdict.
    Untested(String),
}

impl Login {
    /// Describes the login, as in `user bob from secret regcred in eu-west1`.
    pub(super) fn describe(&self) -> String {
        let Explanation { secret, namespace, region, .. } = &self.explanation;
        let origin = match namespace.as_str() {
            _ if secret.is_empty() => String::new(),
            DEFAULT_NAMESPACE => format!(" from secret {secret} in {region}"),
            _ => format!(" from secret {secret} in {region}, namespace {namespace}"),
        };
        match self.username.as_str() {
            IDENTITY_TOKEN_USER => format!("an identity token{origin}"),
            username => format!("user {username}{origin}"),
        }
    }

    /// Whether the login's registry address, which may include a path, applies to the image.
    pub(super) fn covers(&self, image: &PullSource) -> bool {
        let entry = docker_config::registry(&self.explanation.entry).unwrap_or_default();
        let Some((_, path)) = entry.split_once('/') else { return true };
        let rest = image.repository.as_deref().and_then(|repository| repository.strip_prefix(path));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// The result row for `target`, which Docker, Podman or the kubelet would pull with this login.
    pub(super) async fn check(&self, target: &PullSource, cx: &Context) -> Check {
        let Explanation { secret, reason, failover_faults, .. } = &self.explanation;
        let verdict = self.verdict(target, cx).await;
        let remark = match &verdict {
            Ok(Passed::Accepted) => &"the registry accepts the login".to_owned(),
            Ok(Passed::Untested(remark)) | Err(remark) => remark,
        };
        let ok = verdict.is_ok() && failover_faults.is_empty();

        let chosen =
            if reason.is_empty() { self.describe() } else { format!("{}: {reason}", self.describe()) };
        let parts = [&chosen, remark]
            .into_iter()
            .chain(failover_faults)
            .chain(&self.warnings)
            .filter(|part| !part.is_empty());
        Check {
            check: target.text.clone(),
            ok,
            untested: ok && matches!(verdict, Ok(Passed::Untested(_))),
            detail: parts.map(String::as_str).collect::<Vec<_>>().join("; "),
            secret: Some(secret.clone()).filter(|name| !name.is_empty()),
        }
    }

    /// The error says why the pull would fail.
    async fn verdict(&self, target: &PullSource, cx: &Context) -> Result<Passed, String> {
        // These problems are visible without contacting the registry.
        let now_ms = cx.now_ms();
        if let Some(expired_ms) = self.explanation.expire_time_ms.filter(|expiry_ms| *expiry_ms <= now_ms) {
            let age = output::age(now_ms - expired_ms);
            return Err(format!("the password expired {age} ago. {}", self.how_to_update(target)));
        }

        if self.password.is_empty() {
            return Err(format!("the password is empty. {}", self.how_to_update(target)));
        }

        // Only an image can be tried at the registry, and only with a password.
        let Some(repository) = &target.repository else {
            return Ok(Passed::Untested("to test the login, name a private image: --check IMAGE".to_owned()));
        };
        if self.username == IDENTITY_TOKEN_USER {
            return Ok(Passed::Untested("the login was not tested against the registry".to_owned()));
        }

        self.try_at_registry(target, Wanted { repository, version: target.version.as_deref() }, cx).await
    }

    /// Tests the login in the way in which the pulling program would reach the registry.
    async fn try_at_registry(
        &self,
        target: &PullSource,
        wanted: Wanted<'_>,
        cx: &Context,
    ) -> Result<Passed, String> {
        let host = &target.host;
        let certs = CertsDirectories::of(host, self.certs_directory.clone(), cx);
        let (mut outcome, lacks_tls) = tokio::join!(
            self.try_at(host, wanted, connections(certs.authorities(), Vec::new())),
            lacks_tls(host)
        );

        // Without a port in the name, plain HTTP has a port of its own. An answer there must not
        // hide a fault of the HTTPS registry, such as an untrusted certificate.
        let may_be_plain = matches!(outcome, Err(Refused::Failed(_))) && lacks_tls;

        // Docker falls back to plain HTTP on loopback, where the password cannot be overheard.
        if may_be_plain && is_loopback(without_port(host)) {
            let plain = self.try_at(host, wanted, connections(certs.authorities(), vec![host.clone()])).await;
            // An HTTPS port answers plain HTTP with 400, which must not hide the first error.
            if !matches!(plain, Err(Refused::Failed(_))) {
                outcome = plain;
            }
        } else if may_be_plain && uses_plain_http(host).await {
            return Ok(Passed::Untested(
                "the login was not tested, because the registry uses plain HTTP. Pulls work only if the \
                 container runtime treats the registry as insecure"
                    .to_owned(),
            ));
        }

        if matches!(outcome, Err(Refused::Failed(_) | Refused::Unasked(400)))
            && let Some(file) = certs.client_certificate()
            && may_need_client_certificate(host, certs.authorities()).await
        {
            return Ok(Passed::Untested(format!(
                "the login was not tested, because the registry seems to require a client certificate. Pulls \
                 can use {}, but `pi` sends none",
                file.display()
            )));
        }

        match outcome {
            Ok(Checked::Accepted) => Ok(Passed::Accepted),
            Ok(Checked::Open) => Ok(Passed::Untested("the image is public".to_owned())),
            Ok(Checked::Redirected(remark) | Checked::Unproven(remark)) => Ok(Passed::Untested(remark)),
            Err(refused) => self.judge(refused, target).map(Passed::Untested),
        }
    }

    /// Whether a failed test means that the pull would fail, with the cause.
    fn judge(&self, refused: Refused, target: &PullSource) -> Result<String, String> {
        // Without a tag or digest, the argument may be a path that is no repository itself.
        let is_image = target.version.is_some();
        let on_tags = advice::on_tags(&refused).filter(|_| !is_image).unwrap_or_default();
        let untested = |why: String| match is_image {
            true => Err(format!(
                "cannot test the login against the registry: {why}. If the registry is reachable only \
                 through a proxy or mirror, skip this test by specifying only the host: --check {}",
                target.host
            )),
            false => Ok(format!("the login was not tested against the registry: {why}")),
        };

        match refused {
            Refused::Unasked(code @ (401 | 403)) => {
                Err(format!("{}: the login was not sent. {}{on_tags}", status(code), advice::unasked(code)))
            }
            Refused::Status(400) if !is_image => {
                untested(format!("the registry returned {}{on_tags}", status(400)))
            }
            Refused::Login(400) => Err(format!(
                "the registry answers the login with {}. {}. {}",
                status(400),
                advice::BAD_LOGIN,
                self.how_to_update(target)
            )),
            Refused::Status(code @ (401 | 403)) | Refused::Login(code) => Err(format!(
                "the registry rejects the login, or denies it this image ({}). Check the image's name, the \
                 user's permissions, a token's scopes and the registry's policies{on_tags}{}. {}",
                status(code),
                advice::on_lock(code),
                self.how_to_update(target)
            )),
            Refused::Status(404) | Refused::Unasked(404) if !is_image => {
                Ok("the registry has no repository with this name. If you meant an image, include its tag: \
                    --check IMAGE:TAG"
                    .to_owned())
            }
            Refused::Status(404) => {
                Err("the registry has no such image, or the login has no access to the image".to_owned())
            }
            Refused::Unasked(404) => Err("the registry has no such image, and asked for no login".to_owned()),
            Refused::Status(code) | Refused::Unasked(code) => {
                Err(format!("the registry returned {}{on_tags}{}", status(code), advice::on_lock(code)))
            }
            Refused::LoginWithheld(why) | Refused::Incomplete(why) => Err(why),
            Refused::Unreachable { why, address } => untested(advice::with_address(&why, &address)),
            Refused::Failed(why) | Refused::Unclear(why) | Refused::Redirected(why) => untested(why),
        }
    }

    async fn try_at(
        &self,
        registry: &str,
        wanted: Wanted<'_>,
        connections: Result<Connections, Refused>,
    ) -> Result<Checked, Refused> {
        // `pi_registry` takes its logins from a payload, so wrap this one in a payload.
        let payload = docker_config::write(&docker_config::Login {
            server: registry.to_owned(),
            username: self.username.clone(),
            password: self.password.expose().to_owned().into(),
            email: None,
        });

        let keyring = Keyring::parse([payload.as_slice()]).unwrap_or_default();
        let login = keyring.entries().next().ok_or_else(|| Refused::failed("invalid login"))?;

        let connections = &connections?;
        let check = pi_registry::Check {
            connections,
            registry,
            login,
            // The check asks only whether this pull works.
            offer: pi_registry::Offer::IfChallenged,
            timeout: REGISTRY_TIMEOUT,
            timeout_option: None,
        };
        check.run(Some(wanted)).await.map_err(|error| error.refused)
    }

    fn how_to_update(&self, target: &PullSource) -> String {
        let Explanation { secret, namespace, region, entry, .. } = &self.explanation;
        if secret.is_empty() {
            return format!("To find the secret for {}: `pi secret list -A`", target.host);
        }
        let entry = shell_word(entry);
        format!(
            "To store a new password: `pi secret update {secret} --docker-server={entry} --docker-password-stdin \
             -n {namespace} -r {region}`"
        )
    }
}
