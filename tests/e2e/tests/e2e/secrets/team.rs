//! A tenant of the shared cluster with an admin and a pipeline, for the tests of what protects a
//! stored login.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::files::write_in;
use pi_e2e::{EU, Exit, Pi, Shared, US, shared, tenant};
use pi_types::docker_config::Keyring;
use serde_json::{Value, json};
use tempfile::TempDir;

pub struct Team {
    cluster: Shared,
    tenant: String,
    /// Holds the files of [`Team::save`].
    pub dir: TempDir,
    pub admin: Pi,
    /// It has only the role `write`.
    pub pipeline: Pi,
}

impl Team {
    pub async fn start(name: &str) -> Team {
        let (cluster, tenant, dir) = (shared().await.unwrap(), tenant(name), TempDir::new().unwrap());
        let admin = Pi::of(&cluster, &tenant).await.unwrap().patient();
        let pipeline = Pi::with_config(dir.path().join("pipeline.yaml")).patient();

        let team = Team { cluster, tenant, dir, admin, pipeline };
        team.user("pipeline", "write").await;
        team
    }

    /// Creates a credential in both regions and its file `NAME.yaml`. Returns its holder's `pi`.
    pub async fn user(&self, name: &str, roles: &str) -> Pi {
        let file = self.dir.path().join(format!("{name}.yaml"));
        let options = format!("--tenant={} --role={roles} --output={}", self.tenant, file.display());
        let operator = Pi::configured(self.cluster.dir()).patient();
        operator.line(&format!("credential create {name} {options}"), Exit::Success).await;
        Pi::with_config(file).patient()
    }

    /// Saves a file, and returns its path.
    pub fn save(&self, name: &str, content: impl ToString) -> String {
        write_in(self.dir.path(), name, content.to_string())
    }

    /// Creates the secret `db` in both regions.
    pub async fn create(&self, payload: &Value, options: &str) {
        let file = self.save("created.json", payload);
        let line = format!("secret create db --all-regions --from-file={file} {options}");
        self.admin.line(line.trim_end(), Exit::Success).await;
    }

    /// The passwords of `db` in a region, by registry.
    pub async fn passwords_in(&self, region: &str) -> BTreeMap<String, String> {
        let payload = self.admin.ok(&["secret", "get", "db", "--reveal", "-r", region]).await.out;
        let keyring = Keyring::parse([payload.as_bytes()]).unwrap();
        keyring.entries().map(|it| (it.expose_registry_key().to_owned(), it.password().to_owned())).collect()
    }

    /// Checks that `db` has exactly these registries and passwords in both regions.
    pub async fn assert_passwords(&self, expected: &[(&str, &str)]) {
        let expected = BTreeMap::from_iter(expected.iter().map(|&(key, value)| (key.into(), value.into())));
        for region in [US, EU] {
            assert_eq!(self.passwords_in(region).await, expected, "{region}");
        }
    }

    /// The metadata of `db` in the context's region.
    pub async fn metadata(&self) -> Value {
        self.admin.json(&["secret", "get", "db"]).await["metadata"].take()
    }
}

/// A payload in which the user `bob` has these passwords, by registry.
pub fn payload(passwords: &[(&str, &str)]) -> Value {
    let entry = |&(registry, password): &(&str, &str)| {
        (registry.to_owned(), json!({"username": "bob", "password": password}))
    };
    json!({"auths": serde_json::Map::from_iter(passwords.iter().map(entry))})
}

/// A token in the form of ECR, which expires after `seconds`.
pub fn token(seconds: i64) -> String {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
    STANDARD.encode(json!({"expiration": now + seconds}).to_string())
}

/// The value of `auth` for `bob`.
pub fn auth(password: &str) -> String {
    STANDARD.encode(format!("bob:{password}"))
}
