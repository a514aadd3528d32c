//! Gives the controller *views*: the secrets of one namespace in Pi, as one listing showed them.

use std::rc::Rc;

use tokio::time::Instant;

use super::reader::Reader;
use super::{ALL_NAMESPACES, Region, View, describe, first_secret};
use crate::fault::Fault;

/// One namespace in Pi.
#[derive(Clone, Copy)]
pub(crate) struct PiNamespace<'a> {
    pub namespace: &'a str,
    pub(super) reader: &'a Reader,
}

/// What the sync can read of a namespace in a region.
pub(crate) enum Reach {
    /// The first attempt has not ended. Its end is reported as a change.
    Unread,
    /// The region is down, or refuses the sync.
    Down,
    /// The [latest](PiNamespace::latest) view.
    Up(Rc<View>),
}

impl PiNamespace<'_> {
    /// `region` is the one that has this namespace.
    pub(crate) fn reach(&self, region: &Region<'_>) -> Reach {
        match self.latest() {
            Some(view) => Reach::Up(view),
            None if region.is_broken() => Reach::Down,
            None => Reach::Unread,
        }
    }

    /// The latest view. It may be stale, so use it only to find out that no write is needed.
    pub(crate) fn latest(&self) -> Option<Rc<View>> {
        Some(self.reader.latest()?.view(self.namespace))
    }

    /// A recent view whose read began after `since`. `None` if the region cannot be read.
    pub(crate) async fn confirmed(&self, since: Instant) -> Option<Rc<View>> {
        Some(self.reader.confirmed(since).await?.view(self.namespace))
    }

    /// Whether the views come from one listing of all namespaces, and not of this one alone.
    pub(crate) fn is_one_of_all(&self) -> bool {
        self.reader.scope == ALL_NAMESPACES
    }

    /// Fails if a secret may be missing from the views only because the credential cannot see it. A
    /// listing of all namespaces silently leaves out those that the credential cannot use.
    pub(crate) async fn check_visible(&self, region: &Region<'_>) -> Result<(), Fault> {
        if !self.is_one_of_all() {
            return Ok(());
        }
        let listed = first_secret(&region.client(), &region.owner.region, self.namespace).await;
        listed.map(drop).map_err(|error| {
            Fault::Blocked(format!(
                "this copy was kept, because its namespace in Pi cannot be read: {}",
                describe(&error)
            ))
        })
    }
}
