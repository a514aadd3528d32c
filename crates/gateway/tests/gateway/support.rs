//! The configuration and the clock of a gateway under test.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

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

/// Makes tokio's clock follow real time, except while the test's thread does not run. A pause of
/// the machine then cannot use up a short timeout of the gateway or a fake node.
///
/// The deadlines of `pi_client` use the system's clock, so they still count pauses.
pub fn ignore_pauses() {
    const STEP_MAX: Duration = Duration::from_millis(10);

    tokio::time::pause();
    let (tick, mut ticks) = tokio::sync::mpsc::channel(1);
    // While a blocking task runs, tokio does not skip ahead to its next timer.
    tokio::task::spawn_blocking(move || {
        while tick.blocking_send(()).is_ok() {
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    tokio::spawn(async move {
        let mut last = Instant::now();
        while ticks.recv().await.is_some() {
            let step = last.elapsed().min(STEP_MAX);
            last = Instant::now();
            tokio::time::advance(step).await;
        }
    });
}
