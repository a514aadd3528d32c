//! Streams one trail from its place through the local `pi-region` to standard output, and reports
//! the result of the verification.
//!
//! **Invariant:** the memory does not grow with the trail, and a slow reader of the output is no
//! timeout.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use pi_cluster_file::trails::{END, Request, Secret, Verdict};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};
use tokio::process::{ChildStdout, Command};

use super::survey::Found;
use crate::cluster::file::ClusterFile;
use crate::cluster::pi_region;
use crate::cluster::program::{self, Printed};
use crate::context::Context;
use crate::failure::{Failure, Result};

const BUFFER_BYTES: usize = 64 * 1024;
/// A busy trail can report thousands of incidents, so only the latest are shown.
const NOTES_MAX: usize = 10;
const REPEAT: &str = "The output lacks some of its records, so repeat the command";

/// The state of a trail that was read to its end.
pub(super) enum Outcome {
    Whole,
    /// It is whole, but a warning names records that the output may lack.
    Warned,
    Damaged,
}

/// Prints the records, and then the result. The error means that records are missing.
pub(super) async fn trail(
    file: &ClusterFile<'_>,
    mut found: Found,
    secret: Option<Secret>,
    cx: &Context,
) -> Result<Outcome> {
    let Found { place, region, trail, heads, .. } = &found;
    let request = Request {
        name: format!("{place}:{}", trail.path),
        region: region.clone(),
        node: trail.node,
        names: trail.names.clone(),
        heads: heads.iter().map(|(head, _)| head.clone()).collect(),
        secret,
    };
    let mut check = pi_region::command();
    let json = serde_json::to_string(&request).expect("strings and numbers are JSON");
    check.args(["describe", "checked", "--"]).arg(file.path).arg(json).stdin(Stdio::piped());

    let verdict = pipe(&mut found.command, &mut check, file.wait, cx).await;
    match verdict.map_err(|failure| failure.at(&request.name))? {
        verdict if verdict.has_end => Ok(report(&found, &request, verdict, cx)),
        _ => {
            Err(Failure::local("the connection broke before the trail's end").at(request.name).advise(REPEAT))
        }
    }
}

/// Runs `source | check`, and prints the output.
async fn pipe(source: &mut Command, check: &mut Command, wait: Duration, cx: &Context) -> Result<Verdict> {
    let (sender, receiver) = tokio::io::duplex(BUFFER_BYTES);
    let (keeps_running, input) = tokio::io::duplex(1);
    let read_source = async |out| send(out, sender, keeps_running, wait).await;
    let (sent, checked) = tokio::join!(
        program::stream(source.stdin(Stdio::piped()), input, read_source, |_| {}),
        program::stream(check, receiver, async |out| print(out, cx).await, |_| {}),
    );

    // A failed check also breaks the source's pipe, so its error comes first.
    let checked = succeeded(checked)?;
    succeeded(sent).map_err(|failure| failure.advise(REPEAT))?;
    pi_region::description(&Printed { out: checked.err, err: String::new() })
}

fn succeeded(ended: io::Result<Output>) -> Result<Printed> {
    let output = ended.map_err(|cause| Failure::local(pi_client::plain(&cause)))?;
    let printed = Printed::from(&output);
    match printed.err.trim() {
        _ if output.status.success() => Ok(printed),
        "" => Err(Failure::local(format!("reading has failed with {}", output.status))),
        cause => Err(Failure::local(cause)),
    }
}

/// Passes the source's output on. Dropping `keeps_running` closes the source's input, which lets it
/// exit. That happens only when [`END`] has arrived.
async fn send(
    mut out: ChildStdout,
    mut sender: DuplexStream,
    keeps_running: DuplexStream,
    wait: Duration,
) -> io::Result<()> {
    let stalled =
        |_| io::Error::other(format!("no record has arrived for {} s, the limit of --wait", wait.as_secs()));
    let (mut buffer, mut tail, mut keeps_running) = (vec![0; BUFFER_BYTES], Vec::new(), Some(keeps_running));
    loop {
        let count = tokio::time::timeout(wait, out.read(&mut buffer)).await.map_err(stalled)??;
        if count == 0 {
            return Ok(());
        }

        tail.extend_from_slice(&buffer[count.saturating_sub(END.len())..count]);
        tail.drain(..tail.len().saturating_sub(END.len()));
        if tail == END.as_bytes() {
            drop(keeps_running.take());
        }
        sender.write_all(&buffer[..count]).await?;
    }
}

/// Prints whole lines, until the records end or standard output fails.
async fn print(out: ChildStdout, cx: &Context) -> io::Result<()> {
    let mut out = BufReader::with_capacity(BUFFER_BYTES, out);
    loop {
        let mut lines = out.fill_buf().await?.to_vec();
        if lines.is_empty() {
            return Ok(());
        }
        out.consume(lines.len());
        if !lines.ends_with(b"\n") {
            out.read_until(b'\n', &mut lines).await?;
        }

        cx.print(&lines);
        if !cx.await_reader().await {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
    }
}

fn report(found: &Found, request: &Request, verdict: Verdict, cx: &Context) -> Outcome {
    let Verdict { first, last, damage, notes, has_loss, has_other_key, .. } = verdict;
    let (label, name) = (found.label(), &request.name);
    if let Some(damage) = damage {
        cx.error(Some(&label), &Failure::local(format!("the audit trail failed verification:\n{damage}")));
        return Outcome::Damaged;
    }

    let of_others = found.heads.iter().filter(|(head, is_of_other)| *is_of_other && head.seq >= first);
    let proof = match of_others.map(|(head, _)| head.seq).max() {
        Some(record) => format!("other nodes confirm it up to record {record}"),
        None => "no other node has its head".to_owned(),
    };
    cx.show(&format!("{label}: whole, records {first} to {last} in {name}; {proof}"));

    let skipped = if has_loss { 0 } else { notes.len().saturating_sub(NOTES_MAX) };
    if skipped > 0 {
        cx.show(&format!("note: {label}: {skipped} earlier notes are left out"));
    }
    notes[skipped..].iter().for_each(|note| cx.show(&format!("note: {label}: {note}")));

    if has_loss {
        cx.warn(&format!("{label}: the node has lost records, as the notes above say"));
    }
    if has_other_key {
        cx.warn(&format!(
            "{label}: records of the secret may be missing, because the node has hashed names with another key than \
             the one in `keys` (/usr/share/doc/pi-secrets/operating/audit.md#search-as-an-operator)"
        ));
    }
    if has_loss || has_other_key { Outcome::Warned } else { Outcome::Whole }
}
