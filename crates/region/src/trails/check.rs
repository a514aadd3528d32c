//! Verifies the records of one trail while they pass from standard input to standard output.

use std::io::{self, BufRead as _, BufWriter, Read as _, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result};
use pi_audit::chain::LINE_BYTES_MAX;
use pi_audit::names::CLEAR;
use pi_audit::verify::Stream;
use pi_audit::{Anchor, Hash, Names};
use pi_cluster_file::layout::KeyPaths;
use pi_cluster_file::trails::{END, Head, Request, Secret, Verdict};
use serde::Deserialize;

use crate::setup::bundle::NAMES_KEY_FILE;

const RECORD_START: &[u8] = br#"{"seq":"#;

/// Recognises the records of one secret, whether they have its name or the hash of its name.
struct Filter<'a> {
    secret: &'a Secret,
    hash: Option<String>,
    /// Of the key that has made `hash`.
    fingerprint: String,
    has_seen_other_key: bool,
}

/// The members of a record that a [`Filter`] reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Record<'a> {
    #[serde(borrow)]
    resource: Resource<'a>,
    #[serde(borrow)]
    detail: Detail<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Resource<'a> {
    tenant: &'a str,
    secret: &'a str,
    namespace: &'a str,
    name: &'a str,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Detail<'a> {
    #[serde(borrow)]
    names_fingerprint: Option<&'a str>,
    #[serde(borrow)]
    previous_names_fingerprint: Option<&'a str>,
}

/// Prints the wanted records. `file` is the cluster file, beside which the regions' keys lie.
pub(crate) fn check(file: &Path, request: &Request) -> Result<Verdict> {
    let anchors = request.heads.iter().map(anchor).collect::<Result<Vec<_>>>()?;
    let mut filter = request.secret.as_ref().map(|secret| Filter::new(file, request, secret)).transpose()?;
    let mut stream = Stream::new(Path::new(&request.name), request.node, &anchors);

    let (mut input, mut out) = (io::stdin().lock(), BufWriter::new(io::stdout().lock()));
    let (mut line, mut is_inside, mut has_end) = (Vec::new(), false, false);
    loop {
        line.clear();
        input.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;
        if line.is_empty() {
            break;
        }
        // The line is too long, or the input has broken off. Verification reports either.
        if !line.ends_with(b"\n") {
            input.skip_until(b'\n')?;
            line.push(b'\n');
        }

        // A login script may print other lines before and after the trail.
        if line == END.as_bytes() {
            (is_inside, has_end) = (false, true);
        } else if is_inside || line.starts_with(RECORD_START) {
            (is_inside, has_end) = (true, false);
            stream.push(&line);
            if filter.as_mut().is_none_or(|filter| filter.matches(&line)) {
                out.write_all(&line)?;
            }
        }
    }
    out.flush()?;

    let has_other_key = filter.is_some_and(|filter| filter.has_seen_other_key);
    let verdict = Verdict { has_end, has_other_key, ..Verdict::default() };
    Ok(match stream.finish() {
        Ok(report) => {
            let (first, last) = (report.first, report.head.sequence);
            Verdict { first, last, notes: report.notes, has_loss: report.has_loss, ..verdict }
        }
        Err(damage) => Verdict { damage: Some(damage.to_string()), ..verdict },
    })
}

fn anchor(Head { node, seq, hash }: &Head) -> Result<Anchor> {
    let hash =
        Hash::from_hex(hash.as_bytes()).with_context(|| format!("a head has the invalid hash {hash:?}"))?;
    Ok(Anchor { node: *node, head: pi_audit::Head { sequence: *seq, hash }, time_ms: 0 })
}

impl<'a> Filter<'a> {
    fn new(file: &Path, request: &Request, secret: &'a Secret) -> Result<Self> {
        let key = KeyPaths::beside(file).region(&request.region).join(NAMES_KEY_FILE);
        let key = pi_node::config::read_audit_key(&key)
            .context("--secret needs the key that hashes names, from the cluster's directory `keys`")?;

        let names = Names::Hashed(key);
        let hash = names.hashed(secret.tenant.as_str(), secret.namespace.as_str(), secret.name.as_str());
        let mut filter = Self { secret, hash, fingerprint: names.fingerprint(), has_seen_other_key: false };
        filter.note_key(request.names.as_deref());
        Ok(filter)
    }

    fn note_key(&mut self, fingerprint: Option<&str>) {
        self.has_seen_other_key |= fingerprint.is_some_and(|it| it != CLEAR && it != self.fingerprint);
    }

    /// A line that cannot be parsed may have been a record of the secret, so it matches.
    fn matches(&mut self, line: &[u8]) -> bool {
        let Ok(Record { resource, detail }) = serde_json::from_slice(line) else { return true };
        self.note_key(detail.names_fingerprint);
        self.note_key(detail.previous_names_fingerprint);

        let Secret { tenant, namespace, name } = self.secret;
        let in_clear = (resource.tenant, resource.namespace, resource.name);
        Some(resource.secret) == self.hash.as_deref()
            || in_clear == (tenant.as_str(), namespace.as_str(), name.as_str())
    }
}
