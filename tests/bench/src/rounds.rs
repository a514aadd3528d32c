//! Schedules measurements. Each case runs in several rounds and each round measures every system in
//! turn, so noise that lasts longer than a round affects all systems.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdout, Command};

use crate::args::{Load, Operation, Run};
use crate::load::{BEGIN, END, Measured};
use crate::proc;
use crate::report::{Case, Idle, Part, Round};
use crate::servers::{Server, System};

/// Number of clients that create the secrets for accesses.
const PREPARE_CLIENTS: usize = 64;
/// Idle time before each measurement, so that deferred work (compaction, snapshots) can finish.
const REST: Duration = Duration::from_millis(700);
/// Time that a load process may take beyond warmup and measurement.
const LOAD_SLACK: Duration = Duration::from_secs(30);

/// Measures the CPU time of systems that have had no load yet, for as long as a case's rounds last.
pub async fn idle(systems: &[System], run: &Run) -> Result<Vec<Idle>> {
    let servers = try_join_all(systems.iter().map(System::servers)).await?;
    let time = Duration::from_secs_f64(run.seconds * f64::from(run.rounds));

    // The first wait lets the work of starting and of creating the tenants end.
    tokio::time::sleep(time).await;
    let (begin, before) = (Instant::now(), Cpu::now(&servers)?);
    tokio::time::sleep(time).await;
    let (after, seconds) = (Cpu::now(&servers)?, begin.elapsed().as_secs_f64());

    let used =
        |index: usize| after.servers[index].iter().sum::<f64>() - before.servers[index].iter().sum::<f64>();
    Ok(systems
        .iter()
        .enumerate()
        .map(|(index, it)| Idle { system: it.name(), cores: used(index) / seconds })
        .collect())
}

/// Creates the secrets that accesses will read.
pub async fn prepare(system: &System, run: &Run) -> Result<()> {
    eprintln!("  preparing {}", system.name());
    let mut process = LoadProcess::start(&Load {
        service: system.service(),
        operation: Operation::Prepare,
        clients: PREPARE_CLIENTS,
        warmup: 0.0,
        seconds: run.seconds,
        serial: 0,
    })?;
    let status = tokio::time::timeout(Duration::from_secs(300), process.child.wait())
        .await
        .context("preparing takes too long")??;
    ensure!(status.success(), "preparing {} failed ({status})", system.name());
    Ok(())
}

pub async fn all(cases: &[(Operation, usize)], systems: &[System], run: &Run) -> Result<Vec<Case>> {
    let mut serial = 0;
    let mut measured = Vec::with_capacity(cases.len());
    for &(operation, clients) in cases {
        let mut case =
            Case { operation, clients, systems: systems.iter().map(|s| (s.name(), vec![])).collect() };
        for round in 0..run.rounds as usize {
            serial += 1;
            // A different system is first in each round.
            for turn in 0..systems.len() {
                let index = (turn + round) % systems.len();
                let load = Load {
                    service: systems[index].service(),
                    operation,
                    clients,
                    warmup: run.warmup,
                    seconds: run.seconds,
                    serial,
                };
                let result = measure_round(systems, index, &load).await?;
                eprintln!("  {}", result.line(systems[index].name(), &load, round));
                case.systems[index].1.push(result);
            }
        }
        measured.push(case);
    }
    Ok(measured)
}

/// One round of `systems[index]`, while the other systems are idle.
async fn measure_round(systems: &[System], index: usize, load: &Load) -> Result<Round> {
    tokio::time::sleep(REST).await;
    let servers = try_join_all(systems.iter().map(System::servers)).await?;
    let mut process = LoadProcess::start(load)?;
    let within = Duration::from_secs_f64(load.warmup + load.seconds) + LOAD_SLACK;
    let (before, after, measured) = tokio::time::timeout(within, async {
        process.expect(BEGIN).await?;
        let before = Cpu::now(&servers)?;
        process.expect(END).await?;
        let after = Cpu::now(&servers)?;
        let measured: Measured = serde_json::from_str(&process.line().await?)?;
        let status = process.child.wait().await?;
        ensure!(status.success(), "the load process failed ({status})");
        anyhow::Ok((before, after, measured))
    })
    .await
    .context("the load process does not end")??;

    let used = |system: usize, server: usize| after.servers[system][server] - before.servers[system][server];
    let parts = servers[index]
        .iter()
        .enumerate()
        .map(|(at, server)| {
            Ok(Part {
                part: server.part.to_owned(),
                node: server.is_node(),
                cpu_seconds: used(index, at),
                resident_bytes: proc::resident_bytes(server.pid)?,
            })
        })
        .collect::<Result<Vec<Part>>>()?;
    let known = parts.iter().map(|part| part.cpu_seconds).sum::<f64>() + measured.load_cpu_seconds;
    let foreign_cpu_seconds = (after.machine - before.machine - known).max(0.0);

    let others = (0..systems.len()).filter(|other| *other != index);
    let total = |other: usize| (0..servers[other].len()).map(|at| used(other, at)).sum();
    let idle_cpu_seconds = others.map(|other| (systems[other].name(), total(other))).collect();
    Ok(Round { measured, parts, foreign_cpu_seconds, idle_cpu_seconds })
}

/// CPU time taken so far.
struct Cpu {
    /// For each system, the time of each of its servers.
    servers: Vec<Vec<f64>>,
    machine: f64,
}

impl Cpu {
    fn now(systems: &[Vec<Server>]) -> Result<Self> {
        let machine = proc::machine_cpu_seconds()?;
        let of_system =
            |servers: &Vec<Server>| servers.iter().map(|server| proc::cpu_seconds(server.pid)).collect();
        let servers = systems.iter().map(of_system).collect::<Result<_>>()?;
        Ok(Self { servers, machine })
    }
}

struct LoadProcess {
    child: tokio::process::Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl LoadProcess {
    fn start(load: &Load) -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args(load.to_arguments())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start the load process")?;
        let stdout = child.stdout.take().context("the load process has no output")?;
        Ok(Self { child, lines: BufReader::new(stdout).lines() })
    }

    async fn line(&mut self) -> Result<String> {
        self.lines.next_line().await?.context("the load process ended early")
    }

    async fn expect(&mut self, expected: &str) -> Result<()> {
        let line = self.line().await?;
        if line != expected {
            bail!("the load process printed {line:?} instead of {expected:?}");
        }
        Ok(())
    }
}
