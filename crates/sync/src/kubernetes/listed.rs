//! A client for an API server whose own certificate is in the kubeconfig.
//!
//! kubectl accepts such a certificate even if it has the CA flag. `kube` refuses it and takes no
//! other verifier, so this client connects with `reqwest` and the verifier of [`pi_net::https`].

use http::{Request, Response};
use kube::client::{Body, ConfigExt as _};
use kube::{Client, Config};
use pi_runtime::proxy::Proxy;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use tower::{BoxError, ServiceBuilder};

use super::{Pause, REQUEST_TIMEOUT};

fn certificates(config: &Config) -> Vec<CertificateDer<'static>> {
    config.root_cert.iter().flatten().cloned().map(CertificateDer::from).collect()
}

/// Whether a trusted certificate is for the server's host. [`client`] supports neither
/// `tls-server-name` nor `insecure-skip-tls-verify`.
pub(super) fn has_own_certificate(config: &Config) -> bool {
    let host = pi_runtime::host::canonical(config.cluster_url.host().unwrap_or_default());
    let Ok(name) = ServerName::try_from(host) else { return false };
    let is_for_server = |certificate: &CertificateDer<'_>| {
        ParsedCertificate::try_from(certificate)
            .is_ok_and(|parsed| verify_server_name(&parsed, &name).is_ok())
    };
    config.tls_server_name.is_none()
        && !config.accept_invalid_certs
        && certificates(config).iter().any(is_for_server)
}

/// Builds the client. Like `kube`'s own, it sends credential and headers, and follows no redirect.
pub(super) fn client(config: &Config, proxy: Option<&Proxy>, pause: Pause) -> kube::Result<Client> {
    // This fails harmlessly if the process already has a crypto provider.
    _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let http = connections(config.rustls_client_config()?, config, proxy).map_err(kube::Error::Service)?;

    let send = move |request: Request<Body>| {
        let (http, pause) = (http.clone(), pause.clone());
        async move {
            let (parts, body) = request.into_parts();
            let request = Request::from_parts(parts, body.collect_bytes().await?);
            let response = Response::<reqwest::Body>::from(http.execute(request.try_into()?).await?);
            pause.note(&response);
            Ok::<_, BoxError>(response)
        }
    };
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .service_fn(send);
    Ok(Client::new(service, config.default_namespace.clone()))
}

fn connections(
    mut tls: rustls::ClientConfig,
    config: &Config,
    proxy: Option<&Proxy>,
) -> Result<reqwest::Client, BoxError> {
    tls.dangerous().set_certificate_verifier(pi_net::https::verifier(certificates(config))?);
    let mut builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(REQUEST_TIMEOUT)
        .no_proxy();
    if let Some(proxy) = proxy {
        builder = builder.proxy(reqwest::Proxy::all(proxy.expose_url().as_str())?);
    }
    Ok(builder.build()?)
}
