//! What the unit tests of several modules share.

use std::time::Duration;

use crate::{Connections, Options, Session, Settings, TokenServers};

pub(crate) fn session<'a>(connections: &'a Connections, registry: &'a str) -> Session<'a> {
    Session::new(connections, registry, None, None).unwrap()
}

pub(crate) fn settings() -> Settings {
    Settings {
        agent: "test",
        connect_timeout: Duration::from_secs(5),
        ca: None,
        insecure: vec!["[::1]:5000".to_owned()],
        token_servers: TokenServers::Any,
        options: Options { insecure: "--insecure", ca: "the file of --ca" },
    }
}
