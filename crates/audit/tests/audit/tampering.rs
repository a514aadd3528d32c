//! Tampers with audit trails in many ways, and checks what `verify` reports.

use std::path::{Path, PathBuf};

use crate::harness::*;
use pi_audit::files::{segment_path, segments};
use pi_audit::{Anchor, Broken, Fault, Head, Report, verify};

/// A trail of several segments, and its anchor at about three quarters.
struct Trail {
    dir: tempfile::TempDir,
    anchors: Vec<Anchor>,
    end: Head,
}

impl Trail {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let audit = start(options(dir.path()));
        let (mut anchors, mut written) = (Vec::new(), 0);
        for count in [1_500, 500] {
            for _ in 0..count {
                audit.record(body(written));
                written += 1;
            }
            audit.record_flushed(body(written)).await.unwrap();
            written += 1;
            anchors.push(Anchor { node: 1, head: audit.status().head, time_ms: 0 });
        }
        audit.stop().await;
        anchors.pop();
        // Another node's anchor, which must be ignored.
        anchors.push(Anchor { node: 2, head: Head { sequence: 1_000_000, ..Head::GENESIS }, time_ms: 0 });
        let trail = Self { end: audit.status().head, dir, anchors };
        assert!(trail.segments().len() >= 3);
        trail
    }

    fn copy(&self) -> Self {
        let dir = tempfile::tempdir().unwrap();
        for segment in self.segments() {
            std::fs::copy(&segment, dir.path().join(segment.file_name().unwrap())).unwrap();
        }

        Self { dir, anchors: self.anchors.clone(), end: self.end }
    }

    fn segments(&self) -> Vec<PathBuf> {
        segments(self.dir.path()).unwrap().into_iter().map(|segment| segment.path).collect()
    }

    /// Fails with the first fault.
    fn verify(&self) -> Result<Report, Broken> {
        verify(self.dir.path(), &self.anchors).map_err(|mut damage| damage.faults.remove(0))
    }

    /// Replaces the lines of a segment.
    fn edit(&self, segment: usize, edit: impl FnOnce(&mut Vec<String>)) {
        let path = &self.segments()[segment];
        let mut lines: Vec<_> = read(path).lines().map(str::to_owned).collect();
        edit(&mut lines);
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        std::fs::write(path, text).unwrap();
    }
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

/// Rebuilds the hash chain from line `from` on, as an attacker could.
fn forge(lines: &mut [String], from: usize) {
    let before: serde_json::Value = serde_json::from_str(&lines[from - 1]).unwrap();
    let hash = pi_audit::Hash::from_hex(before["hash"].as_str().unwrap().as_bytes()).unwrap();
    let mut head = Head { sequence: before["seq"].as_u64().unwrap(), hash };
    for line in &mut lines[from..] {
        let body = line.split_once(',').unwrap().1.rsplit_once(",\"prev\":").unwrap().0;
        let mut made = Vec::new();
        head.append(format!("{{{body}}}").as_bytes(), &mut made);
        *line = String::from_utf8(made).unwrap().trim_end().to_owned();
    }
}

#[tokio::test]
async fn an_intact_trail_verifies_and_reports_unanchored_records() {
    let trail = Trail::new().await;
    let report = trail.verify().unwrap();
    assert_eq!((report.head, report.anchored), (trail.end, trail.anchors[0].head.sequence));
    assert_eq!(report.unanchored(), trail.end.sequence - report.anchored);
    assert_eq!(report.unanchored_since.as_deref(), Some("2026-11-24T12:00:00.000Z"));
    let none = verify(trail.dir.path(), &[]).unwrap();
    assert_eq!((none.anchored, none.unanchored()), (0, none.records));
}

type Tamper = (&'static str, fn(&Trail), fn(&Broken) -> bool);

const TABLE: &[Tamper] = &[
    (
        "a line is cut out",
        |trail| trail.edit(1, |lines| _ = lines.remove(7)),
        |broken| matches!(broken, Broken { line: Some(8), fault: Fault::Line(_), .. }),
    ),
    (
        "the first line of a segment is cut out",
        |trail| trail.edit(1, |lines| _ = lines.remove(0)),
        |broken| matches!(broken.fault, Fault::Name(..)),
    ),
    (
        "the last line of a segment is cut out",
        |trail| trail.edit(0, |lines| _ = lines.pop()),
        |broken| matches!(broken, Broken { line: Some(1), fault: Fault::Line(_), .. }),
    ),
    (
        "a byte is changed",
        |trail| trail.edit(0, |lines| lines[3] = lines[3].replace("acme", "evil")),
        |broken| matches!(broken, Broken { line: Some(4), fault: Fault::Line(_), .. }),
    ),
    (
        "a byte of the hash is changed",
        |trail| {
            trail.edit(0, |lines| {
                let digit = lines[3].len() - 3;
                let other = if lines[3].as_bytes()[digit] == b'0' { "1" } else { "0" };
                lines[3].replace_range(digit..=digit, other);
            });
        },
        |broken| matches!(broken, Broken { line: Some(4), fault: Fault::Line(_), .. }),
    ),
    (
        "two lines change places",
        |trail| trail.edit(2, |lines| lines.swap(4, 5)),
        |broken| matches!(broken, Broken { line: Some(5), fault: Fault::Line(_), .. }),
    ),
    (
        "a line is repeated",
        |trail| trail.edit(2, |lines| lines.insert(5, lines[4].clone())),
        |broken| matches!(broken, Broken { line: Some(6), fault: Fault::Line(_), .. }),
    ),
    (
        "an empty line is put in",
        |trail| trail.edit(0, |lines| lines.insert(5, String::new())),
        |broken| matches!(broken, Broken { line: Some(6), fault: Fault::Line(_), .. }),
    ),
    (
        "a segment in the middle is removed",
        |trail| std::fs::remove_file(&trail.segments()[1]).unwrap(),
        |broken| matches!(broken, Broken { line: Some(1), fault: Fault::Line(_), .. }),
    ),
    (
        "the first segment is removed",
        |trail| std::fs::remove_file(&trail.segments()[0]).unwrap(),
        |broken| matches!(broken.fault, Fault::Beginning(..)),
    ),
    (
        "the last segments are removed",
        |trail| trail.segments()[1..].iter().for_each(|path| std::fs::remove_file(path).unwrap()),
        |broken| matches!(broken.fault, Fault::End(..)),
    ),
    (
        "everything is removed",
        |trail| trail.segments().iter().for_each(|path| std::fs::remove_file(path).unwrap()),
        |broken| matches!(broken.fault, Fault::End(0, _)),
    ),
    (
        "a segment is renamed",
        |trail| std::fs::rename(&trail.segments()[0], segment_path(trail.dir.path(), 2)).unwrap(),
        |broken| matches!(broken.fault, Fault::Name(..)),
    ),
    (
        "the tail is cut off in front of the anchor",
        |trail| {
            let last = trail.segments().len() - 1;
            for at in (1..=last).rev() {
                trail.edit(at, Vec::clear);
            }
            trail.edit(0, |lines| lines.truncate(10));
        },
        |broken| matches!(broken.fault, Fault::End(10, _)),
    ),
    (
        "a forged line is appended",
        |trail| {
            let last = trail.segments().len() - 1;
            trail.edit(last, |lines| lines.push(lines[0].clone()));
        },
        |broken| matches!(broken.fault, Fault::Line(..)),
    ),
    (
        "an invalid line is appended",
        |trail| {
            let last = trail.segments().len() - 1;
            trail.edit(last, |lines| lines.push("{}".to_owned()));
        },
        |broken| matches!(broken.fault, Fault::Line(..)),
    ),
    (
        "the whole chain is rebuilt",
        |trail| {
            let paths = trail.segments();
            let mut lines: Vec<_> = paths
                .iter()
                .flat_map(|path| read(path).lines().map(str::to_owned).collect::<Vec<_>>())
                .collect();
            lines[100] = lines[100].replace("acme", "evil");
            forge(&mut lines, 100);
            for path in &paths {
                std::fs::remove_file(path).unwrap();
            }
            let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
            std::fs::write(segment_path(trail.dir.path(), 1), text).unwrap();
        },
        |broken| matches!(broken.fault, Fault::Anchor(..)),
    ),
    (
        "a forged record of retention excuses a removed segment with another hash",
        |trail| {
            let paths = trail.segments();
            let second: serde_json::Value =
                serde_json::from_str(read(&paths[1]).lines().next().unwrap()).unwrap();
            let through = second["seq"].as_u64().unwrap() - 1;
            let last = paths.len() - 1;
            trail.edit(last, |lines| {
                let zeros = "0".repeat(64);
                lines.push(format!(
                    "{{\"seq\":0,\"time\":\"\",\"node\":1,\"action\":\"audit_retention\",\"detail\":{{\"through\":{through},\
                     \"hash\":\"{zeros}\"}},\"prev\":\"\",\"hash\":\"\"}}"
                ));
                let at = lines.len() - 1;
                forge(lines, at);
            });
            std::fs::remove_file(&paths[0]).unwrap();
        },
        |broken| matches!(broken.fault, Fault::Beginning(..)),
    ),
    (
        "records of another node are appended",
        |trail| {
            let last = trail.segments().len() - 1;
            trail.edit(last, |lines| {
                lines.push(lines[0].replace("\"node\":1", "\"node\":2"));
                let at = lines.len() - 1;
                forge(lines, at);
            });
        },
        |broken| matches!(broken.fault, Fault::Node(2, 1)),
    ),
];

#[tokio::test]
async fn every_kind_of_tampering_is_detected_and_located() {
    let intact = Trail::new().await;
    intact.copy().verify().unwrap();

    for (what, tamper, found) in TABLE {
        let trail = intact.copy();
        tamper(&trail);
        match trail.verify() {
            Ok(report) => panic!("{what}: not found: {report:?}"),
            Err(broken) => {
                assert!(found(&broken), "{what}: found as {broken:?}");
                assert!(
                    broken.to_string().contains(&trail.dir.path().display().to_string()),
                    "{what}: {broken}"
                );
            }
        }
    }
}

#[tokio::test]
async fn the_records_after_a_gap_are_verified_too() {
    let mut trail = Trail::new().await;
    let damage = |trail: &Trail| verify(trail.dir.path(), &trail.anchors).unwrap_err();

    std::fs::remove_file(&trail.segments()[1]).unwrap();
    let gap = damage(&trail);
    assert_eq!((gap.faults.len(), gap.rest.head), (1, trail.end));
    assert!(gap.to_string().contains("The trail has a gap\nno other fault"), "{gap}");

    // Each change is reported once.
    trail.edit(1, |lines| {
        lines[3] = lines[3].replace("acme", "evil");
        lines[5] = "x".repeat(40_000);
        lines.remove(8);
    });
    let lines: Vec<_> = damage(&trail).faults.iter().filter_map(|broken| broken.line).collect();
    assert_eq!(lines, [1, 4, 6, 9]);

    for sequence in [trail.end.sequence, trail.end.sequence + 1] {
        trail.anchors.push(Anchor { node: 1, head: Head { sequence, ..Head::GENESIS }, time_ms: 0 });
    }
    let faults: Vec<_> = damage(&trail).faults.into_iter().map(|broken| broken.fault).collect();
    assert!(matches!(faults[4..], [Fault::Anchor(_), Fault::End(..)]), "{faults:?}");

    trail.edit(0, |lines| lines[1..=100].fill(String::new()));
    assert!(damage(&trail).to_string().contains("6 more fault(s) are not listed"));
}

#[tokio::test]
async fn truncation_after_the_last_anchor_is_not_detected() {
    let trail = Trail::new().await;
    let last = trail.segments().len() - 1;
    trail.edit(last, |lines| lines.truncate(lines.len() - 20));
    let report = trail.verify().unwrap();
    assert_eq!(report.unanchored(), trail.end.sequence - 20 - report.anchored);
    assert!(report.unanchored() > 0);
}

#[test]
fn anchors_round_trip_and_invalid_lines_are_refused() {
    let anchor = Anchor { node: 3, head: Head { sequence: 9, hash: pi_audit::Hash([7; 32]) }, time_ms: 1 };
    assert_eq!(Anchor::read(&anchor.line()), Ok(anchor));
    for line in ["", "{}", &anchor.line().replace("07", "7"), &anchor.line().replace("seq", "sequence")] {
        assert!(Anchor::read(line).is_err(), "{line}");
    }
}

#[test]
fn a_directory_without_segments_fails_verification() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("notes.txt"), "not a segment").unwrap();
    let message = verify(dir.path(), &[]).unwrap_err().to_string();
    assert!(message.contains("no audit segment files found"), "{message}");
}
