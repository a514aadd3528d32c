//! A fake region with concurrent clients and optional bugs, which generates test histories.
//!
//! It shares no code with the checkers' model, so a mistake in either one shows.

use std::collections::BTreeMap;

use pi_chaos::history::{Ask, Call, Change, End, Expect, Feed, Got, Kind, Name, OpId, Place, Refusal, Seen};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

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
    seen: Seen,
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
    answered: BTreeMap<OpId, Got>,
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
    pub fn ask(&mut self, ask: Ask) -> Got {
        let id = self.id();
        let invoked_us = self.tick();
        let got = self.serve(id, &ask);
        self.record(id, ask, invoked_us, End::Answered(got.clone()));
        got
    }

    pub fn record(&mut self, id: OpId, ask: Ask, invoked_us: u64, end: End) {
        let returned_us = self.tick();
        self.calls.push(Call { id, place: PLACE, process: 0, ask, invoked_us, returned_us, end });
    }

    /// Executes a request. A retry gets the first response.
    pub fn serve(&mut self, id: OpId, ask: &Ask) -> Got {
        if let Some(got) = self.answered.get(&id).filter(|_| self.bug != Some(Bug::ForgetsRequests)) {
            return got.clone();
        }
        let got =
            if ask.mutates() { self.change(id, ask).unwrap_or_else(Got::Refused) } else { self.read(ask) };
        self.answered.insert(id, got.clone());
        got
    }

    fn read(&self, ask: &Ask) -> Got {
        let present = (self.revision, self.secrets.clone());
        let stale = self.past.len().checked_sub(6).filter(|_| self.bug == Some(Bug::StaleReads));
        let (revision, secrets) = stale.map_or(present, |at| self.past[at].clone());
        let missing = Got::Refused(Refusal::NotFound);
        match ask {
            Ask::Get { name } => {
                secrets.get(name).map_or(missing, |it| Got::Found { secret: it.seen.clone(), revision })
            }
            Ask::Access { name } => secrets.get(name).map_or(missing, |it| Got::Opened {
                secret: it.seen.clone(),
                payload: it.payload,
                revision,
            }),
            Ask::List => {
                Got::Listed { secrets: secrets.values().map(|it| it.seen.clone()).collect(), revision }
            }
            _ => Got::Counted { used: secrets.len() as u32, revision },
        }
    }

    fn change(&mut self, id: OpId, ask: &Ask) -> Result<Got, Refusal> {
        let tenth = (self.changes + 1).is_multiple_of(10);
        let (name, kind, secret) = match ask {
            Ask::Create { name } => {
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
                let seen = Seen { name: *name, uid, revision, generation: 1, creator: id, writer: id };
                (*name, Kind::Created, Secret { seen, payload: id })
            }
            Ask::Update { name, payload, expect } => {
                let mut secret = self.expected(*name, expect.as_ref())?;
                secret.seen.revision = self.next_revision(tenth);
                secret.seen.writer = id;
                if *payload {
                    (secret.payload, secret.seen.generation) = (id, secret.seen.generation + 1);
                }
                (*name, Kind::Updated, secret)
            }
            Ask::Delete { name, expect } => {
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
            Kind::Created => Got::Created { secret, used, quota: 8 },
            Kind::Updated => Got::Updated { secret },
            Kind::Deleted => Got::Deleted { secret, revision: self.revision, used },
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
        ask: Ask,
        invoked_us: u64,
        got: Option<Got>,
    },
    /// The outcome is unknown and the client will retry.
    Unsure {
        id: OpId,
        ask: Ask,
    },
}

/// Runs four random clients. Some calls lose their response and are retried or abandoned.
pub fn at_random(seed: u64, bug: Option<Bug>, steps: usize) -> Region {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut region = Region { bug, ..Region::default() };
    let mut clients: Vec<Phase> = (0..4).map(|_| Phase::Idle).collect();
    // Requests that timed out but can still be executed.
    let mut late: Vec<(OpId, Ask)> = Vec::new();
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
                Phase::Waiting { id: region.id(), ask, invoked_us: region.tick(), got: None }
            }
            Phase::Unsure { id, ask } => Phase::Waiting { id, ask, invoked_us: region.tick(), got: None },
            Phase::Waiting { id, ask, invoked_us, got: None } if open < 6 && rng.random_bool(0.06) => {
                region.record(id, ask.clone(), invoked_us, End::Unknown);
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
            Phase::Waiting { id, ask, invoked_us, got: None } => {
                let got = Some(region.serve(id, &ask));
                Phase::Waiting { id, ask, invoked_us, got }
            }
            Phase::Waiting { id, ask, invoked_us, got: Some(got) } => {
                // Served, but the answer is lost.
                let lost = open < 6 && rng.random_bool(0.04);
                let end = if lost { End::Unknown } else { End::Answered(got) };
                region.record(id, ask.clone(), invoked_us, end);
                if lost && ask.mutates() { Phase::Unsure { id, ask } } else { Phase::Idle }
            }
        };
    }
    for client in clients {
        if let Phase::Waiting { id, ask, invoked_us, .. } = client {
            region.record(id, ask, invoked_us, End::Unknown);
        }
    }
    region
}

fn any(rng: &mut SmallRng, region: &Region) -> Ask {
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
        0..3 => Ask::Create { name },
        3..5 => Ask::Update { name, payload: rng.random_bool(0.7), expect },
        5 => Ask::Delete { name, expect },
        6 => Ask::Get { name },
        7 => Ask::Access { name },
        8 => Ask::List,
        _ => Ask::Count,
    }
}
