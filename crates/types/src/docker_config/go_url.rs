//! The parts of Go's `net/url` and `path/filepath` that match registry addresses with images.
//!
//! Kubernetes' kubelet parses both with `url.Parse("https://" + address)`. This port refuses, drops
//! (user, query, fragment) and unescapes the same things. A stricter URL library would match
//! credentials with different images.

use zeroize::{Zeroize as _, Zeroizing};

/// The DNS limit. It excludes JWTs, whose dot-separated parts are longer.
pub(super) const HOST_LABEL_BYTES_MAX: usize = 63;

pub(super) struct GoUrl {
    /// With the port, without a user.
    pub(super) host: String,
    /// Unescaped; empty or beginning with `/`.
    pub(super) path: String,
}

/// The rest of an address that begins with `https://` or `http://`.
pub(super) fn without_scheme(address: &str) -> Option<&str> {
    address.strip_prefix("https://").or_else(|| address.strip_prefix("http://"))
}

/// Splits off any scheme with its `://`, such as Helm's `oci://`. The scheme may be empty.
pub(super) fn split_scheme(address: &str) -> (&str, &str) {
    let letters = address.bytes().take_while(u8::is_ascii_alphabetic).count();
    let has_scheme = letters > 0 && address[letters..].starts_with("://");
    address.split_at(if has_scheme { letters + "://".len() } else { 0 })
}

/// Parses the text after `https://`. Returns `None` where Go reports an error.
///
/// Unlike Go, it refuses escapes that decode to invalid UTF-8. No image name could match those.
pub(super) fn parse(address: &str) -> Option<GoUrl> {
    if address.bytes().any(|byte| byte < b' ' || byte == 0x7f) {
        return None;
    }
    let (address, fragment) = address.split_once('#').unwrap_or((address, ""));
    // The fragment and the user are only validated. Their copies may hold a password.
    unescape(fragment, Part::Path)?.zeroize();
    let address = address.split_once('?').map_or(address, |(address, _query)| address);
    let slash = address.find('/').unwrap_or(address.len());
    let (authority, path) = address.split_at(slash);
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if !user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&byte)) {
        return None;
    }
    unescape(user, Part::Path)?.zeroize();
    Some(GoUrl { host: parse_host(host)?, path: unescape(path, Part::Path)? })
}

/// The ports must be equal as text, and each label of `pattern` must match as a glob.
pub(super) fn host_matches(pattern: &str, host: &str) -> bool {
    let (patterns, pattern_port) = split_host(pattern);
    let (labels, port) = split_host(host);
    // A glob takes quadratic time, and a longer label names no host.
    let matches = |(pattern, label): (&str, &str)| {
        if label.len() > HOST_LABEL_BYTES_MAX { pattern == label } else { glob(pattern, label) }
    };
    pattern_port == port
        && patterns.split('.').count() == labels.split('.').count()
        && patterns.split('.').zip(labels.split('.')).all(matches)
}

/// Splits a host into name and port. The port is empty if `net.SplitHostPort` would fail.
fn split_host(host: &str) -> (&str, &str) {
    split_port(host).unwrap_or((host, ""))
}

fn split_port(host: &str) -> Option<(&str, &str)> {
    let (name, port) = host.rsplit_once(':')?;
    let name = match name.strip_prefix('[') {
        Some(address) => address.strip_suffix(']')?,
        None if name.contains(':') => return None,
        None => name,
    };
    if name.contains(['[', ']']) || port.contains(['[', ']']) { None } else { Some((name, port)) }
}

fn parse_host(host: &str) -> Option<String> {
    let port = if host.starts_with('[') {
        &host[host.rfind(']')? + 1..]
    } else {
        host.rfind(':').map_or("", |at| &host[at..])
    };
    match port.strip_prefix(':') {
        Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => {}
        None if port.is_empty() => {}
        _ => return None,
    }
    unescape(host, Part::Host)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Host,
    Path,
}

/// Decodes percent escapes. A host may escape only `%` and non-ASCII bytes, and allows few symbols.
fn unescape(text: &str, part: Part) -> Option<String> {
    let mut out = Zeroizing::new(Vec::with_capacity(text.len()));
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let high = hex(bytes.next()?)?;
            let low = hex(bytes.next()?)?;
            let decoded = (high << 4) | low;
            if part == Part::Host && high < 8 && decoded != b'%' {
                return None;
            }
            out.push(decoded);
        } else if part == Part::Host && byte.is_ascii() && !is_allowed_in_host(byte) {
            return None;
        } else {
            out.push(byte);
        }
    }
    str::from_utf8(&out).ok().map(str::to_owned)
}

fn hex(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}

fn is_allowed_in_host(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:[]<>\"".contains(&byte)
}

/// `filepath.Match` on one label of a host: `*` and classes such as `[a-z]`. A malformed pattern
/// matches nothing. The other special characters, `?`, `^` and `\`, cannot occur in a host.
fn glob(pattern: &str, text: &str) -> bool {
    let pattern: Vec<char> = pattern.chars().collect();
    let text: Vec<char> = text.chars().collect();
    let mut p = 0;
    let mut t = 0;
    // The backtracking point: the pattern position after the last `*`, and its text position.
    let mut retry: Option<(usize, usize)> = None;
    loop {
        if pattern.get(p) == Some(&'*') {
            p += 1;
            retry = Some((p, t));
            continue;
        }
        if p == pattern.len() && t == text.len() {
            return true;
        }
        let step = text.get(t).and_then(|c| match_one(&pattern[p..], *c));
        match (step, retry) {
            (Some(used), _) => (p, t) = (p + used, t + 1),
            (None, Some((after_star, start))) if start < text.len() => {
                retry = Some((after_star, start + 1));
                (p, t) = (after_star, start + 1);
            }
            (None, _) => return false,
        }
    }
}

/// If the pattern's first element matches `c`, returns that element's length.
fn match_one(pattern: &[char], c: char) -> Option<usize> {
    match pattern {
        ['[', class @ ..] => match_class(class, c).map(|used| used + 1),
        [literal, ..] => (*literal == c).then_some(1),
        [] => None,
    }
}

/// If the class after a `[` has `c`, returns its length with the `]`.
fn match_class(class: &[char], c: char) -> Option<usize> {
    let mut rest = class;
    let mut is_member = false;

    loop {
        let (low, high, after) = match rest {
            [']', after @ ..] => return is_member.then_some(class.len() - after.len()),
            [] | ['-', ..] | [_, '-'] | [_, '-', '-' | ']', ..] => return None,
            [low, '-', high, after @ ..] => (*low, *high, after),
            [only, after @ ..] => (*only, *only, after),
        };
        is_member |= (low..=high).contains(&c);
        rest = after;
    }
}
