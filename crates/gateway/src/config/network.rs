//! One entry of the setting `proxy_protocol_from`. `balancers.rs` applies the setting.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};

/// The bits that precede an IPv4 address in its IPv6 form, `::ffff:192.0.2.1`.
const MAPPED_PREFIX_BITS: u8 = 96;

/// A network such as `10.0.5.0/28`, or a single address.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network(IpNet);

impl Network {
    /// An IPv4 `address` must not be in its IPv6 form, which `pi_net::Listener` guarantees.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }
}

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let refuse = |expected: &str| Err(format!("found `{text}`, expected {expected}"));
        let Ok(network) = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) else {
            return refuse("an IP address or a network, such as 10.0.5.7 or 10.0.5.0/28");
        };

        // `10.0.5.7/8` may be meant as one machine, and would trust millions.
        if network != network.trunc() {
            return refuse(&format!("the address {} or the network {}", network.addr(), network.trunc()));
        }
        let network = canonical(network);
        if network.prefix_len() == 0 {
            return refuse("only the load balancers' networks, because any client could forge its address");
        }
        Ok(Self(network))
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.0.to_string()
    }
}

/// Converts `::ffff:10.0.5.0/124` to `10.0.5.0/28`.
fn canonical(network: IpNet) -> IpNet {
    match (network.addr().to_canonical(), network.prefix_len().checked_sub(MAPPED_PREFIX_BITS)) {
        (IpAddr::V4(address), Some(bits)) => Ipv4Net::new_assert(address, bits).into(),
        _ => network,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        Network::try_from(text.to_owned()).map(String::from)
    }

    #[test]
    fn an_entry_is_an_address_or_a_network_of_either_family() {
        for (text, network) in [
            ("10.0.5.7", "10.0.5.7/32"),
            ("10.0.5.0/28", "10.0.5.0/28"),
            ("2001:db8::7", "2001:db8::7/128"),
            ("2001:db8::/64", "2001:db8::/64"),
            ("::ffff:10.0.5.7", "10.0.5.7/32"),
            ("::ffff:10.0.5.0/124", "10.0.5.0/28"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(network));
        }
    }

    #[test]
    fn an_entry_that_is_ambiguous_or_trusts_every_client_is_refused() {
        for (text, expected) in [
            ("10.0.5.7/8", "the address 10.0.5.7 or the network 10.0.0.0/8"),
            ("0.0.0.0/0", "only the load balancers' networks"),
            ("::/0", "only the load balancers' networks"),
            ("::ffff:0.0.0.0/96", "only the load balancers' networks"),
            ("10.0.5.0/33", "an IP address or a network"),
            ("10.0.5.7:7100", "an IP address or a network"),
            ("", "an IP address or a network"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with(&format!("found `{text}`, expected {expected}")), "{error}");
        }
    }
}
