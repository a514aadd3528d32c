//! `docker-credential-pi`: a credential helper for Docker, Podman, Skopeo and Buildah.
//!
//! The caller passes a command as the argument and its data on standard input. Errors are written
//! to both standard output and standard error, because callers differ in which one they show.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use pi_client::Hidden;
use pi_types::DEFAULT_SERVER;
use pi_types::docker_config::{self, ImageName};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::arguments::{Arguments, OPTIONS};
use crate::login;
use crate::region::{Found, Region};
use crate::{Fault, args, end, input, json, print, run};

/// Callers match these three texts exactly. After `NOT_FOUND` they continue without a credential.
const NOT_FOUND: &str = "credentials not found in native keychain";
const NO_SERVER: &str = "no credentials server URL";
const NO_USERNAME: &str = "no credentials username";
/// The user name that marks the secret as an identity token instead of a password.
const IDENTITY_TOKEN: &str = "<token>";
const EXAMPLE: &str = "`echo registry.example.com | docker-credential-pi get`";
const VERSION_LINE: &str = concat!("docker-credential-pi (Pi Secrets) ", env!("CARGO_PKG_VERSION"), "\n");
const USAGE: &str = "\
Gives Docker, Podman and others the credentials in Pi Secrets.

Usage: docker-credential-pi [OPTIONS] get|list|store|erase|version

  get       reads a registry from standard input, prints its credential
  list      prints the registries that there are credentials for, and their user names
  store     docker login: allowed where PI_LOGIN_SECRET or the context names a secret for it
  erase     docker logout: the same

Options:
";

/// A credential in the helper protocol.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Credential {
    #[serde(rename = "ServerURL")]
    server_url: String,
    username: String,
    secret: Hidden,
}

/// Runs the helper.
pub fn main() -> ExitCode {
    let outcome = run(answer(args()));
    if let Err(fault) = &outcome {
        let text = if let Fault::NoCredential(_) = fault { NOT_FOUND } else { fault.text() };
        print(format!("{text}\n").as_bytes());
    }
    end("docker-credential-pi", outcome)
}

async fn answer(args: impl Iterator<Item = String>) -> Result<Zeroizing<Vec<u8>>, Fault> {
    let arguments = Arguments::parse(args)?;
    let words: Vec<&str> = arguments.words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["get"] => {
            let input = input(EXAMPLE).await?;
            let (server, image) = server(&input)?;
            let Found { username, password, .. } =
                Region::of(&arguments.settings()?).await?.find(&image).await?;
            json(&Credential { server_url: server.to_owned(), username, secret: password })
        }
        ["list"] => json(&list(&Region::of(&arguments.settings()?).await?).await?),
        ["store"] => {
            let login = login_of(&input("`docker login registry.example.com`").await?)?;
            login::store(&arguments.settings()?, &login).await?;
            Ok(Zeroizing::default())
        }
        ["erase"] => {
            let input = input("`docker logout registry.example.com`").await?;
            let (server, _) = server(&input)?;
            login::erase(&arguments.settings()?, server).await?;
            Ok(Zeroizing::default())
        }
        ["version" | "--version"] => Ok(Zeroizing::new(VERSION_LINE.into())),
        ["--help"] => Ok(Zeroizing::new(format!("{USAGE}{OPTIONS}").into_bytes())),
        _ => Err(Fault::other("expected one of get, list, store, erase and version: --help explains them")),
    }
}

/// Parses the registry name from the caller's input.
fn server(input: &[u8]) -> Result<(&str, ImageName), Fault> {
    let server = str::from_utf8(input).map_err(|_| Fault::other("the registry's name is not UTF-8"))?.trim();
    if server.is_empty() {
        return Err(Fault::other(NO_SERVER));
    }
    Ok((server, ImageName::of_server(server).map_err(Fault::other)?))
}

fn login_of(input: &[u8]) -> Result<docker_config::Credential, Fault> {
    // serde's error could quote the password.
    let given: Credential = serde_json::from_slice(input).map_err(|_| {
        Fault::other("standard input is not a JSON object with the strings ServerURL, Username and Secret")
    })?;
    server(given.server_url.as_bytes())?;
    match given.username.as_str() {
        "" => Err(Fault::other(NO_USERNAME)),
        IDENTITY_TOKEN => Err(Fault::other(
            "the registry gave an identity token, which kubelets cannot use: log in with a user name and a password or \
             access token",
        )),
        _ => Ok(docker_config::Credential {
            server: given.server_url.trim().to_owned(),
            username: given.username,
            password: Zeroizing::new(given.secret.expose().to_owned()),
            email: None,
        }),
    }
}

/// Maps each registry to its user name; Docker has one credential per registry. Omits registries
/// without a unique credential: `docker build` gets each listed one, and drops all if one fails.
async fn list(region: &Region) -> Result<BTreeMap<String, String>, Fault> {
    let mut found = BTreeMap::new();
    let registries = region.registries().await?;
    // Skips wildcard hosts.
    let images = registries.iter().filter_map(|it| ImageName::of_server(it).ok());
    let names: BTreeSet<String> =
        images.map(|it| if it.is_on_hub() { DEFAULT_SERVER } else { it.host() }.to_owned()).collect();
    for name in names {
        let (_, registry) = server(name.as_bytes())?;
        match region.find(&registry).await {
            Ok(credential) => _ = found.insert(name, credential.username),
            Err(Fault::NoCredential(why) | Fault::Ambiguous(why)) => {
                eprintln!("docker-credential-pi: {name} is left out: {why}");
            }
            Err(fault) => return Err(fault),
        }
    }
    Ok(found)
}
