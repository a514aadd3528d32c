//! Sends the documents of `create -f`, `apply` and `replace` to one region: concurrently, except
//! where their order decides the result.
//!
//! - All secrets go before all pods, because a pod's image is pulled as soon as the pod exists.
//! - A namespace's new secrets go in order, because pulls prefer the older one.
//! - No more objects are created together than the quota has space for, so the first ones win it.
//! - Large pods go one at a time, because on a slow link they would all miss their deadlines.
//! - `replace --force` sends one pod at a time, so that an interrupt leaves at most one deleted.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use pi_types::pod::Manifest;

use super::check::{Checked, Incoming};
use super::secret;
use crate::args::Format;
use crate::failure::{Failure, Result};
use crate::manifest::{Content, Document, Header};
use crate::object::{Id, Kind};
use crate::resources::batch::Batch;
use crate::resources::route::Routed;
use crate::resources::verb::Verb;
use crate::resources::{pod, replace};
use crate::runner::{Done, Sender};
use crate::session::Region;

const SMALL_POD_BYTES_MAX: usize = 8 * 1024;

/// The documents of one command, and what it knows about its regions.
pub(super) struct Shipment<'a> {
    pub verb: Verb,
    pub objects: &'a [Routed<Document>],
    pub checked: RefCell<Checked>,
    pub batch: Batch,
    pub output: Option<Format>,
    /// Whether errors name their document.
    pub has_several_documents: bool,
    /// Whether results name their namespace.
    pub has_several_namespaces: bool,
}

/// The manifest of a pod.
#[derive(Clone, Copy)]
struct Pod<'a> {
    id: &'a Id,
    header: &'a Header,
    manifest: &'a Manifest,
}

impl Shipment<'_> {
    /// Sends the region's documents. The first one has the position `first` in the output.
    pub(super) async fn send(&self, sender: &Sender<'_>, first: usize) {
        let (mut secrets, mut pods) = (Vec::new(), Vec::new());
        let own = self.objects.iter().filter(|object| object.goes_to(sender.region));
        for (position, Routed { id, document: Document { header, content, .. }, .. }) in (first..).zip(own) {
            match content {
                Content::Secret(secret) => {
                    secrets.push((position, Incoming { verb: self.verb, id, header, secret }))
                }
                Content::Pod(manifest) => pods.push((position, Pod { id, header, manifest })),
            }
        }

        self.send_secrets(sender, secrets).await;
        self.send_pods(sender, pods).await;
    }

    async fn send_secrets(&self, sender: &Sender<'_>, secrets: Vec<(usize, Incoming<'_>)>) {
        let region = sender.region;
        let key = |incoming: &Incoming<'_>| (region.name.clone(), incoming.id.clone());
        let write = async |incoming: Incoming<'_>| {
            let checked = self.checked.borrow_mut().remove(&key(&incoming));
            let work = secret::write(incoming, region, checked, &self.batch);
            self.in_document(region, incoming.id, incoming.header, work).await
        };

        let exists =
            |incoming: &Incoming<'_>| matches!(self.checked.borrow().get(&key(incoming)), Some(Ok(Some(_))));
        let (existing, new): (Vec<_>, Vec<_>) =
            secrets.into_iter().partition(|(_, incoming)| exists(incoming));
        sender.send(existing, |incoming| incoming.id, &write).await;

        // Pulls order the secrets of one millisecond by name, which must not reorder the documents.
        let latest = RefCell::new(BTreeMap::new());
        let create = async |incoming: Incoming<'_>| {
            let Id { namespace, name, .. } = incoming.id.clone();
            let is_unsorted = latest.borrow_mut().insert(namespace, name.clone()) > Some(name);
            if is_unsorted {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            write(incoming).await
        };
        self.send_new(sender, Kind::Secret, new, |incoming| &incoming.id.namespace, create).await;
    }

    async fn send_pods<'a>(&self, sender: &Sender<'_>, mut pods: Vec<(usize, Pod<'a>)>) {
        let (region, batch) = (sender.region, &self.batch);
        let goes_alone =
            |it: &Pod<'_>| self.verb.replaces() || it.manifest.json().len() > SMALL_POD_BYTES_MAX;
        let lane_of = |it: &Pod<'a>| (!goes_alone(it)).then_some(it.id);
        let write = async |Pod { id, header, manifest }: Pod<'_>| {
            let work = async {
                match self.verb {
                    Verb::Create => pod::send(region, id, manifest, batch).await,
                    Verb::ForceReplace => replace::pod(region, id, manifest, batch, self.output).await,
                    _ => pod::apply(region, id, manifest, batch).await,
                }
            };
            self.in_document(region, id, header, work).await
        };

        // The first answer shows whether the quota has space for all pods.
        let mut rest = pods.split_off(pods.len().min(1));
        sender.send(pods, lane_of, &write).await;

        // Otherwise the pods that exist go first, because they need none.
        if self.verb == Verb::Apply
            && rest.len() > batch.free(region, Kind::Pod).max(1)
            && !sender.has_stopped()
        {
            let exists = async |(_, it): &(usize, Pod<'_>)| {
                Ok(!goes_alone(it) && pod::exists(region, it.id, it.manifest).await?)
            };
            let mut answers = region.read_all(&rest, exists).await.into_iter();
            let existing = Vec::from_iter(rest.extract_if(.., |_| matches!(answers.next(), Some(Ok(true)))));

            let compare = async |it: Pod<'_>| {
                self.in_document(region, it.id, it.header, pod::compare(region, it.id, it.manifest)).await
            };
            sender.send(existing, lane_of, compare).await;
        }
        self.send_new(sender, Kind::Pod, rest, lane_of, write).await;
    }

    /// Sends objects that may need a place in the quota, in groups that are known to fit.
    async fn send_new<I, K: Ord>(
        &self,
        sender: &Sender<'_>,
        kind: Kind,
        objects: Vec<(usize, I)>,
        lane_of: impl Fn(&I) -> K,
        create: impl AsyncFn(I) -> Result<Done>,
    ) {
        let group_size = || self.batch.free(sender.region, kind).max(1);
        let mut objects = objects.into_iter();
        sender.send(objects.by_ref().take(group_size()), &lane_of, &create).await;

        // A refusal reports no free places, and a repeated `create -f` gets only refusals.
        if objects.len() > 1 && !sender.has_stopped() {
            self.batch.ask_for_free(sender.region, kind).await;
        }
        while objects.len() > 0 {
            sender.send(objects.by_ref().take(group_size()), &lane_of, &create).await;
        }
    }

    /// Runs the change of one document, and names the document in its error.
    async fn in_document(
        &self,
        region: Region<'_>,
        id: &Id,
        header: &Header,
        work: impl Future<Output = Result<Done>>,
    ) -> Result<Done> {
        let outcome = if self.verb == Verb::Create && self.batch.has(region, id) {
            Err(Failure::local(format!(
                "{} {:?} would already exist, because an earlier document creates it",
                id.kind, id.name
            ))
            .advise("Remove one of them"))
        } else {
            work.await
                .map(|done| done.in_namespace(self.has_several_namespaces.then_some(id.namespace.as_str())))
        };

        let located = |failure: Failure| failure.at(header.place.clone());
        if self.has_several_documents { outcome.map_err(located) } else { outcome }
    }
}
