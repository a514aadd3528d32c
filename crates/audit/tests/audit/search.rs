//! The search for one secret's records: what matches, and up to when records may be missing.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use pi_audit::files::segment_path;
use pi_audit::search::{self, Missing, Position, Query};
use pi_audit::{Event, Head, NameKey, Names, Resource};
use serde_json::{Value, json};

fn key(byte: u8) -> Names {
    Names::Hashed(NameKey::new([byte; 32].into()))
}

/// A trail whose records have chosen times. It is searched for `acme`, `prod` and `db`.
struct Trail {
    dir: tempfile::TempDir,
    head: Head,
    files: Vec<PathBuf>,
}

#[derive(Debug, Default, PartialEq)]
struct Found {
    times: Vec<i64>,
    missing: BTreeMap<Missing, i64>,
    searched_bytes: u64,
}

impl Trail {
    fn new() -> Self {
        let mut trail = Self { dir: tempfile::tempdir().unwrap(), head: Head::GENESIS, files: Vec::new() };
        trail.rotate();
        trail.own(0, "audit_started", &json!({ "cut_kept_in": null, "gap": null }));
        trail
    }

    fn rotate(&mut self) {
        self.files.push(segment_path(self.dir.path(), self.head.sequence + 1));
    }

    fn write(&self, bytes: &[u8]) {
        let file = File::options().create(true).append(true).open(self.files.last().unwrap());
        file.unwrap().write_all(bytes).unwrap();
    }

    fn add(&mut self, event: Event<'_>) {
        let mut line = Vec::new();
        self.head.append(event.body().as_bytes(), &mut line);
        self.write(&line);
    }

    fn own(&mut self, time_ms: i64, action: &str, detail: &Value) {
        self.add(Event {
            time_ms,
            principal: Some("system"),
            action,
            detail: Some(detail),
            ..Event::default()
        });
    }

    fn access(&mut self, time_ms: i64, name: &str) {
        let hash = key(1).hashed("acme", "prod", name);
        let resource = Resource { tenant: Some("acme"), secret: hash.as_deref(), ..Resource::default() };
        self.add(Event { time_ms, action: "access_secret", resource, ..Event::default() });
    }

    /// Three more segments, with an access at each full 10 s from 10 s to 90 s.
    fn with_three_segments() -> Self {
        let mut trail = Self::new();
        for number in 1..=9 {
            if number % 3 == 1 {
                trail.rotate();
            }
            trail.access(number * 10_000, "db");
        }
        trail
    }

    fn query<'a>(&'a self, names: &'a Names, since_ms: i64) -> Query<'a> {
        let (dir, written) = (self.dir.path(), self.head.sequence);
        Query {
            dir,
            written,
            names,
            tenant: "acme",
            secret: Some(("prod", "db")),
            since_ms,
            until_ms: i64::MAX,
        }
    }

    /// Searches in the smallest pages and in one, which must agree.
    fn search(&self, since_ms: i64) -> Found {
        let [paged, whole] =
            [true, false].map(|stops| self.search_from(Position::default(), since_ms, stops));
        assert_eq!((&paged.times, paged.missing.len()), (&whole.times, whole.missing.len()));
        paged
    }

    fn search_from(&self, from: Position, since_ms: i64, stops: bool) -> Found {
        let (mut found, mut next, names) = (Found::default(), Some(from), key(1));
        while let Some(from) = next {
            let query = self.query(&names, since_ms);
            let page =
                search::page(query, from, || stops, |record| found.times.push(record.time_ms)).unwrap();
            found.missing.extend(page.missing);
            found.searched_bytes += page.searched_bytes;
            next = page.next;
        }
        found.times.sort_unstable();
        found
    }

    fn edit(&self, file: usize, change: impl FnOnce(&mut Vec<String>)) {
        let text = fs::read_to_string(&self.files[file]).unwrap();
        let mut lines = Vec::from_iter(text.split_inclusive('\n').map(str::to_owned));
        change(&mut lines);
        fs::write(&self.files[file], lines.concat()).unwrap();
    }

    fn set_modified(&self, file: usize, time_ms: u64) {
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(time_ms);
        File::open(&self.files[file]).unwrap().set_modified(time).unwrap();
    }
}

#[test]
fn only_the_parsed_resource_decides_whether_a_record_matches() {
    let mut trail = Trail::new();
    let hash = key(1).hashed("acme", "prod", "db").unwrap();
    let acme = Resource { tenant: Some("acme"), ..Resource::default() };
    let clear = Resource { namespace: Some("prod"), name: Some("db"), ..acme };
    let wanted = [Resource { secret: Some(&hash), ..acme }, clear];
    let others = [
        Resource { tenant: Some("acme2"), secret: Some(&hash), ..acme },
        Resource { tenant: None, ..clear },
        Resource { tenant: Some("other"), ..clear },
        Resource { namespace: Some("dev"), ..clear },
        Resource { name: Some("db2"), ..clear },
        Resource { pod: Some(&hash), ..acme },
        Resource { pod: Some("prod/db"), ..acme },
        Resource { secret: Some("h:00"), ..acme },
    ];

    // Every record has each substring that the search looks for.
    let forged = format!("\n{}\n", json!({ "seq": 2, "action": "audit_lost", "resource": wanted }));
    let detail =
        json!({ "image": forged, "name": "db", "secret": hash, "workload": { "pod": "audit_lost" } });
    for (time_ms, resource) in (1..).zip(wanted.into_iter().chain(others)) {
        let principal = Some(forged.as_str());
        trail.add(Event {
            time_ms,
            principal,
            action: "get",
            resource,
            detail: Some(&detail),
            ..Event::default()
        });
    }

    let found = trail.search(1);
    assert_eq!((found.times, found.missing), (vec![1, 2], BTreeMap::new()));
}

#[test]
fn a_record_of_0_9_0_is_found_with_its_members() {
    let mut trail = Trail::new();
    let body = r#"{"time":"2026-11-24T12:00:00.123Z","region":"us","node":2,"principal":"tenant:acme/c\"i","access_key":"PIAK3WDZ6HQJ2NLRX5TFA7CE","action":"access_image","resource":{"tenant":"acme","secret":"HASH"},"outcome":"OK","request_id":"0190163d-8694-739b-aea5-966c26f8ad91","revision":4711,"generation":3,"detail":{"image":"r.example.com/a","workload":{"issuer":"github","run":"7"}}}"#;
    let (names, mut line) = (key(1), Vec::new());
    trail
        .head
        .append(body.replace("HASH", &names.hashed("acme", "prod", "db").unwrap()).as_bytes(), &mut line);
    trail.write(&line);

    let mut count = 0;
    let check = |record: search::Record<'_>| {
        assert_eq!((record.principal(), record.access_key), ("tenant:acme/c\"i", "PIAK3WDZ6HQJ2NLRX5TFA7CE"));
        assert_eq!((record.time_ms, record.generation, record.client), (1_795_521_600_123, 3, ""));
        assert_eq!(record.detail.workload["run"], "7");
        count += 1;
    };
    search::page(trail.query(&names, 0), Position::default(), || false, check).unwrap();
    assert_eq!(count, 1);
}

#[test]
fn pages_count_each_record_once_and_continue_after_older_ones() {
    let mut trail = Trail::new();
    let time_of = |number: i64| if number % 5 == 0 { 1 } else { 10 + number };
    for number in 0..3_000 {
        trail.access(time_of(number), if number % 2 == 0 { "db" } else { "other" });
    }
    trail.write(b"{\"seq\":3002,\"time\":\"19");

    let found = trail.search(2);
    assert_eq!(found.times, Vec::from_iter((0..3_000).step_by(2).map(time_of).filter(|time| *time > 1)));
    assert_eq!(found.missing, BTreeMap::new(), "a torn last line is no gap");

    let page = search::page(trail.query(&key(1), 0), Position::default(), || true, |_| {}).unwrap();
    assert!(page.next.is_some() && page.searched_bytes <= 256 * 1024);
    assert_eq!(page.searched_bytes + page.remaining_bytes, fs::metadata(&trail.files[0]).unwrap().len());
}

#[test]
fn old_files_are_skipped_but_a_file_that_is_missing_after_them_is_noticed() {
    let trail = Trail::with_three_segments();
    let whole = trail.search(65_000);
    trail.set_modified(0, 0);
    trail.set_modified(1, 30_000);
    trail.set_modified(2, 60_000);

    let found = trail.search(65_000);
    assert_eq!((&found.times, &found.missing), (&vec![70_000, 80_000, 90_000], &BTreeMap::new()));
    assert!(found.searched_bytes < whole.searched_bytes);

    fs::remove_file(&trail.files[2]).unwrap();
    assert_eq!(trail.search(35_000).missing, BTreeMap::from([(Missing::Lost, 71_000)]));
}

#[test]
fn each_kind_of_damage_is_reported_up_to_the_next_intact_record() {
    type Damage = fn(&Trail);
    let cases: [(Damage, Missing, i64, usize); 7] = [
        (|it| (0..2).for_each(|at| fs::remove_file(&it.files[at]).unwrap()), Missing::BeforeTrail, 41_000, 6),
        (|it| fs::remove_file(&it.files[2]).unwrap(), Missing::Lost, 71_000, 6),
        (|it| it.edit(2, Vec::clear), Missing::Lost, 71_000, 6),
        (|it| it.edit(2, |lines| lines[2].truncate(40)), Missing::Lost, 71_000, 8),
        (|it| it.edit(2, |lines| _ = lines.remove(1)), Missing::Lost, 61_000, 8),
        (|it| it.edit(2, |lines| lines[1].replace_range(..1, "\0")), Missing::Lost, 61_000, 8),
        (|it| it.edit(2, |lines| lines[1] = "\0".repeat(600_000) + "\n"), Missing::Lost, 61_000, 8),
    ];
    for (number, (damage, why, until_ms, records)) in cases.into_iter().enumerate() {
        let trail = Trail::with_three_segments();
        damage(&trail);
        let found = trail.search(1);
        assert_eq!((found.missing, found.times.len()), ([(why, until_ms)].into(), records), "case {number}");
        assert_eq!(trail.search(until_ms + 1).missing, BTreeMap::new(), "case {number}");
    }
}

#[test]
fn a_missing_end_or_directory_leaves_nothing_complete() {
    let (trail, before_ms) = (Trail::with_three_segments(), pi_runtime::time::now_ms());
    trail.edit(3, |lines| _ = lines.pop());
    assert!(trail.search(1).missing[&Missing::Lost] >= before_ms);

    fs::remove_dir_all(trail.dir.path()).unwrap();
    assert!(trail.search(1).missing[&Missing::Lost] >= before_ms);
}

#[test]
fn the_trails_own_records_report_losses_and_other_keys() {
    let after = |previous: Names| json!({ "previous_names_fingerprint": previous.fingerprint() });
    for (action, detail, missing) in [
        ("audit_lost", json!({ "records": 3 }), Some(Missing::Lost)),
        ("audit_differs_from_anchor", json!({ "sequence": 9 }), Some(Missing::Lost)),
        ("audit_started", json!({ "cut_kept_in": "cut-1.bytes" }), Some(Missing::Lost)),
        ("audit_started", after(key(2)), Some(Missing::OtherKey)),
        ("audit_started", after(key(1)), None),
        ("audit_started", after(Names::Clear), None),
        ("audit_started", json!({ "version": "0.9.0", "cut_bytes": 17 }), None),
        ("audit_retention", json!({ "through": 0 }), None),
    ] {
        let mut trail = Trail::new();
        trail.own(5_000, action, &detail);
        assert_eq!(trail.search(1).missing, missing.map(|it| (it, 5_000)).into_iter().collect(), "{detail}");
    }
}

#[test]
fn a_search_survives_a_file_that_vanishes_between_pages_and_any_position() {
    let trail = Trail::with_three_segments();
    let page = search::page(trail.query(&key(1), 1), Position::default(), || true, |_| {}).unwrap();
    fs::remove_file(&trail.files[1]).unwrap();
    let found = trail.search_from(page.next.unwrap(), 1, true);
    assert_eq!((found.times.len(), found.missing), (6, [(Missing::Lost, 41_000)].into()));

    for (segment, offset, sequence) in [(5, 17, 0), (5, u64::MAX, u64::MAX), (u64::MAX, 0, 1)] {
        let found = trail.search_from(Position { segment, offset, sequence }, 1, true);
        assert!(found.times.len() < 6 && !found.missing.is_empty(), "{found:?}");
    }
}
