//! The `kms-v2` provider: a client for a Kubernetes KMS v2 plugin on a local Unix socket.
//!
//! The plugin wraps (encrypts) the seeds from which payload keys derive. Its responses are
//! untrusted: this file validates them as Kubernetes does, and [`super::unwrap_seed`] each seed.

use std::collections::BTreeMap;
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response};
use zeroize::Zeroizing;

use super::wire::key_management_service_client::KeyManagementServiceClient;
use super::wire::{DecryptRequest, EncryptRequest, StatusRequest};
use super::{Error, Kms, Status, Wrapped};
use crate::seed::{Seed, WrappedSeed};

/// [`Kms::name`] of this provider.
const NAME: &str = "kms-v2";

// The limits of KMS v2. That of annotations covers their keys and values together.
const CIPHERTEXT_BYTES_MAX: usize = 1_024;
const KEY_ID_BYTES_MAX: usize = 1_024;
const ANNOTATIONS_BYTES_MAX: usize = 32 * 1_024;
/// Maximum gRPC message size: twice what the largest valid fields need.
const MESSAGE_BYTES_MAX: usize = 2 * (ANNOTATIONS_BYTES_MAX + CIPHERTEXT_BYTES_MAX + KEY_ID_BYTES_MAX);
/// Accepted protocol versions, which are equivalent.
const VERSIONS: [&str; 2] = ["v2", "v2beta1"];
/// Maximum number of characters of a plugin's text that an error quotes.
const EXCERPT_CHARS_MAX: usize = 200;

/// A client for a plugin. Connects lazily, and reconnects after a failure.
pub(crate) struct Plugin {
    endpoint: String,
    client: KeyManagementServiceClient<Channel>,
    timeout: Duration,
}

impl Plugin {
    /// Creates a client for `unix:///absolute/path` without connecting. Needs a tokio runtime.
    ///
    /// Refuses abstract sockets (`unix:///@name`): they have no permissions, so any local program
    /// could impersonate the plugin.
    pub(crate) fn new(endpoint: &str, timeout: Duration) -> Result<Self, Error> {
        let wrong = |why| Error::Endpoint(endpoint.to_owned(), why);
        check_endpoint(endpoint).map_err(wrong)?;
        let channel = Endpoint::from_shared(endpoint.to_owned())
            .map_err(|_| wrong("is not a valid URI"))?
            .connect_timeout(timeout)
            .connect_lazy();
        let client = KeyManagementServiceClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Ok(Self { endpoint: endpoint.to_owned(), client, timeout })
    }

    /// Sends the timeout with the request, so that the plugin can give up too.
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(self.timeout);
        request
    }

    /// Runs a call with the timeout, which includes connecting.
    async fn call<T>(
        &self,
        text: ErrorText,
        call: impl Future<Output = Result<Response<T>, tonic::Status>>,
    ) -> Result<T, Error> {
        let (why, is_timeout) = match tokio::time::timeout(self.timeout, call).await {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            Ok(Err(status)) => {
                // tonic reports an expired request timeout as `Cancelled`.
                (refusal(text, &status), matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled))
            }
            Err(_) => (format!("no response within {} ms", self.timeout.as_millis()), true),
        };
        Err(Error::Unavailable { provider: NAME, endpoint: self.endpoint.clone(), why, is_timeout })
    }

    fn invalid(&self, why: String) -> Error {
        Error::Invalid(self.endpoint.clone(), why)
    }
}

#[tonic::async_trait]
impl Kms for Plugin {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn status(&self) -> Result<Status, Error> {
        let mut client = self.client.clone();
        let answer = self.call(ErrorText::Quoted, client.status(self.request(StatusRequest {}))).await?;
        if !VERSIONS.contains(&answer.version.as_str()) {
            let found = excerpt(&answer.version);
            return Err(self.invalid(format!("version is {found:?}, expected \"v2\" or \"v2beta1\"")));
        }
        if answer.healthz != "ok" {
            let why = format!("healthz is {:?}, expected \"ok\"", excerpt(&answer.healthz));
            return Err(Error::Unhealthy(self.endpoint.clone(), why));
        }
        check_size("key_id", answer.key_id.len(), KEY_ID_BYTES_MAX).map_err(|why| self.invalid(why))?;
        Ok(Status { key_id: answer.key_id, version: answer.version })
    }

    async fn wrap(&self, seed: &Seed) -> Result<Wrapped, Error> {
        let mut client = self.client.clone();
        let request = EncryptRequest { plaintext: seed.expose().to_vec(), uid: call_id() };
        let answer = self.call(ErrorText::Withheld, client.encrypt(self.request(request))).await?;
        let wrapped =
            Wrapped { key_id: answer.key_id, ciphertext: answer.ciphertext, annotations: answer.annotations };
        check_wrapped(&wrapped, seed).map_err(|why| self.invalid(why))?;
        Ok(wrapped)
    }

    async fn unwrap(&self, wrapped: &WrappedSeed) -> Result<Seed, Error> {
        let mut client = self.client.clone();
        let WrappedSeed { ciphertext, key_id, annotations, .. } = wrapped.clone();
        let request = DecryptRequest { ciphertext, uid: call_id(), key_id, annotations };
        let answer = self.call(ErrorText::Quoted, client.decrypt(self.request(request))).await?;
        let plaintext = Zeroizing::new(answer.plaintext);
        let bytes = plaintext.len();
        Seed::from_bytes(&plaintext)
            .ok_or_else(|| self.invalid(format!("the decrypted seed has {bytes} bytes, expected 32")))
    }
}

/// Returns the cause if `endpoint` is no address of a plugin.
pub(crate) fn check_endpoint(endpoint: &str) -> Result<(), &'static str> {
    match endpoint.strip_prefix("unix://") {
        None => Err("the address is not a Unix socket"),
        Some(path) if path.starts_with("/@") || path.starts_with('@') => {
            Err("abstract sockets are not allowed: any local program could impersonate the KMS plugin")
        }
        Some(path) if !path.starts_with('/') || path == "/" => {
            Err("the address does not contain an absolute path")
        }
        Some(_) => Ok(()),
    }
}

fn check_size(field: &str, bytes: usize, bytes_max: usize) -> Result<(), String> {
    match bytes {
        0 => Err(format!("{field} is empty")),
        _ if bytes > bytes_max => Err(format!("{field} is too large: {bytes} bytes (limit {bytes_max})")),
        _ => Ok(()),
    }
}

fn check_wrapped(wrapped: &Wrapped, seed: &Seed) -> Result<(), String> {
    check_size("key_id", wrapped.key_id.len(), KEY_ID_BYTES_MAX)?;
    check_size("ciphertext", wrapped.ciphertext.len(), CIPHERTEXT_BYTES_MAX)?;
    // Stricter than the API server: an unencrypted seed would reach log, snapshots and backups.
    let parts = [wrapped.ciphertext.as_slice(), wrapped.key_id.as_bytes()];
    let mut clear = parts.into_iter().chain(wrapped.annotations.values().map(Vec::as_slice));
    if clear.any(|bytes| bytes.windows(seed.expose().len()).any(|window| window == seed.expose())) {
        return Err("the KMS plugin returned the seed unencrypted".to_owned());
    }
    check_annotations(&wrapped.annotations)
}

fn check_annotations(annotations: &BTreeMap<String, Vec<u8>>) -> Result<(), String> {
    let bytes: usize = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > ANNOTATIONS_BYTES_MAX {
        return Err(format!("annotations are too large: {bytes} bytes (limit {ANNOTATIONS_BYTES_MAX})"));
    }
    let invalid = annotations.keys().find(|key| !is_domain_name(key));
    let expected = "a fully qualified domain name such as version.kms.example.com";
    invalid.map_or(Ok(()), |key| Err(format!("annotation {:?} is not {expected}", excerpt(key))))
}

/// Kubernetes' check for a fully qualified domain name: at least two labels, optional final dot.
fn is_domain_name(name: &str) -> bool {
    let name = name.trim_suffix('.');
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= 253 && name.contains('.') && name.split('.').all(label)
}

/// Whether an error may quote the plugin's message. After Encrypt, that could contain the seed.
#[derive(Clone, Copy)]
enum ErrorText {
    Quoted,
    Withheld,
}

fn refusal(text: ErrorText, status: &tonic::Status) -> String {
    let code = status.code();
    let innermost = pi_runtime::causes::chain(status).last();
    match (innermost.and_then(|cause| cause.downcast_ref::<std::io::Error>()), text) {
        // The status says only "transport error". Its cause is, for example, a missing socket.
        (Some(cause), _) if code == Code::Unavailable => cause.to_string(),
        (_, ErrorText::Quoted) if status.message().is_empty() => format!("{code:?}"),
        (_, ErrorText::Quoted) => format!("{code:?}: {}", excerpt(status.message())),
        (_, ErrorText::Withheld) => format!("{code:?}; see the KMS plugin's log for details"),
    }
}

/// Truncates a plugin's text and replaces its control characters.
fn excerpt(text: &str) -> String {
    text.chars().take(EXCERPT_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// An id for one call, for the plugin's log.
fn call_id() -> String {
    uuid::Uuid::new_v4().to_string()
}

#[cfg(test)]
mod tests;
