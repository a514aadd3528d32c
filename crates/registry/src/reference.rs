//! Reads an image's name: registry, repository, tag and digest.
//!
//! `oci-spec` does the work. It refuses a registry named by its IPv6 address (`[::1]:5000/app`),
//! which docker and containerd accept, so that part is checked here.

use std::net::Ipv6Addr;

use oci_spec::distribution::Reference;

/// Stands in for an IPv6 address while `oci-spec` checks the rest of the name.
const STAND_IN: &str = "ipv6.invalid";

/// Parses the `image` of a container; `None` if it is invalid.
pub fn parse(image: &str) -> Option<Reference> {
    let Some((registry, rest)) = image.split_once('/').filter(|(first, _)| first.starts_with('[')) else {
        return image.parse().ok();
    };
    let (address, port) = registry.strip_prefix('[')?.split_once(']')?;
    address.parse::<Ipv6Addr>().ok()?;
    if !port.is_empty() && !port.starts_with(':') {
        return None;
    }
    let parsed: Reference = format!("{STAND_IN}{port}/{rest}").parse().ok()?;
    let registry = registry.to_owned();
    let repository = parsed.repository().to_owned();
    Some(match (parsed.tag().map(str::to_owned), parsed.digest().map(str::to_owned)) {
        (Some(tag), Some(digest)) => Reference::with_tag_and_digest(registry, repository, tag, digest),
        (None, Some(digest)) => Reference::with_digest(registry, repository, digest),
        (tag, None) => Reference::with_tag(registry, repository, tag.unwrap_or_else(|| "latest".to_owned())),
    })
}

/// The digest or tag that `image` names. The parser defaults to the tag "latest", which may not
/// exist in the repository.
pub fn named_version(image: &str) -> Option<String> {
    let has_version = image.rsplit('/').next()?.contains([':', '@']);
    if !has_version {
        return None;
    }

    let parsed = parse(image)?;
    parsed.digest().or(parsed.tag()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registries_may_be_named_by_their_ipv6_address() {
        for (image, expected) in [
            ("nginx", Some("docker.io/library/nginx:latest")),
            ("r.example.com:5000/a/b:c", Some("r.example.com:5000/a/b:c")),
            ("[::1]:5000/app", Some("[::1]:5000/app:latest")),
            ("[2001:db8::1]/team/app:v1", Some("[2001:db8::1]/team/app:v1")),
            ("[::1]:port/app", None),
            ("[::1]5000/app", None),
            ("[::1/app", None),
            ("[r.example.com]/app", None),
            ("[::1]:5000/App", None),
            ("Y::z", None),
        ] {
            assert_eq!(parse(image).map(|it| it.whole()).as_deref(), expected, "{image}");
        }
        let digest = format!("sha256:{}", "0".repeat(64));
        let both = format!("[::1]:5000/app:v1@{digest}");
        assert_eq!(parse(&both).unwrap().whole(), both);
    }
}
