//! Parses new pods and the requests of kubelets.

use pi_proto::nodes::v1::{RegisterRequest, ReportPodRequest};
use pi_proto::pods::v1::CreateRequest;
use pi_state::{NewKubelet, PodReport};
use pi_types::credential::NodeName;
use pi_types::limits::{KUBELET_INFO_BYTES_MAX, MACHINE_PODS_MAX, POD_EVENTS_MAX};
use pi_types::pod::{Event, Manifest};
use pi_types::{Labels, Namespace, PodName, TenantId, Uid};

use crate::validate::{Fields, Target, validated};
use crate::{Failure, Result};

/// The most exited kubelet processes (*instances*) that a registration may list. A kubelet may
/// restart several times before a registration is acknowledged.
const ENDED_MAX: usize = 16;

/// Parses a new pod. Its namespace may be in the request, in the manifest, or the same in both.
pub fn create_pod(request: &CreateRequest) -> Result<(Namespace, Manifest)> {
    let mut fields = Fields::default();
    let requested = fields.optional::<Namespace>(&request.namespace);
    let manifest = Manifest::parse(request.manifest.as_bytes())
        .map_err(|all| fields.0.extend(all.into_iter().map(Into::into)));
    let manifest = fields.finish(|| manifest.ok())?;
    match (manifest.namespace().cloned(), requested) {
        (Some(own), Some(requested)) if own != requested => {
            let why =
                format!("Invalid value: \"{requested}\": does not match the manifest's namespace \"{own}\"");
            Err(Failure::invalid("namespace", why))
        }
        (own, requested) => Ok((own.or(requested).unwrap_or_default(), manifest)),
    }
}

pub(super) fn node_name(text: &str) -> Result<NodeName> {
    validated(|fields| fields.parse("node_name", text))
}

pub(super) fn instance_of(node_name: &str, instance: &str) -> Result<(NodeName, Uid)> {
    validated(|fields| fields.parse("node_name", node_name).zip(fields.named("instance", instance)))
}

/// A valid `RegisterRequest`.
pub struct Register {
    pub(super) node_name: NodeName,
    pub(super) labels: Labels,
    pub(super) pods_max: u32,
    /// The registering process. The handler fills in `instead_of`, the instance that it replaces.
    pub kubelet: NewKubelet,
    /// Earlier instances that are known to have ended.
    pub ended: Vec<Uid>,
}

impl Register {
    /// Parses a request.
    pub fn read(request: RegisterRequest) -> Result<Self> {
        let RegisterRequest { pods_max, place, version, ended, .. } = request;
        let mut fields = Fields::default();
        let node_name = fields.parse("node_name", &request.node_name);
        let labels = fields.take(Labels::from_map(request.labels));
        if pods_max > MACHINE_PODS_MAX {
            fields
                .refuse("pods_max", format!("Invalid value: {pods_max}: must be at most {MACHINE_PODS_MAX}"));
        }
        let instance = fields.named("instance", &request.instance);
        // Operators will see these texts on their terminals.
        for (field, text) in [("place", &place), ("version", &version)] {
            let bytes = text.len();
            let most = KUBELET_INFO_BYTES_MAX;
            if bytes > most {
                fields.refuse(field, format!("Too long: must have at most {most} bytes, has {bytes}"));
            } else if text.contains(char::is_control) {
                fields.refuse(field, "Invalid value: must not contain control characters");
            }
        }
        if ended.len() > ENDED_MAX {
            fields.refuse("ended", format!("Too many: {}: must have at most {ENDED_MAX} items", ended.len()));
        }
        let ended: Option<_> =
            ended.iter().take(ENDED_MAX).map(|uid| fields.named::<Uid>("ended", uid)).collect();
        fields.finish(|| {
            let kubelet = NewKubelet { instance: instance?, place, version, instead_of: None };
            Some(Self { node_name: node_name?, labels: labels?, pods_max, kubelet, ended: ended? })
        })
    }
}

/// Parses a kubelet's report, and the tenant, name and uid of its pod.
pub fn report_pod(request: ReportPodRequest) -> Result<(TenantId, Target<PodName>, Uid, PodReport)> {
    let mut fields = Fields::default();
    let tenant = fields.take(request.tenant.parse());
    let target = fields.target(&request.namespace, &request.name);
    let uid = fields.take(request.uid.parse());
    let instance = fields.named("instance", &request.instance);
    let status = request.status.unwrap_or_default().into_reported();
    fields.take(status.check());
    let events: Vec<Event> = request.events.into_iter().map(Into::into).collect();
    if events.len() > POD_EVENTS_MAX {
        fields.refuse(
            "events",
            format!("Too many: {}: must have at most {POD_EVENTS_MAX} items", events.len()),
        );
    }
    for event in &events {
        fields.take(event.check());
    }
    fields.finish(|| Some((tenant?, target?, uid?, PodReport { instance: Some(instance?), status, events })))
}
