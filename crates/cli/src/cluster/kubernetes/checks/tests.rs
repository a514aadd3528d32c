//! The checks that decide by what was already fetched, each with its whole messages.

use std::collections::BTreeSet;
use std::ffi::OsString;

use pi_cluster_file::plan::{Member, Observed};
use serde_json::json;

use super::*;
use crate::cluster::kubernetes::fixture::{cluster_file, pod, release, report, stateful_set};

/// The advice with which the hook's refusals of a change of members end.
const RESTORE_STEPS: &str = "To restore a backup: `pi cluster restore -f cluster.toml -r eu BACKUP`. To recover \
    from a surviving volume: `pi cluster deploy -f cluster.toml -r eu --hold ID`. Both work with the chart's \
    value `hold`: GUIDES/backups.md#restore-a-region";

/// What a command with this `option` prints after one `check`.
fn printed_after(option: Option<Override>, check: impl FnOnce(&Findings)) -> String {
    let found = Findings::default();
    check(&found);
    report(found, option)
}

fn stateful_sets(ids: &[u64]) -> Vec<Value> {
    ids.iter().map(|id| stateful_set(*id, "node")).collect()
}

/// The answer of a leader whose voters are these nodes, which are all up.
fn leader_of(ids: &[u64]) -> Observed {
    let file = cluster_file(&format!("nodes = {ids:?}"));
    let members = file.cluster.regions.values().flat_map(|region| &region.nodes).map(|(id, node)| {
        let (raft_address, client_address) = (node.raft_address(), node.client_address());
        (*id, Member { raft_address, client_address, is_voter: true, is_up: true })
    });
    Observed { members: members.collect(), next_id: ids.iter().max().unwrap() + 1, ..Observed::default() }
}

#[test]
fn helm_changes_no_release_that_another_tool_has_applied() {
    let refusal = |tool| {
        format!(
            "error: {tool} has applied the chart in PLACE, so Helm must not change it. Nothing was changed. Add \
             `kubernetes.gitops = true` below [regions.eu] in cluster.toml, or get the latest version of that \
             file. To return to Helm: GUIDES/kubernetes-gitops.md#return-to-helm\n"
        )
    };
    let file = cluster_file("nodes = [1]");

    // Each row changes one mark on a StatefulSet that Helm has installed.
    for (section, name, value, expected) in [
        ("labels", "team", json!("a"), String::new()),
        ("annotations", "argocd.argoproj.io/tracking-id", json!("pi"), refusal("Argo CD")),
        ("labels", "argocd.argoproj.io/instance", json!("pi"), refusal("Argo CD")),
        ("labels", "helm.toolkit.fluxcd.io/name", json!("pi"), refusal("Flux")),
        ("annotations", "meta.helm.sh/release-name", Value::Null, refusal("a GitOps tool or kubectl")),
    ] {
        let mut set = stateful_set(1, "node");
        set["metadata"]["annotations"]["meta.helm.sh/release-name"] = json!("pi");
        set["metadata"][section][name] = value;

        let checked = release(&file, vec![set]).check_no_tool_applies();
        let printed = printed_after(Some(Override::TakeOver), |found| _ = found.keep_error(checked));
        assert_eq!(printed, expected, "{name}");
    }
}

#[test]
fn only_a_pending_last_revision_stops_an_upgrade() {
    let refusal = |status| {
        format!(
            "error: revision 2 of the Helm release in PLACE is {status}, so another Helm command is running, or \
             was killed. Nothing was changed. If none is running, also on a colleague's machine, delete that \
             revision's record, and repeat the command: `kubectl --context test -n pi delete secret \
             sh.helm.release.v1.pi.v2`\n"
        )
    };
    let file = cluster_file("nodes = [1]");

    for (first, last, expected) in [
        ("superseded", "deployed", String::new()),
        ("deployed", "failed", String::new()),
        ("pending-install", "deployed", String::new()),
        ("deployed", "pending-upgrade", refusal("pending-upgrade")),
        ("deployed", "pending-rollback", refusal("pending-rollback")),
    ] {
        let history = [json!({"revision": 1, "status": first}), json!({"revision": 2, "status": last})];
        let checked = release(&file, Vec::new()).check_none_is_pending(&history);
        assert_eq!(printed_after(None, |found| _ = found.keep_error(checked)), expected, "{first}, {last}");
    }
}

#[test]
fn nodes_of_which_helm_finds_no_record_are_refused() {
    let refusal = "error: Helm has installed the nodes in PLACE, but finds no record of that release, so it \
        would drop the release's values and skip the chart's hook. Nothing was changed. Set HELM_DRIVER as in \
        the installation. If the records were deleted, add --take-over\n";
    let file = cluster_file("nodes = [1]");

    for (nodes, history, expected) in [
        (vec![], vec![], ""),
        (vec![1], vec![json!({"revision": 1, "status": "deployed"})], ""),
        (vec![1], vec![], refusal),
    ] {
        let release = release(&file, stateful_sets(&nodes));
        let printed =
            printed_after(Some(Override::Force), |found| release.check_has_records(&history, found));
        assert_eq!(printed, expected, "{nodes:?}, {history:?}");
    }
}

#[test]
fn values_may_be_dropped_only_if_the_files_have_supplied_them() {
    let refusal = "error: the Helm release in PLACE has values that your files lack: node.podLabels.team. \
        Nothing was changed. Add those that you need to values.yaml. To see them: `helm get values pi \
        --revision 7 --kube-context test -n pi`. To drop them, add --take-over\n";
    let of_deploy_with = |argument: &str| Helm::new(&[OsString::from(argument)]).description();
    let present = json!({"gateway": {"replicas": 3}, "node": {"podLabels": {"team": "hidden"}}});
    let without_label = json!({"gateway": {"replicas": 2}});
    let file = cluster_file("nodes = [1]");
    let release = release(&file, Vec::new());

    for (description, wanted, expected) in [
        ("Upgrade complete", &present, ""),
        ("Upgrade complete", &without_label, refusal),
        (of_deploy_with("--no-hooks"), &without_label, ""),
        (of_deploy_with("--set"), &without_label, refusal),
        (of_deploy_with("--values=more.yaml"), &without_label, refusal),
        (of_deploy_with("--reuse-values"), &without_label, refusal),
    ] {
        let deployed = json!({"revision": 7, "description": description});
        let printed =
            printed_after(None, |found| release.check_values_stay(&deployed, &present, wanted, found));
        assert_eq!(printed, expected, "{description}");
    }
}

#[test]
fn only_values_that_the_files_do_not_mention_are_lost() {
    let present = json!({
        "generated": {"domain": "a"}, "hold": [1], "image": "old", "protectCa": true, "commonLabels": {},
        "node": {"env": [1], "storage": "1Gi", "nodeSelector": {"disk": "ssd"}, "affinity": {"a": 1}},
    });
    let wanted = json!({"image": "new", "node": {"env": [], "affinity": null}});
    let mut lost = lost_values(&present, &wanted, "");
    lost.sort();
    assert_eq!(lost, ["node.nodeSelector.disk", "node.storage", "protectCa"]);
}

#[test]
fn an_earlier_stage_of_the_cas_needs_an_abandoned_rotation_or_a_forced_restore() {
    let undone = "would remove the new CA 1f";
    let (back, outdated) = (Direction::Back(undone.to_owned()), Direction::Outdated(undone.to_owned()));
    let clients = "Clients will need its file ca/ca.crt, and gateways of other regions may refuse the nodes. If \
                   that CA has leaked, replace it again after the restore";

    let abandoned = format!(
        "error: keys {undone}, because the rotation was abandoned. Nothing was changed. To take this step \
         back: `pi cluster deploy -f cluster.toml -r eu --step-back`\n"
    );
    let refused_deploy = format!(
        "error: keys is outdated: in PLACE, it {undone}. Nothing was changed. Get the latest copy of that \
         directory. If none is left: GUIDES/kubernetes-keys.md#get-the-keys-from-the-secrets\n"
    );
    let refused_restore = format!(
        "error: keys is outdated: in PLACE, it {undone}. {clients}. Nothing was changed. Get the latest copy of \
         that directory. If none is left, add --force\n"
    );
    let file = cluster_file("nodes = [1]");
    let release = release(&file, Vec::new());

    for (direction, command, option, expected) in [
        (&Direction::Forward, Command::Deploy, None, String::new()),
        (&back, Command::Deploy, Some(Override::Force), abandoned),
        (&outdated, Command::Deploy, Some(Override::StepBack), refused_deploy.clone()),
        (&outdated, Command::Deploy, Some(Override::Force), refused_deploy),
        (&back, Command::Restore, None, format!("Warning: `keys` is outdated: it {undone}. {clients}\n")),
        (&outdated, Command::Restore, None, refused_restore),
    ] {
        assert_eq!(printed_after(option, |found| release.check_cas(direction, command, found)), expected);
    }
}

#[test]
fn only_the_command_may_hold_a_node() {
    let refusal = "error: the values of region eu set `hold`, with which no Job changes the nodes. Nothing was \
                   changed. Remove that line from values.yaml. For a recovery, pass --hold ID instead\n";
    let file = cluster_file("nodes = [1]");
    let release = release(&file, stateful_sets(&[1]));
    let rendered = Objects(vec![stateful_set(1, "held")]);
    let checked = Checked { rendered, by_helm: None, forgets_seal_keys: false };

    for (hold, expected) in [(None, refusal), (Some(BTreeSet::from([1])), "")] {
        let overrides = Overrides { hold, gateway_image: None };
        let printed =
            printed_after(Some(Override::Force), |found| release.check_nodes(&checked, &overrides, found));
        assert_eq!(printed, expected);
    }
}

#[test]
fn a_deployment_stops_no_node_that_the_region_may_need() {
    let silent = format!(
        "error: in PLACE: the release deletes the pods of the nodes [2, 3], and the region cannot confirm that \
         this is safe. Nothing was changed. The cause: no answer\n{RESTORE_STEPS}\n"
    );
    let too_few = format!(
        "error: in PLACE: region eu would have only 1 of 3 voters until its new nodes have joined. Nothing was \
         changed. Add the new nodes in one upgrade, and remove the old ones in the next, which keeps the \
         region's data.\n{RESTORE_STEPS}\n"
    );
    let file = cluster_file("nodes = [1, 4, 5]\nremoved = [2, 3]");
    let rendered = Objects(stateful_sets(&[1, 4, 5]));
    let checked = Checked { rendered, by_helm: None, forgets_seal_keys: false };

    for (serving, leader, expected) in [
        (vec![], None, silent.as_str()),
        (vec![2], None, &silent),
        // The region may only lack a route from the operator's computer, so the hook decides.
        (vec![1], None, ""),
        (vec![1, 2, 3], Some(leader_of(&[1, 2, 3])), &too_few),
    ] {
        let mut release = release(&file, stateful_sets(&[1, 2, 3]));
        release.objects.0.extend(serving.iter().map(|id| pod(*id, "node")));
        release.leader = leader.ok_or_else(|| "no answer".to_owned());

        let printed =
            printed_after(None, |found| release.check_nodes(&checked, &Overrides::default(), found));
        assert_eq!(printed, expected, "{serving:?}");
    }
}
