//! Tests how the entries of a table are divided.

use pi_types::shares::{Bounds, Holder, Reached, Room, Shares};
use proptest::prelude::*;

fn holder(tenant: &str, namespace: &str) -> Holder {
    Holder::for_namespace(tenant.parse().unwrap(), namespace.parse().unwrap())
}

/// Takes entries until one is refused, and returns their number.
fn fill(shares: &mut Shares<()>, holder: &Holder, bounds: Bounds) -> usize {
    while !matches!(shares.make_room(holder, bounds), Room::Full(_)) {
        shares.insert(holder, ());
    }
    shares.entries_of(holder)
}

#[test]
fn a_caller_that_is_alone_fills_the_table_and_others_get_equal_parts() {
    let (dev, prod, zeta) = (holder("acme", "dev"), holder("acme", "prod"), holder("zeta", "dev"));
    let (mut shares, bounds) = (Shares::default(), Bounds::for_table(64));
    assert_eq!(fill(&mut shares, &dev, bounds), 64);
    assert_eq!(fill(&mut shares, &prod, bounds), 32);
    assert_eq!(fill(&mut shares, &zeta, bounds), 32, "two members give a tenant no larger share");
    assert_eq!([&dev, &prod, &zeta].map(|it| fill(&mut shares, it, bounds)), [16, 16, 32]);
}

#[test]
fn a_tenant_at_its_own_bound_takes_nothing_from_another() {
    let (dev, prod, zeta) = (holder("acme", "dev"), holder("acme", "prod"), holder("zeta", "dev"));
    let (mut shares, bounds) = (Shares::default(), Bounds { table: 8, group: 4 });
    assert_eq!([&zeta, &dev].map(|it| fill(&mut shares, it, bounds)), [4, 4]);
    assert_eq!(shares.make_room(&dev, bounds), Room::Full(Reached::Group));
    assert_eq!(shares.make_room(&prod, bounds), Room::Taken((), Reached::Group));
    assert_eq!([&dev, &zeta].map(|it| shares.entries_of(it)), [3, 4]);
}

#[test]
fn the_oldest_place_is_taken_first() {
    let (dev, bounds) = (holder("acme", "dev"), Bounds::for_table(3));
    let mut shares = Shares::default();
    let [first, ..] = ["a", "b", "c"].map(|item| shares.insert(&dev, item));

    assert_eq!(shares.make_room(&holder("zeta", "dev"), bounds), Room::Taken("a", Reached::Table));
    assert_eq!(shares.remove(&dev, first), None);
    assert_eq!(shares.into_items().collect::<Vec<_>>(), ["b", "c"]);
}

#[test]
fn tenants_take_turns_and_so_do_their_members() {
    let mut shares = Shares::default();
    for (tenant, namespace) in [("a", "x"), ("a", "y"), ("b", "z"), ("c", "blocked")] {
        (0..3).for_each(|_| _ = shares.insert(&holder(tenant, namespace), namespace));
    }
    let blocked = holder("c", "blocked");
    let order = std::iter::from_fn(|| shares.remove_next(|group, _| *group != blocked.group));
    assert_eq!(order.map(|(_, item)| item).collect::<String>(), "xzyzxzyxy");
}

proptest! {
    #[test]
    fn no_bound_is_exceeded_and_a_tenant_without_a_place_gets_one(
        steps in prop::collection::vec((0..5, 0..3, prop::bool::weighted(0.8)), 0..200),
    ) {
        let (mut shares, bounds) = (Shares::default(), Bounds { table: 12, group: 6 });
        let mut entries = 0;
        for (tenant, namespace, enters) in steps {
            let holder = holder(&format!("t{tenant}"), &format!("n{namespace}"));
            if !enters {
                entries -= usize::from(shares.remove_oldest(&holder).is_some());
                continue;
            }
            match shares.make_room(&holder, bounds) {
                Room::Full(_) => prop_assert!(shares.entries_of_group(&holder.group) > 0),
                room => {
                    entries += usize::from(room == Room::Free);
                    shares.insert(&holder, ());
                }
            }
            prop_assert_eq!(shares.entries(), entries);
            prop_assert!(entries <= bounds.table && shares.entries_of_group(&holder.group) <= bounds.group);
        }
    }
}

#[test]
fn an_entry_is_taken_only_from_a_holder_that_has_two_more() {
    let (dev, bounds) = (holder("acme", "dev"), Bounds::for_table(3));
    for other in [holder("acme", "prod"), holder("zeta", "dev")] {
        let mut shares = Shares::default();
        fill(&mut shares, &dev, bounds);
        assert_eq!(shares.make_room(&other, bounds), Room::Taken((), Reached::Table));
        shares.insert(&other, ());
        assert_eq!(shares.make_room(&other, bounds), Room::Full(Reached::Table));
    }
}

#[test]
fn a_callers_changes_have_their_own_share_within_its_tenant() {
    let (reads, changes) = (holder("acme", "dev"), holder("acme", "dev").for_changes());
    let mut shares = Shares::default();
    for (holder, item) in [(&reads, "a"), (&changes, "b"), (&reads, "c")] {
        shares.insert(holder, item);
    }
    assert_eq!(shares.entries_of(&reads), 2);
    assert_eq!((shares.entries_of(&changes), shares.entries_of_group(&reads.group)), (1, 3));
}
