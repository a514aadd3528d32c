//! Takes the registry and the user of a new password from the stored secret, if the options omit
//! them.
//!
//! Every writer can change the stored address, and so choose where the next password goes. The
//! address is therefore used only if the secret has exactly one, all regions agree, and the history
//! shows that no other credential has changed it. A prompt, which names the registry, needs no
//! such proof.

use std::collections::BTreeSet;

use pi_client::Client;
use pi_client::admin::GetCallerRequest;
use pi_client::secrets::{Secret, Version};
use pi_types::DEFAULT_SERVER;
use pi_types::docker_config::{Logins, same_registry};
use pi_types::terminal::escaped;

use super::Update;
use super::mode::Mode;
use super::stored::OldSecret;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::object::Id;
use crate::payload::{self, PayloadArgs};
use crate::secrets::history::{self, registries};
use crate::session::{Region, required};

/// The login that gets the new password.
struct ChosenLogin {
    /// The user's options, completed from the stored login.
    options: PayloadArgs,
    /// The registry's address for messages.
    shown: String,
}

impl Update<'_> {
    /// Takes registry, username and email from the stored secret if the options leave them out.
    pub(super) async fn fill_in(&mut self, options: &mut PayloadArgs, cx: &Context) -> Result {
        let mut agreed: Option<ChosenLogin> = None;
        let mut denied = Vec::new();
        let mut emails = BTreeSet::new();
        for region in self.session.regions() {
            let Some(read) = self.read_with_history(region).await.transpose() else {
                denied.push(region);
                continue;
            };
            if let Ok((old, versions)) = &read {
                let target = self.target(region, &old.logins)?;
                if options.docker_server.is_none() {
                    self.check_who_chose(region, &old.secret, versions, &target.shown).await?;
                }
                if agreed.as_ref().is_some_and(|other| !is_same_login(&other.options, &target.options)) {
                    return Err(Failure::usage(format!(
                        "the registry or username of secret \"{}\" differs between {region} and another \
                         region",
                        self.id.name
                    ))
                    .advise(
                        "Update one region at a time, or specify --docker-server and --docker-username",
                    ));
                }
                emails.insert(target.options.docker_email.clone());
                agreed = Some(target);
            }
            self.prefetched.get_mut().insert(region.name.clone(), read.map(|(old, _)| old));
        }

        // The stored values apply only if every region that has the secret could be read.
        match (agreed, denied.first()) {
            (Some(target), None) => {
                *options = target.options;
                options.docker_email.take_if(|_| emails.len() > 1);
                options
                    .docker_username
                    .take_if(|username| self.mode == Mode::Password && username.is_empty());
                if let Some(username) = &options.docker_username {
                    cx.note(&format!(
                        "note: the new password is for {} (user {})",
                        target.shown,
                        escaped(username)
                    ));
                }
            }
            (None, Some(_)) if self.mode != Mode::Password => {
                for region in denied {
                    self.require_docker_hub(region).await?;
                }
            }
            (_, Some(region)) => return Err(self.cannot_look_up(*region)),
            (None, None) => {}
        }
        Ok(())
    }

    /// Reads the secret, and its versions if it must supply the registry. There are none if the
    /// region keeps no history or does not show it. Returns `None` without the role `access`.
    async fn read_with_history(&self, region: Region<'_>) -> Result<Option<(OldSecret, Vec<Version>)>> {
        let Some(old) = self.access_if_allowed(region).await? else { return Ok(None) };
        if self.args.credential.docker_server.is_some() {
            return Ok(Some((old, Vec::new())));
        }

        // The history is read second, so that it includes the change that stored `old`.
        let versions = match history::versions(region, &self.id).await {
            Ok(history) if history.enabled => history.versions,
            Err(failure) if failure.retryable() => return Err(failure),
            _ => Vec::new(),
        };
        Ok(Some((old, versions)))
    }

    /// Finds the stored login that the options mean.
    fn target(&self, region: Region<'_>, logins: &Logins) -> Result<ChosenLogin> {
        let mut options = self.args.credential.clone();
        let name = &self.id.name;
        let all = || logins.iter().map(|login| login.shown()).collect::<Vec<_>>().join(", ");
        let login = match &options.docker_server {
            Some(server) => logins.find(server).ok_or_else(|| {
                format!(
                    "secret \"{name}\" in {region} has no login for the registry in --docker-server, \
                     only for {}. To add a registry, also specify --docker-username and --merge",
                    all()
                )
            }),
            None => {
                let first = logins.iter().next();
                let only =
                    first.filter(|first| logins.iter().all(|it| same_registry(it.address, first.address)));
                only.ok_or_else(|| {
                    format!(
                        "secret \"{name}\" has logins for several registries. Choose one with \
                         --docker-server ({})",
                        all()
                    )
                })
            }
        };

        let login = login.map_err(Failure::usage)?;
        let shown = login.shown();
        options.docker_server.get_or_insert_with(|| login.address.to_owned());
        if self.mode == Mode::Password {
            options.docker_username = Some(login.username);
            options.docker_email = options.docker_email.or(login.email.map(str::to_owned));
        }
        Ok(ChosenLogin { options, shown })
    }

    /// Refuses if another credential made the last change of the secret's registries. A history
    /// without such a change must reach back to the creation, or to the caller's own write.
    async fn check_who_chose(
        &self,
        region: Region<'_>,
        stored: &Secret,
        versions: &[Version],
        shown: &str,
    ) -> Result {
        let first = versions.iter().rposition(|it| !are_same(registries(it), &stored.registries));
        let (before, since) = versions.split_at(first.map_or(0, |position| position + 1));

        let is_creation = |secret: &Secret| secret.generation == 1;
        let is_original =
            is_creation(stored) || since.iter().filter_map(|it| it.secret.as_ref()).any(is_creation);
        if before.is_empty() && (is_original || payload::prompts(&self.args.credential, region.cx())) {
            return Ok(());
        }

        let witnesses = if before.is_empty() { since } else { &since[..since.len().min(1)] };
        if !witnesses.is_empty() {
            let request = GetCallerRequest { region: region.to_string() };
            let caller = required(region.read(Client::get_caller, request).await?.credential, "credential")?;
            if witnesses.iter().any(|version| version.author == caller.principal) {
                return Ok(());
            }
        }

        let Id { namespace, name, .. } = &self.id;
        let listed = |version| match registries(version) {
            [] => "an unknown address".to_owned(),
            registries => registries.join(", "),
        };
        let cause = match before.last().zip(since.first()) {
            Some((before, after)) => format!(
                "{} changed the registry of secret \"{name}\" in {region} from {} to {}",
                after.author,
                listed(before),
                listed(after)
            ),
            None => format!(
                "no history shows who chose the registry {shown} for secret \"{name}\" in {region}, and every \
                 writer can change it"
            ),
        };
        Err(Failure::usage(cause).no_effect().advise(format!(
            "Specify the registry that the new password is for with --docker-server. To see the changes: \
             `pi secret history {name} -n {namespace} -r {region}`"
        )))
    }

    /// For a caller that cannot read the stored login, the registry defaults to Docker Hub, as in
    /// kubectl. Refuses that unless the secret has Docker Hub and no other registry.
    async fn require_docker_hub(&self, region: Region<'_>) -> Result {
        match region.get_as_writer(&self.id).await {
            Ok(Secret { registries: stored, .. }) => {
                if stored.is_empty() || !stored.iter().all(|it| same_registry(it, DEFAULT_SERVER)) {
                    return Err(Failure::usage(format!(
                        "--docker-server is required, because without the role \"access\" an update \
                         cannot take the registry from secret \"{}\" in {region}",
                        self.id.name
                    )));
                }
            }
            Err(failure) => _ = self.prefetched.borrow_mut().insert(region.name.clone(), Err(failure)),
        }
        Ok(())
    }

    fn cannot_look_up(&self, region: Region<'_>) -> Failure {
        Failure::usage(format!(
            "you do not have permission to look up the registry and username of secret \"{}\" in {region}, \
             which needs the role \"access\"",
            self.id.name
        ))
        .advise("Specify --docker-server and --docker-username")
    }
}

/// Whether two lists name the same registries, in any spelling.
fn are_same(a: &[String], b: &[String]) -> bool {
    let is_within =
        |a: &[String], b: &[String]| a.iter().all(|one| b.iter().any(|other| same_registry(one, other)));
    is_within(a, b) && is_within(b, a)
}

fn is_same_login(a: &PayloadArgs, b: &PayloadArgs) -> bool {
    let is_same_server = match (&a.docker_server, &b.docker_server) {
        (Some(a), Some(b)) => same_registry(a, b),
        (a, b) => a == b,
    };
    is_same_server && a.docker_username == b.docker_username
}
