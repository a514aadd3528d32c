//! `docker login` and `docker logout`, which edit the configured login secret.
//!
//! This is the only place where a plugin reads a whole payload: it must preserve the other logins.

use pi_client::secrets::{AccessRequest, CreateRequest, DeleteRequest, Secret, UpdateRequest};
use pi_client::settings::Settings;
use pi_client::{Error, reason};
use pi_types::docker_config::{Credential, registry, write};
use pi_types::document::{Node, Text};
use zeroize::Zeroizing;

use crate::Fault;
use crate::region::Region;

/// Maximum number of attempts when concurrent changes conflict.
const ATTEMPTS_MAX: usize = 3;
const AUTHS: &str = "auths";
const EMPTY: &[u8] = br#"{"auths":{}}"#;

/// The entries of a payload's `auths`.
type Logins = Vec<(Text, Node)>;

/// Adds a login, replacing any for the same registry.
pub(crate) async fn store(settings: &Settings, login: &Credential) -> Result<(), Fault> {
    let new = write(login);
    change(settings, |old| {
        remove(old, &login.server);
        old.append(logins(&mut read(&new)?)?);
        Ok(true)
    })
    .await
}

/// Removes a registry's login, and deletes the secret if it was the last. A missing login is not an
/// error, because `docker logout` tries several spellings of the registry.
pub(crate) async fn erase(settings: &Settings, server: &str) -> Result<(), Fault> {
    change(settings, |old| Ok(remove(old, server))).await
}

/// Reads, edits and writes back the login secret. `edit` returns whether it changed anything.
async fn change(settings: &Settings, edit: impl Fn(&mut Logins) -> Result<bool, Fault>) -> Result<(), Fault> {
    let Some(secret) = settings.login_secret()? else {
        return Err(Fault::other(
            "Pi keeps the credentials of this registry, and docker may not change them. To change one: `pi secret update`. To \
             allow docker login and logout, name a secret for them: `pi config set-context --current --login-secret NAME`, or \
             PI_LOGIN_SECRET",
        ));
    };
    let region = Region::of(settings).await?;
    let mut attempts = 0;
    loop {
        attempts += 1;
        let request = AccessRequest {
            region: region.name.clone(),
            namespace: region.namespace.clone(),
            name: secret.to_string(),
            ..AccessRequest::default()
        };
        let (old, mut document) = match region.client.access(request, region.call_options()).await {
            Ok(answer) => (Some(answer.secret.unwrap_or_default()), read(&Zeroizing::new(answer.payload))?),
            Err(error) if error.reason() == Some(reason::SECRET_NOT_FOUND) => (None, read(EMPTY)?),
            Err(error) => return Err(error.into()),
        };
        let logins = logins(&mut document)?;
        if !edit(logins)? {
            return Ok(());
        }
        let payload = (!logins.is_empty()).then(|| document.to_bytes().to_vec());
        match save(&region, secret.to_string(), old, payload).await {
            Err(error) if is_conflict(&error) && attempts < ATTEMPTS_MAX => {}
            saved => return Ok(saved?),
        }
    }
}

/// Stores the payload, or deletes the secret if there is none. Fails if `old` is out of date.
async fn save(at: &Region, name: String, old: Option<Secret>, payload: Option<Vec<u8>>) -> Result<(), Error> {
    let (region, namespace) = (at.name.clone(), at.namespace.clone());
    let Some(Secret { uid: expect_uid, revision: expect_revision, .. }) = old else {
        let payload = payload.unwrap_or_default();
        let request = CreateRequest { region, namespace, name, payload, ..Default::default() };
        return at.client.create(request, at.call_options()).await.map(drop);
    };
    if payload.is_none() {
        let request = DeleteRequest { region, namespace, name, expect_uid, expect_revision };
        return at.client.delete(request, at.call_options()).await.map(drop);
    }
    let request =
        UpdateRequest { region, namespace, name, payload, expect_uid, expect_revision, ..Default::default() };
    at.client.update(request, at.call_options()).await.map(drop)
}

fn is_conflict(error: &Error) -> bool {
    let conflicts = [reason::PRECONDITION_FAILED, reason::SECRET_EXISTS, reason::SECRET_NOT_FOUND];
    error.reason().is_some_and(|reason| conflicts.contains(&reason))
}

/// Returns whether a login was removed.
fn remove(logins: &mut Logins, server: &str) -> bool {
    let before = logins.len();
    logins.retain(|(address, _)| address.as_str() != server && registry(address) != registry(server));
    logins.len() != before
}

fn read(payload: &[u8]) -> Result<Node, Fault> {
    serde_json::from_slice(payload).map_err(|_| unreadable())
}

fn logins(document: &mut Node) -> Result<&mut Logins, Fault> {
    let Node::Map(fields) = document else { return Err(unreadable()) };
    match fields.iter_mut().find(|(key, _)| key.as_str() == AUTHS) {
        Some((_, Node::Map(logins))) => Ok(logins),
        _ => Err(unreadable()),
    }
}

fn unreadable() -> Fault {
    Fault::other("the secret for docker login is no Docker configuration: delete it, or name another one")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_removed_under_any_spelling_of_its_registry() {
        let payload =
            br#"{"auths":{"https://index.docker.io/v1/":{"auth":"YTpi"},"r.example.com":{"auth":"YTpi"}}}"#;
        for (server, left) in
            [("http://r.example.com", 1), ("R.example.com/", 1), ("docker.io", 1), ("example.com", 2)]
        {
            let mut document = read(payload).unwrap();
            let logins = logins(&mut document).unwrap();
            assert_eq!((remove(logins, server), logins.len()), (left == 1, left), "{server}");
        }
    }
}
