//! Lists and watches, written once for secrets and pods. Each of the two implements [`Object`].

mod outlet;
mod page;
pub mod tokens;
mod watch;
mod watches;

use std::str::FromStr;

use pi_raft::Topic;
use pi_state::Read;
use pi_state::query::{ChangeKind, TooOld};
use pi_types::credential::Namespaces;
use pi_types::{Labels, Namespace, RegionName, Selector, TenantId, Uid};

pub(crate) use self::outlet::{End, Messages, Outlet};
pub use self::page::List;
pub(crate) use self::page::{Listed, PageBytes};
pub use self::watch::Watch;
pub(crate) use self::watches::Watches;
use crate::Result;

/// What a list has: an [`Object`], or the last version of a deleted secret.
pub(crate) trait Item: Sized + Send + Sync + 'static {
    type Name: AsRef<str> + FromStr + Clone + Send + Sync;

    /// The next page, ordered by namespace and name.
    fn list(view: &dyn Read, filter: Filter<'_>, after: Option<Place<Self>>) -> Result<Page<Self>>;
    fn head(&self) -> Head<'_, Self::Name>;

    fn place(&self) -> Place<Self> {
        (self.head().namespace.clone(), self.head().name.clone())
    }
}

/// The metadata of a secret or a pod, which can also be watched.
pub(crate) trait Object: Item {
    type Wire: prost::Message;
    /// A message of a watch.
    type Event: prost::Message + 'static;
    /// Goes into each resume token, so that one of a secrets watch cannot resume a pods watch.
    const TOKEN_KIND: &'static [u8];

    /// What wakes a watch of the tenant.
    fn topic(tenant: TenantId) -> Topic;
    /// The next changes after a revision.
    fn changes(view: &dyn Read, tenant: &TenantId, after: u64, limit: usize) -> Result<Changes<Self>>;
    /// Adds the region's name, which the state does not store.
    fn into_wire(self, region: &RegionName) -> Self::Wire;
    /// `kind` is a `WatchResponse.Kind`, which has the same numbers for secrets and pods.
    fn event(kind: i32, object: Option<Self::Wire>, revision: u64, resume_token: String) -> Self::Event;
}

/// The fields that secrets and pods have in common.
pub(crate) struct Head<'a, N> {
    pub namespace: &'a Namespace,
    pub name: &'a N,
    pub uid: Uid,
    pub labels: &'a Labels,
}

#[derive(Clone, Copy)]
pub(crate) struct Filter<'a> {
    pub tenant: &'a TenantId,
    /// `None` means all namespaces.
    pub namespace: Option<&'a Namespace>,
    pub selector: &'a Selector,
    pub limit: usize,
}

/// The next page of the objects in `scope`, the namespaces that the caller is limited to. It reads
/// no other namespace, so neither the pages nor their tokens reveal anything about one.
fn list_within<T: Item>(
    view: &dyn Read,
    scope: Option<&Namespaces>,
    filter: Filter<'_>,
    after: Option<Place<T>>,
) -> Result<Page<T>> {
    let Some(scope) = scope else { return T::list(view, filter, after) };
    let is_wanted = |namespace: &&Namespace| filter.namespace.is_none_or(|only| only == *namespace);
    let is_ahead = |namespace: &&Namespace| after.as_ref().is_none_or(|(last, _)| last <= *namespace);

    let mut objects = Vec::new();
    for namespace in scope.as_slice().iter().filter(is_wanted).filter(is_ahead) {
        let filter = Filter { namespace: Some(namespace), limit: filter.limit - objects.len(), ..filter };
        let (found, more) = T::list(view, filter, after.clone().filter(|(last, _)| last == namespace))?;
        objects.extend(found);
        if more {
            return Ok((objects, true));
        }
    }
    Ok((objects, false))
}

/// An object's position in the order of a list.
pub(crate) type Place<T> = (Namespace, <T as Item>::Name);
/// Some objects, and whether more follow.
pub(crate) type Page<T> = (Vec<T>, bool);
/// The changes after a revision, unless the change feed has already dropped some of them.
pub(crate) type Changes<T> = Result<Vec<Change<T>>, TooOld>;

/// One entry of a tenant's change feed: the stored list of its latest changes.
pub(crate) struct Change<T> {
    pub revision: u64,
    pub kind: ChangeKind,
    /// The object after the change, or before it for a deletion.
    pub object: T,
}

#[cfg(test)]
mod tests {
    #[test]
    fn watches_of_secrets_and_pods_number_their_kinds_alike() {
        for number in 0..16 {
            let secrets = pi_proto::secrets::v1::watch_response::Kind::try_from(number);
            let pods = pi_proto::pods::v1::watch_response::Kind::try_from(number);
            assert_eq!(secrets.map(|kind| kind.as_str_name()), pods.map(|kind| kind.as_str_name()));
        }
    }
}
