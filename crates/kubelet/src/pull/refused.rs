//! The message of a failed attempt: what the registry answered, whose login it was, and what helps.
//!
//! It contains no text from the registry, and equal failures give equal messages. So a pod's
//! message changes only when the cause does.

use std::sync::Arc;

use oci_spec::distribution::Reference;
use pi_registry::{Refused, advice, status};

use super::{LISTED_MAX, Secret};

/// For the message: which login an attempt used (`Of`), or why it had none (`Anonymous`).
pub(crate) enum Login {
    Of(String),
    Anonymous(String),
}

impl Login {
    pub(crate) fn of(secret: &Secret, key: &str) -> Self {
        let name = name(secret);
        let generation = secret.version.generation;
        Self::Of(format!("the login in secret {name} (generation {generation}, registry entry \"{key}\")"))
    }

    /// Explains why none of the pod's secrets was used for `server`.
    pub(crate) fn anonymous(secrets: &[Arc<Secret>], missing: usize, server: &str) -> Self {
        let names: Vec<String> = secrets.iter().take(LISTED_MAX).map(|secret| name(secret)).collect();
        let why = match names.as_slice() {
            [] if missing == 0 => "the pod has no imagePullSecrets".to_owned(),
            [] => "the pod's pull secrets do not exist yet".to_owned(),
            [name] => format!("secret {name} has no login for {server}"),
            names => format!("secrets {} have no login for {server}", names.join(", ")),
        };
        Self::Anonymous(format!("{why}, so the pull was anonymous"))
    }

    pub(crate) fn message(&self, refused: &Refused, reference: &Reference) -> String {
        match (refused, self) {
            (Refused::Failed(why), _) => why.clone(),
            (Refused::Unreachable { why, .. }, _) => {
                format!("{why} (the operator finds that server's address in pi-kubelet's log)")
            }
            (Refused::Unasked(code @ (401 | 403)), Self::Of(login)) => {
                format!("{}: {login} was not sent. {}", status(*code), advice::unasked(*code))
            }
            (Refused::Unasked(code), Self::Of(login)) => {
                let why = format!("the registry did not ask for {login}, so the pull was anonymous");
                Self::Anonymous(why).message(&Refused::Status(*code), reference)
            }
            (Refused::Unclear(why) | Refused::Incomplete(why), Self::Of(login)) => {
                format!("{why} (tried with {login})")
            }
            (Refused::Unclear(why), Self::Anonymous(why_none)) => format!("{why}; {why_none}"),
            // No secret would help, so none is named.
            (Refused::Redirected(why) | Refused::LoginWithheld(why) | Refused::Incomplete(why), _) => {
                why.clone()
            }
            (Refused::Status(code) | Refused::Unasked(code) | Refused::Login(code), _) => {
                format!("{}: {}", status(*code), self.explain(*code, reference))
            }
        }
    }

    fn explain(&self, code: u16, reference: &Reference) -> String {
        let registry = reference.registry();
        let repository = reference.repository();
        let no_image = match (reference.digest(), reference.tag()) {
            (Some(digest), _) => format!("{registry} has no image {repository}@{digest}"),
            (None, Some(tag)) => format!("{registry} has no image {repository}:{tag}"),
            (None, None) => format!("{registry} has no image {repository}"),
        };
        match (code, self) {
            (400, Self::Of(login)) => format!(
                "{registry} refused the request for {repository} with {login}. {}{}",
                advice::BAD_LOGIN,
                advice::OR_BAD_IMAGE
            ),
            (401, Self::Of(login)) => format!(
                "{registry} rejected {login}. Check the password, and that the user is allowed to pull \
                 {repository}"
            ),
            (403, Self::Of(login)) => format!("{registry} does not allow {login} to pull {repository}"),
            (401 | 403, Self::Anonymous(why)) => why.clone(),
            (404, Self::Of(login)) => {
                format!(
                    "{no_image}, or access was denied. Check the image name and tag. The pull used {login}"
                )
            }
            (404, Self::Anonymous(why)) => {
                format!("{no_image}, or the image is private. Check the image name and tag. Note that {why}")
            }
            (429, Self::Of(login)) => format!("{registry} is rate-limiting pulls that use {login}"),
            (429, Self::Anonymous(why)) => {
                format!(
                    "{registry} is rate-limiting anonymous pulls. Authenticated pulls may have a higher \
                     limit. Note that {why}"
                )
            }
            (500.., _) => {
                format!("{registry} is temporarily unable to serve {repository}. The pull will be retried")
            }
            _ => format!("{registry} refused the request for {repository}"),
        }
    }
}

/// The registry has the image's tag, but lacks a `part` of it. The caller has validated `digest`.
/// The next login is still tried, because a registry may show each user different content.
pub(super) fn incomplete(registry: &str, part: &str, digest: &str) -> Refused {
    Refused::Incomplete(format!(
        "{}: the image in {registry} is incomplete: its {part} {digest} is missing. Push the image again",
        status(404)
    ))
}

fn name(secret: &Secret) -> String {
    format!("{}/{}", secret.key.namespace, secret.key.name)
}
