//! Remembers which callers fetched which secret from this node, so that a user can see who has an
//! old password. `operations::readers` merges all nodes' lists.
//!
//! The table is in memory only, so a read writes nothing to the Raft log. It has one row for each
//! secret, reader and method. A full table drops the oldest row of the largest tenant's largest
//! namespace.
//!
//! Reads can therefore be missing, and each list reports from when on it is complete. That time
//! begins as the node's start. If a namespace loses a row of 10:00, its time moves to just after
//! 10:00.
//!
//! **Invariant:** a list reflects every read that this node served since its `complete_since_ms`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use pi_auth::AccessKeyId;
use pi_proto::secrets::v1::{ListReadersResponse, Reader};
use pi_raft::NodeId;
use pi_types::authorize::{Action, Caller};
use pi_types::credential::NodeName;
use pi_types::shares::{Bounds, Group, Holder, Reached, Shares, Ticket};
use pi_types::{Namespace, PrincipalName, SecretName, TenantId, Uid};

use super::Call;

/// The most rows of one tenant.
pub(crate) const TENANT_ROWS_MAX: usize = 4_096;
const BOUNDS: Bounds = Bounds { table: 65_536, group: TENANT_ROWS_MAX };

/// The reads that this node served. Here a `Holder` is a namespace, and its `Group` the tenant.
pub(crate) struct Readers {
    table: Mutex<Table>,
    /// The region's nodes at the last [`Self::follow_members`].
    members: Mutex<BTreeSet<NodeId>>,
}

#[derive(Default)]
struct Table {
    /// The rows by tenant and namespace, oldest first.
    rows: Shares<(Arc<Key>, LastRead)>,
    /// Finds a key's row in `rows`, so that a repeated read replaces it.
    tickets: HashMap<Arc<Key>, Ticket>,
    complete_since: CompleteSince,
}

/// The times, in milliseconds, since which no read was dropped from the table. When a namespace
/// loses its last row, its time is merged into its tenant's, and a tenant's into the table's. That
/// keeps these maps no larger than the table. A list reports the latest of its three times, which
/// may understate how complete it is, but never overstates it.
#[derive(Default)]
struct CompleteSince {
    namespaces: HashMap<Holder, i64>,
    tenants: HashMap<Group, i64>,
    table: i64,
}

#[derive(PartialEq, Eq, Hash)]
struct Key {
    /// The secret's tenant and namespace.
    holder: Holder,
    name: SecretName,
    who: ReaderId,
    action: Action,
}

#[derive(PartialEq, Eq, Hash)]
enum ReaderId {
    /// A tenant's caller, and its access key unless its token is unsigned.
    User(PrincipalName, Option<AccessKeyId>),
    Kubelet(NodeName),
}

#[derive(Clone, Copy)]
struct LastRead {
    uid: Uid,
    generation: u64,
    time_ms: i64,
}

impl Readers {
    pub(crate) fn new(now_ms: i64) -> Self {
        let complete_since = CompleteSince { table: now_ms, ..CompleteSince::default() };
        Self { table: Mutex::new(Table { complete_since, ..Table::default() }), members: Mutex::default() }
    }

    /// Notes a call whose answer contains a payload or a login. Ignores any other call.
    pub(super) fn note(&self, call: &Call, now_ms: impl FnOnce() -> i64) {
        let (Some(uid), Some(generation)) = (call.notes.fetch, call.notes.generation) else { return };
        let Some((namespace, name)) = call.info.secret.clone() else { return };
        let Some(tenant) = call.notes.tenant.as_ref().or(call.identified.tenant()).cloned() else { return };
        let who = match &call.identified.caller {
            Caller::Tenant { name, .. } => ReaderId::User(name.clone(), call.info.access_key),
            Caller::Kubelet { node_name, .. } => ReaderId::Kubelet(node_name.clone()),
            _ => return,
        };

        let key = Key { holder: Holder::for_namespace(tenant, namespace), name, who, action: call.action };
        let read = LastRead { uid, generation, time_ms: now_ms() };
        self.table.lock().insert(key, read);
    }

    /// This node's readers of one secret, in no order.
    pub(crate) fn list(
        &self,
        tenant: &TenantId,
        namespace: &Namespace,
        name: &SecretName,
    ) -> ListReadersResponse {
        let holder = Holder::for_namespace(tenant.clone(), namespace.clone());
        let table = self.table.lock();
        let rows = table.rows.items(&holder).filter(|(key, _)| key.name == *name);
        ListReadersResponse {
            readers: rows.map(|(key, read)| wire(key, read)).collect(),
            complete_since_ms: table.complete_since.of(&holder),
            ..ListReadersResponse::default()
        }
    }

    /// If a node has left the region, the reads that it served are lost with it. Lists are then
    /// complete only from `now_ms` on.
    pub(crate) fn follow_members(&self, members: BTreeSet<NodeId>, now_ms: i64) {
        let mut known = self.members.lock();
        if !known.is_subset(&members) {
            let since = &mut self.table.lock().complete_since;
            since.table = since.table.max(now_ms);
        }
        *known = members;
    }
}

impl Table {
    fn insert(&mut self, key: Key, read: LastRead) {
        if let Some((key, old)) = self.tickets.remove_entry(&key) {
            let renewed = self.rows.renew(&key.holder, old, (Arc::clone(&key), read));
            self.tickets.extend(renewed.map(|ticket| (key, ticket)));
            return;
        }

        // A read is always recorded. If the table is full, the largest namespace loses its oldest
        // row, even if that is the reader's own namespace.
        let largest = self.rows.reached(&key.holder.group, BOUNDS).and_then(|reached| match reached {
            Reached::Group => self.rows.largest_in(&key.holder.group),
            Reached::Table => self.rows.largest(),
        });
        if let Some(largest) = largest {
            self.drop_oldest(largest);
        }

        let key = Arc::new(key);
        let ticket = self.rows.insert(&key.holder, (Arc::clone(&key), read));
        self.tickets.insert(key, ticket);
    }

    /// Drops a namespace's oldest row. Its lists are then complete only from after that read.
    fn drop_oldest(&mut self, holder: Holder) {
        let Some((key, read)) = self.rows.remove_oldest(&holder) else { return };
        self.tickets.remove(&key);

        let since = &mut self.complete_since;
        let since_ms = since.of(&holder).max(read.time_ms.saturating_add(1));
        if self.rows.entries_of(&holder) > 0 {
            since.namespaces.insert(holder, since_ms);
            return;
        }
        since.namespaces.remove(&holder);
        if self.rows.entries_of_group(&holder.group) > 0 {
            since.tenants.insert(holder.group, since_ms);
            return;
        }
        since.tenants.remove(&holder.group);
        since.table = since_ms;
    }
}

impl CompleteSince {
    fn of(&self, holder: &Holder) -> i64 {
        let own = [self.namespaces.get(holder), self.tenants.get(&holder.group)];
        own.into_iter().flatten().copied().fold(self.table, i64::max)
    }
}

fn wire(key: &Key, read: &LastRead) -> Reader {
    let method = if key.action == Action::AccessImage { "AccessImage" } else { "Access" };
    let reader = Reader {
        method: method.to_owned(),
        uid: read.uid.to_string(),
        generation: read.generation,
        time_ms: read.time_ms,
        ..Reader::default()
    };
    match &key.who {
        ReaderId::User(name, access_key) => {
            let access_key_id = access_key.map(|id| id.to_string()).unwrap_or_default();
            Reader { principal: name.to_string(), access_key_id, ..reader }
        }
        ReaderId::Kubelet(machine) => Reader { machine: machine.to_string(), ..reader },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `place` is `TENANT/NAMESPACE`.
    fn parse(place: &str) -> (TenantId, Namespace) {
        let (tenant, namespace) = place.split_once('/').unwrap();
        (tenant.parse().unwrap(), namespace.parse().unwrap())
    }

    fn read(readers: &Readers, place: &str, machine: usize, time_ms: usize) {
        let (tenant, namespace) = parse(place);
        let key = Key {
            holder: Holder::for_namespace(tenant, namespace),
            name: "db".parse().unwrap(),
            who: ReaderId::Kubelet(format!("m{machine}").parse().unwrap()),
            action: Action::AccessSecret,
        };
        let uid = Uid::from_bytes([1; 16]);
        readers.table.lock().insert(key, LastRead { uid, generation: 1, time_ms: time_ms as i64 });
    }

    /// The number of readers, and the time since which they are complete.
    fn list(readers: &Readers, place: &str) -> (usize, usize) {
        let (tenant, namespace) = parse(place);
        let listed = readers.list(&tenant, &namespace, &"db".parse().unwrap());
        (listed.readers.len(), listed.complete_since_ms as usize)
    }

    #[test]
    fn a_namespace_with_too_many_readers_loses_only_its_own_oldest() {
        let readers = Readers::new(1);
        let end = 2 * TENANT_ROWS_MAX;
        read(&readers, "zeta/dev", 0, 2);
        (10..end).for_each(|machine| read(&readers, "acme/dev", machine, machine));
        assert_eq!(list(&readers, "acme/dev"), (TENANT_ROWS_MAX, TENANT_ROWS_MAX));

        // The oldest reader reads again, so the second oldest makes room.
        read(&readers, "acme/dev", TENANT_ROWS_MAX, end);
        read(&readers, "acme/prod", 0, end);
        assert_eq!(list(&readers, "acme/dev"), (TENANT_ROWS_MAX - 1, TENANT_ROWS_MAX + 2));

        (end..2 * end).for_each(|machine| read(&readers, "acme/dev", machine, machine));
        assert_eq!(["acme/prod", "zeta/dev"].map(|place| list(&readers, place)), [(1, 1); 2]);
    }

    #[test]
    fn busy_tenants_that_fill_the_table_take_no_row_from_a_quiet_one() {
        let readers = Readers::new(1);
        read(&readers, "quiet/dev", 0, 2);
        for number in 0..BOUNDS.table * 5 / 4 {
            read(&readers, &format!("t{}/dev", number % 20), number, 10 + number);
        }
        assert_eq!(readers.table.lock().rows.entries(), BOUNDS.table);
        assert_eq!(list(&readers, "quiet/dev"), (1, 1));
    }

    #[test]
    fn many_tenants_do_not_exceed_the_table_and_each_loss_is_reported() {
        let readers = Readers::new(0);
        let end = BOUNDS.table * 5 / 4;
        (1..end).for_each(|number| read(&readers, &format!("t{number}/dev"), 0, number));

        assert_eq!(readers.table.lock().tickets.len(), BOUNDS.table);
        for number in (1..end).step_by(997) {
            let (rows, complete_since_ms) = list(&readers, &format!("t{number}/dev"));
            assert_eq!(rows == 0, number < complete_since_ms, "{number}");
        }
    }

    #[test]
    fn a_node_that_leaves_ends_completeness_and_one_that_joins_does_not() {
        let readers = Readers::new(1);
        readers.follow_members([1, 2, 3].into(), 10);
        readers.follow_members([1, 2, 3, 4].into(), 20);
        assert_eq!(list(&readers, "acme/dev"), (0, 1));

        readers.follow_members([1, 2, 4].into(), 30);
        readers.follow_members([1, 2, 4].into(), 40);
        assert_eq!(list(&readers, "acme/dev"), (0, 30));
    }
}
