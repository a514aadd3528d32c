//! Script commands for pods and machines.
//!
//! - Users: `pod NAME secrets=a,b selector=k:v labels=k:v bytes=N containers=N uid=N` and
//!   `delete_pod NAME expect_uid=N`. `fill_pods N` creates N pods.
//! - Machines: `machine NAME labels=k:v room=N` and `delete_machine NAME`. `run=N instead_of=N`
//!   name the kubelet instance and the one that it replaces.
//! - Scheduler: `bind NAME to=MACHINE`, `pending NAME why=TEXT`, `lost NAME on=MACHINE` and
//!   `release NAME from=MACHINE`. They default to `by=node`.
//! - Kubelets: `status NAME phase=P reason=R message=M`, with `conditions=Kind:True,…`,
//!   `waits=CONTAINER:REASON,…`, `event=REASON:MESSAGE` and `run=N`.
//!
//! Scheduler and kubelet commands use the pod's current uid unless `uid=N` is given.
//!
//! Queries: `get_pod NAME`, `events NAME`, `list_pods`, `pod_usage`, `pod_changes after=N`,
//! `machines`, `pods_of MACHINE` and `unbound`. `may MACHINE uid=N secret=NAME` shows the lookups
//! that authorize a kubelet.

use pi_state::query::{NodePods, PodListQuery};
use pi_state::{NewKubelet, NewPod, Placement, PodReport};
use pi_types::authorize::Pods as _;
use pi_types::credential::NodeName;
use pi_types::pod::{Condition, ConditionStatus, ContainerStatus, Event, EventKind, Phase, Status};
use pi_types::{PodName, SecretName, Uid};

use super::*;
use crate::support::{show_event, show_machine, show_pod};

/// The script commands that become log entries.
pub const VERBS: [&str; 9] =
    ["pod", "delete_pod", "machine", "delete_machine", "bind", "pending", "lost", "release", "status"];

struct PodPlace {
    tenant: TenantId,
    namespace: Namespace,
    name: PodName,
}

fn pod_place(args: &mut ArgumentConsumer<'_>) -> Result<PodPlace> {
    let tenant = tenant(args);
    let namespace = parse(args.take_key("ns").unwrap_or("default"));
    let name = parse(args.next_pos().ok_or("a pod's name is missing")?);
    Ok(PodPlace { tenant, namespace, name })
}

fn list_of(text: Option<&str>) -> impl Iterator<Item = &str> {
    text.into_iter().flat_map(|text| text.split(',')).filter(|it| !it.is_empty())
}

fn labels_of(text: Option<&str>) -> Result<Labels> {
    Ok(Labels::from_map(pairs(text.unwrap_or_default())?)?)
}

impl Script {
    pub(super) fn pod_command(&mut self, verb: &str, args: &mut ArgumentConsumer<'_>) -> Result<Command> {
        let otherwise = match verb {
            "bind" | "pending" | "lost" | "release" => Caller::Node,
            _ => Caller::Insecure,
        };
        let (principal, caller) = super::parse_caller(args, otherwise)?;
        let request_id = self.request_id(args)?;
        let time_ms = EPOCH_MS + self.clock_ms;
        let (tenant, kind) = if let "machine" | "delete_machine" = verb {
            let node_name = parse(args.next_pos().ok_or("a machine's name is missing")?);
            if verb == "delete_machine" {
                let kind = CommandKind::DeleteMachine { node_name };
                return Ok(Command { time_ms, tenant: None, principal, caller, request_id, kind });
            }
            let labels = labels_of(args.take_key("labels"))?;
            let pods_max = args.take_key("room").unwrap_or("10").parse()?;
            let instead_of = args.take_key("instead_of").map(str::parse).transpose()?.map(uid);
            let kubelet = args.take_key("run").map(|run| -> Result<NewKubelet> {
                let (place, version) = (format!("host-{run}"), "1".to_owned());
                Ok(NewKubelet { instance: uid(run.parse()?), place, version, instead_of })
            });
            let kubelet = kubelet.transpose()?;
            (None, CommandKind::RegisterMachine { node_name, labels, pods_max, kubelet })
        } else {
            let place = pod_place(args)?;
            (Some(place.tenant.clone()), self.pod_kind(verb, place, args)?)
        };
        Ok(Command { time_ms, tenant, principal, caller, request_id, kind })
    }

    fn pod_kind(&self, verb: &str, place: PodPlace, args: &mut ArgumentConsumer<'_>) -> Result<CommandKind> {
        let present = query::pod(&self.state, &place.tenant, &place.namespace, &place.name)?;
        let PodPlace { namespace, name, .. } = place;
        let given = args.take_key("uid").map(str::parse).transpose()?;
        if verb == "pod" {
            let bytes: usize = args.take_key("bytes").unwrap_or("10").parse()?;
            return Ok(CommandKind::CreatePod(Box::new(NewPod {
                uid: uid(given.unwrap_or(self.index + 1)),
                namespace,
                name,
                labels: labels_of(args.take_key("labels"))?,
                pull_secrets: list_of(args.take_key("secrets")).map(parse).collect(),
                node_selector: labels_of(args.take_key("selector"))?,
                containers: args.take_key("containers").unwrap_or("1").parse()?,
                manifest: "x".repeat(bytes),
            })));
        }
        if verb == "delete_pod" {
            let expect_uid = args.take_key("expect_uid").map(str::parse).transpose()?.map(uid);
            return Ok(CommandKind::DeletePod { namespace, name, expect_uid });
        }
        let uid: Uid = match (given, present) {
            (Some(number), _) => uid(number),
            (None, Some(pod)) => pod.uid,
            (None, None) => uid(0),
        };
        let placement = match verb {
            "bind" => Placement::Bind(parse(args.take_key("to").ok_or("to=MACHINE")?)),
            "pending" => Placement::Pending(args.take_key("why").unwrap_or("because").to_owned()),
            "lost" => Placement::Lost(parse(args.take_key("on").ok_or("on=MACHINE")?)),
            "release" => Placement::Released(parse(args.take_key("from").ok_or("from=MACHINE")?)),
            _ => {
                let report = Box::new(self.report(args)?);
                return Ok(CommandKind::SetPodStatus { namespace, name, uid, report });
            }
        };
        Ok(CommandKind::PlacePod { namespace, name, uid, placement })
    }

    fn report(&self, args: &mut ArgumentConsumer<'_>) -> Result<PodReport> {
        let phase = match args.take_key("phase") {
            None | Some("Pending") => Phase::Pending,
            Some("Running") => Phase::Running,
            Some("Succeeded") => Phase::Succeeded,
            Some("Failed") => Phase::Failed,
            Some(other) => return Err(format!("no phase: {other}").into()),
        };
        let mut status = Status {
            phase,
            reason: args.take_key("reason").unwrap_or_default().to_owned(),
            message: args.take_key("message").unwrap_or_default().to_owned(),
            ..Status::default()
        };
        for condition in list_of(args.take_key("conditions")) {
            let (kind, holds) = condition.split_once(':').ok_or("Kind:True")?;
            status.conditions.push(Condition {
                kind: kind.to_owned(),
                status: if holds == "True" { ConditionStatus::True } else { ConditionStatus::False },
                reason: "Said".to_owned(),
                message: String::new(),
                transition_ms: 0,
            });
        }
        for waiting in list_of(args.take_key("waits")) {
            let (name, reason) = waiting.split_once(':').ok_or("CONTAINER:REASON")?;
            status.containers.push(ContainerStatus {
                name: name.to_owned(),
                image_id: String::new(),
                reason: reason.to_owned(),
                message: String::new(),
            });
        }
        let time_ms = EPOCH_MS + self.clock_ms;
        let event = args.take_key("event").map(|text| {
            let (reason, message) = text.split_once(':').unwrap_or((text, ""));
            Event {
                kind: EventKind::Normal,
                reason: reason.to_owned(),
                message: message.to_owned(),
                source: "kubelet".to_owned(),
                first_ms: time_ms,
                last_ms: time_ms,
                count: 1,
            }
        });
        let instance = args.take_key("run").map(str::parse).transpose()?.map(uid);
        Ok(PodReport { instance, status, events: event.into_iter().collect() })
    }

    pub(super) fn fill_pods(&mut self, args: &mut ArgumentConsumer<'_>) -> Result<String> {
        let count: u64 = args.next_pos().ok_or("fill_pods N")?.parse()?;
        let tenant = tenant(args);
        let mut answers: BTreeMap<String, u64> = BTreeMap::new();
        for number in 0..count {
            self.requests += 1;
            let time_ms = EPOCH_MS + self.clock_ms;
            let kind = CommandKind::CreatePod(Box::new(NewPod {
                uid: uid(self.index + 1),
                namespace: Namespace::default(),
                name: parse(&format!("fill-{number}")),
                labels: Labels::default(),
                pull_secrets: Vec::new(),
                node_selector: Labels::default(),
                containers: 1,
                manifest: "{}".to_owned(),
            }));
            let id = support::request_id(time_ms, self.requests);
            let create = command(time_ms, tenant.as_str(), "alice", id, kind);
            let (responses, _) = self.transact(&[Some(create)])?;
            let answer = format!("{:?}", responses[0].outcome);
            let answer = if answer.starts_with("PodCreated") { "PodCreated" } else { &answer };
            *answers.entry(answer.to_owned()).or_default() += 1;
        }
        check::check(&self.state)?;
        Ok(answers.iter().map(|(answer, times)| format!("{times} × {answer}\n")).collect())
    }

    pub(super) fn answer_pods(
        &self,
        question: &str,
        args: &mut ArgumentConsumer<'_>,
        output: &mut String,
    ) -> Result<()> {
        match question {
            "get_pod" | "events" => {
                let PodPlace { tenant, namespace, name } = pod_place(args)?;
                let Some(pod) = query::pod(&self.state, &tenant, &namespace, &name)? else {
                    writeln!(output, "none")?;
                    return Ok(());
                };
                if question == "events" {
                    for event in query::pod_events(&self.state, &tenant, &pod)? {
                        writeln!(output, "{}", show_event(&event))?;
                    }
                    return Ok(());
                }
                let manifest = query::pod_manifest(&self.state, &tenant, &pod)?;
                assert_eq!(manifest.len(), pod.manifest_bytes as usize);
                writeln!(output, "{}", show_pod(&pod))?;
            }
            "list_pods" => self.list_pods(args, output)?,
            "pod_usage" => {
                let usage = query::pod_usage(&self.state, &tenant(args))?;
                writeln!(output, "{}/{}", usage.used, usage.quota)?;
            }
            "pod_changes" => self.pod_changes(args, output)?,
            "machines" => {
                let after: Option<NodeName> = args.take_key("after").map(parse);
                let limit = args.take_key("limit").unwrap_or("100").parse()?;
                for machine in query::machines(&self.state, after.as_ref(), limit)? {
                    assert_eq!(query::machine(&self.state, &machine.name)?.as_ref(), Some(&machine));
                    writeln!(output, "{}", show_machine(&machine))?;
                }
            }
            "pods_of" => {
                let node: NodeName = parse(args.next_pos().ok_or("pods_of MACHINE")?);
                let tenant: Option<TenantId> = args.take_key("tenant").map(parse);
                for bound in query::pods_of_machine(&self.state, &node, tenant.as_ref())? {
                    let (path, uid) = (bound.path, uid_number(bound.pod.uid));
                    writeln!(output, "{}/{}/{} uid={uid}", path.tenant, path.namespace, path.name)?;
                }
            }
            "unbound" => {
                let mut after = None;
                let limit = args.take_key("limit").unwrap_or("100").parse()?;
                loop {
                    let page = query::unbound_pods(&self.state, after.as_ref(), limit)?;
                    for pod in &page {
                        let path = &pod.path;
                        writeln!(output, "{}/{}/{}", path.tenant, path.namespace, path.name)?;
                    }
                    after = page.last().map(|it| it.path.clone());
                    if page.len() < limit {
                        break;
                    }
                }
            }
            "may" => {
                let node: NodeName = parse(args.next_pos().ok_or("may MACHINE")?);
                let tenant = tenant(args);
                let namespace: Namespace = parse(args.take_key("ns").unwrap_or("default"));
                let uid = uid(args.take_key("uid").ok_or("uid=N")?.parse()?);
                let secret: SecretName = parse(args.take_key("secret").ok_or("secret=NAME")?);
                let pods = NodePods::new(&self.state);
                let (names, bound) = (
                    pods.uses_secret(&node, &tenant, &namespace, &secret, uid),
                    pods.bound_to(&node, &tenant, uid),
                );
                pods.finish()?;
                writeln!(output, "names={names} bound={bound}")?;
            }
            other => return Err(format!("unknown command {other}").into()),
        }
        Ok(())
    }

    fn list_pods(&self, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Result<()> {
        let tenant = tenant(args);
        let namespace: Option<Namespace> = args.take_key("ns").map(parse);
        let selector: Selector = args.take_key("selector").unwrap_or_default().parse()?;
        let after =
            args.take_key("after").map(|after| after.split_once('/').ok_or("after=NS/NAME")).transpose()?;
        let after = after.map(|(namespace, name)| (parse(namespace), parse(name)));
        let limit = args.take_key("limit").unwrap_or("100").parse()?;
        let query = PodListQuery {
            tenant: &tenant,
            namespace: namespace.as_ref(),
            selector: &selector,
            after,
            limit,
        };
        let (page, more) = query::list_pods(&self.state, &query)?;
        for pod in &page {
            writeln!(output, "{}", show_pod(pod))?;
        }
        writeln!(output, "{}", if more { "more follow" } else { "end" })?;
        Ok(())
    }

    fn pod_changes(&self, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Result<()> {
        let after = args.take_key("after").unwrap_or("0").parse()?;
        match query::pod_changes(&self.state, &tenant(args), after, 1_000)? {
            Ok(changes) => {
                for change in &changes {
                    writeln!(output, "@{} {:?} {}", change.revision, change.kind, show_pod(&change.pod))?;
                }
                writeln!(output, "{} changes", changes.len())?;
            }
            Err(too_old) => writeln!(output, "too old: {too_old}")?,
        }
        Ok(())
    }
}
