//! `pi cluster …`: what operators do to regions. Here the keys that payloads are sealed with; nodes are `members.rs`'s.

use std::time::{Duration, Instant};

use serde_json::json;

use super::{backup, connect_as, machine, members, print_value};
use crate::args::{ClusterCommand, ClusterKeysArgs, Format, GlobalArgs, RotateKeyArgs, UpgradeCommand};
use crate::failure::{Failure, Tally, error_line};
use crate::fanout::{self, Targets, labelled};
use crate::host::Host;
use crate::output::{Table, age, timestamp};
use crate::service::{RotationView, Service};
use crate::settings::Side;

/// How often a rotation is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A rotation that does not move for so long needs an operator's eyes.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Runs one of them.
pub(super) async fn run(
    command: ClusterCommand,
    global: &GlobalArgs,
    host: &mut Host,
) -> Result<(), Failure> {
    let (_, service, targets) = connect_as(Side::Operator, global, host).await?;
    match command {
        ClusterCommand::Status(args) => members::status(&args, &service, &targets, host).await,
        ClusterCommand::Form(args) => members::form(&args, &service, &targets, host).await,
        ClusterCommand::AddNode(args) => members::add(&args, &service, &targets, host).await,
        ClusterCommand::ReplaceNode(args) => members::replace(&args, &service, &targets, host).await,
        ClusterCommand::RemoveNode(args) => members::remove(&args, &service, &targets, host).await,
        ClusterCommand::TransferLeader(args) => {
            members::transfer_leader(&args, &service, &targets, host).await
        }
        ClusterCommand::Drain(args) => members::drain(&args, &service, &targets, host).await,
        ClusterCommand::Undrain { node } => members::undrain(node, &service, &targets, host).await,
        ClusterCommand::MoveNode(args) => members::move_node(&args, &service, &targets, host).await,
        ClusterCommand::Upgrade(UpgradeCommand::Finalize(args)) => {
            members::finalize_upgrade(&args, &service, &targets, host).await
        }
        ClusterCommand::Backup(args) => backup::run(&args, &service, &targets, host).await,
        ClusterCommand::Keys(args) => keys(&args, &service, &targets, host).await,
        ClusterCommand::RotateKey(args) => rotate_key(&args, &service, &targets, host).await,
        ClusterCommand::SetQuota(args) => machine::set_quota(&args, &service, &targets, host).await,
    }
}

async fn keys(
    args: &ClusterKeysArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let (rotations, tally) =
        fanout::gather(targets, host, |region| async move { service.rotation(&region).await }).await?;
    match args.output {
        Some(format @ (Format::Json | Format::Yaml)) => {
            let regions: Vec<_> = rotations.iter().map(value).collect();
            print_value(json!({"regions": regions}), format, host)?;
        }
        _ => {
            let mut table =
                Table::new(vec!["REGION", "SEED", "ACTIVE", "PAYLOADS", "AGE", "PROVIDER", "KEY"]);
            for rotation in &rotations {
                for seed in &rotation.seeds {
                    table.row(vec![
                        rotation.region.to_string(),
                        seed.id.clone(),
                        seed.active.to_string(),
                        seed.payloads.to_string(),
                        age(host.now_ms() - seed.create_time_ms),
                        seed.provider.clone(),
                        seed.key_id.clone(),
                    ]);
                }
            }
            host.print(table.render())?;
            for rotation in &rotations {
                if rotation.payloads_waiting > 0 {
                    let waiting = rotation.payloads_waiting;
                    host.note(&format!("note: {}: {} to be sealed anew", rotation.region, payloads(waiting)));
                }
                if rotation.state != "healthy" {
                    host.warn(&format!("{}: {}", rotation.region, rotation.detail));
                }
            }
        }
    }
    tally.outcome()
}

fn value(rotation: &RotationView) -> serde_json::Value {
    let seeds: Vec<_> = rotation
        .seeds
        .iter()
        .map(|seed| {
            json!({
                "id": seed.id,
                "active": seed.active,
                "payloads": seed.payloads,
                "createTime": timestamp(seed.create_time_ms),
                "provider": seed.provider,
                "keyId": seed.key_id,
            })
        })
        .collect();
    json!({
        "region": rotation.region.as_str(),
        "activeSeed": rotation.active_seed,
        "payloadsWaiting": rotation.payloads_waiting,
        "kms": {"state": rotation.state, "detail": rotation.detail},
        "seeds": seeds,
    })
}

/// Rotates one region after the other: a mistake in the KMS then stops at the first.
async fn rotate_key(
    args: &RotateKeyArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let mut tally = Tally::default();
    for region in &targets.regions {
        let label = targets.label(region);
        let before = service.rotation(region).await;
        let rotated = match before {
            // Without it the request could not be repeated safely.
            Ok(before) if before.active_seed.is_empty() => Err(Failure::local(format!(
                "region {region} has drawn no seed yet; KMS: {}; try again in a moment",
                before.detail
            ))),
            Ok(before) => service.rotate_key(region, &before.active_seed).await,
            Err(failure) => Err(failure),
        };
        let rotated = match rotated {
            Ok(rotated) => rotated,
            Err(failure) => {
                tally.fail(&failure);
                host.note(&error_line(label, &failure));
                break;
            }
        };
        if !rotated.rotated {
            host.note(&format!("note: {region}: another rotation came first"));
        }
        host.print(labelled(label, &format!("seed/{} active", rotated.active_seed)))?;
        if !args.no_wait {
            if rotated.payloads_waiting > 0 {
                host.note(&format!("{region}: {} to be sealed anew", payloads(rotated.payloads_waiting)));
            }
            if let Err(failure) = follow(region, rotated.payloads_waiting, service, host).await {
                tally.fail(&failure);
                host.note(&error_line(label, &failure));
                break;
            }
            host.print(labelled(label, "every payload is sealed with the active seed"))?;
        }
        tally.done += 1;
    }
    tally.outcome()
}

/// Waits until every payload is sealed anew, and says how far it is whenever that changed.
async fn follow(
    region: &pi_types::RegionName,
    waiting: u64,
    service: &Service,
    host: &mut Host,
) -> Result<(), Failure> {
    let (mut left, mut moved) = (waiting, Instant::now());
    while left > 0 {
        tokio::time::sleep(LOOK_EVERY).await;
        let now = match service.rotation(region).await {
            Ok(now) => now,
            // An election, perhaps; the region goes on meanwhile.
            Err(failure) if moved.elapsed() >= STUCK_AFTER => return Err(failure),
            Err(_) => continue,
        };
        if now.payloads_waiting != left {
            (left, moved) = (now.payloads_waiting, Instant::now());
            if left > 0 {
                host.note(&format!("{region}: {} to be sealed anew", payloads(left)));
            }
        } else if moved.elapsed() >= STUCK_AFTER {
            return Err(Failure::local(format!(
                "{} of region {region} not sealed anew for {} s; the region goes on trying by itself. KMS: {}. A payload that \
                 does not open is named in the leader's log; see 'pi cluster keys -r {region}'",
                payloads(left),
                STUCK_AFTER.as_secs(),
                now.detail
            )));
        }
    }
    Ok(())
}

fn payloads(count: u64) -> String {
    if count == 1 { "1 payload".to_owned() } else { format!("{count} payloads") }
}
