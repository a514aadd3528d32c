//! The secrets of one namespace in Pi, as of the latest linearizable read by `reader`.
//!
//! A payload is read on first use, and kept until its secret changes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use pi_client::secrets::{AccessRequest, Secret};
use pi_client::{CallOptions, reason};
use tokio::sync::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{Region, describe};
use crate::fault::Fault;
use crate::plan::{Listing, Original, is_personal};

/// After a payload read fails, other readers of that secret get the same error for this long.
const FAILURE_SHARED_FOR: Duration = Duration::from_secs(2);

/// The secrets of a namespace in one read.
#[derive(Default)]
pub(crate) struct View {
    pub listing: Listing,
    pub secrets: BTreeMap<String, Rc<Listed>>,
}

/// A secret of a [`View`].
pub(crate) struct Listed {
    pub metadata: Secret,
    payload: Mutex<Payload>,
}

enum Payload {
    Unread,
    Failed(Instant, Fault),
    Read(Rc<Original>),
}

impl View {
    /// Adds a secret. It keeps its payload if it is unchanged since `before`.
    pub(super) fn add(&mut self, metadata: Secret, before: Option<&View>) {
        self.listing.uids.insert(metadata.name.clone(), metadata.uid.clone());
        if is_personal(&metadata) {
            self.listing.personal.insert(metadata.name.clone());
        }

        let known = before.and_then(|before| before.secrets.get(&metadata.name));
        let listed = match known.filter(|known| known.metadata == metadata) {
            Some(known) => Rc::clone(known),
            None => Rc::new(Listed { metadata, payload: Mutex::new(Payload::Unread) }),
        };
        self.secrets.insert(listed.metadata.name.clone(), listed);
    }

    /// The names of the secrets that differ.
    pub(super) fn changes_since(&self, before: &View) -> BTreeSet<String> {
        let differs = |name: &&String| {
            self.secrets.get(*name).map(Rc::as_ptr) != before.secrets.get(*name).map(Rc::as_ptr)
        };
        self.secrets.keys().chain(before.secrets.keys()).filter(differs).cloned().collect()
    }
}

impl Listed {
    /// The secret with its payload. `None` if it was deleted meanwhile: a newer view follows then.
    pub(crate) async fn original(&self, region: &Region<'_>) -> Result<Option<Rc<Original>>, Fault> {
        let mut payload = self.payload.lock().await;
        match &*payload {
            Payload::Read(original) => return Ok(Some(Rc::clone(original))),
            Payload::Failed(at, fault) if at.elapsed() < FAILURE_SHARED_FOR => return Err(fault.clone()),
            Payload::Unread | Payload::Failed(..) => {}
        }

        let request = AccessRequest {
            region: region.owner.region.clone(),
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
            ..AccessRequest::default()
        };
        let answer = match region.client().access(request, CallOptions::default()).await {
            Ok(answer) => answer,
            Err(error) if error.reason() == Some(reason::SECRET_NOT_FOUND) => {
                region.invalidate(&self.metadata.namespace);
                return Ok(None);
            }
            Err(error) => {
                if error.reason() != Some(reason::PAYLOAD_UNREADABLE) {
                    region.reload.notify_one();
                }
                let fault = Fault::Payload { name: self.metadata.name.clone(), cause: describe(&error) };
                *payload = Payload::Failed(Instant::now(), fault.clone());
                return Err(fault);
            }
        };

        // A payload that is newer than the listing is written with its own metadata, and not kept.
        let metadata = answer.secret.unwrap_or_else(|| self.metadata.clone());
        let original = Rc::new(Original::new(metadata, Zeroizing::new(answer.payload)));
        // Another uid: the secret was recreated, or a Raft group from another restore answered.
        // A secret that has become personal needs a new listing too, which decides about its copy.
        let is_other = original.metadata.uid != self.metadata.uid;
        if is_other || is_personal(&original.metadata) != is_personal(&self.metadata) {
            region.invalidate(&self.metadata.namespace);
            return Ok(None);
        }
        if original.metadata.revision == self.metadata.revision {
            *payload = Payload::Read(Rc::clone(&original));
        }
        Ok(Some(original))
    }
}
