//! The scripted node's service `Revocations`. Its revocations are words, which no gateway could
//! decode.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use pi_proto::raft::v1::revocations_server::Revocations;
use pi_proto::raft::v1::{
    DeliverRevocationsRequest, DeliverRevocationsResponse, ListRevocationsRequest, ListRevocationsResponse,
    RevocationsPart,
};
use tonic::{Request, Response, Status};

use super::Fake;

/// A node's revocations, and what gateways have done with them.
#[derive(Default)]
pub struct Carried {
    /// The version of the credentials that polls report.
    pub version: u64,
    /// The revocations in force. A delivery adds those that start with `new`, reports those that
    /// start with `refused` as outstanding, and ignores the rest.
    pub list: BTreeSet<String>,
    /// Whether deliveries fail.
    pub fails: bool,
    /// Each revocation that the node has sent in a list.
    pub sent: Vec<String>,
    /// The revocations of each delivery.
    pub deliveries: Vec<Vec<String>>,
}

impl Fake {
    /// Reads or changes the node's revocations. From the first call on, the node refuses held
    /// requests.
    pub fn carried<T>(&self, work: impl FnOnce(&mut Carried) -> T) -> T {
        self.state.lock().refuses_held = true;
        self.with_carried(work)
    }

    fn with_carried<T>(&self, work: impl FnOnce(&mut Carried) -> T) -> T {
        work(&mut self.state.lock().carried)
    }

    /// Replaces the revocations in force, and raises the version.
    pub fn revoke(&self, list: &[&str]) {
        self.carried(|it| {
            it.list = list.iter().map(ToString::to_string).collect();
            it.version += 1;
        });
    }
}

#[tonic::async_trait]
impl Revocations for Fake {
    async fn list_revocations(
        &self,
        request: Request<ListRevocationsRequest>,
    ) -> Result<Response<ListRevocationsResponse>, Status> {
        let mut parts = Vec::new();
        self.with_carried(|it| {
            for word in &it.list {
                let digest = BuildHasherDefault::<DefaultHasher>::default().hash_one(word);
                let new = (!request.get_ref().known_digests.contains(&digest)).then(|| word.clone());
                it.sent.extend(new.clone());
                parts.push(RevocationsPart { digest, revocations: Vec::from_iter(new.map(Into::into)) });
            }
        });
        Ok(Response::new(ListRevocationsResponse { parts }))
    }

    async fn deliver_revocations(
        &self,
        request: Request<DeliverRevocationsRequest>,
    ) -> Result<Response<DeliverRevocationsResponse>, Status> {
        let offered = request.get_ref().revocations.iter();
        let words = Vec::from_iter(offered.map(|it| String::from_utf8_lossy(it).into_owned()));
        self.with_carried(|it| {
            it.deliveries.push(words.clone());
            if it.fails {
                return Err(Status::unavailable("the fake fails"));
            }

            it.list.extend(words.iter().filter(|word| word.starts_with("new")).cloned());
            let refused = (0..).zip(&words).filter(|(_, word)| word.starts_with("refused"));
            let outstanding = refused.map(|(position, _)| position).collect();
            Ok(Response::new(DeliverRevocationsResponse { outstanding }))
        })
    }
}
