//! Pulls through a mock container runtime, which contacts no registry.

use std::sync::{Arc, Mutex};

use pi_kubelet::pull::Puller;
use pi_kubelet::pull::cri::Cri;
use pi_kubelet::pull::cri::wire::image_service_server::{ImageService, ImageServiceServer};
use pi_kubelet::pull::cri::wire::{
    Image, ImageStatusRequest, ImageStatusResponse, PullImageRequest, PullImageResponse,
};
use pi_types::pod::PullPolicy;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

use super::{PASSWORD, pull, secret_with};

/// A mock runtime that accepts only [`PASSWORD`], and records the image and password of each pull.
#[derive(Clone, Default)]
struct Runtime {
    pulls: Arc<Mutex<Vec<(String, String)>>>,
}

#[tonic::async_trait]
impl ImageService for Runtime {
    async fn image_status(
        &self,
        request: Request<ImageStatusRequest>,
    ) -> Result<Response<ImageStatusResponse>, Status> {
        let id = request.into_inner().image.unwrap().image;
        let image = id.starts_with("sha256:").then(|| Image { id, size: 4_321, ..Image::default() });
        Ok(Response::new(ImageStatusResponse { image }))
    }

    async fn pull_image(
        &self,
        request: Request<PullImageRequest>,
    ) -> Result<Response<PullImageResponse>, Status> {
        let request = request.into_inner();
        // containerd restricts a credential with a server address to that URL's host. The mock
        // ignores such a credential.
        let usable = request.auth.filter(|it| it.server_address.is_empty());
        let password = usable.map(|it| it.password).unwrap_or_default();
        self.pulls.lock().unwrap().push((request.image.unwrap().image, password.clone()));
        if password == PASSWORD {
            return Ok(Response::new(PullImageResponse { image_ref: "sha256:abc".to_owned() }));
        }
        Err(Status::unknown(format!("failed to resolve: 401 Unauthorized, you sent {password}")))
    }
}

#[tokio::test]
async fn a_container_runtime_is_given_each_matching_credential_in_turn() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("cri.sock");
    let runtime = Runtime::default();
    let incoming = UnixListenerStream::new(UnixListener::bind(&socket).unwrap());
    let server = tonic::transport::Server::builder().add_service(ImageServiceServer::new(runtime.clone()));
    tokio::spawn(server.serve_with_incoming(incoming));
    let puller = Puller::Cri(Cri::new(&format!("unix://{}", socket.display())).unwrap());

    let secrets = vec![
        secret_with("elsewhere", "127.0.0.1:5001", PASSWORD),
        secret_with("wrong", "127.0.0.1:5000", "wrong"),
        secret_with("right", "127.0.0.1:5000/team", PASSWORD),
    ];
    let image = "127.0.0.1:5000/team/app:1";
    let pulled = pull(&puller, image, PullPolicy::IfNotPresent, secrets).await.unwrap();
    assert_eq!((pulled.image_id.as_str(), pulled.bytes), ("sha256:abc", 4_321));
    // The more specific key is tried first, regardless of the order of the secrets.
    assert_eq!(*runtime.pulls.lock().unwrap(), [(image.to_owned(), PASSWORD.to_owned())]);

    let secrets =
        vec![secret_with("a", "127.0.0.1:5000", "wrong-a"), secret_with("b", "127.0.0.1:5000", "wrong-b")];
    let failure = pull(&puller, image, PullPolicy::Always, secrets).await.unwrap_err();
    assert_eq!(
        failure.message,
        "401 Unauthorized: 127.0.0.1:5000 rejected the login in secret default/a (generation 3, \
         registry entry \"127.0.0.1:5000\"). Check the password, and that the user is allowed to pull \
         team/app; 401 Unauthorized: 127.0.0.1:5000 rejected the login in secret default/b (generation \
         3, registry entry \"127.0.0.1:5000\"). Check the password, and that the user is allowed to pull \
         team/app"
    );
    assert_eq!(runtime.pulls.lock().unwrap().len(), 3);

    // A short name is Docker Hub's; without a matching key the pull is anonymous.
    let secrets = vec![secret_with("a", "127.0.0.1:5000", "wrong-a")];
    let failure = pull(&puller, "nginx", PullPolicy::Always, secrets).await.unwrap_err();
    let expected = "401 Unauthorized: secret default/a has no login for docker.io, so the pull was anonymous";
    assert_eq!(failure.message, expected);
    let pulls = runtime.pulls.lock().unwrap().pop().unwrap();
    assert_eq!(pulls, ("docker.io/library/nginx:latest".to_owned(), String::new()));

    // `Never` fails even for a present image, which may be another tenant's.
    for image in [image, "sha256:abc"] {
        let failure = pull(&puller, image, PullPolicy::Never, Vec::new()).await.unwrap_err();
        assert_eq!(failure.reason, "ErrImageNeverPull", "{image}");
    }
    let failure = pull(&puller, "Y::z", PullPolicy::Always, Vec::new()).await.unwrap_err();
    assert_eq!(failure.reason, "InvalidImageName");
}

#[tokio::test]
async fn a_missing_socket_and_invalid_endpoints_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let puller = Puller::Cri(Cri::new(&format!("unix://{}/cri.sock", dir.path().display())).unwrap());
    let failure = pull(&puller, "127.0.0.1:5000/a", PullPolicy::Always, Vec::new()).await.unwrap_err();
    assert!(failure.message.contains("the container runtime is not responding"), "{failure:?}");
    for endpoint in ["", "unix://", "unix://cri.sock", "http://127.0.0.1:1", "/run/cri.sock"] {
        assert!(Cri::new(endpoint).is_err(), "{endpoint}");
    }
}
