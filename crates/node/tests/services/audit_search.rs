//! A tenant's search of the audit trails, and the members of records that it shows.

use pi_audit::{Event, Head, Resource};
use pi_node::config::Config;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::dry_runs_client::DryRunsClient;
use pi_proto::admin::v1::{RemoveNodeRequest, Role, TransferLeaderRequest};
use pi_proto::audit_rows::{Findings, ROWS_MAX};
use pi_proto::metadata::{AUDITED_ADDRESS, CLIENT_ADDRESS};
use pi_proto::raft::v1::{AuditPageToken, AuditPosition, SearchAuditRequest};
use pi_proto::secrets::v1::audit_client::AuditClient;
use pi_proto::secrets::v1::audit_gap::Cause;
use pi_proto::secrets::v1::history_client::HistoryClient;
use pi_proto::secrets::v1::{
    AccessRequest, CreateRequest, ListAuditRowsRequest, ListAuditRowsResponse, ListTenantAuditRowsRequest,
    UpdateRequest,
};
use pi_runtime::time::now_ms;
use pi_types::limits::FEED_EVENTS_PER_TENANT_MAX;
use prost::Message as _;
use tonic::{Code, Request, Status};

use crate::harness::*;

fn of(name: &str, since_ms: i64) -> ListAuditRowsRequest {
    ListAuditRowsRequest { region: REGION.into(), name: name.into(), since_ms, ..Default::default() }
}

async fn page(
    node: &Harness,
    request: Request<ListAuditRowsRequest>,
) -> Result<ListAuditRowsResponse, Status> {
    Ok(AuditClient::new(node.channel.clone()).list_audit_rows(request).await?.into_inner())
}

/// All pages of a search by the admin of tenant acme.
async fn search(node: &Harness, mut request: ListAuditRowsRequest) -> ListAuditRowsResponse {
    let mut findings = Findings::default();
    loop {
        let page = retry("search", || page(node, tenant("acme", request.clone()))).await;
        request.page_token = page.next_page_token.clone();
        findings.add_page(page);
        if request.page_token.is_empty() {
            return findings.into_page();
        }
    }
}

/// Searches until the trail has this many records of `db`. Returns its rows as sorted texts.
async fn rows(node: &Harness, records: u64) -> Vec<String> {
    let is_written =
        |page: &ListAuditRowsResponse| page.rows.iter().map(|row| row.count).sum::<u64>() >= records;
    let found = wait_for("write the records", || search(node, of("db", 0)), is_written).await;
    let mut rows = Vec::from_iter(found.rows.into_iter().map(|row| {
        let it = row.event.unwrap();
        let marks = [(it.purge, " purge"), (it.dry_run, " dry")].map(|(is, mark)| if is { mark } else { "" });
        format!("{} {} {} {}x{}", it.principal, it.action, it.outcome, row.count, marks.concat())
    }));
    rows.sort();
    rows
}

/// Searches all pages as `auditor`. Returns the rows as sorted texts.
async fn tenant_rows(
    node: &Harness,
    auditor: &Holder,
    request: ListTenantAuditRowsRequest,
) -> Result<Vec<String>, Status> {
    let mut request = ListTenantAuditRowsRequest { region: REGION.into(), ..request };
    let (mut client, mut findings) = (AuditClient::new(node.channel.clone()), Findings::default());
    loop {
        let page = client.list_tenant_audit_rows(auditor.sign(request.clone())).await?.into_inner();
        request.page_token = page.next_page_token.clone();
        findings.add_page(page);
        if request.page_token.is_empty() {
            break;
        }
    }

    let mut rows = Vec::from_iter(findings.into_page().rows.into_iter().map(|row| {
        let it = row.event.unwrap();
        assert!(it.principal != "<operator>" || it.access_key_id.is_empty(), "{it:?}");
        let name = if it.is_secret_unknown { "?" } else { &it.name };
        format!("{} {} {}/{name} {}x", it.principal, it.action, it.namespace, row.count)
    }));
    rows.sort();
    Ok(rows)
}

fn gaps(page: &ListAuditRowsResponse) -> Vec<(Cause, u64)> {
    page.gaps.iter().map(|gap| (gap.cause(), gap.node_id)).collect()
}

fn clear_names(config: &mut Config) {
    config.audit = serde_json::from_str(r#"{"names": "clear", "segment_bytes": 1048576}"#).unwrap();
}

#[tokio::test]
async fn no_record_of_another_tenant_namespace_or_pod_appears() {
    for node in [Harness::start().await, Harness::start_configured(clear_names).await] {
        node.secrets().create(tenant("other", create_request("db"))).await.unwrap();
        node.secrets().access(tenant("other", access_request("db"))).await.unwrap();
        node.create_with(CreateRequest { namespace: "prod".into(), ..create_request("db") }).await.unwrap();
        node.create("db2").await.unwrap();
        create_pod(&node, "db", "").await;
        node.secrets().access(operator(access_request("db"))).await.unwrap_err();

        node.create("db").await.unwrap();
        for _ in 0..2 {
            node.access("db").await.unwrap();
        }
        let mut history = HistoryClient::new(node.channel.clone());
        history.delete_and_purge(tenant("acme", delete_request("db"))).await.unwrap();

        let wanted = ["access_secret OK 2x", "create_secret OK 1x", "delete_secret OK 1x purge"];
        assert_eq!(rows(&node, 4).await, wanted.map(|row| format!("insecure {row}")));
        assert!(search(&node, of("db", now_ms() + 1)).await.rows.is_empty());
        assert!(outcomes(&node).iter().all(|[_, action, _]| action != "search_audit"));
    }
}

#[tokio::test]
async fn an_auditor_finds_the_records_of_only_its_tenant_by_credential_secret_and_time() {
    type Wanted = ListTenantAuditRowsRequest;
    for node in [Harness::start().await, Harness::start_configured(clear_names).await] {
        let auditor = stored(&node, &[Role::Auditor], None).await;
        let reader = stored(&node, &[Role::Accessor], None).await;
        let rows = async |request| tenant_rows(&node, &auditor, request).await.unwrap();

        // Another tenant has a secret of the same name, and a request that names acme.
        let stranger = Holder::new();
        let grant = Grant::Tenant(tenant_grant("acme2", &[Role::Admin, Role::Manager]));
        node.create_credential(stranger.create_request("ci", grant)).await.unwrap();
        node.secrets().create(stranger.sign(create_request("db"))).await.unwrap();
        let in_acme = Holder::new().ci_request(&[Role::Puller], None);
        node.credentials().create_credential(stranger.sign(in_acme)).await.unwrap_err();

        node.create("db").await.unwrap();
        node.create_with(CreateRequest { namespace: "prod".into(), ..create_request("db") }).await.unwrap();
        node.secrets().access(reader.sign(access_request("db"))).await.unwrap();
        let middle_ms = now_ms() + 1;
        wait_for("let time pass", || async { now_ms() }, |now_ms| *now_ms >= middle_ms).await;
        node.secrets().access(auditor.sign(access_request("db"))).await.unwrap_err();
        wait_for_record(&node, ["tenant:acme/ci", "access_secret", "PERMISSION_DENIED"]).await;

        let (created, read) = ("<operator> create_credential / 1x", "ci access_secret default/db 1x");
        let [db, prod] = ["insecure create_secret default/db 1x", "insecure create_secret prod/db 1x"];
        let early = rows(Wanted { until_ms: Some(middle_ms), ..Wanted::default() }).await;
        assert_eq!(early, [created, created, read, db, prod]);
        assert_eq!(rows(Wanted { since_ms: middle_ms, ..Wanted::default() }).await, [read]);
        assert_eq!(rows(Wanted { credential: reader.id.to_string(), ..Wanted::default() }).await, [read]);
        assert_eq!(rows(Wanted { credential: "acme:ci".into(), ..Wanted::default() }).await, [read, read]);
        assert_eq!(rows(Wanted { name: "db".into(), ..Wanted::default() }).await, [read, read, db, prod]);
        assert_eq!(rows(Wanted { namespace: "prod".into(), ..Wanted::default() }).await, [prod]);

        for bad in [
            Wanted { credential: "acme2:ci".into(), ..Wanted::default() },
            Wanted { since_ms: 5, until_ms: Some(5), ..Wanted::default() },
            Wanted { name: "db\"".into(), ..Wanted::default() },
        ] {
            assert_eq!(refusal(tenant_rows(&node, &auditor, bad).await).code, Code::InvalidArgument);
        }
        assert_eq!(
            refusal(tenant_rows(&node, &reader, Wanted::default()).await).code,
            Code::PermissionDenied
        );
    }
}

#[tokio::test]
async fn records_of_former_secrets_are_named_while_the_region_knows_them_and_then_counted() {
    let node = Harness::start().await;
    let auditor = stored(&node, &[Role::Auditor], None).await;
    let deletions = async || {
        let request = ListTenantAuditRowsRequest { namespace: "default".into(), ..Default::default() };
        let mut rows = tenant_rows(&node, &auditor, request).await.unwrap();
        rows.retain(|row| row.contains("delete_secret"));
        Vec::from_iter(rows.iter().map(|row| row.replace("insecure delete_secret ", "")))
    };

    for name in ["busy", "deleted", "purged1", "purged2"] {
        node.create(name).await.unwrap();
    }
    node.delete("deleted").await;
    let mut history = HistoryClient::new(node.channel.clone());
    for name in ["purged1", "purged2"] {
        history.delete_and_purge(tenant("acme", delete_request(name))).await.unwrap();
    }
    assert_eq!(deletions().await, ["default/deleted 1x", "default/purged1 1x", "default/purged2 1x"]);

    for number in 0..FEED_EVENTS_PER_TENANT_MAX {
        node.set_password("busy", &format!("password-{number}")).await;
    }
    assert_eq!(deletions().await, ["/? 2x", "default/deleted 1x"]);
}

#[tokio::test]
async fn only_an_admin_of_the_namespace_may_search_and_bad_input_is_refused() {
    let node = Harness::start().await;
    let member = stored(&node, &[Role::Writer, Role::MetadataReader, Role::Accessor], None).await;
    let with_token = |page_token| ListAuditRowsRequest { page_token, ..of("db", 0) };
    let many = AuditPageToken { positions: (0..2_000).map(|id| (id, AuditPosition::default())).collect() };

    for (request, code) in [
        (member.sign(of("db", 0)), Code::PermissionDenied),
        (operator(of("db", 0)), Code::PermissionDenied),
        (kubelet(&node, "m1").await.sign(of("db", 0)), Code::PermissionDenied),
        (tenant("acme", of("db\"", 0)), Code::InvalidArgument),
        (tenant("acme", with_token(vec![0xff])), Code::InvalidArgument),
        (tenant("acme", with_token(many.encode_to_vec())), Code::InvalidArgument),
    ] {
        assert_eq!(refusal(page(&node, request).await).code, code);
    }

    let (mut raft, peer) = as_peer(9, &node).await;
    let (tenant, namespace, name) = ("acme".into(), "default".into(), "db".into());
    let request =
        SearchAuditRequest { peer, tenant, namespace, name, timeout_ms: 4_000, ..Default::default() };
    assert_eq!(reason(raft.search_audit(request).await), "WRONG_PEER");
}

#[tokio::test]
async fn records_have_the_gateways_address_header_and_the_callers_key() {
    let node = Harness::start().await;
    let user = stored(&node, &[Role::Writer], None).await;
    fn from<T>(header: &'static str, address: &str, mut request: Request<T>) -> Request<T> {
        request.metadata_mut().insert(header, address.parse().unwrap());
        request
    }

    let mut secrets = node.secrets();
    secrets.create(from(AUDITED_ADDRESS, "::ffff:192.0.2.1", user.sign(create_request("db")))).await.unwrap();
    secrets.access(from(AUDITED_ADDRESS, "2001:db8::1", user.sign(access_request("db")))).await.unwrap_err();
    // An older gateway passes this header on from a local client.
    secrets
        .update(from(CLIENT_ADDRESS, "192.0.2.9", user.sign(password_request("db", "new"))))
        .await
        .unwrap();
    secrets.delete(from(AUDITED_ADDRESS, "unknown", user.sign(delete_request("db")))).await.unwrap();

    rows(&node, 4).await;
    let events = search(&node, of("db", 0)).await.rows.into_iter().map(|row| row.event.unwrap());
    let mut found = Vec::from_iter(events.map(|it| {
        assert_eq!(it.access_key_id, user.id.as_str(), "{it:?}");
        format!("{} {}", it.action, it.client_address)
    }));
    found.sort();
    assert_eq!(
        found,
        ["access_secret 2001:db8::1", "create_secret 192.0.2.1", "delete_secret ", "update_secret "]
    );
}

#[tokio::test]
async fn a_kubelet_appears_as_its_machine_without_its_credential() {
    let node = Harness::start().await;
    let request = AccessRequest { tenant: "acme".into(), pod_uid: INSTANCE.into(), ..access_request("db") };
    node.secrets().access(kubelet(&node, "m1").await.sign(request)).await.unwrap_err();

    rows(&node, 1).await;
    let event = search(&node, of("db", 0)).await.rows.remove(0).event.unwrap();
    assert_eq!([event.machine, event.principal, event.access_key_id], ["m1", "", ""]);
}

#[tokio::test]
async fn dry_runs_are_marked_and_those_that_find_no_secret_are_not_recorded() {
    let node = Harness::start().await;
    let reader = stored(&node, &[Role::MetadataReader], None).await;
    let mut dry = DryRunsClient::new(node.channel.clone());
    let guess = || UpdateRequest { validate_only: true, ..password_request("db", "guessed") };

    node.update(guess()).await.unwrap_err();
    dry.delete_and_purge(tenant("acme", delete_request("db"))).await.unwrap_err();
    node.update(password_request("db", "real")).await.unwrap_err();

    node.create("db").await.unwrap();
    node.update(guess()).await.unwrap();
    node.create_with(CreateRequest { validate_only: true, ..create_request("db") }).await.unwrap_err();
    node.secrets().update(reader.sign(guess())).await.unwrap_err();
    dry.delete_secret(reader.sign(delete_request("db"))).await.unwrap_err();
    assert_eq!(
        rows(&node, 6).await,
        [
            "ci delete_secret PERMISSION_DENIED 1x dry",
            "ci update_secret PERMISSION_DENIED 1x dry",
            "insecure create_secret OK 1x",
            "insecure create_secret SECRET_EXISTS 1x dry",
            "insecure update_secret SECRET_NOT_FOUND 1x",
            "insecure update_secret VALIDATED 1x dry",
        ]
    );

    // These records name no secret, so no search shows them.
    node.secrets().update(with_token("Bearer nonsense", guess())).await.unwrap_err();
    let transfer = TransferLeaderRequest { region: REGION.into(), validate_only: true, ..Default::default() };
    node.members().transfer_leader(tenant("acme", transfer)).await.unwrap_err();
    let marked = || async { records(&node).iter().filter(|it| it["dry_run"] == true).count() };
    wait_for("mark both refusals", marked, |marked| *marked == 4 + 2).await;
}

#[tokio::test]
async fn a_change_of_the_key_or_to_clear_names_is_a_gap_and_other_restarts_are_not() {
    let mut node = Harness::start().await;
    node.create("db").await.unwrap();

    type Change = fn(&mut Config);
    let steps: [(Change, bool, u64); 4] = [
        (|_| {}, false, 2),
        (|config| std::fs::remove_file(config.data_dir.join("audit-names.key")).unwrap(), true, 1),
        (clear_names, true, 1),
        (|config| config.audit = Default::default(), false, 3),
    ];
    for (number, (change, is_gap, records)) in steps.into_iter().enumerate() {
        let since_ms = now_ms();
        node = node.restart_after(|config, _| change(config)).await;
        retry("grant an access", || node.access("db")).await;

        let gap = Vec::from_iter(is_gap.then_some((Cause::KeyChanged, 1)));
        assert_eq!(gaps(&search(&node, of("db", since_ms)).await), gap, "step {number}");
        let found: u64 = search(&node, of("db", 0)).await.rows.iter().map(|row| row.count).sum();
        assert!(found >= records, "step {number}: {found} records");
    }
}

#[tokio::test]
async fn a_trail_that_is_off_or_cannot_be_used_is_reported() {
    let off = Harness::start_configured(|config| config.audit.enabled = false).await;
    assert_eq!(gaps(&search(&off, of("db", 0)).await), [(Cause::TrailOff, 1)]);

    let blocked = Harness::start_configured(|config| {
        std::fs::create_dir(&config.data_dir).unwrap();
        std::fs::write(config.data_dir.join("audit"), "in the way").unwrap();
    });
    let found = search(&blocked.await, of("db", 0)).await;
    assert_eq!(gaps(&found), [(Cause::TrailFailing, 1), (Cause::TrailUnreadable, 1)]);
}

#[tokio::test]
#[ignore = "slow"]
async fn concurrent_searches_of_too_many_rows_keep_the_latest() {
    const RECORDS: u32 = ROWS_MAX as u32 + 10;
    let append = |config: &mut Config| {
        let dir = config.data_dir.join("audit");
        std::fs::create_dir_all(&dir).unwrap();
        let (mut head, mut lines) = (Head::GENESIS, Vec::new());
        for number in 1..=RECORDS {
            let (tenant, namespace, name) = (Some("acme"), Some("default"), Some("db"));
            let resource = Resource { tenant, namespace, name, ..Resource::default() };
            let client = Some(number.to_be_bytes().into());
            head.append(
                Event { time_ms: number.into(), client, resource, ..Event::default() }.body().as_bytes(),
                &mut lines,
            );
        }
        std::fs::write(pi_audit::files::segment_path(&dir, 1), lines).unwrap();
    };
    let node = Harness::start_configured(append).await;

    for found in futures::future::join_all((0..2).map(|_| search(&node, of("db", 2)))).await {
        assert_eq!((found.rows.len(), found.rows[0].last_time_ms), (ROWS_MAX, RECORDS.into()));
        assert_eq!((gaps(&found), found.gaps[0].until_ms), (vec![(Cause::TooManyRows, 0)], 10));
    }
}

#[tokio::test]
async fn all_nodes_are_searched_and_a_silent_or_removed_one_is_reported() {
    let configure = |config: &mut Config| {
        steady(config);
        config.audit.anchor_every_s = 1;
    };
    let mut nodes = three_configured(configure).await;
    let first = take_leader(&mut nodes).await;
    let (since_ms, old) = (now_ms(), first.member.id);
    first.create("db").await.unwrap();
    first.access("db").await.unwrap();
    depose(&first, &nodes).await;
    let second = take_leader(&mut nodes).await;
    second.access("db").await.unwrap();

    assert_eq!(rows(&second, 3).await, ["insecure access_secret OK 2x", "insecure create_secret OK 1x"]);
    assert_eq!(gaps(&search(&second, of("db", 0)).await), [1, 2, 3].map(|id| (Cause::TrailBegins, id)));

    let written = first.status().await.audit.unwrap().sequence;
    let heads = || async { second.status().await.audit_heads };
    wait_for("anchor", heads, |heads| heads.iter().any(|it| it.node_id == old && it.sequence >= written))
        .await;
    first.stop().await.unwrap();
    let found = search(&second, of("db", since_ms + 1)).await;
    assert_eq!((found.rows.len(), gaps(&found)), (1, vec![(Cause::NoAnswer, old)]));

    let remove = || async {
        let request = RemoveNodeRequest { region: REGION.into(), node_id: old, ..Default::default() };
        second.members().remove_node(operator(request)).await.map(|it| it.into_inner().change.unwrap().done)
    };
    wait_for("remove the node", remove, |done| matches!(done, Ok(true))).await.unwrap();
    assert_eq!(gaps(&search(&second, of("db", since_ms + 1)).await), [(Cause::NodeRemoved, old)]);
    assert_eq!(gaps(&search(&second, of("db", now_ms() + 1_001)).await), []);
}

#[tokio::test]
async fn a_node_that_leaves_before_its_first_anchor_is_reported() {
    let configure = |config: &mut Config| {
        steady(config);
        config.audit.anchor_every_s = 86_400;
    };
    let mut nodes = three_configured(configure).await;
    let (leader, leaving) = (take_leader(&mut nodes).await, nodes[0].member.id);
    let since_ms = now_ms();

    let remove = || async {
        let request = RemoveNodeRequest { region: REGION.into(), node_id: leaving, ..Default::default() };
        leader.members().remove_node(operator(request)).await.map(|it| it.into_inner().change.unwrap().done)
    };
    wait_for("remove the node", remove, |done| matches!(done, Ok(true))).await.unwrap();
    assert_eq!(gaps(&search(&leader, of("db", since_ms)).await), [(Cause::NodeRemoved, leaving)]);
}
