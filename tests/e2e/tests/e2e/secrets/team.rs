//! A tenant with two regions, an admin and a pipeline, for the tests of what protects a stored
//! login.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pi_e2e::{EU, Exit, Pi, TestCluster, US};
use pi_types::docker_config::Keyring;
use serde_json::{Value, json};

pub struct Team {
    pub cluster: TestCluster,
    pub admin: Pi,
    /// It has only the role `write`.
    pub pipeline: Pi,
}

impl Team {
    pub async fn start(name: &str) -> Team {
        let cluster = TestCluster::start(name, |spec| spec.nodes = 1).await.unwrap();
        let admin = Pi::configured(cluster.dir()).patient();
        let pipeline = user(&cluster, "pipeline", "write").await;
        Team { cluster, admin, pipeline }
    }

    /// Saves a file, and returns its path.
    pub fn save(&self, name: &str, content: impl ToString) -> String {
        let path = self.cluster.dir().join(name);
        std::fs::write(&path, content.to_string()).unwrap();
        path.display().to_string()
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

/// Creates a credential of the tenant in both regions, and returns its holder's `pi`.
pub async fn user(cluster: &TestCluster, name: &str, roles: &str) -> Pi {
    let file = cluster.dir().join(format!("{name}.yaml"));
    let create = format!("credential create {name} --tenant=acme --role={roles} --output={}", file.display());
    Pi::configured(cluster.dir()).patient().line(&create, Exit::Success).await;
    Pi::with_config(file).patient()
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
