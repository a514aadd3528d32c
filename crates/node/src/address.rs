//! Validates addresses that other machines connect to. Used by the configuration and by membership
//! changes.

use std::net::IpAddr;

/// A DNS name of 253 bytes and a port, with a small margin.
const BYTES_MAX: usize = 261;

/// Whether `address` is `host:port`, with a DNS name or a non-wildcard IP address (IPv6 in
/// brackets) and a port from 1 to 65535. Checks only the syntax.
pub(crate) fn is_host_and_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    let bare = pi_runtime::host::without_brackets(host);
    let host_fits = match bare.parse::<IpAddr>() {
        Ok(ip) => !ip.is_unspecified() && ip.is_ipv6() == host.starts_with('['),
        Err(_) => !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b)),
    };
    // `parse` alone would accept "+80".
    let digits = port.bytes().all(|b| b.is_ascii_digit());
    let port_fits = digits && port.parse::<u16>().is_ok_and(|port| port > 0);
    host_fits && port_fits && address.len() <= BYTES_MAX
}

/// Whether two addresses differ at most in spelling: case, a final dot, or the form of a number.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    let parts = |address: &str| {
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']', '.']);
        let host = host.parse::<IpAddr>().map_or_else(|_| host.to_ascii_lowercase(), |ip| ip.to_string());
        Some((host, port.parse::<u16>().ok()))
    };
    parts(one) == parts(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_spelling_of_an_address_may_differ() {
        for (one, other, expected) in [
            ("node4.example.com:7102", "Node4.Example.COM.:7102", true),
            ("[2001:db8::4]:7102", "[2001:DB8:0:0:0:0:0:4]:07102", true),
            ("10.0.0.4:7102", "10.0.0.4:7101", false),
            ("10.0.0.4:7102", "10.0.0.5:7102", false),
            ("node4:7102", "node4.example.com:7102", false),
        ] {
            assert_eq!(is_same(one, other), expected, "{one} {other}");
        }
    }

    #[test]
    fn an_address_needs_a_host_and_a_valid_port() {
        for good in ["node-1:7101", "127.0.0.1:1", "[::1]:65535", "node_1.pi.svc.cluster.local:80"] {
            assert!(is_host_and_port(good), "{good}");
        }
        let long = format!("{}:80", "a".repeat(300));
        for bad in [
            "",
            ":80",
            "h",
            "h:",
            "h:0",
            "h:65536",
            "h:+80",
            "0.0.0.0:80",
            "[::]:80",
            "::1:80",
            "[h]:80",
            "http://h:80",
            "h h:80",
            long.as_str(),
        ] {
            assert!(!is_host_and_port(bad), "{bad}");
        }
    }
}
