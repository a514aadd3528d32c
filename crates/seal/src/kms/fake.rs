//! A KMS v2 plugin for tests: a real gRPC server on a Unix socket, which misbehaves on request.
//!
//! It "encrypts" by XOR with a hash of the key id. That requires the right key, but is not secure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::digest;
use parking_lot::Mutex;
use tokio::net::UnixListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status};

use super::wire::key_management_service_server::{KeyManagementService, KeyManagementServiceServer};
use super::wire::{
    DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusRequest, StatusResponse,
};

/// What the plugin answers. Change it while the plugin runs with [`FakePlugin::behave`].
#[derive(Clone, Debug)]
pub struct Behaviour {
    /// The plugin's key ids. Encrypt uses the first.
    pub keys: Vec<String>,
    /// A change of this number replaces every key, while the ids stay.
    pub key_generation: u8,
    /// Overrides the key id that Status returns.
    pub status_key: Option<String>,
    /// When Encrypt was called.
    pub encrypted_at: Vec<Instant>,
    /// The version that Status returns.
    pub version: String,
    /// The health that Status returns.
    pub healthz: String,
    /// Delay before each response.
    pub delay: Duration,
    /// Decrypt exceeds its deadline for this key id.
    pub slow_key: Option<String>,
    /// Every call fails with this code and message.
    pub refuse: Option<(Code, String)>,
    /// Overrides the ciphertext that Encrypt returns.
    pub ciphertext: Option<Vec<u8>>,
    /// The annotations that Encrypt returns and Decrypt requires.
    pub annotations: BTreeMap<String, Vec<u8>>,
    /// Whether Encrypt leaks the plaintext.
    pub leak: Leak,
    /// Overrides the plaintext that Decrypt returns.
    pub plaintext: Option<Vec<u8>>,
}

/// How Encrypt leaks the plaintext.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leak {
    /// No leak.
    #[default]
    None,
    /// Encrypt returns the plaintext as the ciphertext.
    Ciphertext,
    /// Encrypt fails with a message that quotes the plaintext.
    Message,
}

/// A healthy plugin with the single key `key-1`.
impl Default for Behaviour {
    fn default() -> Self {
        Self {
            keys: vec!["key-1".to_owned()],
            key_generation: 0,
            status_key: None,
            encrypted_at: Vec::new(),
            version: "v2".to_owned(),
            healthz: "ok".to_owned(),
            delay: Duration::ZERO,
            slow_key: None,
            refuse: None,
            ciphertext: None,
            annotations: BTreeMap::new(),
            leak: Leak::None,
            plaintext: None,
        }
    }
}

/// A running plugin. It ends when dropped or stopped.
pub struct FakePlugin {
    path: PathBuf,
    behaviour: Arc<Mutex<Behaviour>>,
    stop: Option<oneshot::Sender<()>>,
    server: JoinHandle<()>,
}

impl FakePlugin {
    /// Listens on `path`, replacing any existing file. Panics if the socket cannot be bound.
    pub fn start(path: &Path) -> Self {
        _ = std::fs::remove_file(path);
        let listener = UnixListener::bind(path).expect("the test's directory takes a socket");
        let behaviour = Arc::new(Mutex::new(Behaviour::default()));
        let service = KeyManagementServiceServer::new(Service(behaviour.clone()));
        let (stop, stopped) = oneshot::channel();
        let server = tokio::spawn(async move {
            let incoming = UnixListenerStream::new(listener);
            let stopped = async { _ = stopped.await };
            _ = Server::builder().add_service(service).serve_with_incoming_shutdown(incoming, stopped).await;
        });
        Self { path: path.to_owned(), behaviour, stop: Some(stop), server }
    }

    /// The value for `seal.endpoint`.
    pub fn endpoint(&self) -> String {
        format!("unix://{}", self.path.display())
    }

    /// Changes the plugin's behaviour for later calls.
    pub fn behave(&self, change: impl FnOnce(&mut Behaviour)) {
        change(&mut self.behaviour.lock());
    }

    /// Stops the server and removes its socket.
    pub async fn stop(mut self) {
        drop(self.stop.take());
        _ = (&mut self.server).await;
        _ = std::fs::remove_file(&self.path);
    }
}

impl Drop for FakePlugin {
    fn drop(&mut self) {
        // Dropping `stop` would end the server as well; aborting does not wait for open calls.
        self.server.abort();
    }
}

struct Service(Arc<Mutex<Behaviour>>);

impl Service {
    async fn behaviour(&self) -> Result<Behaviour, Status> {
        let behaviour = self.0.lock().clone();
        tokio::time::sleep(behaviour.delay).await;
        match behaviour.refuse {
            Some((code, message)) => Err(Status::new(code, message)),
            None => Ok(behaviour),
        }
    }
}

#[tonic::async_trait]
impl KeyManagementService for Service {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let Behaviour { version, healthz, keys, status_key, .. } = self.behaviour().await?;
        let key_id = status_key.or(keys.into_iter().next()).unwrap_or_default();
        Ok(Response::new(StatusResponse { version, healthz, key_id }))
    }

    async fn encrypt(&self, request: Request<EncryptRequest>) -> Result<Response<EncryptResponse>, Status> {
        self.0.lock().encrypted_at.push(Instant::now());
        let behaviour = self.behaviour().await?;
        let plaintext = request.into_inner().plaintext;
        let key_id = behaviour.keys.first().cloned().unwrap_or_default();
        let ciphertext = match behaviour.leak {
            Leak::None => {
                behaviour.ciphertext.unwrap_or_else(|| mask(&key_id, behaviour.key_generation, &plaintext))
            }
            Leak::Ciphertext => plaintext,
            Leak::Message => {
                return Err(Status::internal(
                    plaintext.iter().map(|b| format!("{b:02x}")).collect::<String>(),
                ));
            }
        };
        Ok(Response::new(EncryptResponse { ciphertext, key_id, annotations: behaviour.annotations }))
    }

    async fn decrypt(&self, request: Request<DecryptRequest>) -> Result<Response<DecryptResponse>, Status> {
        let behaviour = self.behaviour().await?;
        let request = request.into_inner();
        if behaviour.slow_key.as_ref() == Some(&request.key_id) {
            return Err(Status::deadline_exceeded("Timeout expired"));
        }
        if !behaviour.keys.contains(&request.key_id) {
            return Err(Status::not_found("no such key"));
        }
        if request.annotations != behaviour.annotations {
            return Err(Status::invalid_argument(
                "the annotations in the Decrypt request do not match those in the Encrypt response",
            ));
        }
        let plaintext = behaviour
            .plaintext
            .unwrap_or_else(|| mask(&request.key_id, behaviour.key_generation, &request.ciphertext));
        Ok(Response::new(DecryptResponse { plaintext }))
    }
}

fn mask(key_id: &str, generation: u8, bytes: &[u8]) -> Vec<u8> {
    let digest = digest::digest(&digest::SHA256, key_id.as_bytes());
    bytes.iter().zip(digest.as_ref().iter().cycle()).map(|(byte, mask)| byte ^ mask ^ generation).collect()
}
