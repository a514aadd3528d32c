//! `pi-credential-provider`: a kubelet image credential provider, protocol version 1.
//!
//! The kubelet writes a request to standard input and rejects a response with an unknown field. If
//! the plugin fails, the kubelet logs its standard error and pulls without these credentials.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pi_client::Hidden;
use pi_types::docker_config::{IDENTITY_TOKEN_USER, ImageName};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::arguments::{Arguments, OPTIONS};
use crate::region::ImageLogin;
use crate::regions::{Regions, Wait};
use crate::{Fault, args, end, explain, failover, input, json, run, warn};

const VERSION: &str = "credentialprovider.kubelet.k8s.io/v1";
/// Has the same messages as [`VERSION`]. The kubelet expects the version of its request back.
const BETA_VERSION: &str = "credentialprovider.kubelet.k8s.io/v1beta1";
const REQUEST: &str = "CredentialProviderRequest";
/// Equals the kubelet's delay before it retries a pull, so that a retry gets a fresh credential.
const CACHE_DEFAULT: Duration = Duration::from_secs(10);
const VERSION_LINE: &str = concat!("pi-credential-provider ", env!("CARGO_PKG_VERSION"), "\n");
const USAGE: &str = "\
Credential provider that gives a Kubernetes kubelet the registry logins in Pi Secrets

Examples:
  pi integrate kubelet           # print the configuration for the kubelet
  pi integrate kubelet --check   # run this provider as the kubelet would

Usage: pi-credential-provider [OPTIONS]

Options:
  --cache SECONDS    Maximum time that the kubelet caches a login; 0 disables caching. Default: 10
";

/// The error for a word that is no option. The word may be a variable with a token.
const STRAY_ARGUMENT: &str = "unexpected argument (not shown): `args` takes only options, and variables belong \
                              under `env`; see --help";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    api_version: String,
    kind: String,
    image: String,
    /// The pod's token, if the provider's configuration has `tokenAttributes`.
    service_account_token: Option<Hidden>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    api_version: String,
    kind: &'static str,
    /// Always `Image`, because images of one registry may have different credentials.
    cache_key_type: &'static str,
    cache_duration: String,
    /// Keyed by registry. Empty if there is no credential.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    auth: BTreeMap<String, ProviderLogin>,
}

#[derive(Serialize)]
struct ProviderLogin {
    username: String,
    password: Hidden,
}

/// Runs the provider.
pub fn main() -> ExitCode {
    end("pi-credential-provider", run(answer(args())))
}

async fn answer(args: impl Iterator<Item = String>) -> Result<Zeroizing<Vec<u8>>, Fault> {
    let arguments = Arguments::parse(args)?;
    match arguments.words.first().map(String::as_str) {
        None => {}
        Some("--help") => return Ok(Zeroizing::new(format!("{USAGE}{OPTIONS}").into_bytes())),
        Some("--version") => return Ok(Zeroizing::new(VERSION_LINE.into())),
        Some(_) => return Err(Fault::other(STRAY_ARGUMENT)),
    }

    let invalid = |_| Fault::other("--cache: expected a whole number of seconds, such as --cache=60");
    let seconds = arguments.cache.as_deref().map(str::parse).transpose().map_err(invalid)?;
    let cache_max = seconds.map_or(CACHE_DEFAULT, Duration::from_secs);

    if explain::is_setup_wanted() {
        return explain::setup(&arguments.settings()?).await.map(|()| Zeroizing::default());
    }

    let request = request(&input("`pi integrate kubelet --check`").await?)?;
    let image: ImageName = request.image.parse().map_err(Fault::other)?;

    // With a pod's token, the lookup is authorized as that pod instead of the node.
    let mut settings = arguments.settings()?;
    if let Some(token) = request.service_account_token.filter(|token| !token.is_empty()) {
        settings.act_as_pod(token)?;
    }

    let regions = Regions::of(&settings, Wait::Full).await?;
    let found = match failover::find(&regions, &image).await.and_then(usable) {
        Ok(found) => Some(found).inspect(|found| explain::login(found, None)),
        // The plugin succeeds with an empty response, because the image may be public.
        Err(Fault::NoCredential(why)) => {
            explain::missing(&why, &regions).await;
            None
        }
        Err(fault) => return Err(fault),
    };

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    json(&response(request.api_version, &image, found, cache_max, now))
}

/// Rejects an identity token (Docker's OAuth token), for which the kubelet's protocol has no field.
fn usable(found: ImageLogin) -> Result<ImageLogin, Fault> {
    if found.username != IDENTITY_TOKEN_USER {
        return Ok(found);
    }
    let ImageLogin { secret, entry, .. } = found;
    let why = format!(
        "secret {secret} has an identity token for {entry}, which kubelets cannot use. Store a username \
         and password instead"
    );
    warn(&why);
    Err(Fault::NoCredential(why))
}

fn request(input: &[u8]) -> Result<Request, Fault> {
    // serde's error could quote a service account token.
    let request: Request = serde_json::from_slice(input).map_err(|_| {
        Fault::other(format!("invalid input: expected a JSON {REQUEST} with apiVersion {VERSION}"))
    })?;
    if request.kind != REQUEST || ![VERSION, BETA_VERSION].contains(&request.api_version.as_str()) {
        let kind = request.kind;
        let version = request.api_version;
        return Err(Fault::other(format!(
            "unsupported request {kind:?} with apiVersion {version:?}: expected {REQUEST} with apiVersion \
             {VERSION}. Set this apiVersion for the provider in the kubelet's CredentialProviderConfig"
        )));
    }
    Ok(request)
}

fn response(
    api_version: String,
    image: &ImageName,
    found: Option<ImageLogin>,
    cache_max: Duration,
    now: Duration,
) -> Response {
    // The kubelet must not cache a credential beyond its expiry.
    let end = found.as_ref().and_then(|found| found.expire_time_ms);
    let left = end.map(|end| Duration::from_millis(end.try_into().unwrap_or(0)).saturating_sub(now));
    let cache = left.map_or(cache_max, |left| left.min(cache_max));

    // Key the login by the image's host: the kubelet may not match the address in the secret.
    let credential = |found: ImageLogin| ProviderLogin { username: found.username, password: found.password };
    let auth = found.map(|found| (image.host().to_owned(), credential(found)));
    Response {
        api_version,
        kind: "CredentialProviderResponse",
        cache_key_type: "Image",
        cache_duration: format!("{}s", cache.as_secs()),
        auth: auth.into_iter().collect(),
    }
}
