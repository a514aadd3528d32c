//! The name or IP address of a machine.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A DNS name in lower case, or an IP address that is not a wildcard. It is safe as a file name and
/// as an argument of `ssh`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Host(String);

impl Host {
    /// The host of a `host:port`.
    pub fn of_address(address: &str) -> Option<Self> {
        address.rsplit_once(':')?.0.parse().ok()
    }

    /// The name or address as text. An IPv6 address has no brackets.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The address, unless the host is a DNS name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }

    /// `host:port`, with brackets around an IPv6 address.
    pub fn with_port(&self, port: u16) -> String {
        match self.ip() {
            Some(IpAddr::V6(_)) => format!("[{self}]:{port}"),
            _ => format!("{self}:{port}"),
        }
    }
}

impl FromStr for Host {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let in_brackets = text.strip_circumfix('[', ']');
        let expected = match in_brackets.unwrap_or(text).parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() => "an address that other machines can connect to",
            Ok(ip) => return Ok(Self(ip.to_string())),
            Err(_) if is_dns_name(text) => return Ok(Self(text.to_owned())),
            Err(_) if text.contains(':') => {
                "a DNS name or an IP address without a port. Ports have their own keys: \
                 { host = \"HOST\", port = 7100 } for a gateway, and \
                 { host = \"HOST\", client_port = 7101, raft_port = 7102 } for a node"
            }
            Err(_) if text.ends_with('.') => "a DNS name or an IP address without the final dot",
            Err(_) => "a DNS name in lower case, or an IP address",
        };
        Err(format!("found {text:?}, expected {expected}"))
    }
}

fn is_dns_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    // A name such as 10.0.0.256 is a mistyped address.
    let ends_in_number = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
    text.len() <= NAME_BYTES_MAX && text.split('.').all(is_label) && !ends_in_number
}

impl TryFrom<String> for Host {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Host> for String {
    fn from(host: Host) -> Self {
        host.0
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}
