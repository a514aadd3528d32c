//! The checks of `deploy` that need a region which answers. Its servers run as processes beside the
//! control plane.

use pi_e2e::helm::US_GATEWAY;
use pi_e2e::tokens::add_issuer_with_key_file;
use pi_e2e::{Releases, US, assert_has, in_sandbox};

use super::operator::{Operator, form_region};

const NEW_CERTIFICATE: &str = "openssl req -x509 -days 30 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_region_gets_no_conflicting_file_no_hold_and_no_broken_chain() {
    in_sandbox(async |sandbox| {
        let mut region = Releases::in_sandbox(sandbox);
        region.write_file(&[(US, &[1])]);
        add_issuer_with_key_file(&region.path("cluster.toml"));
        let operator = form_region(&mut region).await;
        let create = "pi credential create job --tenant acme --role pull --issuer ci --claim sub=job";
        region.await_printed(create, " created").await;

        // Like the wrong Kubernetes cluster, this one would get a second region.
        operator.refused("deploy", &["answers with the nodes [1], but they do not run in"]).await;
        operator.ok("by_hand").await;
        operator
            .refused("deploy --hold 1", &["serves", "`pi cluster restore -f cluster.toml -r us-central1"])
            .await;
        even_a_new_clone_is_compared_with_the_members(&operator).await;

        region.write_file(&[(US, &[1])]);
        a_lost_issuer_and_a_bad_certificate_are_refused(&operator).await;
        a_new_clone_needs_the_committed_cas_or_force_for_a_certificate(&operator).await;
    })
    .await;
}

async fn even_a_new_clone_is_compared_with_the_members(operator: &Operator) {
    operator.edit("[1]", "[2]");
    operator.ok("mv config ~").await;
    operator.refused("deploy", &["conflicts with region us-central1", "node 1"]).await;
    operator.ok("mv ~/config .").await;
}

/// The cluster file must lack the issuer `ci`. The certificate lacks its intermediate CA, and has
/// the name that the chart's Jobs dial.
async fn a_lost_issuer_and_a_bad_certificate_are_refused(operator: &Operator) {
    let leaf = issue_leaf(&format!("DNS:{US_GATEWAY},DNS:pi-gateway.pi.svc"));
    operator
        .ok(&format!(
            "{NEW_CERTIFICATE} -subj /CN=root -keyout ~/root.key -out root.crt
             {NEW_CERTIFICATE} -subj /CN=issuer -keyout ~/issuer.key -out issuer.crt -CA root.crt -CAkey ~/root.key
             {leaf}
             cat keys/ca/ca.crt root.crt >trusted.crt
             pi --config config config set-cluster pi --certificate-authority trusted.crt
             printf '[gateway_settings.tls]\\nuser_certificate = \"user.crt\"\\nuser_key = \"keys/user.key\"' >>cluster.toml"
        ))
        .await;

    let errors = [
        "error: region us-central1 would lose the issuer(s) ci, which these enabled credentials use: acme:job",
        "error: user.crt is valid for pi-gateway.pi.svc, which the chart's Jobs dial",
        "error: clients would refuse user.crt",
        "intermediate",
    ];
    let refusal = operator.refused("deploy", &errors).await;
    operator.follow(&refusal, "pi --config config credential disable").await;
}

async fn a_new_clone_needs_the_committed_cas_or_force_for_a_certificate(operator: &Operator) {
    let forced = operator.ok("rm config && mv trusted.crt ~ && deploy --dry-run --force").await;
    let overridden = [
        r#"--force overrides the check "public certificate": cannot check"#,
        r#"--force overrides the check "Jobs' connection""#,
        "no later upgrade would reach a node",
    ];
    assert_has(&forced, &overridden);

    let leaf = issue_leaf(&format!("DNS:{US_GATEWAY}"));
    let complete = operator
        .ok(&format!("{leaf}; cat issuer.crt >>user.crt; mv ~/trusted.crt .; deploy --dry-run"))
        .await;
    assert_has(&complete, &["secret/pi-gateway-keys would be changed"]);
}

/// The command with which the intermediate CA issues `user.crt` for these names.
fn issue_leaf(names: &str) -> String {
    format!(
        "{NEW_CERTIFICATE} -subj /CN=leaf -keyout keys/user.key -out user.crt -CA issuer.crt -CAkey ~/issuer.key \
         -addext basicConstraints=CA:FALSE -addext subjectAltName={names}"
    )
}
