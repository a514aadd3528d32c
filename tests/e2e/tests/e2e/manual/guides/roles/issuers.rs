//! Follows the guide to OIDC. Kubernetes is real, and local issuers stand in for the other
//! platforms. Both regions trust the Kubernetes cluster afterwards, as `prod-cluster`.

use pi_e2e::{EU, US, assert_has};
use serde_json::{Value, json};

use super::block::Reader::{Anyone, Operator};
use super::block::{blocks, text_of};
use super::site::{ENTRA, GITHUB, GITLAB, Site};
use crate::manual::guides::homes;

pub const PAGE: &str = "docs/operating/oidc.md";

/// A token of the service account `default` for the credential `acme:pod`.
const POD_TOKEN: &str = "$(kubectl create token default --audience pi/acme:pod)";

const CREATE_TOKEN: &str = "Create a token for the API server";

/// Leaves what a withdrawn signing key leaves: a Secret `pi-issuer` whose token the API server
/// refuses. With the same account and key, Kubernetes would issue the very same token again, so the
/// account goes too.
const END_THE_TOKEN: &str = "
kubectl delete secret/pi-issuer serviceaccount/pi-issuer
kubectl create secret generic pi-issuer --from-file=token=keys/prod-cluster.token";

pub fn follow(site: &mut Site) {
    let without_github = site.read("cluster.toml");
    pull_in_a_github_job(site);
    remove_github(site, &without_github);

    trust_gitlab_and_kubernetes(site);
    replace_the_token_for_the_api_server(site);
    save_the_keys_of_kubernetes(site);
    trust_entra(site);
}

fn pull_in_a_github_job(site: &mut Site) {
    const HEADING: &str = "Pull without a key in four commands";
    let [trust, allow, pull] = blocks(PAGE, HEADING);
    site.add_to_cluster_file(&text_of(PAGE, HEADING, "toml"));
    site.follow(&trust);
    site.await_issuers(US);
    site.follow(&allow);

    let github = &site.issuers[GITHUB];
    github.set(&json!({"github": {"claims": {"sub": "job", "repository_id": "123456"}}}));
    let (mut job, home) = homes::job(&site.machines.cluster, github, &site.registry);
    job.must_run(&pull.step.commands);
    assert!(home.path().join("app/index.json").exists());
    site.count_as_followed(&pull);

    // With the file from the guide to CI, the job needs no variables.
    let [export] = blocks("docs/pulling/ci.md", "Pull in a CI job");
    site.follow(&export);
    assert_has(
        &job.must_run(&format!("PI_CONFIG={:?} pi auth whoami", site.path("pi.yaml"))),
        &["acme", "pull"],
    );
}

fn remove_github(site: &mut Site, without_github: &str) {
    let [deploy, disable] = blocks(PAGE, "Change or remove an issuer");
    let outdated = site.read("cluster.toml");
    let job = token(site, GITHUB, &json!({"aud": "pi/acme:ci", "sub": "job", "repository_id": "123456"}));
    site.must_run(&Anyone, &log_in(&job));

    site.write("cluster.toml", without_github);
    assert_has(&site.must_fail(&Operator, "pi cluster deploy -f cluster.toml"), &["github", "acme:ci"]);
    site.must_run(&Anyone, &log_in(&job));

    site.follow(&disable);
    assert_has(&site.follow(&deploy), &["No resources found"]);
    site.must_fail(&Anyone, &log_in(&job));

    // An outdated file brings the issuer back, but not the job's access.
    site.write("cluster.toml", &outdated);
    site.follow(&deploy);
    site.await_issuers(US);
    assert_has(&site.must_fail(&Anyone, &log_in(&job)), &["disabled"]);
}

fn trust_gitlab_and_kubernetes(site: &mut Site) {
    const HEADING: &str = "Configure an issuer";
    let sections = text_of(PAGE, HEADING, "toml")
        .replace("https://kubernetes.default.svc.cluster.local", site.kube.url())
        .replace("https://prod.example.com:6443", site.kube.url());
    let [create_token] = blocks(PAGE, CREATE_TOKEN);
    site.follow(&create_token);

    let [deploy] = blocks(PAGE, HEADING);
    for region in [US, EU] {
        site.add_to_cluster_file(&sections.replace(US, region));
    }
    assert_has(&site.follow(&deploy), &["gitlab", "prod-cluster"]);
    site.await_issuers(US);

    let job = token(site, GITLAB, &json!({"aud": "pi/acme:lab", "sub": "job", "project_id": "7"}));
    assert_logs_in(site, "lab", "issuer: gitlab, claims: {project_id: '7'}", &job);
    assert_logs_in(
        site,
        "pod",
        "issuer: prod-cluster, claims: {sub: 'system:serviceaccount:default:default'}",
        POD_TOKEN,
    );
}

fn replace_the_token_for_the_api_server(site: &mut Site) {
    site.must_run(&Anyone, END_THE_TOKEN);

    // A reload makes the node fetch. The API server remembers a valid token for 10 s.
    let node = site.machines.cluster.host(1);
    let status = format!("ssh {node} systemctl reload pi-region; pi cluster status -r {US} || true");
    site.await_output(&Operator, &status, |status| status.contains("ISSUER_UNREACHABLE"));
    assert_has(&site.must_run(&Operator, &status), &["401", "replace the token in its token_file"]);

    let [create_token] = blocks(PAGE, CREATE_TOKEN);
    let [deploy] = blocks(PAGE, "When Kubernetes rotates its signing key");
    site.follow(&create_token);
    site.follow(&deploy);
    for region in [US, EU] {
        site.await_issuers(region);
    }
}

fn save_the_keys_of_kubernetes(site: &mut Site) {
    let edit = r#"/^keys_url =/c keys_file = "prod-cluster.jwks""#;
    site.must_run(
        &Anyone,
        &format!("sed -i -e '{edit}' -e '/prod-cluster[.]\\(crt\\|token\\)/d' cluster.toml"),
    );

    let [save] = blocks(PAGE, "A Kubernetes cluster as issuer");
    site.follow(&save);
    site.must_run(&Anyone, &log_in(POD_TOKEN));
}

fn trust_entra(site: &mut Site) {
    site.add_to_cluster_file(&text_of(PAGE, "An issuer with its own audience", "toml"));
    let [deploy] = blocks(PAGE, "Configure an issuer");
    site.follow(&deploy);
    site.await_issuers(US);

    let person = token(site, ENTRA, &json!({"aud": "CLIENT_ID", "sub": "person", "oid": "42"}));
    assert_logs_in(site, "ops", "issuer: entra, claims: {oid: '42'}", &person);
}

fn token(site: &Site, issuer: &str, claims: &Value) -> String {
    site.issuers[issuer].sign(&json!({"claims": claims, "life": 3_000}))
}

/// Applies a credential whose `spec` has the fields in `binding`, and logs in to it with `token`.
fn assert_logs_in(site: &mut Site, name: &str, binding: &str, token: &str) {
    let manifest = format!(
        "apiVersion: secrets.pi/v1\nkind: Credential\n\
         metadata: {{name: {name}, tenant: acme}}\nspec: {{roles: [pull], {binding}}}"
    );
    site.must_run(&Operator, &format!("pi apply -r {US} -f - <<'END'\n{manifest}\nEND"));
    site.must_run(&Anyone, &log_in(token));
}

fn log_in(token: &str) -> String {
    format!(
        "PI_SERVER=pi.example.com:7100 PI_CERTIFICATE_AUTHORITY=ca.crt PI_TOKEN={token} pi auth whoami -r {US}"
    )
}
