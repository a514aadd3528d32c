//! Login with the tokens of a local issuer, which stands in for GitHub, GitLab and others.

use pi_client::admin::GetCallerRequest;
use pi_client::secrets::WatchRequest;
use pi_client::{CallOptions, KeyFile, reason};
use pi_dev::Role;
use pi_e2e::tokens::{Job, cluster_with, log_in, send_once, signed_token, token_client, trail};
use pi_e2e::{Exit, Issuer, Pi, TestCluster, US, eventually};
use serde_json::{Value, json};

const OWN_CLOCK: &str = "this machine's clock";

async fn alarms(cluster: &TestCluster) -> String {
    Pi::configured(cluster.dir()).run(&["cluster", "status"]).await.unwrap().out
}

const BOUND: &str = "--role pull,read --namespaces dev --issuer github --claim repository_id=1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_finds_and_renews_its_token() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let cluster =
        cluster_with("oidc-job", &[issuer.setting("github", "github"), issuer.setting("gitlab", "gitlab")])
            .await;
    let admin = Pi::of(&cluster, "acme").await.unwrap();
    let store = |name| {
        format!(
            "secret create {name} -n dev --docker-server=r.example --docker-username=bob --docker-password=pw"
        )
    };
    admin.line(&store("db"), Exit::Success).await;
    let job = Job::create(&cluster, "ci", BOUND).await;
    let pull = async |job: &Job, variables| {
        job.run("echo r.example | docker-credential-pi get", variables).await.printed()
    };

    // GitHub's service hangs once.
    issuer.set(&json!({"github": job.options(json!({"hang_once": true}))}));
    let github = vec![
        ("ACTIONS_ID_TOKEN_REQUEST_URL", format!("{}/token?api-version=2.0", issuer.url())),
        ("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "request-token".to_owned()),
        ("SSL_CERT_FILE", issuer.ca().display().to_string()),
    ];
    let whoami = job.run("pi auth whoami --request-timeout 30s", github.clone()).await;
    assert!(whoami.out.contains("repository=acme/app"), "{whoami:?}");
    assert!(pull(&job, github).await.contains(r#""Username":"bob""#));
    let record = trail(&cluster).lines().find(|it| it.contains("access_image")).unwrap().to_owned();
    assert!(record.contains(r#""repository":"acme/app""#) && record.contains(r#""job":"88""#), "{record}");

    let gitlab =
        Job::create(&cluster, "gitlab", "--role pull --namespaces dev --issuer gitlab --claim project_id=5")
            .await;
    let token = issuer.sign(&gitlab.options(json!({"project_id": "5", "life": 3600})));
    assert!(pull(&gitlab, vec![("PI_TOKEN", token)]).await.contains(r#""Username":"bob""#));
    let missing = pull(&gitlab, Vec::new()).await;
    assert!(missing.contains("id-token: write") && missing.contains(&gitlab.audience), "{missing}");

    // A watch ends with its token, and resumes with the one that has replaced it in the file.
    let file = cluster.dir().join("token");
    std::fs::write(&file, issuer.sign(&job.options(json!({"age": 320})))).unwrap();
    let var = |name: &str| (name == "PI_TOKEN_FILE").then(|| file.display().to_string());
    let config = pi_client::ConfigFile::load(&job.file, |_| None).unwrap();
    let settings = config.settings(&Default::default(), &var, pi_client::settings::Side::Tenant).unwrap();
    let client = cluster.operator(US).unwrap().with_credential(settings.credential("").unwrap());
    let mut watch = client.watch(WatchRequest::default(), CallOptions::default()).unwrap();
    watch.next().await.unwrap().unwrap();
    std::fs::write(&file, issuer.sign(&job.options(json!({}))) + "\n").unwrap();

    let mut link = watch.link();
    let change = async {
        drop(
            link.wait_for(|it| matches!(it, pi_client::Link::Down(cause) if cause.contains("expired"))).await,
        );
        admin.line(&store("later"), Exit::Success).await;
    };
    let see =
        async { while watch.next().await.unwrap().unwrap().secret.is_none_or(|it| it.name != "later") {} };
    tokio::time::timeout(pi_e2e::PATIENCE, async { tokio::join!(change, see) }).await.unwrap();

    Pi::configured(cluster.dir())
        .line(&format!("credential disable {}", job.access_key()), Exit::Success)
        .await;
    while watch.next().await.unwrap().map_err(|error| assert!(error.to_string().contains("disabled"))).is_ok()
    {
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_tokens_and_bindings_are_refused_with_their_cause() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    issuer.set(&json!({"published": ["rsa1", "p256", "p384", "p521", "ed25519"]}));
    let cluster = cluster_with("oidc-bad", &[issuer.setting("github", "github")]).await;
    let (job, operator) = (Job::create(&cluster, "ci", BOUND).await, Pi::configured(cluster.dir()));
    let try_with = async |changes| log_in(&cluster, issuer.sign(&job.options(changes))).await;

    for (by, alg) in [
        ("rsa1", "RS256"),
        ("rsa1", "PS384"),
        ("p256", "ES256"),
        ("p384", "ES384"),
        ("p521", "ES512"),
        ("ed25519", "EdDSA"),
    ] {
        try_with(json!({"by": by, "alg": alg})).await.unwrap();
    }
    try_with(json!({"aud": ["other", job.audience.replace(&format!("/{US}"), "")]})).await.unwrap();

    let with_key = cluster.tenant_keys("acme").await.unwrap().access_key_id.to_string();
    for (changes, cause) in [
        (json!({"iss": "https://other.example"}), "`iss` does not match"),
        (json!({"aud": "https://github.com/acme"}), "audience is not accepted"),
        (json!({"aud": job.audience.replace(US, "eu-west1")}), "audience is not accepted"),
        (json!({"aud": [job.audience, 7]}), "audience is not accepted"),
        (json!({"aud": job.audience.replace(job.access_key(), &with_key)}), "invalid credential"),
        (json!({"alg": "none"}), "algorithm"),
        (json!({"alg": "HS256"}), "algorithm"),
        (json!({"by": "p256", "alg": "ES256", "kid": "rsa1"}), "algorithm"),
        (json!({"by": "rsa2", "kid": "rsa1"}), "signature does not match"),
        (json!({"by": "rsa2"}), "does not publish"),
        (json!({"by": "ed25519", "alg": "EdDSA", "kid": job.access_key()}), "invalid credential"),
        (json!({"repository_id": "2"}), "`repository_id` is \"2\""),
        (json!({"repository_id": "\u{1b}".repeat(900)}), "\\u{1b}\" (shortened)"),
        (json!({"repository_id": 11}), "`repository_id` is 11,"),
        (json!({"repository_id": ["2", 3]}), "`repository_id` is [\"2\", 3]"),
        (json!({"nbf": "99999999999"}), "`nbf`"),
        (json!({"exp": null}), "`exp`"),
        (json!({"age": 400}), "expired"),
        (json!({"age": -100}), "begins in"),
        (json!({"life": 3601}), "lifetime is 3601 s"),
    ] {
        let error = try_with(changes.clone()).await.unwrap_err();
        assert!(
            error.reason() == Some(reason::UNAUTHENTICATED)
                && error.to_string().contains(cause)
                && !error.to_string().contains(OWN_CLOCK),
            "{changes}: {error}"
        );
    }
    // Only a token that the caller has signed itself depends on the caller's clock.
    let expired = signed_token(&cluster.operator_keys().unwrap(), US, -400);
    let error = log_in(&cluster, expired.expose().to_owned()).await.unwrap_err();
    assert!(error.to_string().contains(OWN_CLOCK), "{error}");

    // `pi` completes the audience from the credential's file, and gives no advice on keys.
    for (changes, cause) in [
        (json!({"aud": "pi"}), format!("expected pi-dev/{US}/{}", job.access_key())),
        (json!({"repository_id": "2"}), "`repository_id` is \"2\"".to_owned()),
    ] {
        for line in ["pi secret list", "echo r.example | docker-credential-pi get"] {
            let error =
                job.run(line, vec![("PI_TOKEN", issuer.sign(&job.options(changes.clone())))]).await.err;
            assert!(error.contains(&cause) && !error.contains("--access-key"), "{line}: {error}");
        }
    }

    // `pi` refuses to send such a token.
    let oversized = issuer.sign(&job.options(json!({"padding": "x".repeat(25_000)})));
    assert!(send_once(&cluster, &oversized).await.unwrap_err().message().contains("longer than 32768"));

    for (options, code, cause) in [
        ("--issuer github", Exit::Usage, "names the owner"),
        ("--issuer github --claim repository=acme/app", Exit::Error, "repository_id or repository_owner_id"),
        ("--issuer github --claim repository_id=acme/app", Exit::Error, "must be a number"),
        ("--issuer github --namespace-from-token", Exit::Error, "kind \"kubernetes\""),
        ("--issuer gitlab --claim project_id=1", Exit::Error, "configured issuers: github"),
    ] {
        let printed =
            operator.line(&format!("credential create x --tenant acme --role pull {options}"), code).await;
        assert!(printed.contains(cause), "{options}: {printed}");
    }

    // A cached token is not accepted by a credential that returns with other claims.
    let token = issuer.sign(&job.options(json!({})));
    log_in(&cluster, token.clone()).await.unwrap();
    operator.line(&format!("credential delete {}", job.access_key()), Exit::Success).await;
    let text = std::fs::read_to_string(&job.file).unwrap().replace("repository_id", "repository_owner_id");
    assert!(KeyFile::parse(&text).is_ok());
    std::fs::write(&job.file, text).unwrap();
    operator.line(&format!("credential create --resume {}", job.file.display()), Exit::Success).await;
    assert!(log_in(&cluster, token).await.unwrap_err().to_string().contains("`repository_owner_id`"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_rotation_needs_no_action_and_an_outage_raises_only_an_alarm() {
    let Some(issuer) = Issuer::start_or_skip() else { return };
    let mut cluster = cluster_with("oidc-keys", &[issuer.setting("github", "github")]).await;
    let job = Job::create(&cluster, "ci", BOUND).await;
    let token = |by: &str| issuer.sign(&job.options(json!({"by": by})));
    let restart = async |cluster: &mut TestCluster| {
        cluster.stop(Role::Region, US, 1).await.unwrap();
        cluster.start(Role::Region, US, 1).unwrap();
        cluster.await_leader(US).await.unwrap();
    };
    let old = token("rsa1");
    log_in(&cluster, old.clone()).await.unwrap();

    issuer.set(&json!({"published": ["rsa2"]}));
    log_in(&cluster, token("rsa2")).await.unwrap();
    assert!(log_in(&cluster, old).await.unwrap_err().to_string().contains("does not publish"));

    for (fault, cause) in [
        ("down", "status 503"),
        ("redirect", "status 302"),
        ("huge", "is larger than 262144"),
        ("slow", "timed out after 5.0 s"),
    ] {
        issuer.set(&json!({"fault": fault}));
        restart(&mut cluster).await;
        log_in(&cluster, token("rsa2")).await.unwrap();

        let raised = || async { Some(alarms(&cluster).await).filter(|it| it.contains("ISSUER_UNREACHABLE")) };
        let shown = eventually("the alarm is raised", raised).await.unwrap();
        assert!(shown.split_whitespace().collect::<Vec<_>>().join(" ").contains(cause), "{shown}");
    }

    // After more than a day without the issuer, the stored keys are no longer used.
    issuer.set(&json!({"fault": "down"}));
    let file = cluster.process(Role::Region, US, 1).dir.join("data/issuers/github.json");
    let age = |hours: i64| {
        let mut stored: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        stored["fetched_ms"] = (stored["fetched_ms"].as_i64().unwrap() - hours * 3_600_000).into();
        std::fs::write(&file, stored.to_string()).unwrap();
    };
    age(24);
    restart(&mut cluster).await;
    log_in(&cluster, token("rsa2")).await.unwrap();

    age(2);
    restart(&mut cluster).await;
    let client = token_client(&cluster, US, &token("rsa2"));
    let refused = || async {
        let briefly =
            CallOptions { deadline: Some(std::time::Duration::from_millis(400)), ..CallOptions::default() };
        let error = client.get_caller(GetCallerRequest::default(), briefly).await.unwrap_err();
        (error.reason() == Some(reason::ISSUER_UNAVAILABLE)).then_some(())
    };
    eventually("the token is refused", refused).await.unwrap();
    let raised = || async { alarms(&cluster).await.contains("ISSUER_KEYS_MISSING").then_some(()) };
    eventually("the failure is raised", raised).await.unwrap();
}
