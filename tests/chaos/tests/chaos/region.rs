//! A fake region with concurrent clients and optional bugs, which generates test histories.
//!
//! It shares no code with the checkers' model, so a mistake in either one shows.

use std::collections::BTreeMap;

use pi_chaos::history::{
    Call, CallResult, Change, Expect, Feed, Kind, Name, OpId, Place, Refusal, Request, Response, SeenSecret,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub const PLACE: Place = Place { region: 0, tenant: 1 };

/// A bug to plant in the fake region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Reads return an older state.
    StaleReads,
    /// Every tenth change is acknowledged and not made.
    LosesWrites,
    /// Some deleted secrets reappear.
    Resurrects,
    /// The quota is nine instead of eight.
    NinthSecret,
    /// The quota is seven instead of eight.
    RefusesWithRoom,
    /// A retry is a new request.
    ForgetsRequests,
    /// Every tenth change has the revision of the one before.
    ReusesRevisions,
    IgnoresPreconditions,
}

#[derive(Clone)]
struct Secret {
    seen: SeenSecret,
    payload: OpId,
}

/// The fake region and its history.
#[derive(Default)]
pub struct Region {
    bug: Option<Bug>,
    secrets: BTreeMap<Name, Secret>,
    /// The revision and state after each change.
    past: Vec<(u64, BTreeMap<Name, Secret>)>,
    revision: u64,
    changes: u64,
    answered: BTreeMap<OpId, Response>,
    pub feed: Vec<Change>,
    pub calls: Vec<Call>,
    pub now: u64,
    ids: u64,
}

impl Region {
    pub fn with(bug: Bug) -> Self {
        Self { bug: Some(bug), ..Self::default() }
    }

    pub fn id(&mut self) -> OpId {
        self.ids += 1;
        OpId(self.ids)
    }

    pub fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    pub fn feeds(&self) -> Vec<Feed> {
        vec![Feed { place: PLACE, changes: self.feed.clone() }]
    }

    /// Executes and records a call that overlaps with no other.
    pub fn ask(&mut self, ask: Request) -> Response {
        let id = self.id();
        let invoked_us = self.tick();
        let response = self.serve(id, &ask);
        self.record(id, ask, invoked_us, CallResult::Answered(response.clone()));
        response
    }

    pub fn record(&mut self, id: OpId, ask: Request, invoked_us: u64, end: CallResult) {
        let returned_us = self.tick();
        self.calls.push(Call { id, place: PLACE, process: 0, ask, invoked_us, returned_us, end });
    }

    /// Executes a request. A retry gets the first response.
    pub fn serve(&mut self, id: OpId, ask: &Request) -> Response {
        if self.bug != Some(Bug::ForgetsRequests)
            && let Some(response) = self.answered.get(&id)
        {
            return response.clone();
        }
        let response = if ask.mutates() {
            self.change(id, ask).unwrap_or_else(Response::Refused)
        } else {
            self.read(ask)
        };
        self.answered.insert(id, response.clone());
        response
    }

    fn read(&self, ask: &Request) -> Response {
        let present = (self.revision, self.secrets.clone());
        let stale = if self.bug == Some(Bug::StaleReads) { self.past.len().checked_sub(6) } else { None };
        let (revision, secrets) = stale.map_or(present, |at| self.past[at].clone());
        let missing = Response::Refused(Refusal::NotFound);
        match ask {
            Request::Get { name } => {
                secrets.get(name).map_or(missing, |it| Response::Found { secret: it.seen.clone(), revision })
            }
            Request::Access { name } => secrets.get(name).map_or(missing, |it| Response::Opened {
                secret: it.seen.clone(),
                payload: it.payload,
                revision,
            }),
            Request::List => {
                Response::Listed { secrets: secrets.values().map(|it| it.seen.clone()).collect(), revision }
            }
            _ => Response::Counted { used: secrets.len() as u32, revision },
        }
    }

    fn change(&mut self, id: OpId, ask: &Request) -> Result<Response, Refusal> {
        let tenth = (self.changes + 1).is_multiple_of(10);
        let (name, kind, secret) = match ask {
            Request::Create { name } => {
                let room = match self.bug {
                    Some(Bug::NinthSecret) => 9,
                    Some(Bug::RefusesWithRoom) => 7,
                    _ => 8,
                };
                if self.secrets.contains_key(name) {
                    return Err(Refusal::Exists);
                } else if self.secrets.len() >= room {
                    return Err(Refusal::Quota);
                }
                let revision = self.next_revision(tenth);
                let uid = format!("uid-{revision}-{}", id.0);
                let seen = SeenSecret { name: *name, uid, revision, generation: 1, creator: id, writer: id };
                (*name, Kind::Created, Secret { seen, payload: id })
            }
            Request::Update { name, payload, expect } => {
                let mut secret = self.expected(*name, expect.as_ref())?;
                secret.seen.revision = self.next_revision(tenth);
                secret.seen.writer = id;
                if *payload {
                    (secret.payload, secret.seen.generation) = (id, secret.seen.generation + 1);
                }
                (*name, Kind::Updated, secret)
            }
            Request::Delete { name, expect } => {
                let secret = self.expected(*name, expect.as_ref())?;
                self.next_revision(tenth);
                (*name, Kind::Deleted, secret)
            }
            _ => unreachable!("reads change nothing"),
        };
        self.changes += 1;
        let before = self.secrets.clone();
        match kind {
            Kind::Deleted => _ = self.secrets.remove(&name),
            _ => _ = self.secrets.insert(name, secret.clone()),
        }
        let used = self.secrets.len() as u32;
        let lost = tenth && self.bug == Some(Bug::LosesWrites);
        if lost
            || (kind == Kind::Deleted && self.changes.is_multiple_of(3) && self.bug == Some(Bug::Resurrects))
        {
            self.secrets = before;
        }
        if !lost {
            self.feed.push(Change { revision: self.revision, kind, secret: secret.seen.clone() });
        }
        self.past.push((self.revision, self.secrets.clone()));
        let secret = secret.seen;
        Ok(match kind {
            Kind::Created => Response::Created { secret, used, quota: 8 },
            Kind::Updated => Response::Updated { secret },
            Kind::Deleted => Response::Deleted { secret, revision: self.revision, used },
        })
    }

    fn next_revision(&mut self, tenth: bool) -> u64 {
        if !(tenth && self.bug == Some(Bug::ReusesRevisions)) {
            self.revision += 1;
        }
        self.revision
    }

    fn expected(&self, name: Name, expect: Option<&Expect>) -> Result<Secret, Refusal> {
        let secret = self.secrets.get(&name).ok_or(Refusal::NotFound)?;
        let holds = match expect {
            _ if self.bug == Some(Bug::IgnoresPreconditions) => true,
            None => true,
            Some(Expect::Uid { uid, .. }) => *uid == secret.seen.uid,
            Some(Expect::Revision { revision, .. }) => *revision == secret.seen.revision,
        };
        if holds { Ok(secret.clone()) } else { Err(Refusal::Precondition) }
    }
}

/// A client's state.
enum Phase {
    Idle,
    /// A call is in flight. The response is set once the region has executed it.
    Waiting {
        id: OpId,
        ask: Request,
        invoked_us: u64,
        response: Option<Response>,
    },
    /// The outcome is unknown and the client will retry.
    Unsure {
        id: OpId,
        ask: Request,
    },
}

/// Runs four random clients. Some calls lose their response and are retried or abandoned.
pub fn random_history(seed: u64, bug: Option<Bug>, steps: usize) -> Region {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut region = Region { bug, ..Region::default() };
    let mut clients: Vec<Phase> = (0..4).map(|_| Phase::Idle).collect();
    // Requests that timed out but can still be executed.
    let mut late: Vec<(OpId, Request)> = Vec::new();
    let mut open = 0;
    for _ in 0..steps {
        if !late.is_empty() && rng.random_bool(0.1) {
            let (id, ask) = late.swap_remove(rng.random_range(0..late.len()));
            region.serve(id, &ask);
        }
        let at = rng.random_range(0..clients.len());
        clients[at] = match std::mem::replace(&mut clients[at], Phase::Idle) {
            Phase::Idle => {
                let ask = any(&mut rng, &region);
                Phase::Waiting { id: region.id(), ask, invoked_us: region.tick(), response: None }
            }
            Phase::Unsure { id, ask } => {
                Phase::Waiting { id, ask, invoked_us: region.tick(), response: None }
            }
            Phase::Waiting { id, ask, invoked_us, response: None } if open < 6 && rng.random_bool(0.06) => {
                region.record(id, ask.clone(), invoked_us, CallResult::Unknown);
                if rng.random_bool(0.5) {
                    late.push((id, ask.clone()));
                }
                if ask.mutates() && rng.random_bool(0.6) {
                    Phase::Unsure { id, ask }
                } else {
                    open += 1;
                    Phase::Idle
                }
            }
            Phase::Waiting { id, ask, invoked_us, response: None } => {
                let response = Some(region.serve(id, &ask));
                Phase::Waiting { id, ask, invoked_us, response }
            }
            Phase::Waiting { id, ask, invoked_us, response: Some(response) } => {
                // Served, but the answer is lost.
                let lost = open < 6 && rng.random_bool(0.04);
                let end = if lost { CallResult::Unknown } else { CallResult::Answered(response) };
                region.record(id, ask.clone(), invoked_us, end);
                if lost && ask.mutates() { Phase::Unsure { id, ask } } else { Phase::Idle }
            }
        };
    }
    for client in clients {
        if let Phase::Waiting { id, ask, invoked_us, .. } = client {
            region.record(id, ask, invoked_us, CallResult::Unknown);
        }
    }
    region
}

fn any(rng: &mut SmallRng, region: &Region) -> Request {
    let name = rng.random_range(0..12);
    // Take preconditions from a recent state, which may be outdated.
    let back = rng.random_range(0..8);
    let lately = region.past.len().checked_sub(1 + back).map_or(&region.secrets, |at| &region.past[at].1);
    let seen = lately.get(&name).map(|secret| secret.seen.clone());
    let expect = seen.filter(|_| rng.random_bool(0.4)).map(|seen| match rng.random_bool(0.5) {
        true => Expect::Uid { uid: seen.uid, creator: seen.creator },
        false => Expect::Revision { revision: seen.revision, writer: seen.writer },
    });
    match rng.random_range(0..10) {
        0..3 => Request::Create { name },
        3..5 => Request::Update { name, payload: rng.random_bool(0.7), expect },
        5 => Request::Delete { name, expect },
        6 => Request::Get { name },
        7 => Request::Access { name },
        8 => Request::List,
        _ => Request::Count,
    }
}
