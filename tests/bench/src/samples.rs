//! Made-up measurements for the tests of the table and the chart.

use crate::args::Operation;
use crate::load::Measured;
use crate::machine::Machine;
use crate::report::{Case, Part, Report, Round};

/// A round of one second.
pub fn round(per_second: f64, failures: u64) -> Round {
    let measured = Measured {
        operations: per_second as u64,
        failures,
        first_failure: (failures > 0).then(|| "status: UNAVAILABLE".to_owned()),
        seconds: 1.0,
        per_second,
        p50_ms: 1.0,
        p99_ms: 2.0,
        ..Measured::default()
    };
    let part = |part: &str, node, megabytes: u64| Part {
        part: part.to_owned(),
        node,
        cpu_seconds: 0.1,
        resident_bytes: megabytes * 1_000_000,
    };
    let parts = vec![part("gateway", false, 999), part("leader", true, 30), part("follower", true, 10)];
    Round { measured, parts, foreign_cpu_seconds: 0.0, idle_cpu_seconds: vec![] }
}

/// A report of creates by 64 clients, for `pi` and `etcd`.
pub fn report(ours: Vec<Round>, theirs: Vec<Round>) -> Report {
    let machine = Machine {
        cpu: String::new(),
        cores: 2,
        memory_bytes: 0,
        kernel: String::new(),
        sync_p50_ms: 0.0,
        sync_p99_ms: 0.0,
        load_before: 0.0,
        began_unix_s: 0,
    };
    let systems = vec![("pi", ours), ("etcd", theirs)];
    let cases = vec![Case { operation: Operation::Create, clients: 64, systems }];
    Report { machine, versions: vec![], idle: vec![], cases, timed: vec![], scenarios: vec![] }
}
