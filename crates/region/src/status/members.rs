//! What a refusal about the region's own nodes looks like, or about their disks. Nothing was changed by any of them.

use pi_proto::reason;
use tonic::{Code, Status};

use super::{error_at, error_with};
use crate::disk::Full;
use crate::failure::Scene;
use crate::members::plan::Refusal;
use crate::members::quorum::majority;

/// A step that is not taken.
pub(super) fn refused(refusal: &Refusal, scene: &Scene) -> Status {
    let region = &scene.region;
    match refusal {
        Refusal::Quorum { voters, fit, unfit } => {
            let remedy = match unfit.first() {
                None => format!("add another node first: `pi cluster add-node -r {region}`"),
                Some(first) => {
                    let all: Vec<_> = unfit.iter().map(ToString::to_string).collect();
                    format!(
                        "first bring back node {}, or replace it: `pi cluster replace-node {first} -r {region}`; if it is only \
                         drained: `pi cluster undrain {first} -r {region}`",
                        all.join(" and ")
                    )
                }
            };
            let text = format!(
                "region {region} could stop: {fit} of {voters} voters would be there and up to date, and it takes {} to decide \
                 anything; nothing was changed; {remedy}",
                majority(*voters)
            );
            let numbers = [("voters", voters.to_string()), ("fit", fit.to_string())];
            error_with(scene, Code::FailedPrecondition, reason::QUORUM_AT_RISK, text, numbers).build()
        }
        Refusal::NotReady(why) => {
            let text = format!("region {region}: {why}");
            error_at(scene, Code::FailedPrecondition, reason::NODE_NOT_READY, text).build()
        }
    }
}

/// What makes the region larger, while its disks are full. RESOURCE_EXHAUSTED, and not UNAVAILABLE: no repetition helps before an
/// operator has made room. Not marked for gateways either: no other node could take it.
pub(super) fn storage_full(full: &Full, scene: &Scene) -> Status {
    let (region, mib) = (&scene.region, |bytes: u64| bytes >> 20);
    let nodes: Vec<_> =
        full.nodes.iter().map(|(id, free)| format!("node {id}: {} MiB", mib(*free))).collect();
    let (refused, goes_on) = if full.wholly {
        ("no change at all", "reading goes on")
    } else {
        ("nothing that makes it larger", "reading and deleting go on")
    };
    let text = format!(
        "region {region} takes {refused}: {} of its {} nodes have too little room on their disks ({}; {} MiB are needed); nothing was \
         changed, and {goes_on}; an operator must make room (`pi cluster status -r {region}`)",
        nodes.len(),
        full.voters,
        nodes.join(", "),
        mib(full.floor)
    );
    error_at(scene, Code::ResourceExhausted, reason::STORAGE_FULL, text).build()
}
