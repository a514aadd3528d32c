//! An issuer of OIDC tokens that replaces its key and then fails, and the jobs that use it.
//!
//! The nodes read its keys from a file, so a fetch fails while that file is missing.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_auth::{AccessKeyId, Token};
use pi_client::admin::create_credential_request::Grant;
use pi_client::{CallOptions, Client, Credential, admin};
use pi_node::config::Config;
use serde_json::json;
use tokio::time::sleep;

use crate::hosts::CLUSTER;
use crate::service::{self, Request};

const NAME: &str = "ci";
const URL: &str = "https://ci.invalid";
const SUBJECT: &str = "job";
/// Longer than any world.
const TOKEN_LIFETIME_S: i64 = 3_000;
/// The interval at which an outdated job retries, and at which the issuer may fail or recover.
const PERIOD: Duration = Duration::from_secs(2);
/// The deadline of the first pull with the new key, which the leader must fetch.
const FIRST_PULL_WITHIN: Duration = Duration::from_secs(30);

static ISSUER: OnceLock<Issuer> = OnceLock::new();

/// The issuer that all nodes of a world trust.
pub struct Issuer {
    dir: PathBuf,
}

#[derive(Clone, Copy, Debug)]
enum Key {
    Old = 1,
    New = 2,
}

impl Key {
    fn pair(self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[self as u8; 32]).expect("any 32 bytes are a seed")
    }

    /// A client like `tenant` whose token is signed with this key.
    fn job(self, tenant: &Client) -> Result<Client> {
        let now_s = pi_runtime::time::now_ms() / 1_000;
        let audience = format!("{CLUSTER}/{}", access_key());
        let header = json!({ "alg": "EdDSA", "kid": format!("{self:?}") });
        let claims = json!({ "iss": URL, "aud": audience, "sub": SUBJECT, "iat": now_s, "exp": now_s + TOKEN_LIFETIME_S });

        let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = URL_SAFE_NO_PAD.encode(self.pair().sign(message.as_bytes()));
        Ok(tenant.with_credential(Credential::Token(Token::new(format!("{message}.{signature}"))?)))
    }
}

impl Issuer {
    /// Gives this world an issuer with files in `dir`. Call it before the first node starts.
    ///
    /// # Errors
    /// `dir` cannot be written.
    pub fn start(dir: &Path) -> Result<()> {
        ISSUER.get_or_init(|| Self { dir: dir.to_owned() }).publish(Key::Old)
    }

    /// The issuer, if this world has one.
    pub fn get() -> Option<&'static Self> {
        ISSUER.get()
    }

    /// Makes a node trust this issuer, and gives it a directory for its copy of the keys.
    ///
    /// # Errors
    /// The settings are invalid.
    pub fn configure(&self, node: &mut Config) -> Result<()> {
        let settings = json!({ "name": NAME, "kind": "other", "url": URL, "keys_file": self.keys_file() });
        node.issuers.push(serde_json::from_value(settings)?);
        node.data_dir = self.dir.join(node.node_id.to_string());
        Ok(())
    }

    /// Replaces the key, and returns a job that has pulled with the new one. From then on the
    /// issuer fails always or half of the time, while another job keeps using the old key.
    ///
    /// # Errors
    /// The region does not accept the new key.
    pub async fn rotate_and_fail(&'static self, tenant: &Client, operator: &Client) -> Result<Client> {
        create_credential(operator).await?;
        self.publish(Key::New)?;
        let job = Key::New.job(tenant)?;
        Request::Pull.send(&job, FIRST_PULL_WITHIN).await.context("the issuer's new key does not work")?;

        let outdated_job = Key::Old.job(tenant)?;
        let is_intermittent: bool = rand::random();
        tokio::spawn(async move {
            loop {
                _ = std::fs::remove_file(self.keys_file());
                if is_intermittent && rand::random() {
                    self.publish(Key::New).expect("the file was written before");
                }
                _ = tokio::join!(Request::Pull.send(&outdated_job, PERIOD), sleep(PERIOD));
            }
        });
        Ok(job)
    }

    fn publish(&self, key: Key) -> Result<()> {
        let public = URL_SAFE_NO_PAD.encode(key.pair().public_key());
        let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "kid": format!("{key:?}"), "x": public });
        Ok(std::fs::write(self.keys_file(), json!({ "keys": [jwk] }).to_string())?)
    }

    fn keys_file(&self) -> PathBuf {
        self.dir.join("issuer.json")
    }
}

fn access_key() -> AccessKeyId {
    AccessKeyId::from_random([1; 20])
}

/// Lets the issuer's jobs pull with the secrets of [`service::TENANT`].
async fn create_credential(operator: &Client) -> Result<()> {
    let tenant =
        admin::TenantGrant { tenant: service::TENANT.to_owned(), roles: vec![admin::Role::Puller.into()] };
    let restrictions = admin::Restrictions {
        issuer: Some(NAME.to_owned()),
        claims: [("sub".to_owned(), SUBJECT.to_owned())].into(),
        ..Default::default()
    };
    let grant = admin::RestrictedGrant { tenant: Some(tenant), restrictions: Some(restrictions) };

    let request = admin::CreateCredentialRequest {
        access_key_id: access_key().to_string(),
        principal: SUBJECT.to_owned(),
        grant: Some(Grant::Restricted(grant)),
        ..Default::default()
    };
    operator.create_credential(request, CallOptions::default()).await?;
    Ok(())
}
