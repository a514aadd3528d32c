//! Credentials and quotas as manifests, with two regions and the tokens of a local issuer.

mod prune;

use pi_client::admin::GetCallerRequest;
use pi_client::secrets::WatchRequest;
use pi_client::{CallOptions, Client};
use pi_e2e::command::execute;
use pi_e2e::files::write_in;
use pi_e2e::tokens::token_client;
use pi_e2e::{EU, Exit, Issuer, PATIENCE, Pi, TestCluster, US, assert_has};
use pi_types::phrases::NO_CHANGE;
use serde_json::{Value, json};

const ACCESS: &str = "\
apiVersion: secrets.pi/v1
kind: Credential
metadata: {name: ci, tenant: zeta}
spec:
  roles: [pull, read]
  issuer: github
  claims: {repository_id: '1'}
---
apiVersion: secrets.pi/v1
kind: Quota
metadata: {name: zeta}
spec: {secrets: 50}
";
const AUDIENCE: &str = "pi-dev/zeta:ci";
/// The start of every warning of `pi`.
const WARNING: &str = "Warning: ";

struct Site {
    issuer: Issuer,
    cluster: TestCluster,
    operator: Pi,
}

impl Site {
    async fn start(name: &str) -> Option<Self> {
        let issuer = Issuer::publishing_or_skip("p256")?;
        let cluster = TestCluster::start(name, |spec| {
            spec.nodes = 1;
            spec.region_settings
                .push(("issuers".to_owned(), format!("[{}]", issuer.setting("github", "github"))));
        });
        let cluster = cluster.await.unwrap();
        Some(Self { issuer, operator: Pi::configured(cluster.dir()), cluster })
    }

    fn file(&self, name: &str, text: &str) -> String {
        write_in(self.cluster.dir(), name, text)
    }

    async fn run(&self, line: &str, code: Exit) -> String {
        self.operator.line(line, code).await
    }

    /// Runs a command with `-f` and a file that has `text`.
    async fn with(&self, line: &str, text: &str, code: Exit) -> String {
        self.run(&format!("{line} -f {}", self.file("access.yaml", text)), code).await
    }

    async fn stdout(&self, line: &str) -> String {
        self.operator.ok(&Vec::from_iter(line.split(' '))).await.out
    }

    fn token(&self, audience: &str, repository: &str) -> String {
        let claims = json!({"aud": audience, "sub": "job", "repository_id": repository});
        self.issuer.sign(&json!({"claims": claims, "by": "p256", "alg": "ES256"}))
    }

    fn job(&self, region: &str, audience: &str, repository: &str) -> Client {
        token_client(&self.cluster, region, &self.token(audience, repository))
    }

    /// The name under which a job logs in, or the refusal.
    async fn log_in(&self, region: &str, audience: &str, repository: &str) -> String {
        let job = self.job(region, audience, repository);
        match job.get_caller(GetCallerRequest::default(), CallOptions::default()).await {
            Ok(caller) => caller.credential.unwrap().principal,
            Err(error) => error.to_string(),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_is_compared_applied_exported_and_deleted() {
    let Some(site) = Site::start("access-cycle").await else { return };

    // Neither a diff nor a dry run stores anything.
    assert_has(
        &site.with("diff --all-regions", ACCESS, Exit::Differs).await,
        &["--- eu-west1/credential/zeta:ci", "+  secrets: 50"],
    );
    assert_has(
        &site.with("apply --dry-run=server", ACCESS, Exit::Success).await,
        &["created (server dry run)"],
    );
    site.run("get tenants zeta --all-regions", Exit::Error).await;

    let applied = site.with("apply --all-regions", ACCESS, Exit::Success).await;
    assert_has(
        &applied,
        &["eu-west1: credential/zeta:ci created", "us-central1: quota/zeta configured", AUDIENCE, "is new"],
    );
    assert_eq!(site.with("diff --all-regions", ACCESS, Exit::Success).await, "");
    assert_eq!(site.with("apply --all-regions", ACCESS, Exit::Success).await.matches("unchanged").count(), 4);
    assert_has(&site.with("create", ACCESS, Exit::Partial).await, &["zeta:ci already exists"]);

    // One audience serves all regions, and one with a region only that region.
    let regional = format!("pi-dev/{US}/zeta:ci");
    for (region, audience) in [(US, AUDIENCE), (EU, AUDIENCE), (US, &regional)] {
        assert_eq!(site.log_in(region, audience, "1").await, "ci");
    }
    for (audience, repository) in
        [(&*regional, "1"), ("other/zeta:ci", "1"), ("pi-dev/acme:ci", "1"), (AUDIENCE, "2")]
    {
        assert_ne!(site.log_in(EU, audience, repository).await, "ci");
    }

    let tenant: Value =
        serde_json::from_str(&site.stdout("get tenant/zeta -o json --all-regions").await).unwrap();
    assert_eq!(
        tenant["status"],
        json!({"secrets": {"used": 0, "quota": 50}, "pods": {"used": 0, "quota": 20}, "credentials": 1, "regions": [EU, US]})
    );
    assert_has(
        &site.run("get issuers", Exit::Success).await,
        &["github", site.issuer.url(), "1/1", "current"],
    );
    assert_has(&site.run("get credentials", Exit::Success).await, &[AUDIENCE, "repository_id=1", "operator"]);

    // An export has only what a manifest can describe, and restores it under the same audience.
    let credentials = site.stdout("get credentials -o yaml --all-regions").await;
    let exported = format!("{credentials}---\n{}", site.stdout("get quota zeta -o yaml").await);
    assert_eq!(site.with("diff --all-regions", &exported, Exit::Success).await, "");
    assert_has(
        &site.with("delete --all-regions", ACCESS, Exit::Success).await,
        &["zeta:ci deleted", "quota/zeta deleted"],
    );
    site.run("get tenants zeta --all-regions", Exit::Error).await;
    assert_ne!(site.log_in(US, AUDIENCE, "1").await, "ci");
    site.with(&format!("apply -r {EU},{US}"), &exported, Exit::Success).await;
    assert_eq!(site.log_in(US, AUDIENCE, "1").await, "ci");

    // Only `-r` chooses the regions of an export.
    let from_eu = site.stdout(&format!("get credential ci -o yaml -r {EU}")).await;
    for line in ["delete", "delete --all-regions", "apply", "apply --all-regions", "create"] {
        assert_has(
            &site.with(line, &from_eu, Exit::Usage).await,
            &["such an export needs -r", "-r eu-west1"],
        );
    }
    assert_has(&site.with("apply", &exported, Exit::Usage).await, &["Export one region at a time"]);
    assert_eq!(site.log_in(US, AUDIENCE, "1").await, "ci");

    // The exported credential file is a complete configuration.
    let job =
        Pi::with_config(site.file("pi.yaml", &site.stdout(&format!("credential export ci -r {US}")).await));
    let whoami = |token: &str| execute(job.command(&["auth", "whoami"]).unwrap().env("PI_TOKEN", token));
    assert_has(&whoami(&site.token(AUDIENCE, "1")).out, &["tenant/zeta"]);

    // A refusal names the readable audience, and shows that of the token.
    let failure = |token: &str| whoami(token).err;
    assert_has(&failure(&site.token("other", "1")), &[&format!("expected {regional}.")]);
    assert_has(&failure(&site.token("pi-dev/zeta:cj", "1")), &["no credential", "is \"pi-dev/zeta:cj\""]);

    assert_has(&site.run("credential export operator", Exit::Error).await, &["has a secret key"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_claims_need_force_and_end_the_watches_of_the_old_ones() {
    let Some(site) = Site::start("access-force").await else { return };
    site.with("apply", ACCESS, Exit::Success).await;
    let mut watch =
        site.job(US, AUDIENCE, "1").watch(WatchRequest::default(), CallOptions::default()).unwrap();
    watch.next().await.unwrap().unwrap();

    let more_roles = ACCESS.replace("[pull, read]", "[read, access]");
    assert_has(
        &site.with("diff", &more_roles, Exit::Differs).await,
        &["\n   - read\n-  - pull\n+  - access\n"],
    );
    assert_has(&site.with("apply", &more_roles, Exit::Success).await, &["zeta:ci configured"]);

    // Only a change that takes rights away, and gives none, needs no --force.
    let in_namespaces =
        |list: &str| more_roles.replace("  issuer:", &format!("  namespaces: [{list}]\n  issuer:"));
    for narrower in ["default, dev, prod", "default, dev"].map(in_namespaces) {
        assert!(!site.with("diff", &narrower, Exit::Differs).await.contains("--force"));
        assert_has(&site.with("apply", &narrower, Exit::Success).await, &["zeta:ci configured"]);
    }
    assert_has(
        &site.with("apply", &in_namespaces("default, prod"), Exit::Partial).await,
        &["more namespaces"],
    );
    assert_has(&site.run("get credential ci", Exit::Success).await, &[" default,dev "]);

    let moved = ACCESS.replace("'1'", "'2'");
    assert_has(&site.with("diff", &moved, Exit::Differs).await, &["needs --force"]);
    assert_has(&site.with("apply", &moved, Exit::Partial).await, &["--force"]);
    assert_eq!(site.log_in(US, AUDIENCE, "1").await, "ci");

    // A refused replacement leaves the credential as it is.
    let unknown = moved.replace("issuer: github", "issuer: gitlab");
    for command in ["diff", "apply --force", "apply --force --dry-run=server"] {
        assert_has(
            &site.with(command, &unknown, Exit::Partial).await,
            &["document 1", "no token issuer gitlab"],
        );
    }
    assert_eq!(site.log_in(US, AUDIENCE, "1").await, "ci");

    assert_has(&site.with("apply --force", &moved, Exit::Success).await, &["zeta:ci replaced"]);
    assert_eq!(site.log_in(US, AUDIENCE, "2").await, "ci");
    assert_has(&site.log_in(US, AUDIENCE, "1").await, &["repository_id"]);
    let ends = async { while watch.next().await.unwrap().is_ok() {} };
    tokio::time::timeout(PATIENCE, ends).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_never_enables_what_an_operator_disabled() {
    const DISABLED: &str = "not created, because it is disabled in us-central1";
    let Some(site) = Site::start("access-disabled").await else { return };
    site.with(&format!("apply -r {US}"), ACCESS, Exit::Success).await;
    site.run("credential disable zeta:ci", Exit::Success).await;

    let (more_roles, moved) = (ACCESS.replace("pull", "access"), ACCESS.replace("'1'", "'2'"));
    let exported = site.stdout("get credential ci -o yaml").await;
    for (command, text, code, printed) in [
        ("apply", ACCESS, Exit::Success, "stays disabled"),
        ("apply --force", &more_roles, Exit::Success, "stays disabled"),
        ("apply", &moved, Exit::Partial, "is disabled"),
        ("apply --force", &moved, Exit::Partial, "is disabled"),
        ("apply --force --all-regions", ACCESS, Exit::Partial, DISABLED),
        ("apply -r eu-west1", &exported, Exit::Error, "disabled when the manifest was exported"),
        ("apply -r eu-west1", ACCESS, Exit::Partial, DISABLED),
        ("apply -r eu-west1 --force", ACCESS, Exit::Partial, DISABLED),
        ("apply -r eu-west1 --dry-run=server", ACCESS, Exit::Partial, DISABLED),
        ("create -r eu-west1", ACCESS, Exit::Partial, DISABLED),
        ("diff -r eu-west1", ACCESS, Exit::Partial, DISABLED),
    ] {
        assert_has(&site.with(command, text, code).await, &[printed]);
        for (region, repository) in [(US, "1"), (US, "2"), (EU, "1")] {
            assert_ne!(site.log_in(region, AUDIENCE, repository).await, "ci", "{command}");
        }
    }

    site.run("credential enable ci", Exit::Success).await;
    for command in ["apply -r us-central1", "diff -r us-central1"] {
        assert_has(&site.with(command, &exported, Exit::Error).await, &["credential disable zeta:ci"]);
    }
    assert_eq!(site.log_in(US, AUDIENCE, "1").await, "ci");
    site.with("apply -r eu-west1", ACCESS, Exit::Success).await;
    assert_eq!(site.log_in(EU, AUDIENCE, "1").await, "ci");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_apply_undoes_no_deletion_and_no_removal_of_roles() {
    let Some(site) = Site::start("access-deleted").await else { return };
    let key = pi_auth::declared::access_key("zeta:ci").unwrap();
    site.with(&format!("apply -r {US}"), ACCESS, Exit::Success).await;
    site.with(&format!("apply -r {EU}"), &ACCESS.replace("pull, ", ""), Exit::Success).await;

    // Only us-central1 would lose a role, and eu-west1 does not gain one either.
    let before = site.stdout("credential list -o json").await;
    for words in ["zeta:ci --role read,write".to_owned(), format!("{key} --role read -r {US}")] {
        let refusal = site.run(&format!("credential set-roles {words}"), Exit::Error).await;
        assert_has(&refusal, &["manifest", "role(s) pull.", "credential disable zeta:ci"]);
    }
    assert_eq!(site.stdout("credential list -o json").await, before);
    site.run("credential set-roles zeta:ci --role read,access", Exit::Success).await;

    for name in ["zeta:ci", key.as_str()] {
        let deleted = site.run(&format!("credential delete {name}"), Exit::Success).await;
        assert_has(&deleted, &[&format!("{EU}: credential/{name} disabled"), "--force"]);

        assert_has(&site.with("apply --all-regions", ACCESS, Exit::Success).await, &["stays disabled"]);
        for region in [US, EU] {
            assert_has(&site.log_in(region, AUDIENCE, "1").await, &["disabled"]);
        }
        site.run("credential enable zeta:ci", Exit::Success).await;
    }

    let deleted = site.run("credential delete zeta:ci --force", Exit::Success).await;
    assert_has(&deleted, &["zeta:ci deleted", "creates it again, enabled"]);
    site.run("get credentials zeta:ci --all-regions", Exit::Error).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_option_creates_no_credential_for_other_namespaces() {
    let Some(site) = Site::start("access-namespace").await else { return };
    let (credential, _) = ACCESS.split_once("---\n").unwrap();
    let in_namespaces = |list: &str| format!("{credential}  namespaces: [{list}]\n");

    for text in [ACCESS.to_owned(), in_namespaces("dev, prod"), in_namespaces("prod")] {
        for command in ["apply", "create", "apply --dry-run=client"] {
            assert_has(
                &site.with(&format!("{command} -n dev"), &text, Exit::Usage).await,
                &["spec.namespaces"],
            );
        }
    }
    site.run("get tenants zeta --all-regions", Exit::Error).await;

    let applied = site.with("apply -n dev", &in_namespaces("dev"), Exit::Success).await;
    assert!(!applied.contains(WARNING), "{applied}");
    assert_has(&site.with("delete -n prod", credential, Exit::Success).await, &["zeta:ci deleted"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_takes_rights_away_before_it_asks_other_regions_about_a_new_credential() {
    let Some(mut site) = Site::start("access-order").await else { return };
    let (credential, _) = ACCESS.split_once("---\n").unwrap();
    site.with("apply", credential, Exit::Success).await;
    site.cluster.kill(pi_dev::Role::Region, EU, 1).await.unwrap();

    // The region refuses the change of the second document, which shows when it was sent.
    let text = format!(
        "{}---\n{}",
        credential.replace("name: ci", "name: web"),
        credential.replace("github", "absent")
    );
    let printed = site.with(&format!("apply --force -r {US}"), &text, Exit::Partial).await;
    let position = |words| printed.find(words).unwrap_or_else(|| panic!("no {words:?} in {printed}"));
    assert!(position("no token issuer absent") < position("could not ask eu-west1"), "{printed}");
    assert_eq!(site.log_in(US, "pi-dev/zeta:web", "1").await, "web");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disabled_credential_does_not_reach_another_region_without_a_warning() {
    const COPY: &str = "credential copy --from us-central1 -r eu-west1";
    let Some(mut site) = Site::start("access-revived").await else { return };
    let named = |name: &str| ACCESS.replace("name: ci", &format!("name: {name}"));
    for name in ["ci", "web", "app"] {
        site.with(&format!("apply -r {US}"), &named(name), Exit::Success).await;
    }
    site.run("credential disable zeta:ci", Exit::Success).await;
    assert_has(&site.run(&format!("{COPY} zeta:ci"), Exit::Error).await, &["it is disabled in us-central1"]);

    // One warning names the issuer of both copies, and only while there is something to copy.
    for (option, warnings) in [("--dry-run", 1), ("--yes", 1), ("--yes", 0)] {
        let printed = site.run(&format!("{COPY} --tenant zeta {option}"), Exit::Success).await;
        assert_has(&printed, &["(zeta:ci): it is disabled in us-central1"]);
        assert_eq!(printed.matches("these issuers: github. ").count(), warnings, "{printed}");
    }

    site.cluster.kill(pi_dev::Role::Region, US, 1).await.unwrap();
    let warning = ["could not ask us-central1", "may be disabled there: zeta:ci."];
    let previewed = site.with(&format!("apply -r {EU} --dry-run=server"), ACCESS, Exit::Success).await;
    assert_has(&previewed, &[WARNING, warning[0], warning[1], "Cause: no answer"]);
    assert_has(&site.with("apply --all-regions", ACCESS, Exit::Partial).await, &warning);

    let unchanged = site.with("apply --all-regions", &named("web"), Exit::Partial).await;
    assert!(!unchanged.contains(WARNING), "{unchanged}");

    // Following the advice after a dry run would revoke a credential that is still in use.
    let previewed = site.with(&format!("delete -r {EU} --dry-run=server"), ACCESS, Exit::Success).await;
    assert!(!previewed.contains("credential disable"), "{previewed}");
    let deleted = site.with("delete --all-regions", ACCESS, Exit::Partial).await;
    assert_has(&deleted, &["zeta:ci deleted", "disable credentials instead"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_applies_manifests_but_cannot_plant_a_key_under_a_declared_name() {
    let Some(site) = Site::start("access-planted").await else { return };
    let path = |name: &str| site.cluster.dir().join(name).display().to_string();
    let create = |name, options| {
        format!("credential create {name} --tenant zeta -r {US} --output {} {options}", path(name))
    };
    site.run(&create("boss", "--role admin,manage"), Exit::Success).await;
    site.run(&create("viewer", "--role admin"), Exit::Success).await;
    let (manager, viewer) = (Pi::with_config(path("boss")), Pi::with_config(path("viewer")));

    let job = format!("credential create job --role pull --namespaces dev -r {US} --output {}", path("job"));
    site.run(&job, Exit::Usage).await;
    manager.line(&job, Exit::Success).await;
    assert_has(&Pi::with_config(path("job")).line("auth whoami", Exit::Success).await, &["tenant/zeta"]);

    let own = site.file("own.yaml", &ACCESS.replace("name: ci", "name: web"));
    viewer.line(&format!("diff -f {own}"), Exit::Differs).await;
    assert_has(
        &manager.line(&format!("apply -f {own}"), Exit::Partial).await,
        &["zeta:web created", "cannot set quotas"],
    );
    assert_eq!(manager.line("get tenants -o name", Exit::Success).await, "tenant/zeta\n");

    manager.line(&create("ci", "--role pull --offline"), Exit::Success).await;
    let mut planted = pi_client::KeyFile::read(path("ci").as_ref()).unwrap();
    planted.access_key = pi_auth::declared::access_key("zeta:ci").unwrap();
    planted.write(path("planted").as_ref()).unwrap();
    manager.line(&format!("credential create --resume {} -r {US}", path("planted")), Exit::Success).await;

    let before = site.stdout("credential list -o json").await;
    for command in ["apply", "apply --force", "diff", "delete"] {
        assert_has(&site.with(command, ACCESS, Exit::Partial).await, &["belongs to another credential"]);
    }
    assert_eq!(site.stdout("credential list -o json").await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_printed_token_logs_in_to_its_region_only() {
    let (cluster, of) = (pi_e2e::shared().await.unwrap(), pi_e2e::tenant("token"));
    let pi = Pi::of(&cluster, &of).await.unwrap();
    let printed = pi.ok(&["auth", "token", "-r", US]).await;
    assert!(printed.err.is_empty() && printed.out.lines().count() == 1);

    for (region, is_accepted) in [(US, true), (EU, false)] {
        let client = token_client(&cluster, region, printed.out.trim_end());
        let info = client.get_region(Default::default(), CallOptions::default()).await;
        assert_eq!(info.ok().map(|info| info.tenant), is_accepted.then(|| of.clone()));
    }
    assert_has(&pi.line("auth token --all-regions", Exit::Usage).await, &["one region"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diff_and_a_dry_run_refuse_what_the_real_command_refuses() {
    let Some(site) = Site::start("access-dry-run").await else { return };
    let user = async |name: &str, roles: &str| {
        let file = site.cluster.dir().join(name).display().to_string();
        let options = format!("--tenant zeta --role {roles} --expires 30d -r {US} --output {file}");
        site.run(&format!("credential create {name} {options}"), Exit::Success).await;
        Pi::with_config(file)
    };
    let (manager, viewer) = (user("boss", "pull,read,manage").await, user("viewer", "admin").await);
    let (credential, quota) = ACCESS.split_once("---\n").unwrap();

    for (text, cause) in [
        (credential, "must not outlive"),
        (&credential.replace("pull", "write"), "cannot grant the role write"),
        (&credential.replace("zeta", "other"), "only for tenant zeta"),
        (quota, "cannot set quotas"),
    ] {
        let file = site.file("beyond.yaml", text);
        for command in ["diff", "apply --dry-run=server", "create --dry-run=server", "apply"] {
            assert_has(&manager.line(&format!("{command} -f {file}"), Exit::Error).await, &[cause]);
        }
    }

    site.with("apply", credential, Exit::Success).await;
    let delete = format!("delete --dry-run=server -f {}", site.file("ci.yaml", credential));
    viewer.line(&delete, Exit::Error).await;
    manager.line(&delete, Exit::Success).await;
    assert_eq!(site.log_in(US, AUDIENCE, "1").await, "ci");

    viewer
        .line(
            "secret create db --docker-server=127.0.0.1:1 --docker-username=u --docker-password=p",
            Exit::Success,
        )
        .await;
    assert_has(&manager.line("secret delete db --dry-run=server", Exit::Error).await, &["permission denied"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn taking_access_away_names_the_regions_that_still_grant_it() {
    const WORKS: &str = "left out eu-west1, where credential zeta:ci still works";
    const GRANTS_MORE: &str = "left out eu-west1, where credential zeta:ci still grants more";
    let Some(mut site) = Site::start("access-remaining").await else { return };
    let assert_silent = |printed: String| assert!(!printed.contains(WARNING), "{printed}");
    site.with("apply --all-regions", ACCESS, Exit::Success).await;

    // A region that grants less, or to fewer tokens, fails no job.
    assert_silent(site.with("apply", &ACCESS.replace("pull", "access"), Exit::Success).await);
    site.with(&format!("apply --force -r {EU}"), &ACCESS.replace("'1'", "'1', ref: main"), Exit::Success)
        .await;
    site.with("apply", ACCESS, Exit::Success).await;
    site.with("apply --force --all-regions", ACCESS, Exit::Success).await;

    // A repeated job keeps failing, and changes no other region.
    let (fewer_roles, moved) = (ACCESS.replace("pull, ", ""), ACCESS.replace("'1'", "'2'"));
    let in_eu = format!("credential list -o json -r {EU}");
    let before = site.stdout(&in_eu).await;
    for (command, text, printed) in [
        ("apply", &*fewer_roles, GRANTS_MORE),
        ("apply --force", &moved, GRANTS_MORE),
        ("delete", ACCESS, WORKS),
    ] {
        for _ in 0..2 {
            assert_has(&site.with(command, text, Exit::Partial).await, &[printed, "--all-regions"]);
        }
    }
    assert_eq!(site.stdout(&in_eu).await, before);
    assert_silent(site.with("apply", ACCESS, Exit::Success).await);
    assert_has(&site.with(&format!("apply -r {US}"), &fewer_roles, Exit::Success).await, &[GRANTS_MORE]);

    let in_us = |verb: &str| format!("credential {verb} -r {US}");
    site.run("credential create bot --tenant zeta --role pull,read", Exit::Success).await;
    assert_silent(site.run(&in_us("set-roles zeta:bot --role=admin"), Exit::Success).await);
    assert_has(
        &site.run(&in_us("set-roles zeta:bot --role=read"), Exit::Success).await,
        &["still grants more"],
    );
    assert_has(
        &site.run(&in_us("disable zeta:ci"), Exit::Success).await,
        &[WORKS, "repeat the command with -r eu-west1"],
    );
    assert_silent(site.run(&format!("credential disable zeta:ci -r {EU}"), Exit::Success).await);
    assert_silent(site.run("credential enable zeta:ci", Exit::Success).await);

    // A region that is down counts only in a run that takes rights away, and only without -r.
    site.cluster.kill(pi_dev::Role::Region, EU, 1).await.unwrap();
    assert_silent(site.with("apply", ACCESS, Exit::Success).await);
    assert_has(
        &site.with("apply", &fewer_roles, Exit::Partial).await,
        &["configured", "could not ask eu-west1"],
    );
    assert_silent(site.run(&in_us("set-roles zeta:ci --role=admin"), Exit::Success).await);
    let printed = site.run(&in_us("delete zeta:ci --force"), Exit::Success).await;
    assert_has(&printed, &["zeta:ci deleted", "could not ask eu-west1", "check later"]);
    assert!(!printed.contains(NO_CHANGE), "{printed}");
}
