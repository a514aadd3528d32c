//! Normalizes the name of an image or registry for the choice of its credential.
//!
//! Clients spell Docker Hub differently: a pod has `alpine:3.20`, Docker asks its credential helper
//! for `https://index.docker.io/v1/`, and skopeo asks for `docker.io`.

use core::net::Ipv6Addr;
use std::fmt;
use std::str::FromStr;

use super::go_url::without_scheme;
use crate::{Invalid, limits};

/// Docker Hub's host in the names of images.
pub const HUB: &str = "docker.io";
/// The host in Docker Hub's default address.
pub(super) const HUB_KEY: &str = "index.docker.io";
/// Docker Hub's API and website hosts, which image names do not use.
pub(super) const HUB_ALIASES: [&str; 4] =
    ["registry-1.docker.io", "registry.hub.docker.com", "hub.docker.com", "registry.docker.io"];
/// Docker Hub's namespace for single-word image names.
const HUB_LIBRARY: &str = "library";

/// An image's registry and repository, without tag and digest, such as `docker.io/library/alpine`;
/// or a registry alone.
///
/// Its text form is read back as the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ImageName {
    text: String,
    host_bytes: usize,
}

impl ImageName {
    /// Parses the server that a client passes to a credential helper. The first component is always
    /// a registry: `nas` is a registry here, but an image in a pod.
    pub fn from_server(server: &str) -> Result<Self, Invalid> {
        Self::read(without_scheme(server).unwrap_or(server), Kind::Server)
    }

    /// Parses a whole registry, and refuses a path in it. The error never quotes the value.
    pub fn from_registry(registry: &str) -> Result<Self, Invalid> {
        Self::from_server(registry).ok().filter(Self::is_registry).ok_or_else(|| {
            Invalid::new("registry", "Invalid value: must be HOST or HOST:PORT, such as registry.example.com")
        })
    }

    /// The whole name.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The registry's host, with its port.
    pub fn host(&self) -> &str {
        &self.text[..self.host_bytes]
    }

    /// Whether it names a registry and no image.
    pub fn is_registry(&self) -> bool {
        self.text[self.host_bytes..].len() <= "/".len()
    }

    /// Whether Docker and Podman treat it as a name on Docker Hub. They treat the Hub's other hosts
    /// ([`super::is_docker_hub`]) as separate registries.
    pub fn is_on_hub(&self) -> bool {
        self.host() == HUB
    }

    /// Explains why a parser has refused `text` as the name of an image. Does not quote it.
    pub fn why_invalid(text: &str) -> &'static str {
        match without_scheme(text) {
            Some(_) => "the name of an image must not start with http:// or https://",
            None => common_mistake(text, Kind::Image)
                .unwrap_or("expected [REGISTRY[:PORT]/]REPOSITORY[:TAG][@DIGEST]"),
        }
    }

    fn read(text: &str, kind: Kind) -> Result<Self, Invalid> {
        // The value is not quoted: it may be an address with a password in it.
        let invalid = || {
            let expected = "Invalid value: must be an image name, such as registry.example.com/team/app:1.2, \
                            or a registry host, such as registry.example.com";
            let mistake = common_mistake(text, kind).map(|mistake| format!(": {mistake}"));
            Invalid::new("image", format!("{expected}{}", mistake.unwrap_or_default()))
        };

        let name = without_digest(text).filter(|name| !name.is_empty()).ok_or_else(invalid)?;
        let (host, path) = split(name, kind);
        let path = without_tag(path).ok_or_else(invalid)?;

        // Docker Hub has two names, and keeps its official images below `library/`.
        let host = if host == HUB_KEY { HUB } else { host };
        let path = match path {
            "" => String::new(),
            word if host == HUB && !word.contains('/') => format!("/{HUB_LIBRARY}/{word}"),
            path => format!("/{path}"),
        };
        if !is_valid_host(host) || !path.split('/').skip(1).all(is_valid_component) {
            return Err(invalid());
        }

        let bytes = host.len() + path.len();
        let limit = limits::IMAGE_NAME_BYTES_MAX;
        if bytes > limit {
            let reason = format!("Too long: {bytes} bytes (limit {limit})");
            return Err(Invalid::new("image", reason));
        }

        // Without the slash, `nas:5000` would be read as an image with a tag, and `nas/app` as one
        // on Docker Hub.
        let is_unambiguous = names_registry(host) || (host.contains(':') && !path.is_empty());
        let slash = if is_unambiguous { "" } else { "/" };
        Ok(Self { text: format!("{host}{path}{slash}"), host_bytes: host.len() })
    }
}

impl FromStr for ImageName {
    type Err = Invalid;

    /// Parses an image name from a pod, or a registry's address such as
    /// `https://index.docker.io/v1/`. The error never quotes the value.
    fn from_str(text: &str) -> Result<Self, Invalid> {
        match without_scheme(text) {
            Some(server) => Self::read(server, Kind::Server),
            None if text.ends_with('/') => Self::read(text, Kind::Server),
            None => Self::read(text, Kind::Image),
        }
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

/// How to interpret a name's first component.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Always a registry.
    Server,
    /// A registry if it looks like one, and otherwise part of a repository on Docker Hub.
    Image,
}

/// Names the mistake in an invalid name, if it is a common one.
fn common_mistake(text: &str, kind: Kind) -> Option<&'static str> {
    let name = text.split('@').next().unwrap_or_default();
    let (_, path) = split(name, kind);
    let repository = path.split(':').next().unwrap_or_default();

    Some(if text.contains(['$', '{']) {
        "the name contains a variable that was not replaced by its value"
    } else if text.contains(char::is_whitespace) {
        "the name must not contain spaces or line breaks"
    } else if repository.contains(|letter: char| letter.is_ascii_uppercase()) {
        "the repository's name must be in lower case"
    } else if path.ends_with(':') {
        "the tag after ':' is empty"
    } else if !repository.is_empty() && without_tag(path).is_none() {
        "a tag must consist of 1 to 128 letters, digits, '_', '.' and '-'"
    } else if text.contains("@sha") && without_digest(text).is_none() {
        "the digest must be complete, such as sha256: followed by 64 hexadecimal digits"
    } else {
        return None;
    })
}

/// Splits a name into registry and repository. An API path (`/v1`, `/v2`) is not a repository.
fn split(name: &str, kind: Kind) -> (&str, &str) {
    if kind == Kind::Server {
        let (host, path) = name.split_once('/').unwrap_or((name, ""));
        let path = path.trim_suffix('/');
        return (host, if matches!(path, "v1" | "v2") { "" } else { path });
    }
    match name.split_once('/') {
        Some((first, rest)) if first.contains(':') || names_registry(first) => (first, rest),
        None if names_registry(name) => (name, ""),
        _ => (HUB, name),
    }
}

/// Whether a lone component is a registry. A colon does not decide it, because a tag has one too.
fn names_registry(first: &str) -> bool {
    let name = first.split(':').next().unwrap_or_default();
    first.starts_with('[') || name.contains('.') || name == "localhost"
}

fn without_digest(text: &str) -> Option<&str> {
    let Some((name, digest)) = text.split_once('@') else { return Some(text) };
    let (algorithm, hex) = digest.split_once(':')?;
    let is_digest =
        algorithm.starts_with("sha") && hex.len() >= 32 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_digest.then_some(name)
}

/// Removes the tag from a repository's name.
fn without_tag(path: &str) -> Option<&str> {
    let Some((path, tag)) = path.split_once(':') else { return Some(path) };
    let is_tag = !path.is_empty()
        && (1..=128).contains(&tag.len())
        && tag.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    is_tag.then_some(path)
}

fn is_valid_host(host: &str) -> bool {
    let (name, port) = match host.strip_prefix('[') {
        Some(rest) => {
            let Some((address, port)) = rest.split_once(']') else { return false };
            if address.parse::<Ipv6Addr>().is_err() {
                return false;
            }
            ("ipv6", port)
        }
        None => host.split_at(host.find(':').unwrap_or(host.len())),
    };
    let is_port =
        |port: &str| (1..=5).contains(&port.len()) && port.bytes().all(|byte| byte.is_ascii_digit());
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    name.split('.').all(is_label) && (port.is_empty() || port.strip_prefix(':').is_some_and(is_port))
}

fn is_valid_component(component: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
    !component.is_empty() && component.bytes().all(is_allowed)
}
