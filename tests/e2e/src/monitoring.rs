//! Asks the monitoring ports of processes, and compares metrics with `docs/reference/metrics.md`.

use std::collections::BTreeSet;
use std::process::Command;

use pi_dev::{Process, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::files::read;

/// What alarms and refusals report about a node that lacks an encryption seed.
pub const CANNOT_DECRYPT: &str = "cannot decrypt payloads";

/// Sends a plain HTTP GET. Returns status and body, or `None` if there is no response.
pub async fn get(address: &str, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    // With HTTP/1.0 the body is not chunked and ends with the connection.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n").as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

/// Like [`get`], from a process's monitoring port.
pub async fn scrape(process: &Process, path: &str) -> Option<(u16, String)> {
    get(&process.monitor()?, path).await
}

/// Waits until a process answers with this status and these words.
pub async fn answers(process: &Process, path: &str, status: u16, words: &str) -> String {
    let what = format!("{} answers {path} with {status} and {words:?}", process.name());
    let fits = || async {
        scrape(process, path).await.filter(|(code, text)| *code == status && text.contains(words))
    };
    eventually(&what, fits).await.unwrap().1
}

/// Asserts that the reference lists exactly these metrics among those that start with `prefix`,
/// and that they have a format that all scrapers read.
pub fn assert_matches_reference(metrics: &str, prefix: &str) {
    assert_classic_format(metrics);
    let version = concat!("version=\"", env!("CARGO_PKG_VERSION"), "\"} 1");
    let is_version =
        |line: &str| line.starts_with(&format!("{prefix}build_info{{")) && line.ends_with(version);
    assert!(metrics.lines().any(is_version), "{metrics}");

    let (metrics, listed) = (rows(metrics), reference(prefix));
    let only = |these: &BTreeSet<String>, those: &BTreeSet<String>| {
        these.difference(those).cloned().collect::<Vec<_>>().join("\n")
    };
    assert!(
        metrics == listed && !metrics.is_empty(),
        "docs/reference/metrics.md lacks:\n{}\nand has too much:\n{}",
        only(&metrics, &listed),
        only(&listed, &metrics)
    );
}

/// Asserts that promtool, which has the parser of Prometheus' classic format, reads these metrics.
fn assert_classic_format(metrics: &str) {
    if pi_test_report::lacks(&["promtool"]) {
        return;
    }
    let page = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&page, metrics).unwrap();
    let checked =
        Command::new("promtool").args(["check", "metrics"]).stdin(page.reopen().unwrap()).output().unwrap();
    // With 3, promtool has parsed the page, and has remarks on its style.
    assert!(matches!(checked.status.code(), Some(0 | 3)), "{}", String::from_utf8_lossy(&checked.stderr));
}

/// The reference's rows for metrics that start with `prefix`.
pub fn reference(prefix: &str) -> BTreeSet<String> {
    let page = read("docs/reference/metrics.md");
    page.lines().filter(|line| line.starts_with(&format!("| `{prefix}"))).map(str::to_owned).collect()
}

/// Converts `/metrics` output to rows in the reference's format.
fn rows(metrics: &str) -> BTreeSet<String> {
    let about = |what: &str, name: &str| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(&format!("# {what} {name} ")));
        line.unwrap_or("–").to_owned()
    };
    let names = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let row = |name: &str| {
        let kind = about("TYPE", name);
        let suffix = if kind == "counter" { "_total" } else { "" };
        format!("| `{name}{suffix}` | {kind} | {} | {} |", about("UNIT", name), about("HELP", name))
    };
    names.map(row).collect()
}
