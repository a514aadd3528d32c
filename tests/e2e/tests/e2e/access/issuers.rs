//! The nodes' side of OIDC issuers: tokens in the shapes that real issuers give them, new keys, and
//! the reload of the issuers. `oidc.rs` has the callers' side.

use std::time::Instant;

use pi_client::admin::CreateCredentialRequest;
use pi_client::admin::credential::Grant;
use pi_client::secrets::WatchRequest;
use pi_client::{CallOptions, reason};
use pi_dev::{Process, Role};
use pi_e2e::process::{edit, log_of, reload};
use pi_e2e::tokens::{Job, cluster_with, log_in, send_once, token_client, trail};
use pi_e2e::{Exit, Issuer, PATIENCE, Pi, TestCluster, US, eventually, one_node};
use serde_json::{Value, json};

fn node(cluster: &TestCluster) -> &Process {
    cluster.process(Role::Region, US, 1)
}

/// Replaces the node's issuers, and waits for this line in its log.
async fn configure(cluster: &TestCluster, issuers: &[String], logged: &str) {
    edit(node(cluster), |config| {
        let others: Vec<_> = config.lines().filter(|line| !line.starts_with("issuers = ")).collect();
        format!("issuers = [{}]\n{}\n", issuers.join(","), others.join("\n"))
    });
    reload(node(cluster), logged).await;
}

/// Waits until the node's status shows issuers whose settings contain this text.
async fn await_settings(cluster: &TestCluster, text: &str) {
    let shown = || async {
        let status = cluster.node_status(US, 1).await.ok()?;
        status.issuers.iter().any(|issuer| issuer.settings.contains(text)).then_some(())
    };
    eventually(&format!("the node has an issuer with {text}"), shown).await.unwrap();
}

/// An issuer's entry with further settings.
fn with(setting: &str, more: &str) -> String {
    format!("{}, {more}}}", setting.strip_suffix('}').unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gitlab_token_with_200_groups_and_claims_of_every_type_pulls() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let cluster = cluster_with("issuers-gitlab", &[issuer.setting("gitlab", "gitlab")]).await;
    let store = "secret create db --docker-server=r.example --docker-username=bob --docker-password=pw";
    Pi::of(&cluster, "acme").await.unwrap().line(store, Exit::Success).await;

    let group = |number: u32| format!("{}/team-{number:03}", "g".repeat(100));
    let claims = "--claim project_id=20 --claim runner_id=12 --claim verified=true";
    let options = format!("--role pull --issuer gitlab {claims} --claim groups_direct={}", group(199));
    let job = Job::create(&cluster, "ci", &options).await;
    let pull = async |groups: u32| {
        let groups: Vec<_> = (0..groups).map(group).collect();
        let claims = json!({"project_id": "20", "runner_id": 12, "verified": true, "groups_direct": groups});
        let token = issuer.sign(&job.options(claims));
        job.run("echo r.example | docker-credential-pi get", vec![("PI_TOKEN", token)]).await.printed()
    };

    // The plugin's own deadline is too short to wait for the first fetch on a busy machine.
    let fetched =
        || async { (cluster.node_status(US, 1).await.ok()?.issuers[0].keys_end_ms > 0).then_some(()) };
    eventually("the node has the keys", fetched).await.unwrap();
    for (groups, answer) in
        [(200, r#""Username":"bob""#), (199, "team-001\", and 197 more]"), (300, "but the limit is 32768")]
    {
        let printed = pull(groups).await;
        assert!(printed.contains(answer), "{groups} groups: {printed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operators_audience_and_a_spiffe_bundle_log_in() {
    let (Some(sso), Some(spire)) = (Issuer::start_or_skip(), Issuer::start_or_skip()) else { return };
    spire.set(&json!({"use": "jwt-svid"}));
    let by_groups = with(&sso.setting("sso", "other"), r#"owner_claims=["groups"]"#);
    let bundle = with(&spire.setting("spire", "other"), &format!(r#"keys_url="{}/keys""#, spire.url()));
    let bundle = bundle.replacen(spire.url(), "spiffe://example.org", 1);

    let cluster = TestCluster::start("issuers-shapes", one_node).await.unwrap();
    configure(&cluster, &[by_groups.clone(), bundle.clone()], "configuration reloaded").await;
    await_settings(&cluster, "spiffe://").await;

    let web =
        Job::create(&cluster, "web", "--role read --issuer spire --claim sub=spiffe://example.org/web").await;
    let svid = spire.sign(&web.options(json!({"iss": null, "sub": "spiffe://example.org/web"})));
    log_in(&cluster, svid).await.unwrap();

    let people = Job::create(&cluster, "people", "--role read --issuer sso --claim groups=ops").await;
    let token = |groups: Value| {
        sso.sign(&people.options(json!({"aud": "api://pi.acme", "groups": groups, "email": "al@acme.test"})))
    };
    let refused = log_in(&cluster, token(json!(["ops"]))).await.unwrap_err().to_string();
    assert!(refused.contains(r#"it is "api://pi.acme""#) && refused.contains("`audiences`"), "{refused}");

    let assigned = with(&by_groups, &format!(r#"audiences={{"api://pi.acme"="{}"}}"#, people.access_key()));
    configure(&cluster, &[assigned, bundle], "configuration reloaded").await;
    await_settings(&cluster, "api://pi.acme").await;
    let whoami = people.run("pi auth whoami", vec![("PI_TOKEN", token(json!(["dev", "ops"])))]).await;
    assert!(whoami.out.contains("email=al@acme.test"), "{whoami:?}");

    let refused = log_in(&cluster, token(json!(["dev"]))).await.unwrap_err().to_string();
    assert!(refused.contains(r#"`groups` is ["dev"]"#), "{refused}");
    let recorded = || async {
        let is_refusal = |line: &str| line.contains("claim_differs") && line.contains(people.access_key());
        trail(&cluster).lines().any(is_refusal).then_some(())
    };
    eventually("the trail names the credential", recorded).await.unwrap();

    // Unlike the log's format, issuers need no restart.
    let needs_restart = "only after a restart";
    assert!(!log_of(node(&cluster)).contains(needs_restart));
    edit(node(&cluster), |config| format!("{config}\n[log]\nformat = \"json\"\n"));
    reload(node(&cluster), needs_restart).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_key_works_during_a_flood_of_unknown_keys_and_after_a_failed_fetch() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let started = Instant::now();
    let cluster = cluster_with("issuers-flood", &[issuer.setting("ci", "other")]).await;
    let job = Job::create(&cluster, "ci", "--role read --issuer ci --claim sub=repo:acme/app").await;
    let token = |changes| issuer.sign(&job.options(changes));

    // Another caller has just got a final refusal, even for the id of the next key.
    let refused = log_in(&cluster, token(json!({"kid": "rsa2"}))).await.unwrap_err();
    assert!(refused.to_string().contains("does not publish"), "{refused}");
    issuer.set(&json!({"published": ["rsa1", "rsa2"]}));
    let flood = async {
        for number in 0..u64::MAX {
            send_once(&cluster, &token(json!({"kid": format!("flood-{number}")}))).await.unwrap_err();
        }
    };
    tokio::select! {
        () = flood => unreachable!(),
        accepted = log_in(&cluster, token(json!({"by": "rsa2"}))) => accepted.unwrap(),
    }
    assert!(issuer.count("fetches") <= 1 + started.elapsed().as_secs() / 2);

    issuer.set(&json!({"fault": "down", "published": ["rsa2", "rsa3"]}));
    let newest = token(json!({"by": "rsa3"}));
    let failed = || async {
        let status = send_once(&cluster, &newest).await.err()?;
        assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
        status.message().contains("cannot fetch the keys of issuer ci").then_some(())
    };
    eventually("the refusal names the failed fetch", failed).await.unwrap();

    // The node retries without further tokens.
    let fetches = issuer.count("fetches");
    eventually("the node retries", || async { (issuer.count("fetches") >= fetches + 2).then_some(()) })
        .await
        .unwrap();
    issuer.set(&json!({"fault": null}));
    let recovered =
        || async { cluster.node_status(US, 1).await.ok()?.issuers[0].failure.is_empty().then_some(()) };
    eventually("the node has recovered", recovered).await.unwrap();
    send_once(&cluster, &newest).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reload_adds_changes_and_removes_issuers_and_a_bad_file_changes_nothing() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let cluster = TestCluster::start("issuers-reload", one_node).await.unwrap();
    let admin = Pi::of(&cluster, "acme").await.unwrap();
    let [ci, kept] = ["ci", "kept"].map(|name| issuer.setting(name, "other"));
    configure(&cluster, &[ci.clone(), kept.clone()], "configuration reloaded").await;
    await_settings(&cluster, issuer.url()).await;

    let options = |name| format!("--role read --issuer {name} --claim sub=repo:acme/app");
    let [job, other] = [
        Job::create(&cluster, "ci", &options("ci")).await,
        Job::create(&cluster, "kept", &options("kept")).await,
    ];
    let [token, other_token] = [&job, &other].map(|job| issuer.sign(&job.options(json!({"life": 900}))));
    let watch = async |token: &str| {
        let client = token_client(&cluster, US, token);
        let mut watch = client.watch(WatchRequest::default(), CallOptions::default()).unwrap();
        watch.next().await.unwrap().unwrap();
        watch
    };
    let end_of = async |mut watch: pi_client::Watch<WatchRequest>| loop {
        if let Err(error) = tokio::time::timeout(PATIENCE, watch.next()).await.unwrap().unwrap() {
            break error.to_string();
        }
    };
    let (first, mut unaffected) = (watch(&token).await, watch(&other_token).await);
    let link = unaffected.link();

    for (bad, cause) in [
        (ci.replace("https:", "http:"), "needs a URL that starts with https://"),
        (ci.replace("ca.crt", "typo.crt"), "typo.crt"),
        (with(&ci, &format!("keys_file={:?}", issuer.ca())), "invalid key set"),
        ("{".to_owned(), "keeping the current one"),
    ] {
        configure(&cluster, &[bad], cause).await;
        for token in [&token, &other_token] {
            send_once(&cluster, token).await.unwrap();
        }
    }

    // A change applies to a cached token and to its watch. It needs no fetch.
    issuer.set(&json!({"fault": "down"}));
    configure(&cluster, &[with(&ci, "lifetime_max_s=600"), kept.clone()], "added or changed").await;
    assert!(end_of(first).await.contains("lifetime is 900 s"));
    assert!(send_once(&cluster, &token).await.unwrap_err().message().contains("lifetime is 900 s"));

    let shorter = issuer.sign(&job.options(json!({"life": 600})));
    let second = watch(&shorter).await;
    configure(&cluster, std::slice::from_ref(&kept), "token issuer removed").await;
    assert!(end_of(second).await.contains("issuer ci is not configured"));
    assert!(send_once(&cluster, &shorter).await.unwrap_err().message().contains("not configured"));

    admin
        .line(
            "secret create db --docker-server=r.example --docker-username=bob --docker-password=pw",
            Exit::Success,
        )
        .await;
    while unaffected.next().await.unwrap().unwrap().secret.is_none() {}
    assert!(!link.has_changed().unwrap() && matches!(*link.borrow(), pi_client::Link::Up));

    // A reload also fetches the keys of unchanged issuers.
    issuer.set(&json!({"fault": null}));
    let healthy =
        || async { cluster.node_status(US, 1).await.ok()?.issuers[0].failure.is_empty().then_some(()) };
    eventually("the keys are fetched", healthy).await.unwrap();
    issuer.set(&json!({"published": ["rsa2"]}));
    reload(node(&cluster), "configuration reloaded").await;
    assert!(end_of(unaffected).await.contains("does not publish"));
}

/// The first attempt may have reached a leader that had the issuer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_by_the_leaders_issuers_does_not_settle_a_lost_create() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let cluster = TestCluster::start("issuers-retry", one_node).await.unwrap();
    configure(&cluster, &[issuer.setting("ci", "other")], "configuration reloaded").await;
    await_settings(&cluster, issuer.url()).await;
    let job = Job::create(&cluster, "ci", "--role read --issuer ci --claim sub=job").await;
    configure(&cluster, &[], "token issuer removed").await;

    let operator = cluster.operator(US).unwrap();
    let listed = operator.list_credentials(Default::default(), CallOptions::default()).await.unwrap();
    let stored = listed.credentials.into_iter().find(|it| it.access_key_id == job.access_key()).unwrap();
    let Some(Grant::Restricted(grant)) = stored.grant else { panic!("the credential is restricted") };
    let request = CreateCredentialRequest {
        access_key_id: stored.access_key_id,
        principal: stored.principal,
        grant: Some(pi_client::admin::create_credential_request::Grant::Restricted(grant)),
        ..Default::default()
    };

    let refused =
        || async { operator.create_credential(request.clone(), CallOptions::default()).await.err() };
    let error = eventually("the create is refused", refused).await.unwrap();
    assert_eq!((error.code(), error.reason()), (tonic::Code::InvalidArgument, Some(reason::ISSUER_MISMATCH)));
    assert!(!reason::settles_earlier_attempts(error.reason()));
}
