//! The revision oracle replays a region's changes through the model, in revision order.
//!
//! Responses carry revisions and each tenant's feed lists all its changes. So, unlike general
//! linearizability, these properties can be checked without a search:
//!
//! - Each change belongs to exactly one operation that was not refused, and matches the model.
//! - Each acknowledged change is in the feed, with the revision and result of its response.
//! - Each read matches the state at its revision.
//! - Each refusal was correct at some point between request and response.
//! - An operation that returned before another one started has no higher revision.
//!
//! A tenant's replay stops at its first violation, because later ones would be consequences.

use std::collections::{BTreeMap, BTreeSet};

use crate::check::{Rule, Violation};
use crate::history::{
    Change, Expect, Feed, Kind, Name, OpId, Operation, Outcome, Place, Refusal, Request, Response,
};
use crate::model::Secrets;

/// Checks the operations of all tenants of one region against their feeds.
#[must_use]
pub fn check<'a>(tenants: &[(Place, &'a [Operation])], feeds: &BTreeMap<Place, &Feed>) -> Vec<Violation> {
    let mut found = unique(tenants.iter().filter_map(|(place, _)| feeds.get(place)));
    let tenant = |operations: &'a [Operation]| Tenant {
        operations: operations.iter().map(|it| (it.id, it)).collect(),
        ..Tenant::default()
    };
    let mut tenants: BTreeMap<Place, Tenant<'a>> =
        tenants.iter().map(|(place, operations)| (*place, tenant(operations))).collect();
    let first_seen = FirstSeen::of(tenants.values());
    for (place, tenant) in &mut tenants {
        match feeds.get(place) {
            Some(feed) => found.extend(tenant.replay(feed, &first_seen).err()),
            None => found.push(Violation {
                rule: Rule::Undecided,
                place: *place,
                operations: Vec::new(),
                text: "its feed was not read".to_owned(),
            }),
        }
    }
    let times = Times::of(tenants.values());
    found.extend(times.order_violations());
    let broken: BTreeSet<Place> = found.iter().map(|violation| violation.place).collect();
    for tenant in tenants.iter().filter(|(place, _)| !broken.contains(place)).map(|(_, tenant)| tenant) {
        found.extend(tenant.answers(&times));
    }
    found
}

/// Checks that no two changes share a revision.
fn unique<'f>(feeds: impl Iterator<Item = &'f &'f Feed>) -> Vec<Violation> {
    let mut seen = BTreeMap::new();
    let mut found = Vec::new();
    for feed in feeds {
        for change in &feed.changes {
            if let Some(writer) = seen.insert(change.revision, change.secret.writer) {
                found.push(Violation {
                    rule: Rule::RevisionReused,
                    place: feed.place,
                    operations: vec![writer, change.secret.writer],
                    text: format!("revision {} names two changes", change.revision),
                });
            }
        }
    }
    found
}

/// A tenant's state from `revision` on: the model, plus each secret's uid and revision.
struct State {
    revision: u64,
    secrets: Secrets,
    marks: BTreeMap<Name, (String, u64)>,
}

/// One tenant in the region.
#[derive(Default)]
struct Tenant<'a> {
    operations: BTreeMap<OpId, &'a Operation>,
    /// In revision order, starting with the empty state at revision 0.
    states: Vec<State>,
    /// The revision of each operation that changed something.
    changed_at: BTreeMap<OpId, u64>,
    uids: BTreeSet<String>,
}

impl<'a> Tenant<'a> {
    fn replay(&mut self, feed: &Feed, first_seen: &FirstSeen) -> Result<(), Violation> {
        self.states.push(State { revision: 0, secrets: Secrets::default(), marks: BTreeMap::new() });
        let mut writers = BTreeMap::new();
        for change in feed.changes.iter().filter(|change| change.kind != Kind::Deleted) {
            let (id, revision) = (change.secret.writer, change.revision);
            if let Some(first) = writers.insert(id, revision) {
                let text = format!("changed something at revision {first} and again at {revision}");
                return Err(violation(Rule::Twice, feed.place, [id], text));
            }
        }
        for change in &feed.changes {
            let state = self.change(feed.place, change, first_seen)?;
            self.states.push(state);
        }
        for operation in self.operations.values() {
            let Outcome::Answered(response) = &operation.outcome else { continue };
            if let Some(revision) = response.changed_at()
                && !self.changed_at.contains_key(&operation.id)
            {
                let text =
                    format!("acknowledged at revision {revision}, and there is no such change: {response:?}");
                return Err(violation(Rule::Lost, feed.place, [operation.id], text));
            }
        }
        Ok(())
    }

    /// Attributes a change to an operation, validates it, and returns the next state.
    fn change(&mut self, place: Place, change: &Change, first_seen: &FirstSeen) -> Result<State, Violation> {
        let (seen, revision) = (&change.secret, change.revision);
        let last = self.states.last().expect("the empty state comes first");
        let broken = |rule, id: OpId, text: &str| {
            violation(rule, place, [id], format!("at revision {revision}: {text}: {change:?}"))
        };
        if revision <= last.revision {
            return Err(broken(Rule::RevisionReused, seen.writer, "not above the change before it"));
        }
        let Some(operation) = self.author(change, last, first_seen) else {
            return Err(broken(Rule::Phantom, seen.writer, "no operation requested this change"));
        };
        let (id, ask) = (operation.id, &operation.ask);
        let next = match last.secrets.after(id, ask) {
            Ok(next) => next,
            Err(Refusal::Quota) => {
                return Err(broken(Rule::OverQuota, id, "the quota is exceeded"));
            }
            Err(refusal) => {
                return Err(broken(Rule::Phantom, id, &format!("it should have been refused: {refusal:?}")));
            }
        };
        let mut marks = last.marks.clone();
        let mark = if change.kind == Kind::Deleted {
            // The feed shows a deleted secret's last version.
            marks.remove(&seen.name)
        } else {
            marks.insert(seen.name, (seen.uid.clone(), revision)).map(|(uid, _)| (uid, revision))
        };
        let held = if change.kind == Kind::Deleted { &last.secrets } else { &next };
        let uid_is_right = match (change.kind, mark) {
            (Kind::Created, mark) => {
                mark.is_none() && seen.revision == revision && self.uids.insert(seen.uid.clone())
            }
            (_, Some((uid, at))) => uid == seen.uid && at == seen.revision,
            (_, None) => false,
        };
        if !held.get(seen.name).is_some_and(|held| held.is(seen)) || !uid_is_right {
            return Err(broken(Rule::Change, id, "the resulting secret differs from the model"));
        }
        match &operation.outcome {
            Outcome::Open => {}
            Outcome::Nothing => {
                return Err(broken(Rule::Phantom, id, "the call was reported as not applied"));
            }
            Outcome::Answered(Response::Refused(refusal)) => {
                return Err(broken(Rule::Phantom, id, &format!("the caller was refused: {refusal:?}")));
            }
            Outcome::Answered(response) => {
                let same = match response {
                    Response::Created { secret, .. }
                    | Response::Updated { secret }
                    | Response::Deleted { secret, .. } => secret == seen,
                    _ => false,
                };
                if !same
                    || response.changed_at() != Some(revision)
                    || last.secrets.explains(id, ask, response).is_none()
                {
                    return Err(broken(Rule::Answer, id, &format!("the response differs: {response:?}")));
                }
            }
        }
        self.changed_at.insert(id, revision);
        Ok(State { revision, secrets: next, marks })
    }

    /// Finds the operation that made a change. A secret names its writer, and an answered delete
    /// names its revision. Any other deletion must come from an unanswered delete that started
    /// before a client saw this revision or a later one.
    fn author(&self, change: &Change, before: &State, first_seen: &FirstSeen) -> Option<&'a Operation> {
        let name = change.secret.name;
        if change.kind != Kind::Deleted {
            let operation = self.operations.get(&change.secret.writer)?;
            return match (&operation.ask, change.kind) {
                (Request::Create { name: requested }, Kind::Created) if *requested == name => Some(operation),
                (Request::Update { name: requested, .. }, Kind::Updated) if *requested == name => {
                    Some(operation)
                }
                _ => None,
            };
        }
        let deletes = self
            .operations
            .values()
            .filter(|it| matches!(&it.ask, Request::Delete { name: requested, .. } if *requested == name));
        let answered = |it: &&&Operation| match &it.outcome {
            Outcome::Answered(response) => response.changed_at() == Some(change.revision),
            _ => false,
        };
        let known_us = first_seen.since(change.revision);
        let is_possible = |it: &&&Operation| {
            it.outcome == Outcome::Open
                && it.invoked_us <= known_us
                && !self.changed_at.contains_key(&it.id)
                && before.secrets.after(it.id, &it.ask).is_ok()
        };
        // Prefer a delete with a precondition: it fits only here, while others also fit later.
        let is_unconditional = |it: &&&Operation| matches!(it.ask, Request::Delete { expect: None, .. });
        deletes
            .clone()
            .find(answered)
            .or_else(|| deletes.filter(is_possible).min_by_key(is_unconditional))
            .copied()
    }

    /// Checks reads and refusals.
    fn answers(&self, times: &Times) -> Vec<Violation> {
        let answered = self.operations.values().filter_map(|operation| match &operation.outcome {
            Outcome::Answered(response) => Some((*operation, response)),
            _ => None,
        });
        let wrong = answered.filter_map(|(operation, response)| match response {
            Response::Refused(refusal) => self.refusal(operation, *refusal, times),
            response => self.read(operation, response, response.read_at()?),
        });
        wrong.collect()
    }

    /// Checks that a read matches the state at its revision.
    fn read(&self, operation: &Operation, response: &Response, revision: u64) -> Option<Violation> {
        let state = &self.states[self.states.partition_point(|state| state.revision <= revision) - 1];
        let seen = match response {
            Response::Found { secret, .. } | Response::Opened { secret, .. } => std::slice::from_ref(secret),
            Response::Listed { secrets, .. } => secrets,
            _ => &[],
        };
        let marked = seen.iter().all(|it| {
            state.marks.get(&it.name).is_some_and(|(uid, at)| *uid == it.uid && *at == it.revision)
        });
        if marked && state.secrets.explains(operation.id, &operation.ask, response).is_some() {
            return None;
        }
        let text = format!("read {response:?}; at that revision there was {:?}", state.secrets);
        Some(violation(Rule::Answer, operation.place, [operation.id], text))
    }

    /// Checks that a refusal was correct at some point while the caller waited.
    fn refusal(&self, operation: &Operation, refusal: Refusal, times: &Times) -> Option<Violation> {
        let (from, to) = times.between(operation.invoked_us, operation.returned_us);
        let first = self.states.partition_point(|state| state.revision <= from) - 1;
        let while_waiting = || self.states[first..].iter().take_while(|state| state.revision <= to.max(from));
        let right = |state: &State| {
            state.secrets.after(operation.id, &operation.ask) == Err(refusal)
                && precondition_failed(&operation.ask, state, refusal)
        };
        if while_waiting().any(right) {
            return None;
        }
        let there: Vec<_> = while_waiting().map(|state| (state.revision, &state.secrets)).collect();
        let text = format!(
            "{:?} was refused ({refusal:?}), but the states during the call were {there:?}",
            operation.ask
        );
        Some(violation(Rule::Refusal, operation.place, [operation.id], text))
    }
}

/// Confirms a failed precondition against the uid or revision that was actually sent.
fn precondition_failed(ask: &Request, state: &State, refusal: Refusal) -> bool {
    let (Request::Update { name, expect: Some(expect), .. } | Request::Delete { name, expect: Some(expect) }) =
        ask
    else {
        return true;
    };
    let (Some((uid, revision)), Refusal::Precondition) = (state.marks.get(name), refusal) else {
        return true;
    };
    match expect {
        Expect::Uid { uid: sent, .. } => sent != uid,
        Expect::Revision { revision: sent, .. } => sent != revision,
    }
}

fn violation(rule: Rule, place: Place, operations: impl Into<Vec<OpId>>, text: String) -> Violation {
    Violation { rule, place, operations: operations.into(), text }
}

/// For each revision, the earliest time at which a client saw it or a later one.
struct FirstSeen(Vec<(u64, u64)>);

impl FirstSeen {
    fn of<'t>(tenants: impl Iterator<Item = &'t Tenant<'t>>) -> Self {
        let answers = tenants.flat_map(|tenant| tenant.operations.values()).filter_map(|operation| {
            let Outcome::Answered(response) = &operation.outcome else { return None };
            Some((response.changed_at().or_else(|| response.read_at())?, operation.returned_us))
        });
        let mut all: Vec<_> = answers.collect();
        all.sort_unstable();
        let mut first = u64::MAX;
        for (_, at_us) in all.iter_mut().rev() {
            first = first.min(*at_us);
            *at_us = first;
        }
        Self(all)
    }

    fn since(&self, revision: u64) -> u64 {
        let at = self.0.partition_point(|(seen, _)| *seen < revision);
        self.0.get(at).map_or(u64::MAX, |(_, at_us)| *at_us)
    }
}

/// An operation with a known revision.
struct Placed {
    id: OpId,
    place: Place,
    revision: u64,
    /// False for a read, which is ordered after the change with the same revision.
    changes: bool,
    invoked_us: u64,
    returned_us: u64,
}

/// Relates a region's revisions to real time, over all tenants.
struct Times {
    placed: Vec<Placed>,
    /// Response times, each with the highest revision known to be reached by then.
    reached: Vec<(u64, u64)>,
    /// Start times, latest first, each with an upper bound on the revision at that time.
    not_before: Vec<(u64, u64)>,
}

impl Times {
    fn of<'t>(tenants: impl Iterator<Item = &'t Tenant<'t>>) -> Self {
        let mut placed = Vec::new();
        for tenant in tenants {
            // The attribution of an unanswered delete is a guess, so it must not constrain others.
            let known =
                |it: &&&Operation| it.outcome != Outcome::Open || !matches!(it.ask, Request::Delete { .. });
            for operation in tenant.operations.values().filter(known) {
                let read_at = match &operation.outcome {
                    Outcome::Answered(response) => response.read_at(),
                    _ => None,
                };
                let changed_at = tenant.changed_at.get(&operation.id).copied();
                if let Some(revision) = changed_at.or(read_at) {
                    placed.push(Placed {
                        id: operation.id,
                        place: operation.place,
                        revision,
                        changes: changed_at.is_some(),
                        invoked_us: operation.invoked_us,
                        returned_us: operation.returned_us,
                    });
                }
            }
        }
        placed.sort_by_key(|it| (it.revision, !it.changes));
        let mut reached: Vec<_> = placed.iter().map(|it| (it.returned_us, it.revision)).collect();
        reached.sort_unstable();
        let mut highest = 0;
        for (_, revision) in &mut reached {
            highest = highest.max(*revision);
            *revision = highest;
        }
        // When a change started, the region was below its revision; for a read, at most at it.
        let mut not_before: Vec<_> =
            placed.iter().map(|it| (it.invoked_us, it.revision - u64::from(it.changes))).collect();
        not_before.sort_unstable_by(|a, b| b.cmp(a));
        let mut lowest = u64::MAX;
        for (_, revision) in &mut not_before {
            lowest = lowest.min(*revision);
            *revision = lowest;
        }
        Self { placed, reached, not_before }
    }

    /// The range of revisions that an operation with these start and end times can have seen.
    fn between(&self, invoked_us: u64, returned_us: u64) -> (u64, u64) {
        let ended = self.reached.partition_point(|(at, _)| *at < invoked_us);
        let begun = self.not_before.partition_point(|(at, _)| *at > returned_us);
        let from = ended.checked_sub(1).map_or(0, |last| self.reached[last].1);
        (from, begun.checked_sub(1).map_or(u64::MAX, |last| self.not_before[last].1))
    }

    /// Finds operations that returned before one with a lower revision started.
    fn order_violations(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        // The last to start among the operations ordered earlier. Reads of one revision are
        // unordered.
        let mut latest: Option<&Placed> = None;
        let mut at = 0;
        while at < self.placed.len() {
            let level = (self.placed[at].revision, self.placed[at].changes);
            let same = self.placed[at..].iter().take_while(|it| (it.revision, it.changes) == level).count();
            let these = &self.placed[at..at + same];
            for it in these {
                if let Some(before) = latest.filter(|before| it.returned_us < before.invoked_us) {
                    let (rule, what) = match before.changes {
                        true => (Rule::OrderOfTime, "change"),
                        false => (Rule::StaleRead, "read"),
                    };
                    let text = format!(
                        "a {what} has revision {}, but a client saw {} before it began",
                        before.revision, it.revision
                    );
                    found.push(violation(rule, before.place, [before.id, it.id], text));
                }
            }
            latest = latest.into_iter().chain(these).max_by_key(|it| it.invoked_us);
            at += same;
        }
        found
    }
}
