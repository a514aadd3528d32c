//! Runs the planner against a model of a region's leader, with any files and any interleaving.

use std::path::Path;

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

use super::*;
use crate::Cluster;

/// More requests than any plan for the ids and machines of these tests needs.
const REQUESTS_MAX: usize = 100;

/// A file whose nodes are pairs of an id and a machine's number.
fn file(nodes: &[(u64, u8)], removed: &[u64]) -> Region {
    let nodes: Vec<_> = nodes.iter().map(|(id, machine)| format!("{id} = '10.0.0.{machine}'")).collect();
    let text = format!(
        "name = 'pi'\ngateways = ['gw']\n[regions.eu]\nnodes = {{ {} }}\nremoved = {removed:?}",
        nodes.join(", ")
    );
    Cluster::parse(Path::new("cluster.toml"), &text).unwrap().regions.pop_first().unwrap().1
}

/// The region that `file` forms.
fn formed(file: &Region) -> Observed {
    let members: BTreeMap<_, _> = file.nodes.iter().map(|(id, node)| (*id, Member::voter(node))).collect();
    let next_id = members.keys().max().unwrap() + 1;
    Observed { members, leader: 1, next_id, used: BTreeSet::new() }
}

fn first(count: u8) -> Region {
    file(&(1..=count).map(|id| (id.into(), id)).collect::<Vec<_>>(), &[])
}

/// Takes one step as the leader does, or none if the leader would refuse the request.
fn step(region: &mut Observed, file: &Region, change: Change) {
    let voters = region.voters();
    match change {
        Change::Reserve => region.next_id += 1,
        Change::Remove(id) if voters == BTreeSet::from([id]) => {}
        Change::Remove(id) if voters.contains(&id) => region.members.get_mut(&id).unwrap().is_voter = false,
        Change::Remove(id) => region.used.extend(region.members.remove(&id).map(|_| id)),
        Change::Add { replaces: Some(old), .. } if !region.members.contains_key(&old) => {}
        Change::Add { id, replaces } if voters.contains(&id) => {
            if let Some(old) = replaces.filter(|old| !voters.contains(old)) {
                step(region, file, Change::Remove(old));
            }
        }
        Change::Add { id, replaces } if region.members.contains_key(&id) => {
            region.members.get_mut(&id).unwrap().is_voter = true;
            if let Some(old) = replaces {
                region.members.get_mut(&old).unwrap().is_voter = false;
            }
        }
        Change::Add { id, replaces } => {
            let node = &file.nodes[&id];
            let mut others = region.members.iter().filter(|(other, _)| Some(**other) != replaces);
            let is_taken = others.any(|(_, member)| member.client_address == node.client_address());
            if id < region.next_id && !region.used.contains(&id) && !is_taken {
                region.members.insert(id, Member { is_voter: false, ..Member::voter(node) });
            }
        }
    }
}

/// Any edit of `first(count)` that lists all its members: some stay, and new nodes get free
/// machines, which include those of the removed nodes.
fn edit(count: u8) -> impl Strategy<Value = Region> {
    let new_ids = u64::from(count) + 1..12;
    (btree_set(1..=count, 0..=usize::from(count)), btree_map(1..9_u8, new_ids, 0..4)).prop_filter_map(
        "a region needs a node",
        move |(kept, new)| {
            let new = new.into_iter().filter(|(machine, _)| !kept.contains(machine));
            let mut nodes: BTreeMap<u64, u8> = new.map(|(machine, id)| (id, machine)).collect();
            nodes.extend(kept.iter().map(|id| (u64::from(*id), *id)));
            let removed: Vec<_> = (1..=count).filter(|id| !kept.contains(id)).map(u64::from).collect();
            (!nodes.is_empty()).then(|| file(&Vec::from_iter(nodes), &removed))
        },
    )
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// This run plans, or sends the request that it planned earlier.
    Run(usize),
    /// This run is interrupted and starts again.
    Interrupt(usize),
    /// This node fails or recovers.
    Toggle(u64),
    Elect(u64),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        12 => (0..2_usize).prop_map(Event::Run),
        1 => (0..2_usize).prop_map(Event::Interrupt),
        2 => (1..12_u64).prop_map(Event::Toggle),
        1 => (1..12_u64).prop_map(Event::Elect),
    ];
    vec(event, 0..120)
}

/// Runs `apply` for both files. Checks that only removed nodes leave, and that `floor` voters stay.
fn interleave(region: &mut Observed, files: [&Region; 2], events: &[Event], floor: usize) {
    let mut planned = [None, None];
    for event in events {
        match *event {
            Event::Interrupt(run) => planned[run] = None,
            Event::Toggle(id) => region.members.get_mut(&id).into_iter().for_each(|it| it.is_up = !it.is_up),
            Event::Elect(id) => region.leader = id,
            Event::Run(run) => match planned[run].take() {
                None => planned[run] = next(files[run], region).ok().flatten(),
                Some(change) => {
                    let before = region.clone();
                    step(region, files[run], change);

                    let voters = region.voters();
                    let left = before.members.keys().filter(|id| !region.members.contains_key(id));
                    let mut lost = left.copied().chain(&before.voters() - &voters);
                    assert!(lost.all(|id| files[run].removed.contains(&id)), "{change:?} in {before:?}");
                    assert!(voters.len() >= floor, "{change:?} in {before:?}");
                }
            },
        }
    }
}

fn finish(region: &mut Observed, file: &Region) {
    for _ in 0..REQUESTS_MAX {
        let Some(change) = next(file, region).unwrap() else { break };
        step(region, file, change);
    }
    assert!(region.members.keys().eq(file.nodes.keys()), "{region:?}");
    assert!(region.voters().iter().eq(file.nodes.keys()), "{region:?}");
}

proptest! {
    #[test]
    fn two_runs_of_one_file_reach_it_and_never_have_too_few_voters(
        (count, file) in (1..=5_u8).prop_flat_map(|count| (Just(count), edit(count))),
        events in events(),
    ) {
        let mut region = formed(&first(count));
        interleave(&mut region, [&file, &file], &events, file.nodes.len().min(count.into()));
        finish(&mut region, &file);

        // The earlier file is now refused, unless nothing changed.
        let earlier = next(&first(count), &region).ok();
        prop_assert_eq!(earlier, (file == first(count)).then_some(None));
    }

    #[test]
    fn runs_of_two_files_go_at_most_one_voter_below_the_smaller(
        (count, one, other) in (1..=5_u8).prop_flat_map(|count| (Just(count), edit(count), edit(count))),
        events in events(),
    ) {
        let floor = one.nodes.len().min(other.nodes.len()).min(count.into()) - 1;
        interleave(&mut formed(&first(count)), [&one, &other], &events, floor);
    }
}

#[test]
fn a_new_node_replaces_the_member_at_its_address_then_one_that_is_down_and_the_leader_last() {
    let mut region = formed(&first(5));
    region.members.get_mut(&4).unwrap().is_up = false;
    let file = file(&[(5, 5), (6, 6), (7, 3), (8, 8)], &[1, 2, 3, 4]);

    let replace = |id, old| Change::Add { id, replaces: Some(old) };
    assert_eq!(all(&file, &region), Ok(vec![replace(7, 3), replace(6, 4), replace(8, 2), Change::Remove(1)]));
}

#[test]
fn a_region_grows_before_it_exchanges_voters() {
    let file = file(&[(1, 1), (2, 2), (4, 4), (5, 5)], &[3]);
    let changes = vec![Change::Add { id: 4, replaces: None }, Change::Add { id: 5, replaces: Some(3) }];
    assert_eq!(all(&file, &formed(&first(3))), Ok(changes));
}

#[test]
fn a_refusal_lists_every_conflict_with_its_remedy() {
    let mut region = formed(&first(4));
    region.members.remove(&2);
    region.used.insert(2);

    let refusal = next(&file(&[(1, 1), (2, 2), (3, 9), (21, 5), (22, 6)], &[]), &region).unwrap_err();
    let text = refusal.to_string();
    assert_eq!(refusal.conflicts.len(), 4, "{text}");
    for part in [
        "node 4 is a member, but the file does not list it",
        "Move 2 to `removed`",
        "`pi cluster move-node 3 --address 10.0.0.9:7102 -r eu`",
        "node 22 skips more than 16 ids. The region's next id is 5",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn an_only_voter_leaves_after_its_successor_votes() {
    let changes = vec![Change::Add { id: 2, replaces: None }, Change::Remove(1)];
    assert_eq!(all(&file(&[(2, 2)], &[1]), &formed(&first(1))), Ok(changes));
}
