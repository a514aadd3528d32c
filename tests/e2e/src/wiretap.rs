//! Records all traffic to and from a test cluster's nodes.
//!
//! Each direction of a connection is one buffer, so a secret that spans packets is found.

use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;
use pi_dev::Spec;
use pi_test_support::proxy::{Link, Proxy, Route};

use crate::interpose::{Listener, put_behind_proxies};

/// One direction of one connection.
#[derive(Clone)]
pub struct Traffic {
    /// The node's port.
    pub listener: Listener,
    /// The port and direction, for failure messages.
    pub name: String,
    link: Link,
}

impl Traffic {
    /// The bytes so far.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        self.link.recorded()
    }
}

/// The recording proxies. Dropping them closes all their connections.
pub struct Wiretap {
    passed: Arc<Mutex<Vec<Traffic>>>,
    _proxies: Vec<Proxy>,
}

impl Wiretap {
    /// Starts the proxies and changes `spec` to put the nodes behind them.
    ///
    /// # Errors
    /// A port of `spec` is in use.
    pub fn install(spec: &mut Spec) -> Result<Self> {
        let passed = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&passed);
        let route = move |listener, port, _| {
            let record = |way: &str| {
                let (name, link) = (format!("{listener:?} {way} port {port}"), Link::recording());
                shared.lock().push(Traffic { listener, name, link: link.clone() });
                link
            };
            std::future::ready(Route { there: record("to"), back: record("from") })
        };
        Ok(Self { passed, _proxies: put_behind_proxies(spec, &["127.0.0.1"], spec.nodes, route)? })
    }

    /// The directions that have had traffic so far.
    #[must_use]
    pub fn passed(&self) -> Vec<Traffic> {
        self.passed.lock().iter().filter(|it| !it.bytes().is_empty()).cloned().collect()
    }
}
