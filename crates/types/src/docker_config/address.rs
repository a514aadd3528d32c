//! Defines when two addresses name the same registry, and which images an address covers.
//!
//! Choosing a credential and editing a payload both use this definition. Kubernetes' kubelet is
//! stricter about spellings: see [`super::keyring`].

use super::go_url;
use super::image::{HUB, HUB_ALIASES, HUB_KEY, ImageName};

/// The characters that make a host a pattern.
const WILDCARDS: [char; 3] = ['*', '[', ']'];

/// A registry, or a path within one, independent of its spelling.
///
/// These do not count: the scheme, the case of the host, the port 443, a final slash, the API paths
/// `/v1` and `/v2`, and which name of Docker Hub is used.
///
/// It has no `Debug`, because a misplaced password can parse as a host or path.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// Whether the host has wildcards. It is the first field, so patterns sort after exact hosts.
    is_pattern: bool,
    host: String,
    /// Empty, or begins with a slash and does not end with one.
    path: String,
}

/// How closely an address matches an image. A greater value is closer.
///
/// The order of the fields is the ranking: the longer path wins, then the longer prefix, and then
/// an exact host wins over a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Closeness {
    /// The length of the address's path, if the image is under it. `None` if the client asks for a
    /// whole registry and the address names only a part of it, or if only a prefix matches.
    pub(super) path_bytes: Option<usize>,
    /// The length of a path that ends inside a name, as `/team` in `/team-b/app`; otherwise 0. Such
    /// a match counts, as for Kubernetes' kubelets, but below all others.
    pub(super) prefix_bytes: usize,
    pub(super) is_exact_host: bool,
}

impl Closeness {
    pub(super) const MAX: Self = Self { path_bytes: Some(usize::MAX), prefix_bytes: 0, is_exact_host: true };
}

/// An image, prepared for comparison with many addresses.
pub(super) struct ParsedImage {
    pub(super) address: Address,
    /// The host as the image names it. `*.docker.io` matches only some names of Docker Hub.
    named_host: String,
}

impl ParsedImage {
    pub(super) fn of(image: &ImageName) -> Self {
        let named_host = normal_host(image.host());
        let path = image.as_str()[image.host().len()..].trim_end_matches('/');
        Self { address: Address::new(named_host.clone(), path), named_host }
    }
}

impl Address {
    /// Sorts before every pattern, and after every exact host.
    pub(super) const FIRST_PATTERN: Self =
        Self { is_pattern: true, host: String::new(), path: String::new() };

    /// Parses a key of a payload's `auths`. Returns `None` if it is not an address.
    pub fn parse(key: &str) -> Option<Self> {
        let key = index_key(go_url::split_scheme(key).1)?;
        let (host, path) = key.split_at(key.find('/').unwrap_or(key.len()));
        let path = match path.trim_end_matches('/') {
            "/v1" | "/v2" => "",
            path => path,
        };
        (!host.is_empty()).then(|| Self::new(normal_host(host), path))
    }

    fn new(host: String, path: &str) -> Self {
        let is_hub = host == HUB || HUB_ALIASES.contains(&host.as_str());
        let is_ipv6 = host.starts_with('[') && host.matches(':').count() > 1;
        Self {
            is_pattern: host.contains(WILDCARDS) && !is_ipv6,
            host: if is_hub { HUB_KEY.to_owned() } else { host },
            path: path.to_owned(),
        }
    }

    /// Whether a credential for this address can be chosen for `image`. Unlike `contains`, this
    /// also accepts a path that ends inside a name, and any path if `image` names only a registry.
    pub fn covers(&self, image: &ImageName) -> bool {
        self.closeness(&ParsedImage::of(image)).is_some()
    }

    pub(super) fn closeness(&self, target: &ParsedImage) -> Option<Closeness> {
        let wanted = &target.address;
        if !self.matches_host(if self.is_pattern { &target.named_host } else { &wanted.host }) {
            return None;
        }

        let path_bytes = self.contains_path(&wanted.path).then_some(self.path.len());
        let is_prefix = wanted.path.starts_with(&self.path);
        let prefix_bytes = if is_prefix && path_bytes.is_none() { self.path.len() } else { 0 };
        let closeness = Closeness { path_bytes, prefix_bytes, is_exact_host: !self.is_pattern };

        // Docker asks for a registry without naming the image, which may be under any path.
        (is_prefix || wanted.path.is_empty()).then_some(closeness)
    }

    /// Whether every image under `other` is also under this address.
    pub(super) fn contains(&self, other: &Self) -> bool {
        self.matches_host(&other.host) && self.contains_path(&other.path)
    }

    /// Whether this address is `other` with a longer path.
    pub(super) fn is_path_in(&self, other: &Self) -> bool {
        self.has_host_of(other) && self.path != other.path && other.contains_path(&self.path)
    }

    /// An invented image under this address, for which no narrower address has a login.
    pub fn sample_image(&self) -> Option<ImageName> {
        ImageName::from_server(&format!("{}/pi-sample/image", self.text().replace('*', "pi-sample"))).ok()
    }

    /// Estimates the work of [`Self::contains`] in both directions. A pattern takes quadratic time.
    pub(super) fn steps_to_compare(&self, other: &Self) -> usize {
        const FIXED: usize = 8;
        if self.is_pattern || other.is_pattern {
            (FIXED + self.host.len()) * (FIXED + other.host.len())
        } else {
            FIXED * FIXED
        }
    }

    /// The address of the whole registry.
    pub(super) fn without_path(&self) -> Self {
        Self { is_pattern: self.is_pattern, host: self.host.clone(), path: String::new() }
    }

    pub(super) fn has_host_of(&self, other: &Self) -> bool {
        self.host == other.host
    }

    pub(super) const fn is_pattern(&self) -> bool {
        self.is_pattern
    }

    /// Host and path. They are safe to show only if the parsed key was.
    pub fn text(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    fn matches_host(&self, host: &str) -> bool {
        if self.host == host {
            return true;
        }
        // The end of a pattern is literal. Comparing it first keeps a search of many patterns fast.
        let literal_end = || self.host.rsplit(WILDCARDS).next().unwrap_or_default();
        self.is_pattern && host.ends_with(literal_end()) && go_url::host_matches(&self.host, host)
    }

    /// `/team` contains `/team` and `/team/app`, but not `/team-b`.
    fn contains_path(&self, path: &str) -> bool {
        path.strip_prefix(&self.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

fn normal_host(host: &str) -> String {
    host.trim_suffix(":443").to_ascii_lowercase()
}

/// The [`Address`] of a key as text: host and path. All names of Docker Hub give `index.docker.io`.
/// Returns `None` if the key is not an address.
///
/// The result is not safe to show, because a misplaced password can parse as a host or path.
pub fn registry(address: &str) -> Option<String> {
    Address::parse(address).map(|address| address.text())
}

/// Whether two keys name the same registry, or the same path in it.
pub fn same_registry(a: &str, b: &str) -> bool {
    a == b || Address::parse(a).is_some_and(|a| Some(a) == Address::parse(b))
}

/// Whether a key names Docker Hub or a path in it, by any of its names.
pub fn is_docker_hub(key: &str) -> bool {
    Address::parse(key).is_some_and(|address| address.host == HUB_KEY)
}

/// Whether a key holds a token of a Docker account instead of a registry's login.
///
/// After a login in the browser, Docker saves the account's session beside the login, under
/// `https://index.docker.io/v1/access-token` and `…/refresh-token`. These tokens act for the whole
/// account, so no pull may get them.
pub fn is_account_token(key: &str) -> bool {
    let is_token = |address: Address| {
        address.host == HUB_KEY
            && matches!(address.path.trim_start_matches('/'), "access-token" | "refresh-token")
    };
    // Every list and lookup calls this function, so ordinary keys are not parsed.
    key.contains("-token") && Address::parse(key).is_some_and(is_token)
}

/// Normalizes an address for matching. Drops scheme, user and query, and also `/v1` or `/v2` if a
/// slash follows.
pub(super) fn index_key(address: &str) -> Option<String> {
    let url = go_url::parse(go_url::without_scheme(address).unwrap_or(address))?;
    let path = match url.path.as_str() {
        path if path.starts_with("/v1/") || path.starts_with("/v2/") => &path[3..],
        path => path,
    };
    Some(if path == "/" { url.host } else { url.host + path })
}
