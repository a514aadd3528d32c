//! The alarm for backups that are not reported.

use pi_proto::admin::v1::ReportedBackups;

use super::{NOW_MS, alarms, three};

const HOUR_MS: i64 = 3_600_000;

/// A node that has run for a day, and expects a report every hour.
fn reported(age_ms: i64) -> ReportedBackups {
    ReportedBackups { last_ms: NOW_MS - age_ms, every_s: 3_600, waiting_since_ms: NOW_MS - 24 * HOUR_MS }
}

fn waiting(for_ms: i64) -> ReportedBackups {
    ReportedBackups { last_ms: 0, every_s: 3_600, waiting_since_ms: NOW_MS - for_ms }
}

#[test]
fn two_intervals_without_a_report_raise_one_alarm_for_the_region() {
    let restarted = ReportedBackups { waiting_since_ms: NOW_MS, ..reported(5 * HOUR_MS) };
    let not_expected = ReportedBackups { every_s: 0, ..reported(5 * HOUR_MS) };

    for (reports, silence) in [
        (vec![], None),
        (vec![reported(2 * HOUR_MS - 1); 3], None),
        (vec![reported(2 * HOUR_MS); 3], Some("2 hours")),
        (vec![restarted; 3], Some("5 hours")),
        (vec![not_expected; 3], None),
        // The first two nodes lag behind.
        (vec![reported(5 * HOUR_MS), waiting(5 * HOUR_MS), reported(1)], None),
        (vec![waiting(2 * HOUR_MS - 1); 3], None),
        (vec![waiting(0), waiting(3 * HOUR_MS)], Some("3 hours")),
    ] {
        let mut seen = three();
        for (node, report) in seen.nodes.iter_mut().zip(&reports) {
            node.status.as_mut().unwrap().reported_backups = Some(*report);
        }

        let raised =
            alarms(&seen, "eu").into_iter().map(|it| format!("{} {}: {}", it.name, it.node_id, it.text));
        let expected = silence.map(|silence| {
            format!(
                "BACKUP_FAILS 0: the CronJob pi-backup has reported no stored backup for {silence}, although \
                 one is expected every 60 minutes"
            )
        });
        assert_eq!(Vec::from_iter(raised), Vec::from_iter(expected), "{reports:?}");
    }
}
