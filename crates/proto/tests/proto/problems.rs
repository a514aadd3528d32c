//! Every kind of problem survives the wire as data, and keeps its reason and its text. The kinds
//! come from the descriptors, so a new one is tested without a change here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;

use pi_proto::problem::{History, Kind, Problem, Violations};
use pi_proto::reason;
use pi_proto::status::{Details, decode};
use prost::{Message, encoding};
use prost_types::field_descriptor_proto::Type;
use prost_types::{FieldDescriptorProto as Field, FileDescriptorSet};
use tonic::Status;
use tonic_types::StatusExt;

const PAGE: &str = include_str!("../../../../docs/reference/errors.md");

/// The fields of a message of `pi.errors.v1`. Empty for any other type.
fn fields(type_name: &str) -> Vec<Field> {
    let set = FileDescriptorSet::decode(pi_proto::FILE_DESCRIPTOR_SET).unwrap();
    let file = set.file.into_iter().find(|file| file.package() == "pi.errors.v1").unwrap();
    let message =
        file.message_type.into_iter().find(|it| format!(".pi.errors.v1.{}", it.name()) == type_name);
    message.map(|it| it.field).unwrap_or_default()
}

/// Encodes a field with a value that is not its default.
fn sample(field: &Field) -> Vec<u8> {
    let (tag, mut bytes) = (field.number() as u32, Vec::new());
    match field.r#type() {
        Type::String => encoding::string::encode(tag, &field.name().to_owned(), &mut bytes),
        Type::Message => {
            let content: Vec<u8> = fields(field.type_name()).iter().flat_map(sample).collect();
            encoding::bytes::encode(tag, &content, &mut bytes);
        }
        _ => encoding::uint32::encode(tag, &tag, &mut bytes),
    }
    bytes
}

fn every_kind() -> impl Iterator<Item = (Field, Problem)> {
    let kinds = fields(".pi.errors.v1.Problem").into_iter().filter_map(|field| {
        let kind = Problem::decode(&*sample(&field)).unwrap().kind?;
        Some((field, kind))
    });
    kinds.flat_map(|(field, kind)| {
        // The kinds whose reason or text depends on a flag.
        let usual = match &kind {
            Kind::InvalidFields(it) => {
                Some(Kind::InvalidFields(Violations { by_issuers: false, ..it.clone() }))
            }
            Kind::WatchTooOld(it) => Some(Kind::WatchTooOld(History { other_namespaces: false, ..*it })),
            _ => None,
        };
        let problem = |kind| Problem { request_id: Some("id".into()), ..Problem::in_region("eu", kind) };
        usual.into_iter().chain([kind]).map(move |kind| (field.clone(), problem(kind)))
    })
}

fn every_reason() -> BTreeSet<String> {
    let lines = include_str!("../../src/reason.rs").lines();
    let names = lines.filter_map(|line| line.strip_prefix("pub const ")?.split(':').next());
    names.filter(|name| *name != "DOMAIN").map(str::to_owned).collect()
}

fn through_headers(details: Details) -> Status {
    Status::from_header_map(details.build().into_http::<()>().headers()).unwrap()
}

#[test]
fn every_reason_survives_the_wire_as_data() {
    let mut reasons = BTreeSet::new();
    for (_, problem) in every_kind() {
        assert!(!problem.cause().is_empty(), "problem/text.rs has no text for {problem:?}");
        let sent = problem.clone().into_details();
        let status = through_headers(sent.clone());
        assert_eq!(decode(&status), sent);
        assert_eq!(status.message(), problem.to_string());
        let without_text = through_headers(Details { message: String::new(), ..sent });
        assert_eq!(decode(&without_text).problem, Some(problem));
        // As released clients read it.
        reasons.insert(status.check_error_details().unwrap().error_info().unwrap().reason.clone());
    }
    assert_eq!(reasons, every_reason());
}

/// Reviews see every message whole in `problems.txt`.
#[test]
fn every_text_is_as_recorded() {
    let mut texts = String::new();
    for (field, problem) in every_kind() {
        writeln!(texts, "{}:\n  {problem}", field.name()).unwrap();
    }
    assert_recorded("problems.txt", &texts);
}

/// Compares `texts` with a file beside this one, which `UPDATE_GOLDENFILES=1` rewrites.
fn assert_recorded(file: &str, texts: &str) {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap());
    let path = package.join("tests/proto").join(file);
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, texts).unwrap();
    }

    let recorded = std::fs::read_to_string(&path).unwrap();
    let difference = texts.lines().zip(recorded.lines()).find(|(text, recorded)| text != recorded);
    assert!(texts == recorded, "run with UPDATE_GOLDENFILES=1, and review the diff: {difference:#?}");
}

#[test]
fn a_large_problem_is_left_out_and_the_rest_arrives() {
    let sent = Problem::in_region("eu", Kind::NodeNotReady("x".repeat(1024))).into_details();
    assert_eq!(decode(&through_headers(sent.clone())), Details { problem: None, ..sent });
}

#[test]
fn a_problem_of_a_newer_version_is_ignored() {
    let sent = Problem::in_region("eu", Kind::NoLeader(())).into_details();
    let mut all = tonic_types::Status::decode(sent.clone().build().details()).unwrap();
    all.details.last_mut().unwrap().value = sample(&Field { number: Some(9_999), ..Field::default() });
    let status = Status::with_details(sent.code, &sent.message, all.encode_to_vec().into());
    assert_eq!(decode(&status), Details { problem: None, ..sent });
}

#[test]
fn the_reference_has_one_row_for_every_reason_and_no_other() {
    let (table, _) = PAGE.split_once("## Typed details").unwrap();
    let mut rows: Vec<_> = table.lines().filter_map(|it| it.strip_prefix("| `")?.split('`').next()).collect();
    rows.sort_unstable();
    assert_eq!(rows, Vec::from_iter(every_reason()));
}

/// Programs match on reasons, so a released kind must keep the one that `reasons.txt` records.
#[test]
fn every_kind_has_its_recorded_reason() {
    let mut kinds = BTreeMap::<String, Vec<String>>::new();
    for (field, problem) in every_kind() {
        let reason = problem.into_details().reason.unwrap();
        kinds.entry(reason).or_default().push(field.name().to_owned());
    }

    let mut lines = String::new();
    for (reason, names) in kinds {
        writeln!(lines, "{reason}: {}", names.join(", ")).unwrap();
    }
    assert_recorded("reasons.txt", &lines);
}

#[test]
fn every_reason_settles_earlier_attempts_or_is_known_not_to() {
    let leave_the_outcome_unknown = [
        reason::NO_CREDENTIAL_FOR_IMAGE,
        reason::MACHINE_ALIVE,
        reason::REQUEST_TOO_OLD,
        reason::REQUEST_FROM_FUTURE,
        reason::UNKNOWN_METHOD,
        reason::UNKNOWN_REGION,
        reason::WRONG_REGION,
        reason::NO_LEADER,
        reason::REGION_UNAVAILABLE,
        reason::OUTCOME_UNKNOWN,
        reason::OVERLOADED,
        reason::PROXY_HEADER_MISSING,
        reason::WATCH_TOO_OLD,
        reason::UNAUTHENTICATED,
        reason::PERMISSION_DENIED,
        reason::RATE_LIMITED,
        reason::LAST_OPERATOR,
        reason::UPGRADE_NOT_FINAL,
        reason::SHUTTING_DOWN,
        reason::STORAGE_FULL,
        reason::PAYLOAD_UNREADABLE,
        reason::WRONG_PEER,
        reason::NODE_REMOVED,
        reason::OTHER_STORE,
        reason::OTHER_GROUP,
        reason::SEAL_UNAVAILABLE,
        reason::AUDIT_UNAVAILABLE,
        reason::ISSUER_UNAVAILABLE,
        reason::ISSUER_MISMATCH,
        reason::LOGIN_REPLACED,
    ];

    for reason in every_reason() {
        assert_ne!(
            reason::settles_earlier_attempts(Some(&reason)),
            leave_the_outcome_unknown.contains(&reason.as_str()),
            "list {reason} either in `settles_earlier_attempts` or in this test"
        );
    }
}
