//! Runs each case beyond throughput briefly against real servers. No assertion depends on speed.

use std::process::Command;

use serde_json::Value;

/// Runs `pi-bench`, which must report valid figures, and returns the tables of its JSON report.
fn tables(arguments: &str) -> Vec<Value> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let json = dir.path().join("report.json");
    let output = Command::new(env!("CARGO_BIN_EXE_pi-bench"))
        .args("--rounds 1 --warmup 0.1 --seconds 1".split(' ').chain(arguments.split(' ')))
        .args(["--dir".as_ref(), dir.path().as_os_str(), "--json".as_ref(), json.as_os_str()])
        .output()
        .unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{stdout}{stderr}");

    let report: Value = serde_json::from_slice(&std::fs::read(json).unwrap()).unwrap();
    report["scenarios"].as_array().unwrap().clone()
}

/// A figure of the first system's first round.
fn figure(table: &Value, name: &str) -> f64 {
    let figures = table["systems"][0][1][0]["figures"].as_array().unwrap();
    let found = figures.iter().find(|figure| figure[0] == name).and_then(|figure| figure[1].as_f64());
    found.unwrap_or_else(|| panic!("no figure {name:?} in {table}"))
}

#[test]
fn bad_options_are_refused_before_anything_is_started_or_written() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    std::fs::write(dir.path().join("old.json"), "old").unwrap();
    let table = [
        ("--json none/report.json", "cannot write none/report.json: No such file"),
        ("--json old.json --chart none/chart.svg", "cannot write none/chart.svg: No such file"),
        ("--json new.json --chart .", "cannot write .: Is a directory"),
        ("--against build --build none", "--build none has no program pi-region"),
        ("--cases soak --minutes 0", "--minutes is 0, expected"),
    ];

    for (arguments, error) in table {
        let mut bench = Command::new(env!("CARGO_BIN_EXE_pi-bench"));
        bench.args(["--cases", "list", "--dir", "."]).args(arguments.split(' '));
        let output = bench.current_dir(dir.path()).output().unwrap();

        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{arguments}: {stderr}");
        assert!(stderr.starts_with(&format!("error: {error}")), "{arguments}: {stderr}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    assert_eq!(std::fs::read_to_string(dir.path().join("old.json")).unwrap(), "old");
}

/// One test, because concurrent runs would starve each other.
#[test]
fn every_case_runs_and_checks_its_answers() {
    let [pull, second_region, lookup] = tables("--cases pull,second-region,lookup").try_into().unwrap();
    assert!(figure(&pull, "pulls/s") > 0.0);
    assert_eq!([&pull, &second_region].map(|table| figure(table, "regions")), [1.0, 2.0]);
    assert!(figure(&lookup, "p50 relative to alone") > 0.0);

    let floods = "--floods creates,accesses,expensive,new-tokens";
    let loaded =
        tables(&format!("--cases overload,flood {floods} --clients 4 --factor 2 --deadline-ms 30000"));
    assert_eq!(loaded.len(), 2 + 4, "each kind of request has a table");
    for table in &loaded {
        assert!(figure(table, "capacity, answers/s") > 0.0);
    }

    let scaled = tables("--cases tenants,regions --tenants 100 --regions 2 --clients 1");
    let tenants: Vec<_> = scaled.iter().map(|table| figure(table, "tenants")).collect();
    assert_eq!(tenants, [100.0, 100.0, 100.0, 64.0, 128.0, 128.0]);
    assert_eq!([4, 5].map(|at| figure(&scaled[at], "clients")), [1.0, 2.0]);

    let [watches] = tables("--cases watches --watches 10 --clients 2").try_into().unwrap();
    assert!(figure(&watches, "updates that watches received") > 0.0);

    let lists = tables("--cases lists --items 10");
    assert_eq!(lists.iter().map(|table| figure(table, "items")).collect::<Vec<_>>(), [10.0; 6]);

    let sizes = "--objects 10 --waiting 10 --others 10";
    let [bulk, waiting, first_pull] =
        tables(&format!("--cases bulk,waiting,first-pull {sizes}")).try_into().unwrap();
    assert!(figure(&bulk, "secret rotate, two regions") > 0.04, "it takes a round trip");
    assert!(figure(&waiting, "leader's CPU ms to create and delete a pod") > 0.0);
    assert_eq!(figure(&waiting, "log entries for a new machine"), 1.0);
    assert!(figure(&first_pull, "first pull: leader's CPU ms") > 0.0);

    let [audit] = tables("--cases audit --trail-mb 1 --rate 20").try_into().unwrap();
    assert!(figure(&audit, "trail, MB") >= 1.0);
    assert!(figure(&audit, "every record matches, MB/s") > 0.0);

    let [soak] = tables("--cases soak --minutes 0.1 --rate 20").try_into().unwrap();
    assert!(figure(&soak, "changes that watches received") > 0.0);
    assert!(figure(&soak, "snapshots") > 0.0);
    assert!(figure(&soak, "node 1 data MB, last third") > 0.0);
}
