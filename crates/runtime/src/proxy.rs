//! Which proxy a request uses, by the rules of Go's `net/http`.
//!
//! Docker, containerd, Skopeo and kubectl are written in Go, so an environment that works for them
//! must work here. The callers read the environment and open the connections.
//!
//! - `HTTPS_PROXY` is for `https`, and `HTTP_PROXY` for `http`.
//! - Go does not read `ALL_PROXY`. Only [`Rules::with_all_proxy`] does.
//! - A variable in capitals counts first, unless it is empty.
//! - `localhost` and loopback addresses never use a proxy, nor do the entries of `NO_PROXY`.
//!
//! **Invariant:** no `Display`, `Debug` or error of this module shows a proxy's user or password.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use zeroize::Zeroizing;

use crate::host::{canonical, is_loopback, without_brackets};

/// The protocol that a client speaks to a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP without encryption. An address without a scheme means this.
    Http,
    /// HTTP over TLS.
    Https,
    /// SOCKS 5. The proxy resolves names, as in Go.
    Socks5,
}

/// A proxy's address and login. It prints as `http://host:port`, without the login.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    protocol: Protocol,
    host: String,
    port: u16,
    /// The user and the password, after percent-decoding.
    login: Option<(Vec<u8>, Zeroizing<Vec<u8>>)>,
}

/// A text is not the address of a proxy. The error omits the text, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {0} in the proxy's address. Expected http://[USER:PASSWORD@]HOST[:PORT]")]
pub struct InvalidProxy(&'static str);

impl Proxy {
    /// The protocol between client and proxy.
    pub const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// `host:port`, with brackets around an IPv6 address.
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// `user:password`, which `Proxy-Authorization: Basic` carries in base64.
    pub fn expose_login(&self) -> Option<Zeroizing<Vec<u8>>> {
        let (user, password) = self.login.as_ref()?;
        Some(Zeroizing::new([user.as_slice(), b":", password.as_slice()].concat()))
    }

    /// The whole URL, including the login, for an HTTP library. Never print it.
    pub fn expose_url(&self) -> Zeroizing<String> {
        let Some((user, password)) = &self.login else {
            return Zeroizing::new(self.to_string());
        };
        let user = percent_encode(user, NON_ALPHANUMERIC);
        let password = percent_encode(password, NON_ALPHANUMERIC);
        Zeroizing::new(format!("{}://{user}:{password}@{}", self.scheme(), self.address()))
    }

    const fn scheme(&self) -> &'static str {
        match self.protocol {
            Protocol::Http => "http",
            Protocol::Https => "https",
            Protocol::Socks5 => "socks5",
        }
    }
}

impl FromStr for Proxy {
    type Err = InvalidProxy;

    fn from_str(text: &str) -> Result<Self, InvalidProxy> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (protocol, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (Protocol::Http, 80),
            "https" => (Protocol::Https, 443),
            "socks5" | "socks5h" => (Protocol::Socks5, 1080),
            _ => return Err(InvalidProxy("scheme")),
        };

        // The login ends at the last `@`, even after a `/`. Otherwise a part of a password that is
        // not percent-encoded could be taken for the host, and be printed.
        let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(login), rest));
        let login = login.map(|login| {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            (percent_decode_str(user).collect(), Zeroizing::new(percent_decode_str(password).collect()))
        });

        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (host, port) = split_port(authority);
        let port = port.map_or(Ok(default_port), str::parse).map_err(|_| InvalidProxy("port"))?;
        let is_name = !host.is_empty()
            && host.chars().all(|character| character.is_ascii_alphanumeric() || "-._".contains(character));
        if !is_name && host.parse::<IpAddr>().is_err() {
            return Err(InvalidProxy("host"));
        }
        Ok(Self { protocol, host: host.to_ascii_lowercase(), port, login })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme(), self.address())
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The proxy that a variable names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chosen {
    /// The proxy.
    pub proxy: Proxy,
    /// The variable's name as it was set, such as `https_proxy`, for error messages.
    pub variable: &'static str,
}

impl Chosen {
    /// Whether the variable is `ALL_PROXY`, which is often set for other programs.
    pub fn is_all_proxy(&self) -> bool {
        ALL_PROXY.contains(&self.variable)
    }
}

const ALL_PROXY: [&str; 2] = ["ALL_PROXY", "all_proxy"];

/// The proxy variables of an environment. The default uses no proxy.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    https: Option<Chosen>,
    http: Option<Chosen>,
    direct: Vec<Exception>,
    ignored: Vec<(&'static str, InvalidProxy)>,
}

impl Rules {
    /// Reads the variables through `variable`, which returns the value of a name.
    pub fn new(variable: impl Fn(&str) -> Option<String>) -> Self {
        let mut rules = Self::default();
        rules.https = rules.read(&variable, ["HTTPS_PROXY", "https_proxy"]);
        rules.http = rules.read(&variable, ["HTTP_PROXY", "http_proxy"]);

        // In a CGI program, the header `Proxy` of a request becomes the variable `HTTP_PROXY`.
        if variable("REQUEST_METHOD").is_some_and(|method| !method.is_empty()) {
            rules.http = None;
        }

        let list = first_set(&variable, ["NO_PROXY", "no_proxy"]).map(|(_, list)| list).unwrap_or_default();
        rules.direct = list.split(',').filter_map(Exception::parse).collect();
        rules
    }

    /// Like [`Rules::new`], but a scheme without a proxy of its own gets that of `ALL_PROXY`,
    /// unless that is a SOCKS proxy.
    pub fn with_all_proxy(variable: impl Fn(&str) -> Option<String>) -> Self {
        let mut rules = Self::new(&variable);
        let all = rules.read(&variable, ALL_PROXY).filter(|all| all.proxy.protocol != Protocol::Socks5);
        rules.https = rules.https.or_else(|| all.clone());
        rules.http = rules.http.or(all);
        rules
    }

    /// Whether some requests go through the proxy of `ALL_PROXY`.
    pub fn uses_all_proxy(&self) -> bool {
        self.https.iter().chain(&self.http).any(Chosen::is_all_proxy)
    }

    /// The proxy that one of `names` sets. An invalid value is recorded as ignored.
    fn read(
        &mut self,
        variable: impl Fn(&str) -> Option<String>,
        names: [&'static str; 2],
    ) -> Option<Chosen> {
        let (name, value) = first_set(variable, names)?;
        let proxy = Zeroizing::new(value).parse().map_err(|error| self.ignored.push((name, error))).ok()?;
        Some(Chosen { proxy, variable: name })
    }

    /// The variables that are ignored because their values are invalid. Callers warn about them.
    pub fn ignored(&self) -> &[(&'static str, InvalidProxy)] {
        &self.ignored
    }

    /// The proxy for a URL, or `None` for a direct connection. An IPv6 `host` may have brackets.
    /// `port` is the URL's own, if it has one.
    pub fn choose(&self, scheme: &str, host: &str, port: Option<u16>) -> Option<&Chosen> {
        let (chosen, default_port) = match scheme {
            "https" => (self.https.as_ref()?, 443),
            "http" => (self.http.as_ref()?, 80),
            _ => return None,
        };
        let port = port.unwrap_or(default_port);
        let host = without_brackets(host).to_ascii_lowercase();
        let ip = host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());

        let is_loopback = is_loopback(&canonical(&host));
        let is_listed = self.direct.iter().any(|entry| entry.covers(&host, ip, port));
        (!is_loopback && !is_listed).then_some(chosen)
    }
}

/// The name and value of the first of these variables that is not empty.
fn first_set(
    variable: impl Fn(&str) -> Option<String>,
    names: [&'static str; 2],
) -> Option<(&'static str, String)> {
    names.into_iter().find_map(|name| Some((name, variable(name).filter(|value| !value.is_empty())?)))
}

/// An entry of `NO_PROXY`.
#[derive(Clone, Debug)]
struct Exception {
    hosts: Hosts,
    /// `None` covers every port.
    port: Option<u16>,
}

#[derive(Clone, Debug)]
enum Hosts {
    /// `*`.
    All,
    /// `10.0.0.0/8` or `10.1.2.3`. Names are not resolved, so this covers addresses only.
    Network(IpNet),
    /// `example.com`: that name and all names below it.
    Domain(String),
    /// `.example.com` or `*.example.com`: only the names below it.
    Below(String),
}

impl Exception {
    /// Returns `None` for an empty or invalid entry, which Go skips too.
    fn parse(entry: &str) -> Option<Self> {
        let entry = entry.trim().to_ascii_lowercase();
        if entry == "*" {
            return Some(Self { hosts: Hosts::All, port: None });
        }
        if let Ok(network) = entry.parse() {
            return Some(Self { hosts: Hosts::Network(network), port: None });
        }

        let (host, port) = split_port(&entry);
        let port = port.map(str::parse).transpose().ok()?;
        let hosts = if let Ok(ip) = host.parse::<IpAddr>() {
            Hosts::Network(ip.to_canonical().into())
        } else if let Some(domain) = host.strip_prefix("*.").or_else(|| host.strip_prefix('.')) {
            Hosts::Below(domain.to_owned())
        } else {
            Hosts::Domain(host.to_owned())
        };
        (!host.is_empty()).then_some(Self { hosts, port })
    }

    fn covers(&self, host: &str, ip: Option<IpAddr>, port: u16) -> bool {
        let is_below = |domain: &str| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
        let covers_host = match &self.hosts {
            Hosts::All => true,
            Hosts::Network(network) => ip.is_some_and(|ip| network.contains(&ip)),
            Hosts::Domain(domain) => ip.is_none() && (host == domain || is_below(domain)),
            Hosts::Below(domain) => ip.is_none() && is_below(domain),
        };
        covers_host && self.port.is_none_or(|only| only == port)
    }
}

/// Splits `host`, `host:port`, `::1`, `[::1]` or `[::1]:port`, and removes the brackets.
fn split_port(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((host, port)) if host.ends_with(']') || !host.contains(':') => {
            (without_brackets(host), Some(port).filter(|port| !port.is_empty()))
        }
        _ => (without_brackets(text), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value_of(variables: &[(&str, &str)], name: &str) -> Option<String> {
        variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned())
    }

    fn rules(variables: &[(&str, &str)]) -> Rules {
        Rules::new(|name| value_of(variables, name))
    }

    #[test]
    fn no_proxy_takes_names_addresses_networks_and_ports() {
        for (list, host, port, is_direct) in [
            ("", "r.corp.test", None, false),
            ("", "localhost", None, true),
            ("", "127.8.9.1", None, true),
            ("", "[::1]", None, true),
            ("", "[::ffff:127.0.0.1]", None, true),
            ("*", "r.corp.test", None, true),
            ("a.test, * ,b.test", "192.0.2.1", None, true),
            ("corp.test", "corp.test", None, true),
            ("corp.test", "a.r.corp.test", None, true),
            ("corp.test", "evilcorp.test", None, false),
            ("corp.test", "corp.test.evil.test", None, false),
            (".corp.test", "r.corp.test", None, true),
            (".corp.test", "corp.test", None, false),
            ("*.corp.test", "r.corp.test", None, true),
            ("*.corp.test", "corp.test", None, false),
            ("*corp.test", "r.corp.test", None, false),
            (",, CORP.test ,", "R.Corp.Test", None, true),
            ("a.test b.test", "b.test", None, false),
            ("r.corp.test:5001", "r.corp.test", Some(5001), true),
            ("r.corp.test:5001", "r.corp.test", None, false),
            ("*.corp.test:443", "r.corp.test", None, true),
            (":443,r.corp.test:x", "r.corp.test", None, false),
            ("192.0.2.1", "192.0.2.1", Some(5000), true),
            ("192.0.2.1:5000", "192.0.2.1", Some(5001), false),
            ("2.1", "192.0.2.1", None, false),
            ("192.0.2.77/24", "192.0.2.1", None, true),
            ("192.0.2.0/25", "192.0.2.128", None, false),
            ("0.0.0.0/0", "r.corp.test", None, false),
            ("2001:db8::1", "[2001:db8:0::1]", None, true),
            ("[2001:db8::1]:443", "[2001:db8::1]", None, true),
            ("[2001:db8::1]:444", "[2001:db8::1]", None, false),
            ("2001:db8::/32", "2001:db8::5", None, true),
        ] {
            let rules = rules(&[("HTTPS_PROXY", "proxy.test:3128"), ("no_proxy", list)]);
            assert_eq!(rules.choose("https", host, port).is_none(), is_direct, "{list:?} {host} {port:?}");
        }
    }

    #[test]
    fn each_scheme_has_its_own_variable() {
        let cases: [(&[(&str, &str)], _, _); 8] = [
            (&[("HTTPS_PROXY", "a"), ("https_proxy", "b")], "https", Some("HTTPS_PROXY")),
            (&[("HTTPS_PROXY", ""), ("https_proxy", "b")], "https", Some("https_proxy")),
            (&[("HTTPS_PROXY", "a")], "http", None),
            (&[("HTTP_PROXY", "a")], "https", None),
            (&[("HTTP_PROXY", "a")], "http", Some("HTTP_PROXY")),
            (&[("HTTP_PROXY", "a"), ("REQUEST_METHOD", "GET")], "http", None),
            (&[("ALL_PROXY", "socks5://a"), ("all_proxy", "a")], "https", None),
            (&[("HTTPS_PROXY", "a"), ("NO_PROXY", ""), ("no_proxy", "r.test")], "https", None),
        ];
        for (variables, scheme, expected) in cases {
            let variable = rules(variables).choose(scheme, "r.test", None).map(|chosen| chosen.variable);
            assert_eq!(variable, expected, "{variables:?} {scheme}");
        }
    }

    #[test]
    fn all_proxy_serves_the_schemes_that_have_no_proxy_of_their_own() {
        let cases: [(&[(&str, &str)], _, _); 6] = [
            (&[("ALL_PROXY", "a")], "https", Some("ALL_PROXY")),
            (&[("all_proxy", "a")], "http", Some("all_proxy")),
            (&[("ALL_PROXY", "a"), ("https_proxy", "b")], "https", Some("https_proxy")),
            (&[("ALL_PROXY", "a"), ("https_proxy", "b")], "http", Some("ALL_PROXY")),
            (&[("ALL_PROXY", "a"), ("NO_PROXY", "r.test")], "https", None),
            (&[("ALL_PROXY", "socks5://a")], "https", None),
        ];
        for (variables, scheme, expected) in cases {
            let rules = Rules::with_all_proxy(|name| value_of(variables, name));
            let variable = rules.choose(scheme, "r.test", None).map(|chosen| chosen.variable);
            assert_eq!(variable, expected, "{variables:?} {scheme}");
        }
    }

    #[test]
    fn a_login_is_kept_but_never_shown() {
        for (text, shown, login) in [
            ("proxy.test", "http://proxy.test:80", None),
            ("HTTPS://Proxy.test/", "https://proxy.test:443", None),
            ("socks5h://[2001:db8::1]", "socks5://[2001:db8::1]:1080", None),
            ("bob:hunter2@proxy.test:3128", "http://proxy.test:3128", Some("bob:hunter2")),
            ("http://b%40b:hunter%2F2@[::1]:8/", "http://[::1]:8", Some("b@b:hunter/2")),
            ("http://bob:12/hunter#@2@proxy.test", "http://proxy.test:80", Some("bob:12/hunter#@2")),
        ] {
            let proxy: Proxy = text.parse().unwrap();
            assert_eq!(format!("{proxy} {proxy:?}"), format!("{shown} {shown}"));
            assert_eq!(proxy.expose_login().as_deref().map(Vec::as_slice), login.map(str::as_bytes));
            assert_eq!(proxy.expose_url().parse(), Ok(proxy));
        }
    }

    #[test]
    fn an_invalid_variable_is_ignored_and_reported_without_its_value() {
        for text in ["ftp://bob:hunter2@proxy.test", "bob:hunter2", "http://bob:hunter2@", "http://hunter 2"]
        {
            let rules = rules(&[("https_proxy", text)]);
            assert_eq!(rules.choose("https", "r.test", None), None);
            let [(variable, error)] = rules.ignored() else { panic!("{text}: {rules:?}") };
            assert_eq!(*variable, "https_proxy");
            assert!(!format!("{error} {rules:?}").contains("hunter"));
        }
    }
}
