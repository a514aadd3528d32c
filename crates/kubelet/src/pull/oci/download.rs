//! Downloads manifests and blobs: the pulling part of the OCI distribution specification.
//!
//! The tenant chooses the registry, so it may be hostile. No response is read beyond its limit, and
//! no text from it is kept. This is not built on `oci-client`, which reads whole responses and
//! panics on a token that is not a valid header (docs/adr/0011).

use std::io;

use pi_registry::{MANIFESTS, Peer, Refused, RequestError, Retry, Session};
use reqwest::header::{CONTENT_RANGE, HeaderMap};
use reqwest::{Method, Response, StatusCode, Url};
use tokio::io::AsyncWriteExt as _;

use super::digest;
use super::layout::{Blob, Layout, MANIFEST_BYTES_MAX, PartFile};
use super::progress::Progress;
use super::retries::Retries;
use crate::pull::refused::incomplete;

/// One attempt to pull an image, with one login or none. No `Debug`: it holds a password.
pub(crate) struct Download<'a> {
    pub registry: &'a str,
    pub session: Session<'a>,
    pub layout: Layout,
    pub progress: Progress<'a>,
}

/// Where the name of a manifest comes from, which decides what a 404 means.
#[derive(Clone, Copy)]
pub(crate) enum NamedBy {
    /// The tag or digest may be mistyped.
    Pod,
    /// The registry has returned this valid digest, for a tag or in an index.
    Registry,
}

/// The part of a blob that has arrived.
struct Received {
    part: PartFile,
    hasher: aws_lc_rs::digest::Context,
    bytes: u64,
}

impl Download<'_> {
    /// Asks with HEAD for the digest of the manifest with the tag or digest `version`. `None` if
    /// the registry omits it. Unlike GET, HEAD does not count against Docker Hub's rate limit.
    pub(crate) async fn digest_of(&self, version: &str) -> Result<Option<String>, Refused> {
        let url = self.session.url(&format!("manifests/{version}"))?;
        let response = match self.retry(|| self.session.request(Method::HEAD, &url, MANIFESTS, 0)).await {
            // Some registries do not support HEAD.
            Err(refused) if matches!(refused.status(), Some(400 | 405 | 501)) => return Ok(None),
            result => result?,
        };
        self.progress.touch();
        let digest = response.headers().get("docker-content-digest").and_then(|value| value.to_str().ok());
        Ok(digest.filter(|text| digest::is_digest(text)).map(str::to_owned))
    }

    /// Gets a manifest by tag or digest.
    pub(crate) async fn manifest(&self, version: &str, named_by: NamedBy) -> Result<Vec<u8>, Refused> {
        let url = self.session.url(&format!("manifests/{version}"))?;
        let get = || async {
            let response = self.get(&url, MANIFESTS, 0).await.map_err(|failure| match named_by {
                NamedBy::Registry if failure.is_not_found => {
                    incomplete(self.registry, "manifest", version).into()
                }
                _ => failure,
            })?;
            self.session.body(response, MANIFEST_BYTES_MAX, Peer::Registry).await
        };
        self.retry(get).await
    }

    /// Stores a blob unless it is present. An interrupted download resumes where it stopped.
    pub(crate) async fn blob(&self, blob: &Blob) -> Result<(), Refused> {
        let path = self.layout.path(&blob.digest);
        let path = path.ok_or_else(|| Refused::failed("the image's manifest has an invalid digest"))?;
        if self.layout.has(blob).await {
            self.progress.add(blob.size);
            return Ok(());
        }

        let part = PartFile::create(path).await.map_err(disk_error)?;
        let mut received = Received { part, hasher: digest::hasher(&blob.digest), bytes: 0 };
        let mut url = self.session.url(&format!("blobs/{}", blob.digest))?;
        let others = blob.urls.iter().flatten().filter_map(|url| Url::parse(url).ok());
        let mut others = others.filter(|url| self.session.is_allowed(url));

        // Resume after each interruption. Progress resets the count of retries.
        let mut retries = Retries::new();
        let mut has_ranges = true;
        loop {
            let before = received.bytes;
            let from = if has_ranges { before } else { 0 };
            let Err(failure) = self.resume(&url, from, blob.size, &mut received).await else { break };
            if received.bytes > before {
                retries = Retries::new();
            }
            match failure.refused.status() {
                _ if failure.is_not_found => {
                    let missing = || incomplete(self.registry, "layer or configuration", &blob.digest);
                    url = others.next().filter(|_| before == 0).ok_or_else(missing)?;
                }
                Some(400 | 416) if from > 0 => has_ranges = false,
                _ => retries.pause(failure, self.session.is_reached()).await?,
            }
        }

        if digest::finish(received.hasher) != blob.digest {
            return Err(wrong_digest());
        }
        received.part.commit().await.map_err(disk_error)?;
        self.layout.add_receipt(&blob.digest).await.map_err(disk_error)
    }

    /// Requests a blob of `size` bytes from offset `from`, and appends the bytes that are new.
    async fn resume(
        &self,
        url: &Url,
        from: u64,
        size: u64,
        received: &mut Received,
    ) -> Result<(), RequestError> {
        let mut response = self.get(url, "*/*", from).await?;
        let is_part = response.status() == StatusCode::PARTIAL_CONTENT;
        // The offset of the response's next byte. A server that ignores the range begins at 0.
        let mut at = if is_part { first_byte(response.headers()).unwrap_or(u64::MAX) } else { 0 };
        if at > received.bytes {
            return Err(Refused::Status(416).into());
        }

        // Without `Content-Length`, a body that ends early may have been interrupted, so retry it.
        let retry = if response.content_length().is_some() { Retry::Never } else { Retry::Soon };
        let source = response.url().clone();
        let broken = |error| self.session.failure(&error, self.session.peer(&source), &source);
        while let Some(chunk) = response.chunk().await.map_err(broken)? {
            let known = usize::try_from(received.bytes - at).unwrap_or(usize::MAX);
            let new = chunk.get(known..).unwrap_or_default();
            at += chunk.len() as u64;
            if at > size {
                return Err(Refused::failed("a downloaded layer is larger than the manifest declares").into());
            }
            self.progress.add(new.len() as u64);
            received.part.file.write_all(new).await.map_err(disk_error)?;
            received.hasher.update(new);
            received.bytes += new.len() as u64;
        }

        let refused = Refused::failed("a downloaded layer is smaller than the manifest declares");
        if received.bytes == size { Ok(()) } else { Err(RequestError::new(refused, retry)) }
    }

    async fn get(&self, url: &Url, accept: &'static str, from: u64) -> Result<Response, RequestError> {
        self.session.request(Method::GET, url, accept, from).await.inspect(|_| self.progress.touch())
    }

    async fn retry<T, F>(&self, request: impl Fn() -> F) -> Result<T, Refused>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let mut retries = Retries::new();
        loop {
            match request().await {
                Ok(done) => return Ok(done),
                Err(failure) => retries.pause(failure, self.session.is_reached()).await?,
            }
        }
    }
}

/// The offset of a partial response: `Content-Range: bytes 100-199/200`.
pub(super) fn first_byte(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?;
    range.split_once('-')?.0.trim().parse().ok()
}

pub(crate) fn wrong_digest() -> Refused {
    Refused::failed("the data from the registry does not match the expected digest")
}

pub(crate) fn disk_error(error: io::Error) -> Refused {
    Refused::Failed(format!("cannot store the image on this machine: {error}"))
}
