//! The case `audit`: the cost of `pi secret audit` on a large trail, and its effect on pulls.
//!
//! The leader's trail gets `--trail-mb` of generated records. Nearly all are about one busy secret,
//! and a few about a rarely read one. Another tenant pulls.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pi_audit::chain::Link;
use pi_audit::files::{segment_path, segments};
use pi_audit::{Event, Head, Resource};
use pi_client::admin::{Role, TransferLeaderRequest};
use pi_client::{CallOptions, Credential};
use pi_dev::{Cluster, Process, eventually};
use pi_runtime::time::now_ms;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::client::Gateway;
use super::generate::{Tally, Window, open_loop};
use super::lookup::look_up;
use super::table::{Round, Table};
use super::tenants::{self, PASSWORD, REGISTRY, Tenant};
use super::{Subject, in_rounds, meter, window};
use crate::args::Run;
use crate::commands::TENANT;
use crate::target::REGION;

/// The node that has the large trail, and leads.
const NODE: u64 = 1;
/// The default size of a segment. `pi-dev` has smaller ones.
const SEGMENT_BYTES: usize = 64 * 1024 * 1024;
/// One of this many records is about the rarely read secret.
const RARE_EVERY: u64 = 50_000;
/// The addresses that the records have, and so the rows of the busy secret.
const ADDRESSES: u64 = 200;
/// The deadline of a pull is that of the plugins.
const DEADLINE: Duration = Duration::from_secs(4);
const SAMPLE_MEMORY_EVERY: Duration = Duration::from_millis(20);

/// A cluster with a large trail.
struct Prepared {
    /// Knows the restarted node's process id, unlike the subject's.
    cluster: Cluster,
    programs: PathBuf,
    rare: Secret,
    busy: Secret,
    puller: Credential,
    /// The node's peak memory under pulls, before its first search.
    usual_mb: f64,
}

/// A secret that the generated records name.
struct Secret {
    name: &'static str,
    hash: String,
    records: u64,
}

/// Keeps the whole trail, in segments of the default size.
pub(super) fn with_whole_trail(run: &Run) -> Run {
    let settings = [("audit.keep_bytes", 0), ("audit.segment_bytes", SEGMENT_BYTES)];
    let mut run = run.clone();
    run.region_settings.extend(settings.map(|(key, value)| (key.to_owned(), value.to_string())));
    run
}

pub(super) async fn measure(subjects: &[Subject], run: &Run) -> Result<Vec<Table>> {
    let mut prepared = Vec::new();
    for subject in subjects {
        prepared.push(Prepared::new(subject, run).await?);
    }
    let round = async |index: usize, _| prepared[index].round(run).await;
    Ok(vec![in_rounds("audit", subjects, run, round).await?])
}

impl Prepared {
    async fn new(subject: &Subject, run: &Run) -> Result<Self> {
        let mut cluster = Cluster::open(&subject.cluster.spec().dir)?;
        let tenant = Tenant::create_all(&cluster, 1).await?.remove(0);
        tenant.store("wanted", tenants::payload(REGISTRY, PASSWORD)).await?;
        let puller = tenant.keys(Role::Puller).await?.credential();

        let node = node(&cluster).clone();
        let mut rare = Secret::new("rare", &subject.programs, &node).await?;
        let mut busy = Secret::new("busy", &subject.programs, &node).await?;
        cluster.stop(node.role, REGION, NODE).await?;
        extend_trail(&trail(&node), usize::from(run.scenarios.trail_mb) * 1_000_000, &mut rare, &mut busy)?;
        cluster.start(node.role, REGION, NODE)?;

        let operator = cluster.operator(REGION)?;
        let leads = || async {
            let request = TransferLeaderRequest { node_id: NODE, ..TransferLeaderRequest::default() };
            operator.transfer_leader(request, CallOptions::default()).await.ok()?;
            (cluster.leader(REGION).await? == NODE).then_some(())
        };
        eventually("the node with the large trail leads", leads).await?;

        let mut this =
            Self { cluster, programs: subject.programs.clone(), rare, busy, puller, usual_mb: 0.0 };
        let window = window(run);
        (_, this.usual_mb) = tokio::try_join!(this.pull(window, run), this.peak_mb(window))?;
        Ok(this)
    }

    async fn round(&self, run: &Run) -> Result<Round> {
        let files = segments(&trail(node(&self.cluster)))?;
        let megabytes = files.iter().map(|file| file.bytes).sum::<u64>() as f64 / 1e6;
        let mut grep = Command::new("grep");
        grep.env("LC_ALL", "C").args(["-c", &self.rare.hash]).args(files.iter().map(|file| &file.path));

        // The first run fills the page cache.
        timed(&mut grep).await?;
        let (grep_s, _) = timed(&mut grep).await?;
        let rare_s = self.search(self.rare.name, self.rare.records).await?;
        let busy_s = self.search(self.busy.name, self.busy.records).await?;
        let search_tenant = async || self.search("-A", self.rare.records + self.busy.records).await;
        let tenant_s = search_tenant().await?;

        let alone = self.pull(window(run), run).await?;
        let window = window(run);
        let searches = async {
            while Instant::now() < window.end {
                search_tenant().await?;
            }
            Ok(())
        };
        let (beside, peak_mb, ()) = tokio::try_join!(self.pull(window, run), self.peak_mb(window), searches)?;

        let mut round = Round::default();
        round.add("trail, MB", megabytes);
        round.add("`grep -c`, s", grep_s);
        round.add("rarely read secret, s", rare_s);
        round.add("rarely read secret, relative to `grep -c`", rare_s / grep_s);
        round.add("every record matches, MB/s", megabytes / busy_s);
        round.add("whole tenant, s", tenant_s);
        round.add("node's extra memory, MB", peak_mb - self.usual_mb);
        for (load, pulls) in [("without a search", &alone), ("during searches", &beside)] {
            round.add(format!("failed pulls {load}"), pulls.failed() as f64);
            round.add(format!("p99 ms of pulls {load}"), pulls.latency_ms(0.99));
        }
        if self.cluster.leader(REGION).await != Some(NODE) {
            round.remark("the leader has changed, so the searching node did not serve all pulls");
        }
        Ok(round)
    }

    /// Runs `pi secret audit`, checks that it counts every access, and returns its seconds.
    async fn search(&self, wanted: &str, accesses: u64) -> Result<f64> {
        let mut pi = Command::new(self.programs.join("pi"));
        pi.env("PI_CONFIG", self.cluster.spec().dir.join("config"));
        let (seconds, output) = timed(pi.args(["secret", "audit", wanted, "-o", "json"])).await?;

        let result: serde_json::Value = serde_json::from_str(&output)?;
        let rows = result["regions"][0]["rows"].as_array().context("the result has no rows")?;
        let rows = rows.iter().filter(|row| row["action"] == "access_image");
        let found: u64 = rows.filter_map(|row| row["count"].as_u64()).sum();
        ensure!(found == accesses, "the search found {found} of {accesses} records");
        Ok(seconds)
    }

    async fn pull(&self, window: Window, run: &Run) -> Result<Tally> {
        let client = Gateway::of(&self.cluster, DEADLINE)?.connect(1).await?;
        let pull = |number| {
            let (client, puller) = (Arc::clone(&client), self.puller.clone());
            async move { look_up(client.caller(number, &puller)).await }
        };
        open_loop(window, run.scenarios.rate.into(), pull).await
    }

    async fn peak_mb(&self, window: Window) -> Result<f64> {
        let mut peak = meter::megabytes(node(&self.cluster))?;
        while Instant::now() < window.end {
            sleep(SAMPLE_MEMORY_EVERY).await;
            peak = peak.max(meter::megabytes(node(&self.cluster))?);
        }
        Ok(peak)
    }
}

impl Secret {
    async fn new(name: &'static str, programs: &Path, node: &Process) -> Result<Self> {
        let mut command = Command::new(programs.join("pi-region"));
        command.args(["audit", "name", "--tenant", TENANT, name, "--config"]).arg(node.config());
        Ok(Self { name, hash: timed(&mut command).await?.1.trim().to_owned(), records: 0 })
    }
}

fn node(cluster: &Cluster) -> &Process {
    cluster.process(pi_dev::Role::Region, REGION, NODE)
}

fn trail(node: &Process) -> PathBuf {
    node.dir.join("data/audit")
}

/// Runs a command that must succeed. Returns its seconds and its output.
async fn timed(command: &mut Command) -> Result<(f64, String)> {
    let (program, began) = (command.as_std().get_program().display().to_string(), Instant::now());
    let output =
        command.kill_on_drop(true).output().await.with_context(|| format!("cannot start {program}"))?;
    let seconds = began.elapsed().as_secs_f64();
    ensure!(output.status.success(), "{program} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok((seconds, String::from_utf8(output.stdout)?))
}

/// Continues the chain of a stopped node with `bytes` of accesses.
fn extend_trail(dir: &Path, bytes: usize, rare: &mut Secret, busy: &mut Secret) -> Result<()> {
    let text = std::fs::read_to_string(segments(dir)?.pop().context("the node has no trail")?.path)?;
    let last = Link::read(text.lines().last().unwrap_or_default().as_bytes())?;
    let mut head = Head { sequence: last.sequence, hash: last.hash };

    let principal = format!("tenant:{TENANT}/builds");
    let detail = serde_json::json!({ "image": format!("{REGISTRY}/team/app:1") });
    let mut lines = Vec::new();
    let mut left = bytes;
    while left > 0 {
        let mut file = File::create_new(segment_path(dir, head.sequence + 1))?;
        lines.clear();
        while lines.len() < left.min(SEGMENT_BYTES) {
            let number = rare.records + busy.records;
            let secret = if number.is_multiple_of(RARE_EVERY) { &mut *rare } else { &mut *busy };
            secret.records += 1;
            let event = Event {
                time_ms: now_ms(),
                region: REGION,
                node: NODE,
                principal: Some(&principal),
                access_key: Some("PIAK3WDZ6HQJ2NLRX5TFA7CE"),
                client: Some([192, 0, 2, (number % ADDRESSES) as u8].into()),
                action: "access_image",
                resource: Resource {
                    tenant: Some(TENANT),
                    secret: Some(&secret.hash),
                    ..Resource::default()
                },
                outcome: "OK",
                request_id: Some("0190163d-8694-739b-aea5-966c26f8ad91"),
                revision: Some(4_711),
                generation: Some(1),
                detail: Some(&detail),
                ..Event::default()
            };
            head.append(event.body().as_bytes(), &mut lines);
        }

        // Synced now, so that writing it back does not disturb the measurement.
        file.write_all(&lines).and_then(|()| file.sync_all()).context("cannot write the trail")?;
        left = left.saturating_sub(lines.len());
    }
    Ok(())
}
