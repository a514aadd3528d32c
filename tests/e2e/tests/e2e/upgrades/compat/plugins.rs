//! The two credential plugins, called as Docker and Kubernetes call them.

use pi_e2e::request::provider_request;
use pi_e2e::{Exit, Pi, tenant};
use serde_json::{Value, json};

use super::build::Build;
use super::site::{PASSWORD, Site, USER};

const HELPER: &str = "docker-credential-pi";
const PROVIDER: &str = "pi-credential-provider";

/// Gets the registry's login from both plugins of a build.
pub async fn get_credentials(site: &Site, build: &Build) {
    let tenant = tenant("plugins");
    site.create_login(&site.admin(&tenant, build).await, "regcred").await;

    let file = site.new_path();
    let machine = site.operator(build).create_credential("machine", &tenant, "pull", file.as_ref()).await;
    assert_both_answer(site, &machine).await;

    let answer =
        answer_of(&machine, HELPER, &["get", "--namespace=web,default"], site.registry.address()).await;
    assert_eq!(answer["Secret"], PASSWORD);
}

/// Expects the registry's login from both plugins, and none for another registry.
pub async fn assert_both_answer(site: &Site, machine: &Pi) {
    let registry = site.registry.address();
    let answer = answer_of(machine, HELPER, &["get"], registry).await;
    assert_eq!(answer, json!({"ServerURL": registry, "Username": USER, "Secret": PASSWORD}));

    let answer = answer_of(machine, PROVIDER, &[], &provider_request(&format!("{registry}/team/app"))).await;
    assert_eq!(answer["kind"], "CredentialProviderResponse");
    assert_eq!(answer["auth"], json!({registry: {"username": USER, "password": PASSWORD}}));

    let ran = machine.run_plugin(HELPER, &["get"], "other.example.com").await.unwrap();
    assert_eq!((ran.code, ran.out.as_str()), (Exit::Error, "credentials not found in native keychain\n"));
    let answer = answer_of(machine, PROVIDER, &[], &provider_request("other.example.com/team/app")).await;
    assert_eq!(answer["auth"], Value::Null);
}

async fn answer_of(machine: &Pi, plugin: &str, args: &[&str], input: &str) -> Value {
    serde_json::from_str(&machine.run_plugin(plugin, args, input).await.unwrap().succeeded()).unwrap()
}
