//! The client whose writes a failover interrupts. It has its own thread and connections, so the
//! benchmark's other work, such as starting a node, does not count as a gap.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use pi_client::{CallOptions, Client, secrets};
use pi_types::docker_config::{self, Login};
use tokio::sync::oneshot;
use zeroize::Zeroizing;

use crate::peers;
use crate::target::{Name, Target};

/// The secret that the writer updates.
const SECRET: &str = "failover";
/// Pause after each write, which leaves CPU time to the servers.
const PAUSE: Duration = Duration::from_millis(1);
/// Writes that must succeed after each step before the next one.
const WRITES_BETWEEN: usize = 200;
/// Timeout for [`WRITES_BETWEEN`] writes.
const WRITES_WITHIN: Duration = Duration::from_secs(60);
/// A peer's writer starts another attempt after this time without an acknowledgement.
const RETRY_AFTER: Duration = Duration::from_millis(25);
/// A write to a peer fails if none of its attempts succeeds within this time.
const RETRY_FOR: Duration = Duration::from_secs(30);

/// A client that writes continuously.
pub struct Writer {
    writes: Arc<Mutex<Writes>>,
    /// Dropping it ends the thread.
    _running: oneshot::Sender<()>,
}

#[derive(Default)]
pub(super) struct Writes {
    pub(super) acknowledged: Vec<Instant>,
    pub(super) failures: Vec<String>,
}

impl Writer {
    /// Runs `write` on a new thread. Its error counts as a failed write.
    fn start(write: impl AsyncFnOnce(&Mutex<Writes>) -> Result<()> + Send + 'static) -> Result<Self> {
        let writes = Arc::<Mutex<Writes>>::default();
        let (running, stopped) = oneshot::channel();

        let (runtime, shared) = (pi_runtime::build(Some(1))?, Arc::clone(&writes));
        std::thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = stopped => {}
                    Err(error) = write(&shared) => record(&shared, Err(error)).await,
                }
            });
        });
        Ok(Self { writes, _running: running })
    }

    /// Updates one secret. The gateway and the client find the new leader. `client` must be unused,
    /// because a connection stays on the thread that has opened it.
    pub(super) fn of_pi(client: Client) -> Result<Self> {
        Self::start(async move |writes| {
            create(&client).await?;
            for number in 1..u64::MAX {
                record(writes, update(&client, number).await).await;
            }
            Ok(())
        })
    }

    /// Creates secrets. `connect` returns a client with a connection to each of `servers` servers.
    pub fn of_peer(
        connect: impl AsyncFnOnce() -> Result<peers::Client> + Send + 'static,
        servers: usize,
        serial: usize,
    ) -> Result<Self> {
        Self::start(async move |writes| {
            let client = connect().await?;

            // Each attempt has its own name, because an abandoned attempt may still succeed.
            let mut names = (0..).map(|number| Name { tenant: 0, ..Name::new(0, serial, number) });
            let mut server = 0;
            loop {
                let result = create_anywhere(&client, &mut names, server, servers).await;
                server = result.as_ref().copied().unwrap_or(server);
                record(writes, result.map(drop)).await;
            }
        })
    }

    pub(super) fn writes(&self) -> MutexGuard<'_, Writes> {
        self.writes.lock()
    }

    /// Waits for [`WRITES_BETWEEN`] more writes.
    pub(super) async fn await_writes(&self) -> Result<()> {
        let enough = self.writes().acknowledged.len() + WRITES_BETWEEN;
        let until = Instant::now() + WRITES_WITHIN;
        while self.writes().acknowledged.len() < enough {
            if Instant::now() >= until {
                let failures = self.writes().failures.join("; ");
                bail!("fewer than {WRITES_BETWEEN} writes in {WRITES_WITHIN:?}. Failures: {failures}");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    pub(super) fn stop(self) -> Writes {
        std::mem::take(&mut *self.writes())
    }
}

pub(super) async fn create(client: &Client) -> Result<()> {
    let request =
        secrets::CreateRequest { name: SECRET.to_owned(), payload: payload(0), ..Default::default() };
    client.create(request, CallOptions::default()).await.context("creating the writer's secret")?;
    Ok(())
}

pub(super) async fn update(client: &Client, number: u64) -> Result<()> {
    let payload = Some(payload(number));
    let request = secrets::UpdateRequest { name: SECRET.to_owned(), payload, ..Default::default() };
    client.update(request, CallOptions::default()).await?;
    Ok(())
}

/// Records the result of a write, and pauses before the next one.
async fn record(writes: &Mutex<Writes>, result: Result<()>) {
    {
        let mut writes = writes.lock();
        match result {
            Ok(()) => writes.acknowledged.push(Instant::now()),
            Err(error) => writes.failures.push(format!("{error:#}")),
        }
    }
    tokio::time::sleep(PAUSE).await;
}

/// Creates a secret, and returns the server that acknowledged it.
///
/// A request that reaches a dead leader waits for seconds. To measure the peer and not that
/// timeout, this starts another attempt on the next server every [`RETRY_AFTER`], and keeps waiting
/// for the earlier ones.
async fn create_anywhere(
    client: &impl Target,
    names: &mut impl Iterator<Item = Name>,
    first: usize,
    servers: usize,
) -> Result<usize> {
    let began = tokio::time::Instant::now();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = "none".to_owned();
    for (server, name) in (0..servers).cycle().skip(first).zip(names) {
        if began.elapsed() >= RETRY_FOR {
            break;
        }
        attempts.push(async move { client.create(server, name).await.map(|()| server) });

        let mut retry = std::pin::pin!(tokio::time::sleep(RETRY_AFTER));
        loop {
            tokio::select! {
                () = &mut retry => break,
                Some(result) = attempts.next() => match result {
                    Ok(server) => return Ok(server),
                    Err(error) => last_error = format!("{error:#}"),
                },
            }
        }
    }
    bail!("no server acknowledged a write within {RETRY_FOR:?}. The last error: {last_error}")
}

/// A distinct payload for each number, because an update that changes nothing is not written.
fn payload(number: u64) -> Vec<u8> {
    let credential = Login {
        server: "127.0.0.1:5000".to_owned(),
        username: "benchmark".to_owned(),
        password: Zeroizing::new(number.to_string()),
        email: None,
    };
    docker_config::write(&credential).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Server 0 never answers, server 1 refuses, and server 2 is slower than the retries.
    struct Degraded;

    impl Target for Degraded {
        async fn create(&self, server: usize, _: Name) -> Result<()> {
            match server {
                0 => std::future::pending().await,
                1 => bail!("connection refused"),
                _ => tokio::time::sleep(4 * RETRY_AFTER).await,
            }
            Ok(())
        }

        async fn access(&self, _: usize, _: Name) -> Result<()> {
            bail!("a writer does not read")
        }
    }

    #[tokio::test]
    async fn a_write_to_a_peer_passes_dead_servers_and_waits_for_a_slow_one() {
        let mut names = (0..).map(Name::prepared);
        assert_eq!(create_anywhere(&Degraded, &mut names, 0, 3).await.expect("an acknowledgement"), 2);
    }

    #[tokio::test]
    async fn the_writer_runs_while_the_benchmarks_thread_is_blocked() {
        let (ran, has_run) = std::sync::mpsc::sync_channel(1);
        let _writer = Writer::start(async move |_| Ok(ran.send(())?)).expect("a thread");
        assert_eq!(has_run.recv_timeout(WRITES_WITHIN), Ok(()));
    }
}
