//! `pi cluster keys` and `pi cluster rotate-key`: show and rotate the seeds from which a region
//! derives the keys that seal (encrypt) payloads.

use pi_client::Client;
use pi_client::admin::{GetRotationRequest, GetRotationResponse, RotateKeyRequest};
use pi_types::RegionName;
use serde_json::{Value, json};

use super::wait::RetryDeadline;
use crate::args::Format;
use crate::failure::{Failure, Result, Tally};
use crate::output::{Table, age, timestamp};
use crate::print::{Envelope, Report};
use crate::session::{Completion, Region, Session};

/// Prints the seeds of each region, and the progress of a rotation.
pub(super) async fn list(format: Option<Format>, session: &Session) -> Result {
    let (rotations, tally) = session.read_each(async |region| rotation(region).await).await;

    let seeds =
        rotations.iter().flat_map(|(region, rotation)| rotation.seeds.iter().map(move |seed| (region, seed)));
    let table = Table::new(seeds)
        .column("REGION", |(region, _)| region)
        .column("SEED", |(_, seed)| &seed.id)
        .column("ACTIVE", |(_, seed)| seed.active)
        .column("PAYLOADS", |(_, seed)| seed.payloads)
        .column("AGE", |(_, seed)| age(session.cx.now_ms() - seed.create_time_ms))
        .column("PROVIDER", |(_, seed)| &seed.provider)
        .column("KEY", |(_, seed)| &seed.key_id);
    Report::new(Envelope::Key("regions"), rotations.iter().cloned().map(value))
        .text(table.render())
        .print(format, &session.cx)?;

    for (region, rotation) in rotations.into_iter().filter(|_| format.is_none()) {
        if rotation.payloads_waiting > 0 {
            session
                .cx
                .note(&format!("note: {region}: {} left to re-encrypt", payloads(rotation.payloads_waiting)));
        }
        let seal = rotation.seal.unwrap_or_default();
        if seal.state != "healthy" {
            session.cx.warn(&format!("{region}: {}", seal.detail));
        }
    }
    tally.outcome()
}

fn value((region, rotation): (RegionName, GetRotationResponse)) -> Value {
    let seal = rotation.seal.unwrap_or_default();
    json!({
        "region": region.as_str(),
        "activeSeed": rotation.active_seed,
        "payloadsWaiting": rotation.payloads_waiting,
        "kms": {"state": seal.state, "detail": seal.detail},
        "seeds": Value::from_iter(rotation.seeds.iter().map(|seed| json!({
            "id": seed.id,
            "active": seed.active,
            "payloads": seed.payloads,
            "createTime": timestamp(seed.create_time_ms),
            "provider": seed.provider,
            "keyId": seed.key_id,
        }))),
    })
}

/// Rotates the regions sequentially, so that a KMS misconfiguration affects only the first.
pub(super) async fn rotate(no_wait: bool, session: &Session) -> Result {
    let mut tally = Tally::default();
    let mut regions = session.regions();
    for region in regions.by_ref() {
        if tally.record(&session.cx, region.label(), rotate_region(region, no_wait).await).is_none() {
            break;
        }
    }

    let skipped = Vec::from_iter(regions.map(|region| region.to_string())).join(",");
    if !skipped.is_empty() {
        session.cx.note(&format!(
            "note: skipped {skipped} after that failure. To continue: `pi cluster rotate-key -r {skipped}`"
        ));
    }
    tally.outcome()
}

async fn rotate_region(region: Region<'_>, no_wait: bool) -> Result {
    let cx = region.cx();
    let before = rotation(region).await?;

    // The request is idempotent only if it names the currently active seed.
    if before.active_seed.is_empty() {
        return Err(Failure::local(format!(
            "region {region} has no encryption seed to rotate yet ({})",
            before.seal.unwrap_or_default().detail
        ))
        .advise("Try again shortly"));
    }

    let request = RotateKeyRequest { region: region.to_string(), expect_active_seed: before.active_seed };
    let after = region.change(Completion::Typed, Client::rotate_key, request).await?;
    if !after.rotated {
        cx.note(&format!("note: {region}: another request has already rotated the encryption seed"));
    }

    region.line(&format!("seed/{} active", after.active_seed));
    if no_wait {
        return Ok(());
    }

    // The region re-encrypts the payloads in the background. This loop only reports its progress.
    let mut retry = RetryDeadline::with_advice(format!(
        "The region keeps retrying. Check the leader's log for decryption errors. To see the progress: `pi \
         cluster keys -r {region}`"
    ));
    let mut now = GetRotationResponse { payloads_waiting: after.payloads_waiting, ..Default::default() };
    while now.payloads_waiting > 0 {
        let left = format!("{region}: {} left to re-encrypt", payloads(now.payloads_waiting));
        if retry.note(left.clone(), cx) {
            retry.restart();
        }
        retry.pause(&format!("{left} ({})", now.seal.clone().unwrap_or_default().detail)).await?;

        // An error may be due to a leader election, after which the rotation continues.
        now = rotation(region).await.unwrap_or(now);
    }

    region.line("all secrets are encrypted with the active encryption seed");
    Ok(())
}

async fn rotation(region: Region<'_>) -> Result<GetRotationResponse> {
    region.read(Client::get_rotation, GetRotationRequest { region: region.to_string() }).await
}

fn payloads(count: u64) -> String {
    if count == 1 { "1 payload".to_owned() } else { format!("{count} payloads") }
}
