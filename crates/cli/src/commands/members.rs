//! `pi cluster status` and the commands that change which nodes a region has and who leads it.
//!
//! A change is a series of steps that the region decides; here they are asked for, one after the other, and told. Interrupted anywhere,
//! the same command goes on.

use std::time::{Duration, Instant};

use pi_types::RegionName;
use serde_json::json;

use super::print_value;
use crate::args::{
    AddNodeArgs, ClusterStatusArgs, DrainArgs, FinalizeArgs, FormArgs, MoveNodeArgs, RemoveNodeArgs,
    ReplaceNodeArgs, TransferLeaderArgs,
};
use crate::failure::Failure;
use crate::fanout::{self, Targets, labelled};
use crate::host::Host;
use crate::output::{Table, age, timestamp};
use crate::service::{ChangeView, Mode, NodeView, RegionView, Service, Wish};
use crate::typed;

/// Between two looks at a node that catches up, and after a step that nobody could take.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A change that does not move for so long needs an operator's eyes.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Prints every node of the regions and their alarms. Ends with an exit code of its own when there are any.
pub(super) async fn status(
    args: &ClusterStatusArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let (regions, tally) =
        fanout::gather(targets, host, |region| async move { service.inspect(&region).await }).await?;
    match args.output {
        Some(format) => {
            let values: Vec<_> = regions.iter().map(value).collect();
            print_value(json!({"regions": values}), format, host)?;
        }
        None => {
            let now_ms = host.now_ms();
            let texts: Vec<_> = regions.iter().map(|region| text(region, now_ms)).collect();
            host.print(texts.join("\n"))?;
        }
    }
    tally.outcome()?;
    let alarms: Vec<_> = regions.iter().flat_map(|region| &region.alarms).collect();
    if alarms.iter().any(|alarm| !alarm.warning) {
        return Err(Failure::Alarmed);
    }
    if alarms.is_empty() || args.ignore_warnings { Ok(()) } else { Err(Failure::Warned) }
}

fn text(region: &RegionView, now_ms: i64) -> String {
    let leader = if region.leader == 0 { "none".to_owned() } else { format!("node {}", region.leader) };
    let survives = match (region.voters_missing, region.failure_tolerance) {
        (0, 0) => "survives no failure".to_owned(),
        (0, 1) => "survives the failure of 1 node".to_owned(),
        (0, more) => format!("survives the failure of {more} nodes"),
        (missing, _) => format!("decides nothing until {missing} more node(s) answer"),
    };
    let mut text = format!("Region {}: leader {leader}, term {}; {survives}\n", region.region, region.term);
    let mut table = Table::new(vec![
        "NODE",
        "ROLE",
        "TERM",
        "LAST",
        "APPLIED",
        "SNAPSHOT",
        "LAG",
        "DISK FREE",
        "CERTIFICATE",
        "AUDIT",
        "SEAL",
        "VERSION",
        "ADDRESS",
    ]);
    for node in &region.nodes {
        table.row(row(node, lag(region, node), now_ms));
    }
    text += &table.render();
    for alarm in &region.alarms {
        let kind = if alarm.warning { " (warning)" } else { "" };
        text += &format!("\n{}: {}{kind}\n  → {}\n", alarm.name, alarm.text, typed::connected(&alarm.remedy));
    }
    text
}

fn row(node: &NodeView, lag: Option<u64>, now_ms: i64) -> Vec<String> {
    let mut cells = vec![node.id.to_string()];
    match &node.said {
        Ok(said) => cells.extend([
            if said.drained { format!("{}, drained", said.role) } else { said.role.clone() },
            said.term.to_string(),
            said.last.to_string(),
            said.applied.to_string(),
            said.snapshot.to_string(),
            lag.unwrap_or_default().to_string(),
            bytes(said.disk_free_bytes),
            said.certificate_end_ms.map_or_else(|| "none".to_owned(), |end_ms| age(end_ms - now_ms)),
            said.audit.clone(),
            said.seal.clone(),
            said.version.clone(),
        ]),
        Err(_) => {
            cells.push("no answer".to_owned());
            cells.extend(std::iter::repeat_n("-".to_owned(), 10));
        }
    }
    cells.push(node.raft_address.clone());
    cells
}

/// How many entries a node lacks of the longest log.
fn lag(region: &RegionView, node: &NodeView) -> Option<u64> {
    let last = |node: &NodeView| node.said.as_ref().ok().map(|said| said.last);
    let longest = region.nodes.iter().filter_map(last).max()?;
    Some(longest.saturating_sub(last(node)?))
}

/// In the largest unit of which there are at least ten.
pub(super) fn bytes(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB")];
    let fits = units.into_iter().find(|(shift, _)| bytes >> shift >= 10);
    let (shift, unit) = fits.unwrap_or((10, "KiB"));
    format!("{}{unit}", bytes >> shift)
}

fn value(region: &RegionView) -> serde_json::Value {
    let nodes: Vec<_> = region
        .nodes
        .iter()
        .map(|node| {
            let mut value = json!({
                "id": node.id,
                "raftAddress": node.raft_address,
                "clientAddress": node.client_address,
                "voter": node.voter,
                "answers": node.said.is_ok(),
            });
            let more = match &node.said {
                Ok(said) => json!({
                    "role": said.role,
                    "term": said.term,
                    "lastLogIndex": said.last,
                    "appliedIndex": said.applied,
                    "snapshotIndex": said.snapshot,
                    "lag": lag(region, node),
                    "diskFreeBytes": said.disk_free_bytes,
                    "certificateEnd": said.certificate_end_ms.map(timestamp),
                    "audit": said.audit,
                    "seal": said.seal,
                    "version": said.version,
                    "drained": said.drained,
                }),
                Err(silence) => json!({"silence": silence}),
            };
            if let (Some(value), serde_json::Value::Object(more)) = (value.as_object_mut(), more) {
                value.extend(more);
            }
            value
        })
        .collect();
    let alarms: Vec<_> = region
        .alarms
        .iter()
        .map(|it| json!({"name": it.name, "node": it.node, "text": it.text, "remedy": it.remedy, "warning": it.warning}))
        .collect();
    json!({
        "region": region.region.as_str(),
        "healthy": region.alarms.is_empty(),
        "leader": region.leader,
        "term": region.term,
        "failureTolerance": region.failure_tolerance,
        "votersMissing": region.voters_missing,
        "answeredBy": region.answered_by,
        "nodes": nodes,
        "alarms": alarms,
    })
}

/// Adds a node; without its id, gives one out and says what to do.
pub(super) async fn add(
    args: &AddNodeArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let region = one_region(targets)?;
    let Some(node) = args.node else {
        return reserve(region, "add-node ID", args.dry_run, service, host).await;
    };
    let wish = Wish::Add { node, address: args.address.clone().unwrap_or_default(), replaces: None };
    let done = format!("node/{node} added");
    change(region, &wish, &done, args.dry_run, service, host).await
}

/// Puts a node in the place of another one; without the new one's id, gives one out and says what to do.
pub(super) async fn replace(
    args: &ReplaceNodeArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let region = one_region(targets)?;
    let Some(node) = args.new else {
        let then = format!("replace-node {} --with ID", args.old);
        return reserve(region, &then, args.dry_run, service, host).await;
    };
    let address = args.address.clone().unwrap_or_default();
    let wish = Wish::Add { node, address, replaces: Some(args.old) };
    let done = format!("node/{} replaced by node/{node}", args.old);
    change(region, &wish, &done, args.dry_run, service, host).await
}

/// Removes a node.
pub(super) async fn remove(
    args: &RemoveNodeArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let (region, node) = (one_region(targets)?, args.node);
    change(region, &Wish::Remove { node }, &format!("node/{node} removed"), args.dry_run, service, host)
        .await?;
    if !args.dry_run {
        host.note("note: stop its process for good; its data directory is of no use any more, and its id never comes back");
    }
    Ok(())
}

/// Makes a region of new nodes.
pub(super) async fn form(
    args: &FormArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let region = one_region(targets)?;
    service.form(region, &args.nodes).await?;
    host.print(format!("region/{region} formed\n"))
}

/// Lets a region use what only the present version reads.
pub(super) async fn finalize_upgrade(
    args: &FinalizeArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let region = one_region(targets)?;
    let format = service.finalize_upgrade(region, Mode::of(&args.dry_run)).await?;
    host.print(if args.dry_run {
        format!("region/{region} would go over to log format {format} (dry run)\n")
    } else {
        format!("region/{region} upgraded: log format {format}\n")
    })
}

/// Hands leadership over.
pub(super) async fn transfer_leader(
    args: &TransferLeaderArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let region = one_region(targets)?;
    let leader = service.transfer_leader(region, args.to, Mode::of(&args.dry_run)).await?;
    host.print(if args.dry_run {
        format!("node/{leader} would lead (dry run)\n")
    } else {
        format!("node/{leader} leads\n")
    })
}

/// Makes a node ready to be stopped.
pub(super) async fn drain(
    args: &DrainArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let (region, node) = (one_region(targets)?, args.node);
    let leader = service.drain_node(region, node, Mode::of(&args.dry_run)).await?;
    if args.dry_run {
        return host.print(format!("node/{node} may be drained; node/{leader} would lead (dry run)\n"));
    }
    host.print(format!("node/{node} drained; node/{leader} leads\n"))?;
    host.note(
        "note: restart its process now (`systemctl restart pi-region`); until then it takes no leadership",
    );
    Ok(())
}

/// Puts a drained node back into service.
pub(super) async fn undrain(
    node: u64,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    service.undrain_node(one_region(targets)?, node).await?;
    host.print(format!("node/{node} undrained\n"))
}

/// Records a node's new addresses.
pub(super) async fn move_node(
    args: &MoveNodeArgs,
    service: &Service,
    targets: &Targets,
    host: &mut Host,
) -> Result<(), Failure> {
    let MoveNodeArgs { node, address, dry_run } = args;
    let client_address = service.move_node(one_region(targets)?, *node, address, Mode::of(dry_run)).await?;
    if *dry_run {
        return host.print(format!("node/{node} would move to {address} (dry run)\n"));
    }
    host.print(format!("node/{node} moved to {address}\n"))?;
    host.note(&format!("note: gateways reach it at {client_address}; update `seeds` in their configuration"));
    Ok(())
}

/// Ids are a region's own: what is said of one means nothing in another.
pub(super) fn one_region(targets: &Targets) -> Result<&RegionName, Failure> {
    match &targets.regions[..] {
        [region] => Ok(region),
        _ => Err(Failure::usage("each region has nodes of its own: name one region with -r REGION")),
    }
}

async fn reserve(
    region: &RegionName,
    then: &str,
    dry_run: bool,
    service: &Service,
    host: &mut Host,
) -> Result<(), Failure> {
    let id = service.reserve_node(region, Mode::of(&dry_run)).await?;
    if dry_run {
        return host.print(format!("node/{id} would be given out (dry run)\n"));
    }
    host.print(format!("node/{id} given out\n"))?;
    let then = then.replace("ID", &id.to_string());
    host.note(&format!(
        "next:\n\
         1. make its certificate, where the cluster's authority is:\n   \
            pi-region cert node --region {region} --node-id {id} --ca DIR --out DIR\n\
         2. on its machine, take the configuration of another node, with node_id = {id} and its own data_dir, certificate and \
            addresses; then\n   \
            pi-region init --config FILE\n   \
            pi-region serve --config FILE\n\
         3. make it a member (ADDRESS: its raft_address):\n   \
            pi cluster {then} --address ADDRESS -r {region}"
    ));
    Ok(())
}

/// Has a wish fulfilled and says `done`; or only checks the next step.
async fn change(
    region: &RegionName,
    wish: &Wish,
    done: &str,
    dry_run: bool,
    service: &Service,
    host: &mut Host,
) -> Result<(), Failure> {
    if dry_run {
        let next = service.step(region, wish, Mode::Check).await?;
        return host.print(format!("next: {} (dry run)\n", next.step));
    }
    let change = follow(region, wish, service, host).await?;
    host.print(labelled(None, done))?;
    let (voters, survives) = (change.voters.len(), change.failure_tolerance);
    let advice = match voters {
        1 | 2 => "; three are usual: add another one",
        _ if voters % 2 == 0 => "; one less survives as many",
        _ => "",
    };
    host.note(&format!(
        "note: {region} has {voters} voter(s) and survives the failure of {survives}{advice}"
    ));
    Ok(())
}

/// Asks for one step after the other, and says each.
async fn follow(
    region: &RegionName,
    wish: &Wish,
    service: &Service,
    host: &mut Host,
) -> Result<ChangeView, Failure> {
    let (mut said, mut moved) = (String::new(), Instant::now());
    loop {
        let pause = match service.step(region, wish, Mode::Do).await {
            Ok(change) => {
                if change.step != said {
                    host.note(&change.step);
                    (said, moved) = (change.step.clone(), Instant::now());
                }
                if change.done {
                    return Ok(change);
                }
                change.behind > 0
            }
            // An election, perhaps: the next leader finds the members as they are, and goes on.
            Err(failure) if failure.may_pass() && moved.elapsed() < STUCK_AFTER => true,
            Err(failure) => {
                if !said.is_empty() {
                    host.note("note: what was done stays; the same command goes on from there");
                }
                return Err(failure);
            }
        };
        if moved.elapsed() >= STUCK_AFTER {
            return Err(Failure::local(format!(
                "region {region}: \"{said}\" for {} s, and no further; see 'pi cluster status -r {region}'; the same command goes \
                 on from there",
                STUCK_AFTER.as_secs()
            )));
        }
        if pause {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_two_digits_at_least() {
        for (size, text) in [(0, "0KiB"), (10 << 20, "10MiB"), (9 << 30, "9216MiB"), (120 << 30, "120GiB")] {
            assert_eq!(bytes(size), text);
        }
    }
}
