//! Whether a hold may end, for each answer of the held pod.

use super::*;
use crate::cluster::kubernetes::fixture::{cluster_file, pod, release, report, stateful_set};
use crate::cluster::program::Printed;

const NO_DATA: &str = "error: the nodes [1] are held in PLACE, and none of them is in `nodes` and runs with \
    data. The region would start without its data. Nothing was changed\n\
    To finish a restore: `pi cluster restore -f cluster.toml -r eu BACKUP`. To abandon it: \
    GUIDES/backups.md#abandon-a-restore-in-kubernetes\n\
    For a recovery, hold a node that has its data: `pi cluster deploy -f cluster.toml -r eu --hold ID`\n\
    If the held pod has the data but cannot start, add --force\n";
const NOT_RECOVERED: &str =
    "the held nodes [1] are not recovered yet, so the region could not elect a leader";
const RECOVERY: &str = "- For a recovery, see what node 1 would lose: `kubectl --context test -n pi exec \
    pi-node-1-0 -- pi-region recover --config /etc/pi-region/pi-region.toml`\n\
    - For a recovery, accept that loss, which makes node 1 the only member: `kubectl --context test -n pi exec \
    pi-node-1-0 -- pi-region recover --config /etc/pi-region/pi-region.toml --accept-loss`\n\
    - Start the region: `pi cluster deploy -f cluster.toml -r eu`\n";

/// What the held pod of node 1 shows.
#[derive(Clone, Copy, Debug)]
enum Answer {
    NoPod,
    Empty,
    Data {
        voters: &'static [u64],
        lost: &'static [u64],
    },
    Forbidden,
    /// `kubectl exec` exits with 0 if its connection breaks.
    Nothing,
}

/// What `deploy` prints if node 1 is held, and the cluster file has the nodes 1, 4 and 5.
async fn end_hold(answer: Answer, option: Option<Override>) -> String {
    let file = cluster_file("nodes = [1, 4, 5]\nremoved = [2, 3]");
    let mut release = release(&file, vec![stateful_set(1, "held")]);
    if !matches!(answer, Answer::NoPod) {
        release.objects.0.push(pod(1, "held"));
    }

    let ask = async |_: u64, _: &Value| {
        let (survey, lost) = match answer {
            Answer::NoPod => panic!("no pod can be asked"),
            Answer::Empty => return Ok(Volume::Empty),
            Answer::Forbidden => return Err(Failure::local("forbidden")),
            Answer::Data { voters, lost } => (format!(r#"{{"voters": [{voters:?}]}}"#), lost),
            Answer::Nothing => (String::new(), [].as_slice()),
        };
        let survey = pi_region::description(&Printed { out: survey, err: String::new() })?;
        Ok(Volume::with_data(&survey, release.region, lost.iter().copied().collect()))
    };
    let found = Findings::default();
    release.check_volumes(ask, &found).await;
    report(found, option)
}

#[tokio::test]
async fn a_hold_ends_only_for_a_node_whose_data_can_elect_a_leader() {
    let take_steps = format!(
        "error: {NOT_RECOVERED}. Nothing was changed. Take these steps, or end the hold anyway with --force:"
    );
    let repair_others = "- The nodes [4, 5] have empty volumes, or their pods cannot run. If their data still \
        exists, get those pods running, and repeat the command instead of a recovery. If this deploy repairs \
        them, add --force. Otherwise move them to `removed`, add new ids, and run `pi cluster deploy -f \
        cluster.toml -r eu --hold 1`";

    for (answer, expected) in [
        (Answer::NoPod, NO_DATA.to_owned()),
        (Answer::Empty, NO_DATA.to_owned()),
        (Answer::Data { voters: &[1], lost: &[] }, String::new()),
        (Answer::Data { voters: &[1, 2, 3], lost: &[] }, format!("{take_steps}\n{RECOVERY}")),
        (Answer::Data { voters: &[1, 4, 5], lost: &[] }, String::new()),
        (Answer::Data { voters: &[1, 4, 5], lost: &[5] }, String::new()),
        (
            Answer::Data { voters: &[1, 4, 5], lost: &[4, 5] },
            format!("{take_steps}\n{repair_others}\n{RECOVERY}"),
        ),
    ] {
        assert_eq!(end_hold(answer, None).await, expected, "{answer:?}");
    }
}

#[tokio::test]
async fn a_hold_ends_with_a_warning_if_that_is_forced_or_the_pod_cannot_be_asked() {
    let unrecovered = Answer::Data { voters: &[1, 2, 3], lost: &[] };
    assert_eq!(
        end_hold(unrecovered, Some(Override::Force)).await,
        format!("Warning: --force overrides the check \"hold\": {NOT_RECOVERED}\n")
    );

    let unchecked = "Warning: cannot check that the held node 1 can start the region: ";
    assert_eq!(end_hold(Answer::Forbidden, None).await, format!("{unchecked}forbidden\n"));
    assert!(end_hold(Answer::Nothing, None).await.starts_with(unchecked));
}

#[test]
fn the_files_nodes_must_be_a_majority_of_each_set_of_voters() {
    for (voters, nodes, expected) in [
        ("[[1]]", [1, 4, 5], true),
        ("[[1, 2, 3]]", [1, 2, 4], true),
        ("[[1, 2, 3]]", [1, 4, 5], false),
        ("[[1, 2]]", [1, 4, 5], false),
        ("[[1, 2, 3], [1, 2, 3, 4]]", [1, 2, 5], false),
    ] {
        let survey = Survey { voters: serde_json::from_str(voters).unwrap(), is_interrupted: false };
        assert_eq!(can_elect(&survey, |id| nodes.contains(id)), expected, "{voters} {nodes:?}");
    }
}
