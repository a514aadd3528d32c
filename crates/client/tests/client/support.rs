//! Clients and requests for the tests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use pi_auth::jwt::{Audience, Signer, Verifier};
use pi_auth::{AccessKeyId, CredentialRecord, Grant, Token};
use pi_client::{CallOptions, Client, Credential};
use pi_proto::secrets::v1::CreateRequest;

pub const DEADLINE: Duration = Duration::from_secs(60);

pub fn client_of(addresses: &[SocketAddr]) -> Client {
    Client::builder()
        .endpoints(addresses.iter().map(ToString::to_string).collect())
        .token(Token::new("insecure:acme".to_owned()).unwrap())
        .region("eu".parse().unwrap())
        .deadline(DEADLINE)
        .insecure_plaintext()
        .connect_lazy()
        .unwrap()
}

pub fn named(name: &str) -> CreateRequest {
    CreateRequest { name: name.to_owned(), ..CreateRequest::default() }
}

pub fn within(deadline_ms: u64) -> CallOptions {
    CallOptions { deadline: Some(Duration::from_millis(deadline_ms)), ..CallOptions::default() }
}

/// A credential store with a single record.
struct OneCredential(Arc<CredentialRecord>);

impl pi_auth::jwt::Credentials for OneCredential {
    fn lookup(&self, access_key_id: &AccessKeyId) -> Option<Arc<CredentialRecord>> {
        (self.0.access_key_id == *access_key_id).then(|| Arc::clone(&self.0))
    }
}

/// A signing client of cluster `pi`, and a function that verifies a token for a region.
pub fn signing_client(address: SocketAddr) -> (Client, impl Fn(&str, &str) -> bool) {
    let (access_key_id, secret_key) = pi_auth::credential::generate().unwrap();
    let record = Arc::new(CredentialRecord {
        access_key_id,
        public_key: secret_key.public_key(),
        principal: "p".parse().unwrap(),
        grant: Grant::Operator,
        disabled: false,
        created_ms: 0,
        creator: None,
    });
    let signer = Arc::new(Signer::new(access_key_id, &secret_key));
    let client = Client::builder()
        .endpoints(vec![address.to_string()])
        .credential(Credential::Signer { signer, cluster: "pi".parse().unwrap() })
        .deadline(DEADLINE)
        .insecure_plaintext()
        .connect_lazy()
        .unwrap();
    let accepts = move |region: &str, header: &str| {
        let here = Audience { cluster: "pi".parse().unwrap(), region: region.parse().unwrap() };
        let now_ms = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis();
        let verifier = Verifier::new(here, OneCredential(Arc::clone(&record)), 0);
        verifier.verify(Some(header), i64::try_from(now_ms).unwrap()).is_ok()
    };
    (client, accepts)
}
