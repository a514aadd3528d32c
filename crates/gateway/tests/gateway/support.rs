//! The configuration of a gateway under test.

use std::net::SocketAddr;

use pi_gateway::config::{Config, ENV_PREFIX};

/// A gateway on a free port. `toml` is part of its file, and `settings` are like `--set`.
pub fn config(toml: &str, regions: &[(&str, Vec<SocketAddr>)], settings: &[(&str, &str)]) -> Config {
    let mut text = format!(
        "listen = '127.0.0.1:0'\nmonitor_listen = ''\nnodes.refresh_without_leader_ms = 20\n{toml}\n"
    );
    for (name, seeds) in regions {
        let seeds: Vec<_> = seeds.iter().map(ToString::to_string).collect();
        text += &format!("[[regions]]\nname = '{name}'\nseeds = {seeds:?}\n");
    }
    let flags: Vec<_> = settings.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
    let file = Some((std::path::Path::new("test.toml"), text.as_str()));
    pi_runtime::config::from_sources(file, ENV_PREFIX, std::iter::empty(), &flags).unwrap()
}
