//! A Docker configuration with a credential helper, and the secret that `pi` creates from it.

use base64::Engine;
use pi_test_support::CommandOutput;

use crate::fake::Fake;
use crate::home::Home;

pub fn home_with_helper(config: &str, script: &str) -> Home {
    let home = Home::new();
    home.file(".docker/config.json", config, 0o600);
    home.file("bin/docker-credential-fake", script, 0o755);
    let path = format!("{}:{}", home.path("bin").display(), std::env::var("PATH").unwrap_or_default());
    home.var("PATH", path)
}

pub fn create(home: &Home, server: Option<&str>) -> CommandOutput {
    let mut args = vec!["secret", "create", "x", "--from-docker-config", "--dry-run=client", "-o", "json"];
    args.extend(server.map(|server| ["--docker-server", server]).into_iter().flatten());
    home.pi(&args)
}

/// Stores Docker's logins, as a renewal job does, in a secret that has `registries`. Returns the
/// secret's export, with the update's standard error.
pub fn renew(home: Home, registries: &[&str]) -> CommandOutput {
    let fake = Fake::start(&["us-central1"], &[]);
    let home = home.var("PI_SERVER", &fake.address).var("PI_INSECURE_PLAINTEXT", "true");
    let home = home.var("PI_TOKEN", "insecure:acme").var("PI_REGION", "us-central1");
    let auths = registries.iter().map(|key| ((*key).to_owned(), serde_json::json!({"auth": "YTpvbGQ="})));
    let stored = serde_json::json!({"auths": serde_json::Map::from_iter(auths)});
    home.run_stdin("secret create x --from-file=-", &stored.to_string()).succeeded();

    let updated = home.run("secret update x --from-docker-config --renew");
    CommandOutput { out: home.run("secret get x --reveal -o json").out, ..updated }
}

pub fn payload(ran: &CommandOutput) -> String {
    ran.succeeded();
    let json = ran.json();
    let data = json["data"][".dockerconfigjson"].as_str().unwrap();
    String::from_utf8(base64::engine::general_purpose::STANDARD.decode(data).unwrap()).unwrap()
}
