//! Tests of the stages of a restore, for each state in which an interruption can leave it.

use std::path::Path;

use super::*;
use crate::Cluster;

const OLD: &str = r#"nodes = { 1 = "a", 2 = "b", 3 = "c" }"#;
const NEW: &str = "  nodes = { 4 = \"a\", 5 = \"b\", 6 = \"c\" }\n  removed = [1, 2, 3]";

fn region(lines: &str) -> Region {
    let text = format!("name = 'pi'\ngateways = ['gw']\n[regions.eu]\n{lines}");
    Cluster::parse(Path::new("cluster.toml"), &text).unwrap().regions.into_values().next().unwrap()
}

/// A backup from when the region had the nodes 1 to 3.
fn backup(id: &str) -> Backup {
    let members = (1..=3).map(|id| (id, String::new())).collect();
    Backup { id: id.into(), region: "eu".into(), members, cas: ["ca".into()].into(), ..Backup::default() }
}

fn member(id: u64) -> InstalledNode {
    InstalledNode {
        id,
        region: "eu".into(),
        has_joined: true,
        restored_from: None,
        damaged: None,
        cas: ["ca".into()].into(),
    }
}

fn formatted(id: u64) -> InstalledNode {
    InstalledNode { has_joined: false, ..member(id) }
}

fn restored(id: u64, backup: &str) -> InstalledNode {
    InstalledNode { restored_from: Some(backup.into()), ..member(id) }
}

fn stage_of(lines: &str, known: &[u64], installed: &[InstalledNode]) -> Stage {
    let evidence = Evidence {
        used_ids: known.iter().copied().collect(),
        installed: Answer::Known(installed.to_vec()),
        serving: Vec::new(),
    };
    stage(&region(lines), &backup("monday"), &evidence)
}

/// The stage after node 4 was restored, while the gateways serve these members.
fn stage_while(serving: &[Answer<BTreeSet<u64>>]) -> Stage {
    let installed = Answer::Known(vec![restored(4, "monday")]);
    let evidence = Evidence { used_ids: BTreeSet::new(), installed, serving: serving.to_vec() };
    stage(&region(NEW), &backup("monday"), &evidence)
}

fn members(ids: &[u64]) -> Answer<BTreeSet<u64>> {
    Answer::Known(ids.iter().copied().collect())
}

#[track_caller]
fn edit_of(lines: &str, known: &[u64], installed: &[InstalledNode]) -> String {
    let Stage::NeedsEdit(edit) = stage_of(lines, known, installed) else { panic!("no edit for {lines}") };
    let lines = edit.to_string();
    assert_eq!(stage_of(&lines, known, installed), Stage::Start, "the edit must be sufficient: {lines}");
    lines
}

#[test]
fn a_file_with_old_ids_gets_the_lines_to_write() {
    assert_eq!(edit_of(OLD, &[1, 2, 3], &[member(1), member(2), member(3)]), NEW);
    assert_eq!(edit_of(OLD, &[], &[]), NEW);
    assert_eq!(edit_of(r#"nodes = { 4 = "a", 5 = "b", 6 = "c" }"#, &[], &[]), NEW);

    // The region has had node 7 after the backup, which only one source may show.
    let after_7 = "  nodes = { 8 = \"a\", 9 = \"b\", 10 = \"c\" }\n  removed = [1, 2, 3, 4, 5, 6, 7]";
    assert_eq!(edit_of(NEW, &[1, 2, 7], &[]), after_7);
    assert_eq!(edit_of(NEW, &[], &[member(7)]), after_7);
}

#[test]
fn the_lines_keep_the_ports_and_settings_of_a_node() {
    let lines = "nodes.1 = { host = '2001:db8::1', raft_port = 8102, settings.log.level = 'debug' }";
    let edited = region(&edit_of(lines, &[], &[]));
    assert_eq!(edited.nodes[&4], region(lines).nodes[&1]);
}

#[test]
fn a_restore_starts_again_until_a_node_has_the_restored_data() {
    let interrupted = InstalledNode { has_joined: false, ..restored(4, "monday") };
    for installed in [
        [member(1), member(2), member(3)],
        [formatted(4), member(2), member(3)],
        [formatted(4), formatted(5), formatted(6)],
        [interrupted, formatted(5), formatted(6)],
    ] {
        assert_eq!(stage_of(NEW, &[1, 2, 3], &installed), Stage::Start, "{installed:?}");
    }

    assert_eq!(stage_of(NEW, &[1, 2, 3], &[restored(4, "monday"), formatted(5)]), Stage::Restored);
    assert_eq!(stage_of(NEW, &[4, 5, 6], &[restored(4, "monday"), member(5), member(6)]), Stage::Restored);
}

#[test]
fn a_second_restore_needs_new_ids_again() {
    let next = "  nodes = { 7 = \"a\", 8 = \"b\", 9 = \"c\" }\n  removed = [1, 2, 3, 4, 5, 6]";
    assert_eq!(edit_of(NEW, &[1, 2, 3], &[restored(4, "sunday"), formatted(5)]), next);

    // The same backup is restored again once the file has these lines.
    assert_eq!(stage_of(next, &[4, 5, 6], &[restored(4, "monday"), member(5)]), Stage::Start);
}

#[test]
fn a_node_of_another_cluster_with_the_same_names_is_no_sign_of_a_restore() {
    let foreign = InstalledNode { cas: ["other".into()].into(), ..restored(4, "monday") };
    assert_eq!(stage_of(NEW, &[1, 2, 3], &[foreign]), Stage::Start);
}

#[test]
fn a_machine_that_does_not_answer_never_leads_to_new_ids() {
    for (lines, used_ids) in [(OLD, [1, 2, 3]), (NEW, [1, 2, 3]), (NEW, [4, 5, 6])] {
        let installed = Answer::Unknown("no route".into());
        let evidence = Evidence { used_ids: used_ids.into(), installed, serving: vec![members(&used_ids)] };
        assert_eq!(
            stage(&region(lines), &backup("monday"), &evidence),
            Stage::MachineUnknown("no route".into())
        );
    }
}

#[test]
fn used_ids_need_new_ones_once_no_machine_has_the_restored_node() {
    assert!(edit_of(NEW, &[4, 5, 6], &[member(5), member(6)]).ends_with("removed = [1, 2, 3, 4, 5, 6]"));
}

#[test]
fn a_restore_resumes_if_nothing_serves() {
    assert_eq!(stage_while(&[]), Stage::Restored);
}

#[test]
fn a_restore_resumes_if_its_own_group_serves_even_with_a_member_that_the_file_lacks() {
    assert_eq!(stage_while(&[members(&[4])]), Stage::Restored);
    assert_eq!(stage_while(&[members(&[4, 5, 6]), members(&[4, 5, 7])]), Stage::Restored);
}

#[test]
fn a_restore_does_not_resume_while_any_gateway_serves_the_old_nodes() {
    let (old, new) = (members(&[1, 2, 3]), members(&[4]));
    for serving in [vec![old.clone()], vec![old.clone(), new.clone()], vec![new, old]] {
        let Stage::OldRegionServes(edit) = stage_while(&serving) else { panic!("{serving:?}") };
        assert_eq!(stage_of(&edit.to_string(), &[], &[restored(4, "monday")]), Stage::Start);
    }
}

#[test]
fn unreadable_members_lead_neither_to_resuming_nor_to_new_ids() {
    for mut serving in [vec![], vec![members(&[4])], vec![members(&[1, 2, 3])]] {
        serving.push(Answer::Unknown("denied".into()));
        assert_eq!(stage_while(&serving), Stage::MembersUnknown("denied".into()));
    }
}
