//! `pi machine …`: lists and deletes the machines that run pods.

use clap::Subcommand;
use pi_auth::NodeName;
use pi_client::Client;
use pi_client::nodes::{DeleteRequest, ListRequest, Node};
use pi_client::settings::Side;
use serde_json::{Value, json};

use crate::args::{Format, formats};
use crate::context::Context;
use crate::failure::Result;
use crate::output::{self, Table, age, or_none, timestamp};
use crate::print::{Envelope, Report};
use crate::runner::Done;
use crate::session::{Completion, PAGE_SIZE, Region, Session, all_pages};

/// `pi machine …`.
#[derive(Debug, Subcommand)]
pub(crate) enum MachineCommand {
    /// List machines with their status and number of pods
    #[command(alias = "ls")]
    List {
        /// Output format: json, yaml, name or wide
        #[arg(short = 'o', long, value_name = "FORMAT",
              value_parser = formats([Format::Json, Format::Yaml, Format::Name, Format::Wide]))]
        output: Option<Format>,
        /// Do not print column headers
        #[arg(long)]
        no_headers: bool,
    },
    /// Delete machines and reschedule their pods
    ///
    /// Before you delete a machine, run `pi credential disable` for its pi-kubelet. Otherwise a
    /// running pi-kubelet registers the machine again. If the machine sent a heartbeat recently,
    /// you must add --force.
    #[command(alias = "rm")]
    Delete {
        /// Names of machines
        #[arg(value_name = "NAME", required = true)]
        names: Vec<NodeName>,
        /// Delete machines even if their pi-kubelets may be running. A pod may then run on two
        /// machines for a few seconds
        #[arg(long)]
        force: bool,
    },
}

/// A machine and the name of its region.
type Row<'a> = (&'a str, &'a Node);

pub(super) async fn run(command: MachineCommand, cx: &Context) -> Result {
    let session = Session::open_as(Side::Operator, cx).await?;
    match command {
        MachineCommand::List { output, no_headers } => list(output, no_headers, &session).await,
        MachineCommand::Delete { names, force } => delete(&names, force, &session).await,
    }
}

async fn list(format: Option<Format>, no_headers: bool, session: &Session) -> Result {
    let (answers, tally) = session.read_each(async |region| machines(region).await).await;
    let rows = answers.iter().flat_map(|(region, all)| all.iter().map(|machine| (region.as_str(), machine)));
    let rows: Vec<Row<'_>> = rows.collect();
    let table = table(rows.clone(), session.targets.named, format.is_some(), session.cx.now_ms());
    Report::new(Envelope::Key("machines"), rows.iter().map(value))
        .names(rows.iter().map(|(_, machine)| format!("machine/{}", machine.name)))
        .text(table.render_rows(no_headers))
        .if_empty("No machines found. No pi-kubelet has registered.", tally)
        .print(format, &session.cx)?;

    tally.outcome()
}

async fn machines(region: Region<'_>) -> Result<Vec<Node>> {
    all_pages(async |after| {
        let request = ListRequest { region: region.to_string(), page_size: PAGE_SIZE, after };
        let page = region.read(Client::list_machines, request).await?;
        let next = if page.more { page.nodes.last().map(|last| last.name.clone()) } else { None };
        Ok((page.nodes, next.unwrap_or_default()))
    })
    .await
}

fn table(rows: Vec<Row<'_>>, with_region: bool, is_wide: bool, now_ms: i64) -> Table<Row<'_>> {
    Table::new(rows)
        .column_if(with_region, "REGION", |(region, _)| region)
        .column("NAME", |(_, machine)| &machine.name)
        .column("STATUS", |(_, machine)| match machine {
            Node { deleted: true, .. } => "Deleting".to_owned(),
            Node { ready: true, .. } => "Ready".to_owned(),
            _ => format!("Silent for {}", age(i64::try_from(machine.silent_ms).unwrap_or(i64::MAX))),
        })
        .column("PODS", |(_, machine)| format!("{}/{}", machine.pods, machine.pods_max))
        .column("VERSION", |(_, machine)| or_none(&machine.version))
        .column("AGE", |(_, machine)| age(now_ms - machine.register_time_ms))
        .column("LABELS", |(_, machine)| output::labels(&machine.labels))
        .column_if(is_wide, "KUBELET", |(_, machine)| or_none(&machine.place))
}

fn value((region, machine): &Row<'_>) -> Value {
    json!({
        "name": machine.name,
        "region": region,
        "labels": machine.labels,
        "pods": {"used": machine.pods, "max": machine.pods_max},
        "ready": machine.ready,
        "silentSeconds": machine.silent_ms / 1_000,
        "deleted": machine.deleted,
        "registerTime": timestamp(machine.register_time_ms),
        "kubelet": {"place": machine.place, "version": machine.version},
    })
}

async fn delete(names: &[NodeName], force: bool, session: &Session) -> Result {
    let delete = async |region: Region<'_>, name: &NodeName| {
        let request = DeleteRequest { region: region.to_string(), node_name: name.to_string(), force };
        let command = format!("pi machine delete {name}{}", if force { " --force" } else { "" });
        let deleted = region.change(Completion::WithId(command), Client::delete_machine, request).await?;

        let note = match deleted.pods {
            0 => None,
            1 => Some("1 pod from the deleted machine is waiting to be rescheduled".to_owned()),
            pods => Some(format!("{pods} pods from the deleted machine are waiting to be rescheduled")),
        };
        Ok(Done { note, ..Done::line(format!("machine \"{name}\" deleted")) })
    };
    session.change_each(names, |name| name, None, delete).await.outcome()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_capacity_and_time_since_the_last_heartbeat() {
        let machine = Node {
            name: "m1".to_owned(),
            labels: [("disk".to_owned(), "ssd".to_owned())].into(),
            pods: 3,
            pods_max: 110,
            ready: true,
            silent_ms: 2_000,
            deleted: false,
            register_time_ms: 0,
            place: "vm-7:/var/lib/pi-kubelet".to_owned(),
            version: "0.1.0".to_owned(),
            ..Node::default()
        };
        let silent = Node {
            name: "m2".to_owned(),
            ready: false,
            silent_ms: 300_000,
            labels: [].into(),
            ..machine.clone()
        };
        let deleted = Node { name: "m3".to_owned(), deleted: true, ..silent.clone() };
        assert_eq!(
            table(vec![("eu", &machine), ("eu", &silent), ("eu", &deleted)], false, false, 60_000).render(),
            "NAME   STATUS          PODS    VERSION   AGE   LABELS\n\
             m1     Ready           3/110   0.1.0     60s   disk=ssd\n\
             m2     Silent for 5m   3/110   0.1.0     60s   <none>\n\
             m3     Deleting        3/110   0.1.0     60s   <none>\n"
        );
        let wide = table(vec![("eu", &machine)], true, true, 60_000).render();
        assert!(wide.starts_with("REGION   NAME") && wide.ends_with("vm-7:/var/lib/pi-kubelet\n"), "{wide}");
    }
}
