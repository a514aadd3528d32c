//! Gives each tenant, and each caller of a tenant, a fair share of a bounded table: of queued
//! requests, of watches, or of records of refusals.
//!
//! A caller that is alone may fill the table. When it is full, a new entry displaces the oldest
//! entry of the largest caller of the largest tenant. So callers that all want more end up with
//! equal shares. `docs/reference/limits.md` has the bounds.
//!
//! [`Shares`] only keeps and compares the entries. Its user decides what losing one means.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use crate::authorize::Caller;
use crate::credential::{Namespaces, NodeName};
use crate::{Namespace, PrincipalName, TenantId};

/// A table is divided among groups first. A group gets no larger share by having more members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Group {
    /// The users of one tenant.
    Tenant(TenantId),
    /// The kubelets of one machine.
    Machine(NodeName),
    /// Operators, and all other callers.
    Region,
}

/// A group's share is divided among its members: callers or namespaces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    name: Option<PrincipalName>,
    namespaces: Option<Namespaces>,
    is_for_changes: bool,
}

/// The owner of a share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holder {
    /// The holder's tenant or machine.
    pub group: Group,
    /// The holder within that group.
    pub member: Member,
}

impl Holder {
    /// Callers with the same name and namespaces are one holder, whatever their tokens are. A
    /// credential that takes its namespace from the token is one holder for each namespace.
    pub fn of(caller: &Caller) -> Self {
        let (group, name) = match caller {
            Caller::Tenant { tenant, name, .. } => (Group::Tenant(tenant.clone()), Some(name)),
            Caller::Kubelet { node_name, name, .. } => (Group::Machine(node_name.clone()), Some(name)),
            Caller::Operator { name } => (Group::Region, Some(name)),
            Caller::Anonymous => (Group::Region, None),
        };
        let namespaces = caller.namespaces().cloned();
        Self { group, member: Member { name: name.cloned(), namespaces, is_for_changes: false } }
    }

    /// A separate holder for this caller's writes, so that its reads do not queue behind them.
    #[must_use]
    pub fn for_changes(mut self) -> Self {
        self.member.is_for_changes = true;
        self
    }

    /// The holder of data that belongs to a namespace, and not to a caller.
    pub fn for_namespace(tenant: TenantId, namespace: Namespace) -> Self {
        let namespaces = Some([namespace].into_iter().collect());
        Self {
            group: Group::Tenant(tenant),
            member: Member { name: None, namespaces, is_for_changes: false },
        }
    }
}

/// Identifies one entry. A later entry has a greater ticket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The limits of a table.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The most entries in all.
    pub table: usize,
    /// The most entries of one group.
    pub group: usize,
}

impl Bounds {
    /// The bounds of a table that one group may fill.
    pub const fn for_table(entries: usize) -> Self {
        Self { table: entries, group: usize::MAX }
    }
}

/// The one of the [`Bounds`] that is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reached {
    /// [`Bounds::table`].
    Table,
    /// [`Bounds::group`].
    Group,
}

/// The result of [`Shares::make_room`].
#[derive(Debug, PartialEq, Eq)]
pub enum Room<T> {
    /// The table had room.
    Free,
    /// A larger holder lost its oldest entry, which had this item.
    Taken(T, Reached),
    /// The table is full, and the holder already has its share.
    Full(Reached),
}

/// The entries of a table by their holders, each with an item. A holder without an entry uses no
/// memory.
#[derive(Debug)]
pub struct Shares<T> {
    groups: Parts<Group, Parts<Member, BTreeMap<Ticket, T>>>,
    last: Ticket,
}

impl<T> Default for Shares<T> {
    fn default() -> Self {
        Self { groups: Parts::default(), last: Ticket::default() }
    }
}

impl<T> Shares<T> {
    /// The number of entries in use.
    pub const fn entries(&self) -> usize {
        self.groups.entries
    }

    /// The number of entries of one group.
    pub fn entries_of_group(&self, group: &Group) -> usize {
        self.groups.get(group).map_or(0, |members| members.entries)
    }

    /// The number of entries of one holder.
    pub fn entries_of(&self, holder: &Holder) -> usize {
        self.items_by_ticket(holder).map_or(0, BTreeMap::len)
    }

    /// All items, oldest first.
    pub fn into_items(self) -> impl Iterator<Item = T> {
        let members = self.groups.parts.into_values().flat_map(|(_, members)| members.parts.into_values());
        members.flat_map(|(_, items)| items).collect::<BTreeMap<_, _>>().into_values()
    }

    /// Makes room for one more entry of `holder`, unless it already has its share.
    ///
    /// The holder that loses an entry keeps at least as many as `holder` then has, so two holders
    /// never take an entry back and forth.
    pub fn make_room(&mut self, holder: &Holder, bounds: Bounds) -> Room<T> {
        let Some(reached) = self.reached(&holder.group, bounds) else { return Room::Free };

        let in_larger_group = match reached {
            Reached::Group => None,
            Reached::Table => self.largest().filter(|other| {
                self.entries_of_group(&other.group) > self.entries_of_group(&holder.group) + 1
            }),
        };
        let in_own_group = || {
            self.largest_in(&holder.group)
                .filter(|other| self.entries_of(other) > self.entries_of(holder) + 1)
        };

        match in_larger_group.or_else(in_own_group).and_then(|loser| self.remove_oldest(&loser)) {
            Some(item) => Room::Taken(item, reached),
            None => Room::Full(reached),
        }
    }

    /// The bound that one more entry of `group` would exceed.
    fn reached(&self, group: &Group, bounds: Bounds) -> Option<Reached> {
        if self.entries_of_group(group) >= bounds.group {
            return Some(Reached::Group);
        }
        (self.entries() >= bounds.table).then_some(Reached::Table)
    }

    /// The largest holder of the largest group. Among equals, the one that grew longest ago.
    pub fn largest(&self) -> Option<Holder> {
        self.largest_in(self.groups.largest()?)
    }

    /// The largest holder of one group.
    fn largest_in(&self, group: &Group) -> Option<Holder> {
        Some(Holder { group: group.clone(), member: self.groups.get(group)?.largest()?.clone() })
    }

    /// Adds an entry. It checks no bound, so make room first.
    pub fn insert(&mut self, holder: &Holder, item: T) -> Ticket {
        let ticket = self.next_ticket();
        self.groups.grow(&holder.group, ticket).grow(&holder.member, ticket).insert(ticket, item);
        ticket
    }

    /// Frees an entry. Returns `None` if the holder has already lost it.
    pub fn remove(&mut self, holder: &Holder, ticket: Ticket) -> Option<T> {
        let members = self.groups.get_mut(&holder.group)?;
        let item = members.get_mut(&holder.member)?.remove(&ticket)?;
        members.shrink(&holder.member);
        self.groups.shrink(&holder.group);
        Some(item)
    }

    /// Frees a holder's oldest entry.
    pub fn remove_oldest(&mut self, holder: &Holder) -> Option<T> {
        let ticket = *self.items_by_ticket(holder)?.keys().next()?;
        self.remove(holder, ticket)
    }

    /// Frees the oldest entry of the next holder that `is_ready`. It goes round-robin through the
    /// groups, and through the members of each group.
    pub fn remove_next(&mut self, is_ready: impl Fn(&Group, &Member) -> bool) -> Option<(Holder, T)> {
        let holder = self.groups.round_robin().find_map(|(group, members)| {
            let (member, _) = members.round_robin().find(|(member, _)| is_ready(group, member))?;
            Some(Holder { group: group.clone(), member: member.clone() })
        })?;

        self.groups.get_mut(&holder.group)?.served = Some(holder.member.clone());
        self.groups.served = Some(holder.group.clone());
        let item = self.remove_oldest(&holder)?;
        Some((holder, item))
    }

    fn items_by_ticket(&self, holder: &Holder) -> Option<&BTreeMap<Ticket, T>> {
        self.groups.get(&holder.group)?.get(&holder.member)
    }

    fn next_ticket(&mut self) -> Ticket {
        self.last.0 += 1;
        self.last
    }
}

/// A part's number of entries, and the ticket with which it last grew. No two parts have the same.
type Size = (usize, Reverse<Ticket>);

/// One level of the table: the groups of a table, or the members of a group.
#[derive(Debug)]
struct Parts<K, V> {
    parts: BTreeMap<K, (Size, V)>,
    by_size: BTreeMap<Size, K>,
    entries: usize,
    /// The part that `remove_next` chose last.
    served: Option<K>,
}

impl<K, V> Default for Parts<K, V> {
    fn default() -> Self {
        Self { parts: BTreeMap::new(), by_size: BTreeMap::new(), entries: 0, served: None }
    }
}

impl<K: Clone + Ord, V: Default> Parts<K, V> {
    fn get(&self, key: &K) -> Option<&V> {
        self.parts.get(key).map(|(_, value)| value)
    }

    fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.parts.get_mut(key).map(|(_, value)| value)
    }

    fn largest(&self) -> Option<&K> {
        self.by_size.values().next_back()
    }

    /// All parts, beginning after the one that was served last.
    fn round_robin(&self) -> impl Iterator<Item = (&K, &V)> {
        let later = self.parts.range((self.served.as_ref().map_or(Unbounded, Excluded), Unbounded));
        let earlier = self.served.iter().flat_map(|served| self.parts.range(..=served));
        later.chain(earlier).map(|(key, (_, value))| (key, value))
    }

    fn grow(&mut self, key: &K, ticket: Ticket) -> &mut V {
        let (size, value) = self.parts.entry(key.clone()).or_default();
        let key = self.by_size.remove(size).unwrap_or_else(|| key.clone());
        *size = (size.0 + 1, Reverse(ticket));
        self.by_size.insert(*size, key);
        self.entries += 1;
        value
    }

    fn shrink(&mut self, key: &K) {
        let (size, _) = self.parts.get_mut(key).expect("a part exists while it has an entry");
        let key = self.by_size.remove(size).expect("every part is listed by its size");
        size.0 -= 1;
        self.entries -= 1;
        if size.0 == 0 {
            self.parts.remove(&key);
        } else {
            self.by_size.insert(*size, key);
        }
    }
}
