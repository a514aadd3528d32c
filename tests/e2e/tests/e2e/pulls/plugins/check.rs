//! `pi integrate --check` against the real programs: it says ok only if they pull.

use std::os::unix::fs::symlink;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use pi_dev::{Role, bin_dir};
use pi_e2e::request::store;
use pi_e2e::tokens::{Job, cluster_with};
use pi_e2e::{EU, Exit, Pi, Registry, TestCluster, US, canary, shared, tenant};
use pi_test_support::http;
use serde_json::{Value, json};

use super::{Machine, NOT_TESTED, USER, password, payload, stand_ins, update};

const DOCKER: &str = ".docker/config.json";
const AUTH: &str = ".config/containers/auth.json";
/// The file of `podman login`. A machine's `XDG_RUNTIME_DIR` is its home.
const LOGINS: &str = "containers/auth.json";
const CONF: &str = ".config/containers/registries.conf";
const DROP_IN: &str = ".config/containers/registries.conf.d/50-pi.conf";
const LATER: &str = ".config/containers/registries.conf.d/90-other.conf";

const NAMED: &str = r#"{"credHelpers": {"HOST": "pi"}}"#;
const GLOBAL: &str = r#"credential-helpers = ["containers-auth.json", "pi"]"#;
const OLD_LOGIN: &str = r#"{"auths": {"HOST": {"auth": "OLD"}}}"#;

/// One configuration of a machine. `HOST` stands for the registry, and `OLD` for a wrong login.
struct Setup {
    files: &'static [(&'static str, &'static str)],
    env: &'static [(&'static str, &'static str)],
    /// The programs, or the versions of Podman, whose pulls succeed.
    works_with: &'static [&'static str],
}

const BOTH: &[&str] = &["docker", "podman"];

const fn files(files: &'static [(&'static str, &'static str)], works_with: &'static [&'static str]) -> Setup {
    Setup { files, env: &[], works_with }
}

const fn env(env: &'static [(&'static str, &'static str)], works_with: &'static [&'static str]) -> Setup {
    Setup { files: &[(DOCKER, NAMED)], env, works_with }
}

const SETUPS: &[Setup] = &[
    files(&[], &[]),
    files(&[(DOCKER, NAMED)], BOTH),
    files(&[(DOCKER, r#"{"credhelpers": {"HOST": "pi"}}"#)], BOTH),
    files(&[(DOCKER, "\u{feff}{\"credHelpers\": {\"HOST\": \"pi\"}}")], &[]),
    files(&[(DOCKER, r#"{"credHelpers": {"https://HOST": "pi"}}"#)], &[]),
    files(&[(DOCKER, r#"{"credHelpers": {"HOST/team": "pi"}}"#)], &[]),
    files(&[(DOCKER, r#"{"credHelpers": {"HOST": "pi"}, "auths": {"HOST": {}}}"#)], BOTH),
    files(&[(DOCKER, r#"{"credsStore": "pi"}"#)], &["docker"]),
    files(&[(DOCKER, r#"{"credsStore": "pi", "credHelpers": {"HOST": ""}}"#)], &[]),
    files(&[(DOCKER, r#"{"credsStore": "pi", "credHelpers": {"HOST": "missing"}}"#)], &[]),
    files(&[(DOCKER, r#"{"credsStore": "missing", "credHelpers": {"HOST": "pi"}}"#)], BOTH),
    files(&[(AUTH, NAMED)], &["podman"]),
    files(&[(AUTH, NAMED), (DOCKER, OLD_LOGIN)], &["podman"]),
    files(&[(AUTH, NAMED), (LOGINS, OLD_LOGIN)], &[]),
    files(&[(AUTH, NAMED), (LOGINS, "")], &[]),
    files(&[(AUTH, NAMED), (LOGINS, r#"{"auths": {"HOST": {}}}"#)], &["podman"]),
    files(&[(AUTH, NAMED), (LOGINS, r#"{"auths": {"HOST/team": {"auth": "OLD"}}}"#)], &[]),
    files(&[(AUTH, NAMED), (LOGINS, r#"{"auths": {"HOST/other": {"auth": "OLD"}}}"#)], &["podman"]),
    files(&[(AUTH, NAMED), (CONF, "[[registry]]\nlocation = 'HOST'\nblocked = true")], &[]),
    files(&[(DROP_IN, GLOBAL)], &["podman"]),
    files(&[(DROP_IN, GLOBAL), (DOCKER, r#"{"auths": {"https://HOST/v1/": {"auth": "OLD"}}}"#)], &[]),
    files(&[(DROP_IN, GLOBAL), (LATER, r#"credential-helpers = ["containers-auth.json"]"#)], &[]),
    files(
        &[(DROP_IN, r#"credential-helpers = ["pi", "containers-auth.json"]"#), (LOGINS, OLD_LOGIN)],
        &["podman"],
    ),
    Setup {
        files: &[("elsewhere/config.json", NAMED)],
        env: &[("DOCKER_CONFIG", "elsewhere")],
        works_with: BOTH,
    },
    Setup {
        files: &[("job.json", NAMED)],
        env: &[("REGISTRY_AUTH_FILE", "job.json")],
        works_with: &["podman"],
    },
    env(&[("PI_NAMESPACE", "empty")], &[]),
    env(&[("PI_CONFIG", "nowhere")], &[]),
    env(&[("PI_PULL_SECRETS", "gone,regcred")], BOTH),
    env(&[("PI_PULL_SECRETS", "wrong")], &[]),
    env(&[("PI_PULL_SECRETS", "expired")], &[]),
    env(&[("PI_PULL_SECRETS", "other-project")], &[]),
];

fn expired_token() -> String {
    format!("{}.{}.x", canary::PASSWORD, URL_SAFE_NO_PAD.encode(r#"{"exp":1600000000}"#))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_agrees_with_docker_and_skopeo_on_every_configuration() {
    if pi_test_report::lacks(&["docker"]) {
        return;
    }
    let right = password("right");
    let registry = Registry::start(&[(USER, &right)]).await.unwrap();
    registry.push("team/app", "v1", 100).await.unwrap();
    let (host, image) = (registry.address(), registry.reference("team/app", "v1"));

    let cluster = shared().await.unwrap();
    let tenant = tenant("check");
    let client = cluster.client(&tenant, US).await.unwrap();
    store(&client, "regcred", payload(&[(host, &right), ("docker.io", &right)])).await;
    store(&client, "wrong", payload(&[(host, "wrong")])).await;
    store(&client, "expired", payload(&[(host, &expired_token())])).await;
    store(&client, "other-project", payload(&[(&format!("{host}/other"), "other")])).await;

    let first = Machine::with(&cluster, &tenant, "pull").await;
    let daemon = stand_ins::daemon(&first.at("docker.sock"), Some(right));
    let machine_with = |setup: &Setup| {
        let mut machine = Machine { home: tempfile::tempdir().unwrap(), env: first.env.clone() };
        machine.trust(&registry);
        machine.env.push(("DOCKER_HOST", daemon.clone()));
        machine.env.extend(setup.env.iter().map(|(name, value)| (*name, (*value).to_owned())));
        for (file, text) in setup.files {
            machine.write(file, &text.replace("HOST", host).replace("OLD", &STANDARD.encode("bob:old")));
        }
        machine
    };

    let source = format!("docker://{image}");
    let programs =
        [("docker", vec!["docker", "pull", &image]), ("podman", vec!["skopeo", "inspect", "--raw", &source])];
    for setup in SETUPS {
        let machine = machine_with(setup);
        for (program, pull) in &programs {
            let check = ["pi", "integrate", program, "--check", &image];
            let (pulled, checked) = tokio::join!(machine.run(pull, ""), machine.run(&check, ""));
            let code = if setup.works_with.contains(program) { Exit::Success } else { Exit::Error };
            let about = format!("{program} with {:?} {:?}: {pulled:#?} {checked:#?}", setup.files, setup.env);
            assert_eq!((pulled.code, checked.code), (code, code), "{about}");
            assert!(!checked.out.contains(canary::PASSWORD), "{about}");
        }
    }

    let machine = machine_with(&env(&[], BOTH));
    let checked = machine.ok(&["pi", "integrate", "docker", "--check", &image], "").await;
    assert!(!checked.contains(NOT_TESTED), "{checked}");
    assert!(
        checked.contains("user bob from secret regcred in us-central1: it is older than another secret"),
        "{checked}"
    );

    // Docker knows Docker Hub by one key only. Its daemon is the stand-in, so nothing goes there.
    for (key, code) in [
        ("docker.io", Exit::Error),
        ("index.docker.io", Exit::Error),
        ("registry-1.docker.io", Exit::Error),
        ("https://index.docker.io/v1/", Exit::Success),
    ] {
        machine.write(DOCKER, &NAMED.replace("HOST", key));
        let pulled = machine.run(&["docker", "pull", "team/app"], "").await;
        let checked = machine.run(&["pi", "integrate", "docker", "--check"], "").await;
        assert_eq!((pulled.code, checked.code), (code, code), "{key}: {pulled:#?} {checked:#?}");
        assert!(checked.out.contains("https://index.docker.io/v1/"), "{checked:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_runs_every_provider_as_a_kubelet_would() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("providers");
    let client = cluster.client(&tenant, US).await.unwrap();
    let expired = expired_token();
    let logins =
        [("nexus:5000", "a"), ("1.ecr.example.com", "b"), ("docker.io", "c"), ("old.example.com", &expired)];
    store(&client, "regcred", payload(&logins)).await;

    let machine = Machine::with(&cluster, &tenant, "pull,read").await;
    let credential = machine.at("credential.yaml").display().to_string();
    for name in ["pi-credential-provider", "pi-credential-provider-b"] {
        symlink(bin_dir().unwrap().join("pi-credential-provider"), machine.at(name)).unwrap();
    }
    let provider = |changes: Value| {
        let mut provider = json!({
            "name": "pi-credential-provider",
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            "matchImages": ["nexus:5000"],
            "defaultCacheDuration": "10s",
            "env": [{"name": "PI_CONFIG", "value": credential}],
        });
        provider.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        provider
    };
    let images = |images: &[&str]| vec![provider(json!({ "matchImages": images }))];
    let version =
        |it: &str| vec![provider(json!({"apiVersion": format!("credentialprovider.kubelet.k8s.io/{it}")}))];
    let second = |changes: Value| vec![provider(json!({})), provider(changes)];

    let cases = [
        (images(&["nexus:5000", "docker.io"]), Exit::Success, "from secret regcred"),
        (images(&["*.ecr.example.com"]), Exit::Success, "from secret regcred"),
        (images(&["*.other.example.com"]), Exit::Error, "no secret has a login"),
        (images(&["old.example.com"]), Exit::Error, "the password expired"),
        (images(&["https://nexus"]), Exit::Error, "no image can match it"),
        (images(&["index.docker.io"]), Exit::Error, "no image can match it"),
        (version("v1beta1"), Exit::Success, "from secret regcred"),
        (version("v1alpha1"), Exit::Error, "Set this apiVersion"),
        // The user's own PI_CONFIG works, but a kubelet does not have it.
        (vec![provider(json!({"env": [], "matchImages": ["*.ecr.example.com"]}))], Exit::Error, "PI_CONFIG"),
        (
            second(json!({"name": "pi-credential-provider-b"})),
            Exit::Success,
            "nexus:5000 (pi-credential-provider-b)",
        ),
        (
            second(json!({"name": "pi-credential-provider-b", "args": ["--namespace=empty"]})),
            Exit::Error,
            "namespace empty",
        ),
        (
            second(json!({"name": "ecr-credential-provider"})),
            Exit::Error,
            "ecr-credential-provider was not found",
        ),
        (second(json!({})), Exit::Error, "two providers have the name"),
    ];
    for (providers, code, expected) in cases {
        let config = json!({"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": providers});
        machine.write("providers/pi.json", &config.to_string());
        let check = ["pi", "integrate", "kubelet", "--check", "--file", "providers", "--bin-dir", "."];
        let checked = machine.run(&check, "").await;
        assert!(checked.code == code && checked.out.contains(expected), "{config}: {checked:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_tries_every_region_that_the_plugin_would_fail_over_to() {
    let mut cluster = TestCluster::start("check-failover", |spec| spec.nodes = 1).await.unwrap();
    let login = |password| payload(&[("r.test", password)]);
    store(&cluster.client("acme", US).await.unwrap(), "regcred", login("right")).await;

    let mut machine = Machine::with(&cluster, "acme", "pull,read").await;
    let credential = machine.at("credential.yaml").display().to_string();
    let regions = format!("{US},{EU}");
    machine.env.push(("PI_REGION", regions.clone()));
    machine.write(DOCKER, &NAMED.replace("HOST", "r.test"));
    let print = ["pi", "integrate", "kubelet", "*.test"];
    machine.write("provider.yaml", &machine.ok(&print, "").await.replace("/etc/pi/config", &credential));

    let bin = format!("--bin-dir={}", bin_dir().unwrap().display());
    let check = async |code: Exit, expected: &str| {
        for program in [&["docker"][..], &["kubelet", "--file=provider.yaml", &bin]] {
            let checked = machine.run(&[&["pi", "integrate", "--check"], program].concat(), "").await;
            assert!(checked.code == code && checked.out.contains(expected), "{expected}: {checked:#?}");
        }
    };
    check(Exit::Error, "region eu-west1 refuses the lookup").await;

    // The guide's command.
    Pi::configured(cluster.dir()).ok(&["credential", "create", "--resume", &credential, "-r", EU]).await;
    check(Exit::Error, "region eu-west1 has no login for r.test").await;

    let eu = cluster.client("acme", EU).await.unwrap();
    store(&eu, "regcred", login(canary::PASSWORD)).await;
    check(Exit::Error, "region eu-west1 has another login, from secret regcred").await;
    update(&eu, "regcred", login("right")).await;
    check(Exit::Success, "from secret regcred in us-central1").await;

    // A renewal that has missed a region leaves two valid tokens.
    let token = |expiry: u64| {
        let claims = URL_SAFE_NO_PAD.encode(json!({ "exp": expiry }).to_string());
        payload(&[("r.test", &format!("{}.{claims}.x", canary::PASSWORD))])
    };
    update(&cluster.client("acme", US).await.unwrap(), "regcred", token(9_000_000_000)).await;
    update(&eu, "regcred", token(8_000_000_000)).await;
    check(Exit::Success, "Warning: region eu-west1 has another token of the same user").await;
    update(&eu, "regcred", token(1_600_000_000)).await;
    check(Exit::Error, "region eu-west1 has another login").await;

    // Each region may have its own account, whose token must not have expired.
    let of_robot = |payload: Vec<u8>| {
        let mut payload: serde_json::Value = serde_json::from_slice(&payload).unwrap();
        payload["auths"]["r.test"]["username"] = "robot-eu".into();
        payload.to_string().into_bytes()
    };
    update(&eu, "regcred", of_robot(login(canary::PASSWORD))).await;
    check(Exit::Success, "Warning: region eu-west1 has another user's login, from secret regcred").await;
    update(&eu, "regcred", of_robot(token(1_600_000_000))).await;
    check(Exit::Error, "region eu-west1 has another login").await;

    // The user's own login, for a registry that no other secret serves.
    let mut alice = Machine::in_regions(&cluster, "alice", "read,write,access", &regions).await;
    alice.env.push(("PI_LOGIN_SECRET", "logins".to_owned()));
    alice.write(DOCKER, &NAMED.replace("HOST", "own.test"));
    let own = json!({"ServerURL": "own.test", "Username": "alice", "Secret": "own"});
    alice.ok(&["docker-credential-pi", "store"], &own.to_string()).await;
    let checked = alice.ok(&["pi", "integrate", "--check", "docker"], "").await;
    assert!(checked.contains("Warning: region eu-west1 has no login for own.test"), "{checked}");

    cluster.kill(Role::Region, EU, 1).await.unwrap();
    check(Exit::Success, "Warning: region eu-west1 is unreachable").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_of_a_setup_for_pods_needs_no_token() {
    // Nothing listens there, and no token is verified.
    let issuer = r#"{name="k8s", kind="kubernetes", url="https://127.0.0.1:1"}"#;
    let cluster = cluster_with("check-pods", &[issuer.to_owned()]).await;
    let pods = Job::create(&cluster, "pods", "--role pull --issuer k8s --namespace-from-token").await;
    let file = pods.file.to_str().unwrap();

    let machine = Machine::with(&cluster, "acme", "pull").await;
    store(&cluster.client("acme", US).await.unwrap(), "regcred", payload(&[("r.example.com", "x")])).await;
    let print = ["pi", "integrate", "kubelet", "--pods", file, "r.example.com", "*.example.org"];
    let printed = machine.run(&print, "").await;
    let printed =
        printed.reports("up to Kubernetes 1.34, any pod").succeeded().replace("/etc/pi/config", file);

    let bin = bin_dir().unwrap();
    let check = async |config: &str, images: &[&str], code: Exit, expected: &str| {
        machine.write("provider.yaml", config);
        let line = ["pi", "integrate", "kubelet", "--check", "--file=provider.yaml", "--bin-dir"];
        let checked = machine.run(&[&line[..], &[bin.to_str().unwrap()], images].concat(), "").await;
        let is_as_expected = checked.code == code && checked.out.contains(expected);
        assert!(is_as_expected && !checked.out.contains("GitHub"), "{config}: {checked:#?}");
    };
    check(&printed, &[], Exit::Success, "each pod logs in to us-central1").await;
    check(&printed, &["r.example.com/app:v1"], Exit::Success, "start a pod").await;
    check(&printed, &["other.example.com/app:v1"], Exit::Error, "Add other.example.com to matchImages").await;

    let other_region = pods.audience.replace(US, "mars");
    for (from, to, expected) in [
        (pods.audience.as_str(), "sts.example.com", "does not name a credential of cluster"),
        (&pods.audience, &other_region, "is valid only in region mars"),
        ("value: us-central1", "value: mars", "the gateway has no region mars"),
        (file, "/nowhere", "/nowhere"),
        ("r.example.com", "https://r.example.com", "no image can match it"),
    ] {
        assert!(printed.contains(from), "{printed}");
        check(&printed.replace(from, to), &[], Exit::Error, expected).await;
    }

    // A provider with a key ignores tokens for another service, so its lookups can be tested.
    let with_key = printed.replace(file, machine.at("credential.yaml").to_str().unwrap());
    check(
        &with_key.replace(&pods.audience, "sts.example.com"),
        &["r.example.com"],
        Exit::Success,
        "from secret regcred",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_passes_for_a_plain_http_registry_and_sends_it_no_login() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("plain-http");
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&[("plain.test", "pw")])).await;
    let mut machine = Machine::with(&cluster, &tenant, "pull").await;
    machine.write(DOCKER, &NAMED.replace("HOST", "plain.test"));

    for (status, code) in [(401, Exit::Success), (404, Exit::Error)] {
        // The server is reached as a proxy, so that the registry's name is not on loopback.
        let answer =
            move |_: &str, _: &http::Request| http::Answer::status(status).with("www-authenticate", "Basic");
        let server = http::Server::start(answer).await;
        machine
            .env
            .extend(["HTTP_PROXY", "HTTPS_PROXY"].map(|name| (name, format!("http://{}", server.address))));

        let checked = machine.run(&["pi", "integrate", "docker", "--check", "plain.test/app:v1"], "").await;

        assert_eq!(checked.code, code, "{checked:#?}");
        assert_eq!(checked.out.contains("the login was not tested"), code == Exit::Success, "{checked:#?}");
        assert!(server.requests().iter().all(|request| request.header("authorization").is_empty()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_in_plain_http_hides_no_fault_of_a_registry_with_tls() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("both-ports");
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&[("both.test", "pw")])).await;
    let mut machine = Machine::with(&cluster, &tenant, "pull").await;
    machine.write(DOCKER, &NAMED.replace("HOST", "both.test"));

    // The proxy plays port 80 itself, and connects port 443 to a registry with an untrusted CA.
    let registry = Registry::start(&[(USER, "pw")]).await.unwrap();
    let with_tls = registry.address().to_owned();
    let proxy = http::Server::start(move |_, request| match request.method.as_str() {
        "CONNECT" => http::Answer::tunnel(&with_tls),
        _ => http::Answer::status(401).with("www-authenticate", "Basic"),
    });
    let proxy = proxy.await;
    machine.env.push(("HTTP_PROXY", format!("http://{}", proxy.address)));

    let stopped = pi_test_support::proxy::closed_address().to_string();
    for (address, cause) in
        [(&proxy.address, "the certificate of both.test"), (&stopped, "the proxy refused")]
    {
        machine.env.push(("HTTPS_PROXY", format!("http://{address}")));
        let checked = machine.run(&["pi", "integrate", "docker", "--check", "both.test/app:v1"], "").await;
        assert!(checked.code == Exit::Error && checked.out.contains(cause), "{checked:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_and_write_name_an_earlier_login_of_nerdctl() {
    let cluster = shared().await.unwrap();
    let tenant = tenant("nerdctl");
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&[("r.test", "pw")])).await;
    let machine = Machine::with(&cluster, &tenant, "pull").await;
    let integrate =
        async |program, option| machine.run(&["pi", "integrate", program, option, "r.test"], "").await;
    let advice = "pi integrate containerd --write r.test:443";

    for (config, hides_pi) in [
        (r#"{"auths": {"r.test:443": OLD}}"#, true),
        (r#"{"auths": {"https://r.test:443": OLD}, "credHelpers": {"r.test": "pi"}}"#, true),
        (r#"{"auths": {"r.test:443": {}}, "credsStore": "other"}"#, true),
        (r#"{"auths": {"r.test:443": OLD}, "credsStore": "pi"}"#, false),
        (r#"{"auths": {"r.test:443": {}, "r.test": {}, "r.test:5000": OLD}}"#, false),
    ] {
        machine.write(DOCKER, &config.replace("OLD", r#"{"auth": "Ym9iOm9sZA=="}"#));
        assert_eq!(integrate("containerd", "--write").await.err.contains(advice), hides_pi, "{config}");
        let of_containerd = if hides_pi { Exit::Error } else { Exit::Success };
        for (program, code) in [("docker", Exit::Success), ("containerd", of_containerd)] {
            let checked = integrate(program, "--check").await;
            assert_eq!(
                (checked.code, checked.out.contains(advice)),
                (code, hides_pi),
                "{config}: {checked:#?}"
            );
        }

        machine.ok(&["sh", "-c", advice], "").await;
        integrate("containerd", "--check").await.succeeded();
        machine.ok(&["docker-credential-pi", "get"], "r.test:443").await;
    }
}

/// The expected values are those of real pulls with these two versions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_searches_for_files_like_the_installed_podman() {
    const OLD: &str = "4.3.1";
    const NEW: &str = "6.1.1";
    const OTHER: &str = r#"credential-helpers = ["containers-auth.json"]"#;
    const XDG: &[(&str, &str)] = &[("XDG_CONFIG_HOME", "xdg")];
    const CHOSEN: &[(&str, &str)] = &[("CONTAINERS_REGISTRIES_CONF", "a.conf")];
    const OVERRIDE: &[(&str, &str)] = &[("CONTAINERS_REGISTRIES_CONF_OVERRIDE", "a.conf")];

    let cluster = shared().await.unwrap();
    let tenant = tenant("podman-6");
    store(&cluster.client(&tenant, US).await.unwrap(), "regcred", payload(&[("r.test", "pw")])).await;
    let first = Machine::with(&cluster, &tenant, "pull").await;

    for Setup { files, env, works_with } in [
        files(&[(CONF, OTHER), (DROP_IN, GLOBAL)], &[OLD, NEW]),
        files(&[(DROP_IN, GLOBAL), (LATER, OTHER)], &[]),
        Setup { files: &[(DROP_IN, GLOBAL)], env: XDG, works_with: &[OLD] },
        Setup { files: &[("xdg/containers/registries.conf", GLOBAL)], env: XDG, works_with: &[NEW] },
        Setup { files: &[(DROP_IN, GLOBAL), ("a.conf", "")], env: CHOSEN, works_with: &[OLD] },
        Setup { files: &[(DROP_IN, GLOBAL), ("a.conf", OTHER)], env: OVERRIDE, works_with: &[OLD] },
        Setup { files: &[(DROP_IN, GLOBAL)], env: OVERRIDE, works_with: &[OLD] },
    ] {
        let mut machine = Machine { home: tempfile::tempdir().unwrap(), env: first.env.clone() };
        machine.env.extend(
            env.iter().map(|(name, value)| (*name, machine.home.path().join(value).display().to_string())),
        );
        files.iter().for_each(|(file, text)| machine.write(file, text));

        for version in [OLD, NEW] {
            let check =
                "cat >podman && chmod +x podman && PATH=$HOME:$PATH pi integrate podman --check r.test";
            let checked =
                machine.run(&["sh", "-c", check], &format!("#!/bin/sh\necho podman version {version}")).await;
            assert_eq!(
                checked.code == Exit::Success,
                works_with.contains(&version),
                "{version} {files:?} {env:?}: {checked:#?}"
            );
        }
    }
}
