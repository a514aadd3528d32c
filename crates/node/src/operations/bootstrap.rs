//! `Admin/Bootstrap`: forms a new region from its first members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::join_all;
use pi_health::plan::Refusal;
use pi_proto::admin::v1::{BootstrapRequest, BootstrapResponse, Member as WireMember, StatusResponse};
use pi_proto::problem::{self, Kind};
use pi_raft::codec::command_format;
use pi_raft::{BootstrapError, Member, NodeId};
use pi_types::limits::REGION_NODES_MAX;

use super::Operations;
use crate::address::is_host_and_port;
use crate::core::Call;
use crate::validate::Fields;
use crate::{Failure, Result};

/// How long bootstrap waits for the region to store the configured operator's credential and the
/// first seed.
const FORMED_WAIT: Duration = Duration::from_secs(2);
const SEED_CHECK_EVERY: Duration = Duration::from_millis(50);

impl Operations {
    pub(crate) async fn form_region(
        &self,
        call: &mut Call,
        request: BootstrapRequest,
    ) -> Result<BootstrapResponse> {
        let mut members = read_members(request.members, self.core.node_id())?;
        if !self.core.is_pristine() {
            return Err(Kind::AlreadyBootstrapped(()).into());
        }
        self.identify(&mut members).await?;

        let formed = async {
            self.core.replica().bootstrap(members).await.map_err(|error| match error {
                BootstrapError::AlreadyBootstrapped => Kind::AlreadyBootstrapped(()).into(),
                BootstrapError::NotAMember { node_id } => Failure::invalid(
                    "members",
                    format!("the member list must include node {node_id}, which received this request"),
                ),
                BootstrapError::Stopped => Kind::ShuttingDown(()).into(),
            })?;
            tracing::info!(region = %self.core.region(), "region formed");
            // Wait, so that the operator's next request finds its credential in the state. The wait
            // is bounded, because the region may have no majority.
            let until = call.deadline.min(Instant::now() + FORMED_WAIT);
            self.core.await_operator(until).await;
            // Until the nodes have the seed, `pi cluster status` would show encryption alarms.
            _ = tokio::time::timeout_at(until.into(), self.all_have_a_seed()).await;
            Ok(BootstrapResponse {})
        };
        call.carry_out(formed).await
    }

    /// Waits until every node that answers can encrypt (`seals`) and decrypt (`opens`) payloads.
    async fn all_have_a_seed(&self) {
        let has_seed =
            |status: &StatusResponse| status.seal.as_ref().is_some_and(|seal| seal.seals && seal.opens);
        while !self.inspect().await.answering().all(|(_, status)| has_seed(status)) {
            tokio::time::sleep(SEED_CHECK_EVERY).await;
        }
    }

    /// Fills in each member's store id (the id of its data directory) and the newest log format
    /// that all members can read. The store id lets peers refuse a member that returns with another
    /// disk. Fails unless every member is reachable at both of its addresses.
    async fn identify(&self, members: &mut BTreeMap<NodeId, Member>) -> Result<()> {
        // This node does not call itself, so it compares the ports with its configuration.
        let me = self.core.node_id();
        if members.get(&me).is_some_and(|own| has_swapped_ports(own, &self.configured)) {
            return Err(swapped(me, &members[&me], "has its two addresses in the wrong order"));
        }

        let answers = members.iter().map(|(id, member)| async move {
            if *id == me { None } else { Some(self.network.identify(*id, member).await) }
        });
        let answers = join_all(answers).await;

        // Every member must answer at its Raft address, and must not belong to a group yet.
        let mut absent = Vec::new();
        let mut log_format = command_format();
        for ((id, member), answer) in members.iter_mut().zip(answers) {
            match answer {
                None => member.store = self.core.replica().store().id(),
                Some(Ok(peer)) if peer.formed => return Err(Kind::AlreadyBootstrapped(()).into()),
                Some(Ok(peer)) => {
                    member.store = peer.store;
                    log_format = log_format.min(peer.log_format);
                }
                Some(Err(_)) if self.has_client_listener_at_raft_address(*id, member).await => {
                    let cause = "is running, but does not accept other nodes at its first address. Either its \
                                 tls.ca differs, or its two addresses are in the wrong order";
                    return Err(swapped(*id, member, cause));
                }
                Some(Err(why)) => absent.push(format!("node {id} at {}: {why}", member.raft_address)),
            }
        }
        if !absent.is_empty() {
            return Err(Kind::MembersAbsent(problem::Unreached { members: absent }).into());
        }
        members.values_mut().for_each(|member| member.log_format = log_format);

        // Gateways will need the client addresses, so probe those too.
        let tried = members.iter().map(|(id, member)| async move {
            let unreached = self.reaches(*id, &member.client_address).await.err()?;
            Some(format!("node {id} at {}: {unreached}", member.client_address))
        });
        let unreached: Vec<_> = join_all(tried).await.into_iter().flatten().collect();
        if !unreached.is_empty() {
            return Err(Kind::ClientsUnserved(problem::Unreached { members: unreached }).into());
        }
        Ok(())
    }
}

/// Whether `given` has the two ports of `configured`, each in the other's place.
fn has_swapped_ports(given: &Member, configured: &Member) -> bool {
    fn ports(member: &Member) -> [Option<&str>; 2] {
        [&member.raft_address, &member.client_address].map(|address| address.rsplit(':').next())
    }
    let [raft, client] = ports(configured);
    raft != client && ports(given) == [client, raft]
}

/// The refusal of a member whose client address was given as its Raft address.
fn swapped(id: NodeId, member: &Member, cause: &str) -> Failure {
    let Member { raft_address, client_address, .. } = member;
    Failure::from(Refusal::NotReady(format!(
        "node {id} {cause}. The Raft address comes first, so pass `--node \
         {id}={client_address},{raft_address}`, and check the order for the other nodes. The region was not \
         formed"
    )))
}

/// Parses the first members. Ids and addresses must be distinct, and `own` must be among the ids.
pub fn read_members(list: Vec<WireMember>, own: NodeId) -> Result<BTreeMap<NodeId, Member>> {
    let mut fields = Fields::default();
    if list.is_empty() || list.len() > REGION_NODES_MAX {
        let description =
            format!("must have 1 to {REGION_NODES_MAX} members (usually 3), but has {}", list.len());
        return Err(Failure::invalid("members", description));
    }

    let mut members = BTreeMap::new();
    let mut addresses = BTreeSet::new();
    for (at, WireMember { id, raft_address, client_address }) in list.into_iter().enumerate() {
        let mut refuse = |field: &str, why: &str| fields.refuse(format!("members[{at}].{field}"), why);
        if id == 0 || id > i64::MAX as u64 {
            refuse("id", "must be 1 to 2^63-1, and must not reuse an earlier node's id");
        }
        for (field, address) in [("raft_address", &raft_address), ("client_address", &client_address)] {
            if !is_host_and_port(address) {
                refuse(field, "must be a reachable host:port, with a port from 1 to 65535");
            }
            if !addresses.insert(address.clone()) {
                refuse(field, "Duplicate value: every Raft address and client address must be unique");
            }
        }
        if members.insert(id, Member { raft_address, client_address, ..Member::default() }).is_some() {
            refuse("id", &format!("Duplicate value: {id}"));
        }
    }

    if !members.contains_key(&own) {
        fields.refuse(
            "members",
            format!("the member list must include node {own}, which received this request"),
        );
    }
    fields.finish(|| Some(members))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, raft: &str, client: &str) -> WireMember {
        WireMember { id, raft_address: raft.into(), client_address: client.into() }
    }

    fn fields(list: Vec<WireMember>) -> Vec<String> {
        match read_members(list, 1) {
            Err(Failure::Invalid(violations)) => violations.into_iter().map(|v| v.field).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn all_invalid_member_fields_are_reported_together() {
        assert_eq!(fields(vec![]), ["members"]);
        assert_eq!(
            fields(vec![member(0, "h", "h:0"), member(2, "h:1", "h:1")]),
            [
                "members[0].id",
                "members[0].raft_address",
                "members[0].client_address",
                "members[1].client_address",
                "members"
            ]
        );
        assert_eq!(fields(vec![member(1, "a:1", "a:2"), member(1, "b:1", "b:2")]), ["members[1].id"]);
    }

    #[test]
    fn three_good_members_pass() {
        let list = (1..=3).map(|id| member(id, &format!("h{id}:1"), &format!("[::1]:{id}"))).collect();
        assert_eq!(read_members(list, 1).unwrap().len(), 3);
    }
}
