//! `pi secret audit`: its table, its warnings and its exit codes, for pages that a fake has chosen.

use std::io::{BufRead as _, BufReader, Read as _};

use pi_proto::reason;
use pi_proto::secrets::v1::audit_gap::Cause;
use pi_proto::secrets::v1::audit_server::Audit;
use pi_proto::secrets::v1::{
    AuditEvent, AuditGap, AuditRow, ListAuditRowsRequest, ListAuditRowsResponse, ListTenantAuditRowsRequest,
};
use pi_proto::status::status;
use pi_test_support::Exit;
use tonic::{Code, Request, Response, Status};

use crate::fake::{Fake, Reply};
use crate::home::{WARNING, home_of};

/// 2025-11-24T16:00:00Z.
const TIME_MS: i64 = 1_764_000_000_000;
const SEARCHED: &str = "searched the audit trails";

#[tonic::async_trait]
impl Audit for Fake {
    async fn list_audit_rows(&self, _: Request<ListAuditRowsRequest>) -> Reply<ListAuditRowsResponse> {
        Err(Status::unimplemented("`pi` does not call this"))
    }

    async fn list_tenant_audit_rows(
        &self,
        request: Request<ListTenantAuditRowsRequest>,
    ) -> Reply<ListAuditRowsResponse> {
        let ListTenantAuditRowsRequest { namespace, name, credential, page_token, .. } = request.into_inner();
        if namespace.is_empty() || name.is_empty() || !credential.is_empty() {
            return Ok(Response::new(page_of_tenant(&credential)));
        }
        page_of_secret(self, &name, &page_token).await
    }
}

/// A search for one secret has two pages. The secret's name selects what happens in the second.
async fn page_of_secret(fake: &Fake, name: &str, page_token: &[u8]) -> Reply<ListAuditRowsResponse> {
    let row = |event, seconds: i64| {
        let time_ms = TIME_MS + seconds * 1_000;
        AuditRow { event: Some(event), count: 2, first_time_ms: time_ms, last_time_ms: time_ms }
    };
    let access = AuditEvent {
        action: "access_image".into(),
        principal: "builds".into(),
        access_key_id: "PIAK1".into(),
        client_address: "192.0.2.1".into(),
        workload: [("pod", "web\x1b"), ("sub", "long")].map(|(key, value)| (key.into(), value.into())).into(),
        outcome: "OK".into(),
        generation: 3,
        ..AuditEvent::default()
    };
    if page_token.is_empty() {
        let (rows, next_page_token) = (vec![row(access, 0)], vec![1]);
        let page = ListAuditRowsResponse {
            rows,
            next_page_token,
            searched_bytes: 1,
            remaining_bytes: 3,
            gaps: vec![],
        };
        return Ok(Response::new(page));
    }

    drop(fake.first_region.lock().await);
    if name == "revoked" {
        return Err(status(Code::PermissionDenied, reason::PERMISSION_DENIED, "denied", &[]).build());
    }
    let cause = Cause::from_str_name(&format!("CAUSE_{}", name.to_uppercase().replace('-', "_")));
    let gap = |cause: Cause| AuditGap {
        cause: cause.into(),
        node_id: 2,
        until_ms: TIME_MS + 500,
        is_first_start: false,
    };
    let (action, principal, outcome) = ("delete_secret".into(), "erin".into(), "DENIED".into());
    let purge = AuditEvent { action, principal, outcome, purge: true, dry_run: true, ..Default::default() };
    let (rows, gaps) = (vec![row(purge, 9), row(access, 5)], Vec::from_iter(cause.map(gap)));
    Ok(Response::new(ListAuditRowsResponse { rows, gaps, ..Default::default() }))
}

/// The trail is young. A search for a credential finds nothing.
fn page_of_tenant(credential: &str) -> ListAuditRowsResponse {
    let row =
        |event| AuditRow { event: Some(event), count: 2, first_time_ms: TIME_MS, last_time_ms: TIME_MS };
    let mut rows = vec![
        row(AuditEvent { namespace: "web".into(), name: "db".into(), ..Default::default() }),
        row(AuditEvent { is_secret_unknown: true, ..Default::default() }),
        row(AuditEvent { target_access_key_id: "PIAK2".into(), ..Default::default() }),
    ];
    rows.retain(|_| credential.is_empty());
    let start =
        AuditGap { cause: Cause::TrailBegins.into(), node_id: 2, until_ms: TIME_MS, is_first_start: true };
    ListAuditRowsResponse { rows, gaps: vec![start], ..Default::default() }
}

#[test]
fn the_pages_of_all_regions_are_added_up() {
    let home = home_of(&Fake::start(&["eu-west1", "us-central1"], &[]));
    let ran = home.pi(&["secret", "audit", "db", "-r", "eu-west1", "--since", "99999d"]);
    assert_eq!(
        ran.out,
        "REGION     ACTION                           CREDENTIAL   ACCESS KEY   ADDRESS     JOB OR POD   OUTCOME   GENERATION   COUNT   FIRST                  LAST\n\
         eu-west1   access_image                     builds       PIAK1        192.0.2.1   pod=web^[    OK        3            4       2025-11-24T16:00:00Z   2025-11-24T16:00:05Z\n\
         eu-west1   delete_secret (purge, dry run)   erin         <none>       <none>      <none>       DENIED    <none>       2       2025-11-24T16:00:09Z   2025-11-24T16:00:09Z\n"
    );
    assert_eq!(
        (ran.code, &*ran.err),
        (Exit::Success, "note: searched the audit trails of all nodes from 1970-01-01T00:00:00Z\n")
    );

    let value = home.pi(&["secret", "audit", "db", "-o", "json"]).json();
    assert_eq!(value["regions"].as_array().unwrap().len(), 2);
    let rows = &value["regions"][1]["rows"];
    assert_eq!((&rows[0]["count"], &rows[0]["workload"]["sub"]), (&4.into(), &"long".into()));
    assert_eq!((&rows[1]["purge"], &rows[1]["dryRun"]), (&true.into(), &true.into()));
}

#[test]
fn each_gap_has_a_warning_and_only_a_missing_answer_fails() {
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    let after_gap = Some("2025-11-24T16:00:01Z");
    for (name, code, complete_since, message) in [
        ("trail-begins", Exit::Success, after_gap, "node 2 has no older ones"),
        ("records-lost", Exit::Success, after_gap, "node 2 has lost some"),
        ("key-changed", Exit::Success, after_gap, "node 2 has changed the key"),
        ("node-removed", Exit::Success, after_gap, "node 2 was removed"),
        ("region-restored", Exit::Success, after_gap, "restored or recovered"),
        ("too-many-rows", Exit::Success, after_gap, "at most 4096"),
        ("unspecified", Exit::Success, after_gap, "a later release"),
        ("trail-off", Exit::Success, None, "turned off"),
        ("trail-failing", Exit::Success, None, "cannot write"),
        ("no-answer", Exit::Partial, None, "did not respond"),
        ("trail-unreadable", Exit::Partial, None, "cannot read"),
        ("revoked", Exit::Partial, None, "error: "),
    ] {
        let ran = home.pi(&["secret", "audit", name, "--since", "99999d", "-o", "json"]);
        let region = &ran.json()["regions"][0];
        assert_eq!(
            (ran.code, region["completeSince"].as_str()),
            (code, complete_since),
            "{name}: {}",
            ran.err
        );
        assert_eq!(region["rows"][0]["credential"], "builds", "{name}");
        assert!(ran.err.contains(message), "{name}: {}", ran.err);
        assert_eq!(ran.err.contains(SEARCHED), complete_since.is_some(), "{name}");
    }
}

#[test]
fn a_search_of_the_tenant_names_secrets_and_warns_of_a_young_trail_only_if_it_covers_nothing() {
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    let search = |more: &[&str]| home.pi(&[&["secret", "audit", "--since=2025-11-01"], more].concat());

    let all = search(&["-A", "--until=2025-12-01"]);
    for text in ["SECRET", "web/db", "<unknown>", "TARGET KEY", "PIAK2"] {
        assert!(all.out.contains(text), "{text}: {}", all.out);
    }
    assert!(
        all.err.contains("2 record(s) show the secret <unknown>") && !all.err.contains(WARNING),
        "{}",
        all.err
    );
    assert!(all.err.ends_with("from 2025-11-24T16:00:01Z to 2025-12-01T00:00:00Z\n"), "{}", all.err);

    let before_start = search(&["-A", "--until=2025-11-20"]).err;
    assert!(before_start.contains("has no older ones") && !before_start.contains(SEARCHED), "{before_start}");
    let quiet = search(&["--credential=ci"]).err;
    assert!(quiet.contains("no record by credential \"ci\". It may still be in use"), "{quiet}");
}

#[test]
fn a_bad_period_is_refused() {
    let home = home_of(&Fake::start(&["us-central1"], &[]));
    for since in [
        "--since=7",
        "--since=0",
        "--since=-1d",
        "--since=999999d",
        "--since=2200-01-01",
        "--until=1969-12-31",
    ] {
        let ran = home.pi(&["secret", "audit", "db", since]);
        assert!(ran.code == Exit::Usage && ran.err.contains("--since"), "{since}: {}", ran.err);
    }
}

#[test]
fn a_long_search_shows_its_progress_on_a_terminal() {
    if pi_test_report::lacks(&["script"]) {
        return;
    }
    let fake = Fake::start(&["us-central1"], &[]);
    let (home, second_page) = (home_of(&fake), fake.first_region.blocking_lock());
    let mut script =
        home.start_on_terminal("\"$PI\" secret audit db --insecure-plaintext --request-timeout 1m");
    let mut output = BufReader::new(script.stdout.take().unwrap());

    let mut screen = Vec::new();
    while !screen.ends_with(b"searching the audit trails: 25%\r") {
        assert_ne!(output.read_until(b'\r', &mut screen).unwrap(), 0, "{}", String::from_utf8_lossy(&screen));
    }
    drop(second_page);

    let mut rest = String::new();
    output.read_to_string(&mut rest).unwrap();
    assert!(script.wait().unwrap().success() && rest.contains("    \rREGION"), "{rest:?}");
}
