//! Table tests of the reserve and the refusals at each amount of free space.

use super::*;

const FLOOR: u64 = 512 * MIB;

fn levels() -> Levels {
    Levels::new(FLOOR, 0)
}

#[test]
fn the_reserve_is_acquired_and_released_in_two_parts() {
    // In MiB: free space, current reserve, expected reserve.
    let table = [
        ("a start on a disk with room", 10_000, 0, 256),
        ("nothing changes", 9_744, 256, 256),
        ("the whole reserve would fill the disk: hold only the part for a start", 700, 0, 128),
        ("there is room again", 800, 128, 256),
        ("the reserve is kept below the floor", 400, 256, 256),
        ("something else filled the disk: one half is for deletions", 0, 256, 128),
        ("the part for the next start is kept", 0, 128, 128),
        ("a start on a full disk used most of the released part", 100, 0, 0),
        ("started on a full disk that has some room", 200, 0, 128),
    ];
    for (what, free, held, expected) in table {
        assert_eq!(levels().reserve(FLOOR, free * MIB, held * MIB) / MIB, expected, "{what}");
    }
}

#[test]
fn both_parts_of_the_reserve_grow_with_the_store() {
    let whole = |stored: u64| levels().reserve(stored * MIB, 10_000 * MIB, 0);
    assert_eq!([0, 1, 10, 44, 9_000].map(|stored| whole(stored) / MIB), [104, 104, 144, 256, 256]);
    for stored in 0..=44 {
        let kept = levels().reserve(stored * MIB, 0, whole(stored));
        let needed = levels().critical() + 2 * stored * MIB;
        assert!(kept > needed && whole(stored) - kept > needed, "{stored} MiB");
    }
    assert_eq!(levels().reserve(10 * MIB, 300 * MIB, whole(0)), whole(10), "also below the floor");
}

#[test]
fn the_reserve_converges() {
    for all in (0..2_048).step_by(7) {
        for (stored, start) in
            [0, 10, 512].into_iter().flat_map(|stored| [0, 64, 104, 128, 256].map(|held| (stored, held)))
        {
            let (mut held, mut steps) = (start.min(all), 0);
            loop {
                let next = levels().reserve(stored * MIB, (all - held) * MIB, held * MIB) / MIB;
                if next == held {
                    break;
                }
                (held, steps) = (next, steps + 1);
                assert!(held <= all && steps < 3, "{all} MiB, {start} held: {held}");
            }
        }
    }
}

#[test]
fn a_large_state_raises_the_floor() {
    assert_eq!(levels().floor, FLOOR);
    assert_eq!(Levels::new(FLOOR, 3 * FLOOR).floor, 3 * FLOOR);
    assert_eq!(Levels::new(FLOOR, 3 * FLOOR).critical(), levels().critical());
}

/// The voter sets, each node's free MiB, and the expected `nodes` and `refuses_deletes` of `Full`.
type Row<'a> = (&'a [&'a [NodeId]], &'a [(NodeId, u64)], Option<(&'a [NodeId], bool)>);

#[test]
fn a_region_grows_while_a_majority_has_room() {
    let three: &[&[NodeId]] = &[&[1, 2, 3]];
    let table: [Row<'_>; 9] = [
        (three, &[(1, 900), (2, 900), (3, 900)], None),
        (three, &[(1, 100), (2, 900), (3, 900)], None),
        (three, &[(1, 100), (2, 900), (3, 100)], Some((&[1, 3], false))),
        (three, &[(1, 1), (2, 900), (3, 1)], Some((&[1, 3], true))),
        (three, &[(1, 1), (2, 900), (3, 100)], Some((&[1, 3], false))),
        // A node that is down counts as having no space, but only if another disk is full.
        (three, &[(1, 900), (2, 100)], Some((&[2], false))),
        (three, &[(1, 900)], None),
        // A learner's disk does not count.
        (&[&[1]], &[(1, 900), (2, 1)], None),
        (
            &[&[1, 2, 3], &[1, 4, 5]],
            &[(1, 900), (2, 900), (3, 900), (4, 9), (5, 100)],
            Some((&[4, 5], false)),
        ),
    ];
    for (at, (sets, free, expected)) in table.into_iter().enumerate() {
        let sets: Vec<BTreeSet<NodeId>> = sets.iter().map(|set| set.iter().copied().collect()).collect();
        let free = free.iter().map(|(id, free)| (*id, free * MIB)).collect();
        let found = full_disks(&sets, &free, levels(), None);
        let found = found.map(|full| (full.nodes.iter().map(|(id, _)| *id).collect(), full.refuses_deletes));
        assert_eq!(
            found,
            expected.map(|(nodes, refuses_deletes)| (nodes.to_vec(), refuses_deletes)),
            "row {at}"
        );
    }
}

#[test]
fn a_disk_near_its_floor_does_not_flap() {
    let sets = [BTreeSet::from([1])];
    let at =
        |free: u64, before: Option<&Full>| full_disks(&sets, &BTreeMap::from([(1, free)]), levels(), before);
    assert_eq!(at(FLOOR, None), None);
    let full = at(FLOOR - 1, None);
    assert!(full.is_some());
    assert!(at(FLOOR, full.as_ref()).is_some(), "a full disk does not recover at the floor");
    assert_eq!(at(levels().recovered(), full.as_ref()), None);
}

#[test]
fn each_change_of_the_reserve_has_an_exact_threshold() {
    // In MiB: the current reserve, the free space, and the reserve below and from that space on.
    for (what, held, free, expected) in [
        ("both parts leave a recovered disk", 0, 832, [128, 256]),
        ("the part for a start leaves twice the critical level", 64, 128, [64, 128]),
        ("a growing reserve leaves twice the critical level", 200, 120, [200, 256]),
        ("the part for deletions is released on a critical disk", 256, 32, [128, 256]),
        ("a released part is not taken back below the floor", 128, 300, [128, 128]),
    ] {
        let reserve = |free| levels().reserve(FLOOR, free, held * MIB) / MIB;
        assert_eq!([free * MIB - 1, free * MIB].map(reserve), expected, "{what}");
    }
}
