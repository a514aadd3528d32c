//! Decides from its text whether a host is this machine. Names are never resolved, because the
//! answer could change before the connection is made.

use std::net::IpAddr;

/// Whether `host` is `localhost`, an address in 127.0.0.0/8, or `::1` with or without brackets.
///
/// This decides where plaintext may go, so it is strict. To accept an IPv4-mapped address such as
/// `::ffff:127.0.0.1` too, pass the host through [`canonical`].
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip(host).is_some_and(|ip| ip.is_loopback())
}

/// Converts an IPv4-mapped IPv6 address to IPv4, and removes an address's brackets.
pub fn canonical(host: &str) -> String {
    ip(host).map_or_else(|| host.to_owned(), |ip| ip.to_canonical().to_string())
}

/// The part of `host:port` before its last colon.
pub fn without_port(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _port)| host)
}

/// Removes the brackets that an IPv6 address has in a URL.
pub fn without_brackets(host: &str) -> &str {
    host.strip_circumfix('[', ']').unwrap_or(host)
}

fn ip(host: &str) -> Option<IpAddr> {
    without_brackets(host).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_hosts_are_recognized_without_dns() {
        for address in ["127.0.0.1:1", "127.1.2.3:1", "localhost:1", "localhost", "[::1]:1"] {
            assert!(is_loopback(without_port(address)), "{address}");
        }
    }

    #[test]
    fn other_hosts_are_not_loopback_in_any_spelling() {
        let names = ["127.0.0.1.example.com", "localhost.example.com", "a@127.0.0.1", "[localhost]", ""];
        let addresses = ["192.0.2.1", "[::]", "0.0.0.0", "[::ffff:192.0.2.1]", "[::127.0.0.1]"];
        for host in names.into_iter().chain(addresses) {
            assert!(!is_loopback(host), "{host}");
            assert!(!is_loopback(&canonical(host)), "{host}");
        }
    }

    #[test]
    fn a_mapped_address_is_loopback_only_in_its_canonical_form() {
        assert!(!is_loopback("[::ffff:127.0.0.1]"));
        assert!(is_loopback(&canonical("[::ffff:127.0.0.1]")));
    }
}
