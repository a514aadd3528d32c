//! A mock container runtime, with the registry behind it. It records what a kubelet really does.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pi_kubelet::pull::cri::wire::image_service_server::{ImageService, ImageServiceServer};
use pi_kubelet::pull::cri::wire::{
    Image, ImageStatusRequest, ImageStatusResponse, PullImageRequest, PullImageResponse,
};
use tokio::net::UnixListener;
use tonic::{Request, Response, Status};
use xxhash_rust::xxh3::xxh3_64;

use crate::seeded;

/// The registry of all images. Nothing connects to it.
pub const REGISTRY: &str = "registry.example.com";
/// The registry refuses a password that contains this word.
pub const WRONG: &str = "wrong";
/// How long a pull takes. Faults and changes of its secret can happen meanwhile.
const PULL_MS: std::ops::Range<u64> = 0..800;

/// A `.dockerconfigjson` for [`REGISTRY`].
#[must_use]
pub fn payload(password: &str) -> Vec<u8> {
    let login = serde_json::json!({ "username": "bob", "password": password });
    serde_json::json!({ "auths": { REGISTRY: login } }).to_string().into_bytes()
}

/// An attempt to pull an image.
#[derive(Clone, Hash)]
pub struct Pull {
    /// The simulated time at which it began.
    pub at: Duration,
    pub image: String,
    /// Empty for an anonymous pull.
    pub password: String,
}

/// The container runtime of one machine.
#[derive(Default)]
pub struct Runtime {
    pulls: Mutex<Vec<Pull>>,
    /// The ids of all images that were ever pulled completely.
    pulled: Mutex<BTreeSet<String>>,
    /// The ids of the images that are on the machine.
    present: Mutex<BTreeSet<String>>,
}

impl Runtime {
    /// Serves on `socket` until the calling host crashes.
    pub(super) fn serve(self: Arc<Self>, socket: &Path) -> io::Result<()> {
        // A crash leaves the socket's file behind.
        _ = std::fs::remove_file(socket);
        let incoming = futures::stream::unfold(UnixListener::bind(socket)?, |listener| async {
            let accepted = listener.accept().await;
            Some((accepted.map(|(stream, _)| stream), listener))
        });

        let service = ImageServiceServer::from_arc(self);
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        Ok(())
    }

    pub(super) fn delete_images(&self) {
        self.present.lock().clear();
    }

    /// All attempts, oldest first.
    #[must_use]
    pub fn pulls(&self) -> Vec<Pull> {
        self.pulls.lock().clone()
    }

    /// Whether a pull of the image has ever succeeded.
    #[must_use]
    pub fn has_pulled(&self, image: &str) -> bool {
        self.pulled.lock().contains(&id_of(image))
    }

    /// Whether the image is on the machine.
    #[must_use]
    pub fn holds(&self, image: &str) -> bool {
        self.present.lock().contains(&id_of(image))
    }
}

fn id_of(image: &str) -> String {
    format!("sha256:{:064x}", xxh3_64(image.as_bytes()))
}

#[tonic::async_trait]
impl ImageService for Runtime {
    async fn image_status(
        &self,
        request: Request<ImageStatusRequest>,
    ) -> Result<Response<ImageStatusResponse>, Status> {
        let id = request.into_inner().image.unwrap_or_default().image;
        let image = self.present.lock().contains(&id).then(|| Image { id, ..Image::default() });
        Ok(Response::new(ImageStatusResponse { image }))
    }

    async fn pull_image(
        &self,
        request: Request<PullImageRequest>,
    ) -> Result<Response<PullImageResponse>, Status> {
        let request = request.into_inner();
        let image = request.image.unwrap_or_default().image;
        let password = request.auth.unwrap_or_default().password;
        let id = id_of(&image);
        let is_refused = password.is_empty() || password.contains(WRONG);
        self.pulls.lock().push(Pull { at: seeded::elapsed(), image, password });

        tokio::time::sleep(Duration::from_millis(rand::random_range(PULL_MS))).await;
        if is_refused {
            return Err(Status::unknown("401 Unauthorized"));
        }

        self.pulled.lock().insert(id.clone());
        self.present.lock().insert(id.clone());
        Ok(Response::new(PullImageResponse { image_ref: id }))
    }
}
