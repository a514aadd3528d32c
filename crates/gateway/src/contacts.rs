//! A region's *contacts*: the node addresses in the gateway's configuration, and the domain in
//! which the gateway dials the members. `contact_check.rs` finds the contacts that are outdated.
//! The setting, the metrics, the API and the messages keep their released word, "seeds".

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::config;

/// The addresses at which the gateway looks for a region when it knows no member that answers.
#[derive(Clone)]
pub(crate) struct Contacts {
    pub(crate) configured: Vec<String>,
    /// Set for a region in another Kubernetes cluster, whose members' own names do not resolve
    /// here.
    domain: Option<String>,
    /// The configured contacts at which no member answers.
    pub(crate) outdated: Vec<String>,
    /// A configuration reload that the polling task (`view.rs`) has not acted on yet.
    pub(crate) reload: Option<Reload>,
}

/// What a reload of the configuration did to a region's contacts. Only changed contacts let a
/// reload move the gateway to a Raft group that may have older data. If several reloads are
/// pending, `max` keeps `OtherContacts`, so the order of the variants matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reload {
    SameContacts,
    OtherContacts,
}

impl Contacts {
    pub(crate) fn new(config::Region { seeds: contacts, domain, .. }: &config::Region) -> Self {
        Self { configured: contacts.clone(), domain: domain.clone(), outdated: Vec::new(), reload: None }
    }

    /// Takes the contacts and the domain of a reloaded configuration.
    pub(crate) fn replace(&mut self, config::Region { seeds: contacts, domain, .. }: &config::Region) {
        let is_same = BTreeSet::from_iter(contacts) == BTreeSet::from_iter(&self.configured);
        let reload = if is_same { Reload::SameContacts } else { Reload::OtherContacts };

        self.reload = self.reload.max(Some(reload));
        self.configured.clone_from(contacts);
        self.domain.clone_from(domain);
        self.outdated.retain(|contact| contacts.contains(contact));
    }

    /// The `host:port` at which this gateway dials a member with this client address. With the
    /// domain `eu.example.com`, `pi-node-1.pi.svc:7101` becomes `pi-node-1.eu.example.com:7101`.
    pub(crate) fn translate(&self, address: &str) -> String {
        let has_name = address.parse::<SocketAddr>().is_err();
        match (&self.domain, address.rsplit_once(':')) {
            (Some(domain), Some((host, port))) if has_name => {
                let first_label = host.split_once('.').map_or(host, |(first, _)| first);
                format!("{first_label}.{domain}:{port}")
            }
            _ => address.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(domain: Option<&str>) -> config::Region {
        config::Region { name: "eu".parse().unwrap(), seeds: Vec::new(), domain: domain.map(str::to_owned) }
    }

    #[test]
    fn a_domain_replaces_all_but_the_first_label_until_a_reload_removes_it() {
        let mut contacts = Contacts::new(&region(Some("eu.example.com")));
        for (address, dialled) in [
            ("pi-node-12.pi-eu.svc:7101", "pi-node-12.eu.example.com:7101"),
            ("node:9", "node.eu.example.com:9"),
            ("192.0.2.1:7101", "192.0.2.1:7101"),
            ("[2001:db8::1]:7101", "[2001:db8::1]:7101"),
        ] {
            assert_eq!(contacts.translate(address), dialled);
        }

        contacts.replace(&region(None));
        assert_eq!(contacts.translate("pi-node-12.pi-eu.svc:7101"), "pi-node-12.pi-eu.svc:7101");
    }
}
