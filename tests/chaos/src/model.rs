//! The sequential model of one tenant's secrets. Both checkers compare responses with it.

use std::collections::BTreeMap;

use pi_types::limits::SECRETS_QUOTA_DEFAULT;

use crate::history::{Expect, Name, OpId, Refusal, Request, Response, SeenSecret};

/// A secret, described by the operations that wrote it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StoredSecret {
    /// The operation that created the secret.
    pub creator: OpId,
    /// The operation that last changed the secret.
    pub writer: OpId,
    /// The operation that wrote the payload.
    pub payload: OpId,
    /// The payload's version.
    pub generation: u64,
}

impl StoredSecret {
    /// Whether `seen` shows this version of the secret.
    #[must_use]
    pub fn is(&self, seen: &SeenSecret) -> bool {
        (self.creator, self.writer, self.generation) == (seen.creator, seen.writer, seen.generation)
    }
}

/// All secrets of a tenant in a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Secrets(BTreeMap<Name, StoredSecret>);

impl Secrets {
    /// The number of secrets.
    #[must_use]
    pub fn used(&self) -> u32 {
        u32::try_from(self.0.len()).unwrap_or(u32::MAX)
    }

    /// Looks up a secret.
    #[must_use]
    pub fn get(&self, name: Name) -> Option<&StoredSecret> {
        self.0.get(&name)
    }

    /// The state after an operation.
    ///
    /// # Errors
    /// The operation is refused in this state.
    pub fn after(&self, id: OpId, ask: &Request) -> Result<Self, Refusal> {
        let mut next = self.clone();
        match ask {
            Request::Create { name } => {
                if self.0.contains_key(name) {
                    return Err(Refusal::Exists);
                }
                if self.used() >= SECRETS_QUOTA_DEFAULT {
                    return Err(Refusal::Quota);
                }
                next.0.insert(*name, StoredSecret { creator: id, writer: id, payload: id, generation: 1 });
            }
            Request::Update { name, payload, expect } => {
                self.check(*name, expect.as_ref())?;
                if let Some(held) = next.0.get_mut(name) {
                    held.writer = id;
                    if *payload {
                        (held.payload, held.generation) = (id, held.generation + 1);
                    }
                }
            }
            Request::Delete { name, expect } => {
                self.check(*name, expect.as_ref())?;
                next.0.remove(name);
            }
            Request::Get { name } | Request::Access { name } => self.check(*name, None)?,
            Request::List | Request::Count => {}
        }
        Ok(next)
    }

    fn check(&self, name: Name, expect: Option<&Expect>) -> Result<(), Refusal> {
        let held = self.0.get(&name).ok_or(Refusal::NotFound)?;
        let holds = match expect {
            None => true,
            Some(Expect::Uid { creator, .. }) => held.creator == *creator,
            Some(Expect::Revision { writer, .. }) => held.writer == *writer,
        };
        if holds { Ok(()) } else { Err(Refusal::Precondition) }
    }

    /// The state after an operation; `None` if the response is impossible in this state.
    #[must_use]
    pub fn explains(&self, id: OpId, ask: &Request, response: &Response) -> Option<Self> {
        let next = match (self.after(id, ask), response) {
            (Err(refusal), Response::Refused(reported)) => {
                return (refusal == *reported).then(|| self.clone());
            }
            (Err(_), _) | (_, Response::Refused(_)) => return None,
            (Ok(next), _) => next,
        };
        let is = |secrets: &Self, seen: &SeenSecret| secrets.get(seen.name).is_some_and(|held| held.is(seen));
        let fits = match (ask, response) {
            (Request::Create { name }, Response::Created { secret, used, quota }) => {
                secret.name == *name
                    && is(&next, secret)
                    && (*used, *quota) == (next.used(), SECRETS_QUOTA_DEFAULT)
            }
            (Request::Update { name, .. }, Response::Updated { secret }) => {
                secret.name == *name && is(&next, secret)
            }
            (Request::Delete { name, .. }, Response::Deleted { secret, used, .. }) => {
                secret.name == *name && is(self, secret) && *used == next.used()
            }
            (Request::Get { name }, Response::Found { secret, .. }) => {
                secret.name == *name && is(self, secret)
            }
            (Request::Access { name }, Response::Opened { secret, payload, .. }) => {
                let held = self.get(*name);
                secret.name == *name && held.is_some_and(|held| held.is(secret) && held.payload == *payload)
            }
            (Request::List, Response::Listed { secrets, .. }) => {
                secrets.len() == self.0.len()
                    && self.0.iter().all(|(name, held)| {
                        secrets.iter().filter(|seen| seen.name == *name && held.is(seen)).count() == 1
                    })
            }
            (Request::Count, Response::Counted { used, .. }) => *used == self.used(),
            _ => false,
        };
        fits.then_some(next)
    }
}
