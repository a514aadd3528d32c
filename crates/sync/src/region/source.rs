//! The secrets of one namespace in Pi, as of the latest linearizable read by `reader`.
//!
//! A payload is read on first use, and kept until its secret changes. So is the answer whether the
//! secret has replaced a login. All copies of a secret therefore share these requests.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use pi_client::secrets::{AccessImageRequest, AccessRequest, ReplacedLogin, Secret};
use pi_client::{CallOptions, reason};
use pi_types::docker_config::Fingerprint;
use tokio::sync::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{Company, Region, describe, is_temporary};
use crate::fault::Fault;
use crate::plan::{Listing, Login, Original, is_personal};

/// After a payload read fails, other readers of that secret get the same error for this long.
const FAILURE_SHARED_FOR: Duration = Duration::from_secs(2);
/// The most answers that are kept for a secret. Users can put any login into a copy.
const ANSWERS_MAX: usize = 256;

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
    answers: Mutex<Answers>,
}

/// Which logins a secret has replaced, as far as the sync has asked.
#[derive(Default)]
struct Answers {
    by_fingerprint: BTreeMap<Fingerprint, Option<ReplacedLogin>>,
    failure: Option<(Instant, Fault)>,
}

/// Whether a secret has replaced a login.
pub(crate) enum Replaced {
    Known(Option<ReplacedLogin>),
    /// The secret has changed meanwhile. A newer view follows.
    ListingOutdated,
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
            None => {
                Rc::new(Listed { metadata, payload: Mutex::new(Payload::Unread), answers: Mutex::default() })
            }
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
                let fault = self.failed(region, &error);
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

    /// Asks with `AccessImage`, because a dry run of an update would need the role `write`.
    pub(crate) async fn replaced(&self, region: &Region<'_>, login: &Login) -> Result<Replaced, Fault> {
        let mut answers = self.answers.lock().await;
        if let Some(known) = answers.by_fingerprint.get(&login.fingerprint) {
            return Ok(Replaced::Known(known.clone()));
        }
        if let Some((_, fault)) = answers.failure.as_ref().filter(|(at, _)| at.elapsed() < FAILURE_SHARED_FOR)
        {
            return Err(fault.clone());
        }
        let Some(image) = login.image() else { return Ok(Replaced::Known(None)) };

        let Secret { namespace, name, uid, revision, update_time_ms, .. } = &self.metadata;
        let request = AccessImageRequest {
            region: region.owner.region.clone(),
            namespace: namespace.clone(),
            image: image.to_string(),
            secrets: vec![name.clone()],
            other_login: login.fingerprint.to_vec(),
        };
        let is_listed = |secret: &Secret| secret.uid == *uid && secret.revision == *revision;
        let replaced = match region.client().access_image(request, CallOptions::default()).await {
            Ok(answer) if answer.secret.as_ref().is_some_and(is_listed) => answer.other_login,
            Err(error) if error.reason() == Some(reason::NO_CREDENTIAL_FOR_IMAGE) => None,
            Err(error) if error.reason() != Some(reason::SECRET_NOT_FOUND) => {
                let fault = self.failed(region, &error);
                answers.failure = Some((Instant::now(), fault.clone()));
                return Err(fault);
            }
            Ok(_) | Err(_) => {
                region.invalidate(namespace);
                return Ok(Replaced::ListingOutdated);
            }
        };

        // `plan` compares both times, and a region reads its clock twice for one change.
        let replaced = replaced.map(|it| ReplacedLogin { time_ms: it.time_ms.min(*update_time_ms), ..it });
        if answers.by_fingerprint.len() >= ANSWERS_MAX {
            answers.by_fingerprint.clear();
        }
        answers.by_fingerprint.insert(login.fingerprint, replaced.clone());
        Ok(Replaced::Known(replaced))
    }

    fn failed(&self, region: &Region<'_>, error: &pi_client::Error) -> Fault {
        if error.reason() != Some(reason::PAYLOAD_UNREADABLE) {
            region.reload.notify_one();
        }
        // The watch of a region that hangs fails late. A listing shows the outage earlier.
        if region.company == Company::OneOfSeveral && is_temporary(error) {
            region.invalidate(&self.metadata.namespace);
        }
        Fault::Payload { name: self.metadata.name.clone(), cause: describe(error) }
    }
}
