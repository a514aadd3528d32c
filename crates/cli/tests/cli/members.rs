//! Tests of `pi cluster status` and membership changes: output, exit codes and retries.

use pi_test_support::Exit;

use crate::fake::Fake;
use crate::home::{Home, home_of};

fn home() -> Home {
    let fake = Fake::start(&["eu-west1", "us-central1"], &[]);
    home_of(&fake).var("PI_TOKEN", "insecure-operator:ops")
}

#[test]
fn status_exits_with_0_if_healthy_and_4_on_an_alarm() {
    let home = home();
    home.pi(&["cluster", "status"]).prints(
        "Region us-central1: leader node 1, term 3; survives the failure of 1 node\n\
         NODE   ROLE       TERM   LAST   APPLIED   SNAPSHOT   LAG   DISK FREE   CERTIFICATE   AUDIT     SEAL      VERSION   ADDRESS\n\
         1      leader     3      100    100       0          0     120GiB      none          working   healthy   0.1.0     h1:7102\n\
         2      follower   3      100    100       0          0     120GiB      none          working   healthy   0.1.0     h2:7102\n\
         3      follower   3      90     90        0          10    120GiB      none          working   healthy   0.1.0     h3:7102\n\
         Last scheduled backup: unknown. In Kubernetes, the CronJob can report one only after the region's upgrade is finalized\n",
    );
    let ran = home.pi(&["cluster", "status", "-r", "eu-west1"]);
    assert_eq!((ran.code, ran.err.as_str()), (Exit::Alarmed, ""));
    for part in [
        "survives no failure",
        "2      no answer",
        "\nNODE_SILENT: node 2 does not answer: connection refused\n  → start it\n",
    ] {
        assert!(ran.out.contains(part), "{part}: {}", ran.out);
    }
    let ran = home.pi(&["cluster", "status", "--all-regions", "-o", "json"]);
    let value = ran.json();
    let regions = value["regions"].as_array().unwrap();
    let healthy: Vec<_> = regions.iter().map(|it| (it["region"].as_str().unwrap(), &it["healthy"])).collect();
    assert_eq!(healthy, [("eu-west1", &false.into()), ("us-central1", &true.into())]);
    assert_eq!(
        (ran.code, &regions[0]["alarms"][0]["node"], &regions[1]["nodes"][2]["lag"]),
        (Exit::Alarmed, &2.into(), &10.into())
    );
}

#[test]
fn add_node_prints_each_step_and_survives_an_election() {
    let home = home();
    let given = home.pi(&["cluster", "add-node"]);
    assert_eq!(given.out, "node/4 given out\n");
    for part in [
        "pi-region cert node --region us-central1 --node-id 4",
        "seal.keys",
        "runuser -u pi-region -- pi-region init",
        "pi cluster add-node 4 --address ADDRESS -r us-central1",
    ] {
        assert!(given.err.contains(part), "{part}: {}", given.err);
    }
    let replaced = home.pi(&["cluster", "replace-node", "2"]);
    replaced.reports("pi cluster replace-node 2 --with 4 --address ADDRESS");

    let add = ["cluster", "add-node", "4", "--address", "h4:7102"];
    let dry = home.pi(&[&add[..], &["--dry-run"]].concat());
    dry.prints("next: node 4 receives the log, without a vote (dry run)\n");
    let added = home.pi(&add);
    assert_eq!(added.out, "node/4 added\n");
    assert_eq!(
        added.err,
        "node 4 receives the log, without a vote\nnode 4 catches up, 5000 log entries to go\nnode 4 gets a vote\n\
         note: us-central1 has 4 voter(s) and tolerates 1 node failure(s)\n"
    );
}

#[test]
fn member_commands_report_refusals_and_require_one_region() {
    let home = home();
    home.pi(&["cluster", "remove-node", "2"])
        .fails(Exit::Error, "error: region us-central1 could stop: 1 of 2 voters");
    home.pi(&["cluster", "remove-node", "2", "--all-regions"])
        .fails(Exit::Usage, "Specify one region with -r REGION");
    home.pi(&["cluster", "transfer-leader", "--to", "3"]).prints("node/3 leads\n");
    home.pi(&["cluster", "drain", "1"]).prints("node/1 drained; node/2 leads\n");
}

#[test]
fn a_dry_run_of_finalize_announces_only_a_new_log_format() {
    let home = home();
    let dry_run = |region| home.pi(&["cluster", "upgrade", "finalize", "--dry-run", "-r", region]);

    dry_run("not-final").prints("region/not-final would be upgraded to log format 7 (dry run)\n");
    dry_run("final").prints("region/final already uses log format 5 (dry run)\n");
}
