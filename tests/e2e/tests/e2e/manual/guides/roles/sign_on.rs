//! Follows the guide to single sign-on. A local issuer stands in for the identity provider, and a
//! script for kubelogin, which the real kubectl starts.

use pi_e2e::{US, assert_has};
use serde_json::json;

use super::block::Reader::{Anyone, Operator};
use super::block::{blocks, text_of};
use super::site::{SSO, Site};

pub const PAGE: &str = "docs/operating/single-sign-on.md";

/// Prints Alice's token, if the arguments name her provider and Pi's client id.
const KUBELOGIN: &str = r#"#!/bin/bash
[[ "$* " = 'get-token --oidc-issuer-url=https://sso.example.com --oidc-client-id=CLIENT_ID '* ]] || exit 1
jq --rawfile token ~/sso-token '{apiVersion, kind, status: {token: $token}}' <<<"$KUBERNETES_EXEC_INFO"
"#;

pub fn follow(site: &mut Site) {
    let [prepare, log_in] = blocks(PAGE, "Set it up");
    site.add_to_cluster_file(&text_of(PAGE, "Set it up", "toml"));
    site.follow(&prepare);
    site.await_issuers(US);
    assert!(!site.read("alice.yaml").contains("pisk_"));

    let token =
        site.issuers[SSO].sign(&json!({"claims": {"aud": "CLIENT_ID", "sub": "USER_ID"}, "life": 3_000}));
    site.write("sso-token", &token);
    site.write("bin/kubectl-oidc_login", KUBELOGIN);
    assert_has(&site.follow(&log_in), &["sub=USER_ID"]);

    assert_has(&site.must_run(&Anyone, "pi secret list"), &["regcred"]);
    assert_has(&site.must_run(&Anyone, "docker-credential-pi get <<<registry.example.com"), &["of-the-team"]);

    // The guide to credentials has another Alice.
    site.must_run(&Operator, "pi credential delete acme:alice; rm -r alice.yaml .pi");
}
