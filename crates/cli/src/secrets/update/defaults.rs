//! Takes the registry and the user of a new password from the stored secret, if the options omit
//! them.
//!
//! Every writer can change the stored address, and so choose where the next password goes. The
//! address is therefore used only at a prompt, which names it. Otherwise the default is Docker Hub,
//! as in kubectl, and the secret must have no other registry.

use std::collections::BTreeSet;

use pi_client::secrets::Secret;
use pi_types::DEFAULT_SERVER;
use pi_types::docker_config::{Logins, same_registry};
use pi_types::terminal::escaped;

use super::Update;
use super::mode::Mode;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::payload::{self, PayloadArgs};
use crate::session::Region;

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
            let Some(read) = self.access_if_allowed(region).await.transpose() else {
                denied.push(region);
                continue;
            };
            if let Ok(old) = &read {
                let target = self.target(region, &old.logins)?;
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
            self.prefetched.get_mut().insert(region.name.clone(), read);
        }

        if let Some(target) = &agreed {
            self.check_registry_is_meant(target, cx)?;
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

    /// Refuses a stored address that neither the options nor a prompt name.
    fn check_registry_is_meant(&self, target: &ChosenLogin, cx: &Context) -> Result {
        let typed = &self.args.credential;
        let is_docker_hub = same_registry(&target.shown, DEFAULT_SERVER);
        if typed.docker_server.is_some() || is_docker_hub || payload::prompts(typed, cx) {
            return Ok(());
        }

        Err(Failure::usage(format!(
            "--docker-server is required, because every writer can change the registry of secret \"{}\", and \
             so redirect its next password",
            self.id.name
        ))
        .no_effect()
        .advise(format!(
            "If the new password is for its present registry, add --docker-server={}",
            target.shown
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

fn is_same_login(a: &PayloadArgs, b: &PayloadArgs) -> bool {
    let is_same_server = match (&a.docker_server, &b.docker_server) {
        (Some(a), Some(b)) => same_registry(a, b),
        (a, b) => a == b,
    };
    is_same_server && a.docker_username == b.docker_username
}
