//! Asks one gateway which regions it serves, as a new client would: on a new connection, with the
//! operator's CAs, and under the names that clients dial. `pi cluster deploy` and `restart` do this
//! before and after they change a gateway, and `restore` does it in its checks.
//!
//! This file connects and asks. `probe/rules.rs` chooses the names, and judges the results.
//!
//! The *configuration of `pi`* is the operator's client configuration, whose CAs stand in for those
//! of all clients. The *cluster file* is the operator's list of gateways and nodes. The
//! certificates that the gateways should have are in its directory.

mod rules;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use http::HeaderMap;
use http::header::AUTHORIZATION;
use hyper_util::rt::TokioIo;
use pi_auth::{Token, bearer};
use pi_client::admin::{InspectRegionRequest, InspectRegionResponse};
use pi_cluster_file::gateways::{GatewayState, State};
use pi_cluster_file::{Gateway, Host};
use pi_net::PeerIdentity;
use pi_proto::admin::v1::members_client::MembersClient;
use pi_proto::reason;
use pi_proto::regions::v1::regions_client::RegionsClient;
use pi_proto::regions::v1::{ListRegionsRequest, ListRegionsResponse};
use pi_proto::status::reason_of;
use pi_runtime::causes;
use pi_runtime::host::without_port;
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Extensions, Request, Status};

use self::rules::{Certificates, Expected, ProbeError};
use super::super::dial::{self, Connection};
use super::trust::{self, Trust};
use crate::cluster::file::ClusterFile;
use crate::cluster::file::certificates::Verdict;
use crate::context::Context;
use crate::failure::{Failure, Result};

/// How long a gateway may take for the handshake, and then to list its regions.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(8);

/// Asks the gateways of one cluster file.
pub(super) struct Probe<'a> {
    file: &'a ClusterFile<'a>,
    /// `None` without a valid CA. No gateway can be asked then.
    trust: Option<Trust>,
    /// The names under which clients reach every gateway: `gateway_names` of the cluster file, and
    /// the servers in the configuration of `pi` that are no gateway's host.
    shared_names: Vec<Host>,
    /// Whether `pi` is configured for another address than the gateways', such as a balancer's.
    has_other_route: bool,
}

/// The result of asking one gateway.
pub(super) struct ProbeResult {
    pub answer: GatewayState,
    /// Empty unless it has answered.
    pub version: String,
    /// Whether it has presented another certificate than the cluster's directory has for it.
    pub has_old_certificate: bool,
}

impl<'a> Probe<'a> {
    /// Trusts the CAs in the configuration of `pi`. If that does not exist yet, or names no CA, it
    /// trusts the cluster's CAs from the directory `keys`.
    pub(super) fn new(file: &'a ClusterFile<'a>, cx: &Context) -> Self {
        let settings = file.client_settings(cx);
        let servers = settings.iter().flat_map(|settings| settings.endpoints().unwrap_or_default());
        let has_other_route =
            servers.clone().any(|server| file.cluster.gateways.iter().all(|it| it.address() != *server));
        let configured =
            servers.filter_map(|server| without_port(server.trim_start_matches("https://")).parse().ok());
        let shared =
            configured.filter(|name| file.cluster.gateways.iter().all(|gateway| gateway.host != *name));
        let shared_names = file.cluster.gateway_names.iter().cloned().chain(shared).collect();
        let trust = file.trusted_cas(cx).ok().flatten().and_then(|cas| Trust::new(cas, "h2"));
        Self { file, trust, shared_names, has_other_route }
    }

    /// The likely causes of a certificate's unknown issuer.
    pub(super) fn explain_unknown_issuer(&self) -> String {
        self.trust.as_ref().map(|trust| trust.cas.explain(&trust::UNKNOWN_ISSUER)).unwrap_or_default()
    }

    /// Refuses a `tls.user_certificate` that the gateway's present clients would not accept. It
    /// checks the local file before the gateway is changed: first the chain, then the names.
    /// `state` has what the command has seen of this gateway so far.
    pub(super) async fn check_certificate(&self, gateway: &Gateway, state: &State, cx: &Context) -> Result {
        let Some((trust, path)) = self.trust.as_ref().zip(self.file.user_certificate_path(gateway)) else {
            return Ok(());
        };
        let certificates = self.certificates(gateway);
        let refused =
            |cause| Failure::local(format!("{}: clients would refuse {path}: {cause}", gateway.host));

        match certificates.judge_public(trust, state.unverified.as_deref()) {
            None => return Ok(()),
            Some(Verdict::Refused(cause)) => return Err(refused(cause)),
            Some(Verdict::Unverifiable) => cx.warn_once(&format!(
                "cannot check {path}, because the configuration of `pi` trusts only the cluster's CA. Add the \
                 certificate's CA: /usr/share/doc/pi-secrets/operating/keys-and-certificates.md"
            )),
            Some(Verdict::Trusted) => {}
        }
        if self.names(gateway).any(|name| certificates.is_public_for(name)) {
            return Ok(());
        }

        // It has none of the names that clients dial. If no client can connect, nothing can break.
        let Ok((name, stream)) = self.connect_as_client(trust, gateway).await else { return Ok(()) };
        if rules::keeps_own_certificate(&name, PeerIdentity::from_connection(stream.get_ref().1).as_ref()) {
            return Ok(());
        }
        Err(refused(format!(
            "it is not valid for {name}. If clients use another name, add that to `gateway_names`"
        )))
    }

    /// Reads the gateway's certificates from the cluster's directory.
    fn certificates(&self, gateway: &Gateway) -> Certificates {
        let public = self.file.user_certificate_path(gateway).map(|_| self.file.user_certificate(gateway));
        Certificates {
            own: Expected::of(self.file.own_certificate(gateway)),
            public: public.map(Expected::of),
        }
    }

    /// The names that clients dial, first those of the public certificate.
    fn names<'s>(&'s self, gateway: &'s Gateway) -> impl Iterator<Item = &'s Host> {
        let certificates = self.certificates(gateway);
        let mut names = Vec::from_iter(self.shared_names.iter().chain([&gateway.host]));
        names.sort_by_key(|name| !certificates.is_public_for(name));
        names.into_iter()
    }

    /// Asks for the gateway's regions and version. If it gives no answer, the result has the cause.
    pub(super) async fn ask(&self, gateway: &Gateway) -> ProbeResult {
        let error = match self.ask_as_client(gateway).await {
            Ok(answered) => return answered,
            Err(error) => error,
        };
        if let ProbeError::WrongName(cause) | ProbeError::Untrusted(cause) = &error
            && let Some(answered) = self.ask_despite_issuer(gateway, cause).await
        {
            return answered;
        }
        ProbeResult { answer: error.into_state(), version: String::new(), has_old_certificate: false }
    }

    /// The first attempt, which verifies certificates as a client does.
    async fn ask_as_client(&self, gateway: &Gateway) -> Result<ProbeResult, ProbeError> {
        let no_ca = || ProbeError::NotAsked("the configuration of `pi` has no valid CA".to_owned());
        let trust = self.trust.as_ref().ok_or_else(no_ca)?;
        let certificates = self.certificates(gateway);

        // Test the public certificate in a separate handshake, because `connect_as_client` may use
        // a name that gets the gateway's own. A wrong name is no fault here: the name is from the
        // local file, which the gateway may load only at its next restart.
        let mut has_old_certificate = false;
        if let Some(name) = certificates.public_name().filter(|_| trust.cas.has_external_ca()) {
            match self.handshake(trust, gateway, &name).await {
                Ok(stream) => has_old_certificate = certificates.is_old(presented(&stream)),
                Err(ProbeError::WrongName(_)) => {}
                Err(error) => return Err(error),
            }
        }

        let (_, stream) = self.connect_as_client(trust, gateway).await?;
        has_old_certificate |= certificates.is_old(presented(&stream));
        let (regions, version) = self.regions(stream).await?;
        Ok(ProbeResult { answer: GatewayState::Regions(regions), version, has_old_certificate })
    }

    /// The second attempt, after a certificate was refused with `cause`. The gateway may be
    /// healthy, and `pi` may only lack the public certificate's CA.
    ///
    /// So this asks under the gateway's host name, to get its own certificate. It then fetches the
    /// public chain without verifying it, so that the caller can notice when that changes. `None`
    /// if a step fails, or if the public certificate has another fault than an unknown issuer.
    async fn ask_despite_issuer(&self, gateway: &Gateway, cause: &str) -> Option<ProbeResult> {
        let trust = self.trust.as_ref()?;
        let certificates = self.certificates(gateway);
        let stream = self.handshake(trust, gateway, gateway.host.as_str()).await.ok()?;
        let has_old_own = certificates.is_old(presented(&stream));
        let (regions, version) = self.regions(stream).await.ok()?;

        let name = certificates.public_name().or_else(|| self.names(gateway).next().map(Host::to_string))?;
        let connection = dial::connect(&gateway.address(), self.file.machine(&gateway.host)).await.ok()?;
        let chain = timeout(ANSWER_TIMEOUT, trust.presented(connection, &name)).await.ok()?;
        if !trust.has_unknown_issuer(&chain) {
            return None;
        }

        let has_old_certificate = has_old_own || certificates.is_old_public(&chain);
        let answer =
            GatewayState::UnknownIssuer { cause: cause.to_owned(), chain: trust::bytes_of(&chain), regions };
        Some(ProbeResult { answer, version, has_old_certificate })
    }

    /// Each region of the gateway with whether it reaches the leader, and the gateway's version.
    async fn regions(
        &self,
        stream: TlsStream<Connection>,
    ) -> Result<(BTreeMap<String, bool>, String), ProbeError> {
        let listed = timeout(ANSWER_TIMEOUT, list_regions(stream)).await.map_err(|_| no_response())?;
        let listed = listed.map_err(|status| {
            // The gateway takes this machine for a load balancer. That is a fault only if it locks
            // `pi` out.
            let wants_header = reason_of(&status).as_deref() == Some(reason::PROXY_HEADER_MISSING);
            let cause = if wants_header { status.message().to_owned() } else { causes::text(&status) };
            if wants_header && self.has_other_route {
                ProbeError::NotAsked(cause)
            } else {
                ProbeError::Down(cause)
            }
        })?;

        // A region that has left the file does not count.
        let regions = listed.regions.into_iter().filter(|it| self.file.all_regions.contains(&it.name));
        Ok((regions.map(|it| (it.name, it.available)).collect(), listed.gateway_version))
    }

    /// The status of the region that this gateway serves under the name `region`.
    pub(super) async fn inspect(
        &self,
        gateway: &Gateway,
        region: &str,
        token: &Token,
    ) -> Option<InspectRegionResponse> {
        let (_, stream) = self.connect_as_client(self.trust.as_ref()?, gateway).await.ok()?;
        let metadata = MetadataMap::from_headers(HeaderMap::from_iter([(AUTHORIZATION, bearer(token))]));
        let message = InspectRegionRequest { region: region.to_owned() };
        let request = Request::from_parts(metadata, Extensions::new(), message);

        let mut client = MembersClient::new(channel(stream));
        let response = timeout(ANSWER_TIMEOUT, client.inspect_region(request)).await.ok()?;
        response.ok().map(tonic::Response::into_inner)
    }

    /// Tries each of `names`, and returns the first whose certificate is accepted, with its
    /// connection. If all are refused, it returns the first refusal.
    async fn connect_as_client(
        &self,
        trust: &Trust,
        gateway: &Gateway,
    ) -> Result<(Host, TlsStream<Connection>), ProbeError> {
        let mut refusal = None;
        for name in self.names(gateway) {
            match self.handshake(trust, gateway, name.as_str()).await {
                Ok(stream) => return Ok((name.clone(), stream)),
                Err(error) if error.may_pass_under_another_name(trust) => _ = refusal.get_or_insert(error),
                Err(error) => return Err(error),
            }
        }
        Err(refusal.expect("a gateway has a host"))
    }

    /// Opens a TLS connection under `name`.
    async fn handshake(
        &self,
        trust: &Trust,
        gateway: &Gateway,
        name: &str,
    ) -> Result<TlsStream<Connection>, ProbeError> {
        let address = gateway.address();
        let connection = dial::connect(&address, self.file.machine(&gateway.host)).await;
        let connection = connection.map_err(|error| ProbeError::of_dial(&address, &error))?;

        match timeout(ANSWER_TIMEOUT, trust.handshake(connection, name)).await {
            Ok(done) => {
                done.map_err(|error| ProbeError::of_tls(name, &error, |fault| trust.cas.explain(fault)))
            }
            Err(_) => Err(no_response()),
        }
    }
}

/// The chain that the gateway has presented.
pub(super) fn presented(stream: &TlsStream<Connection>) -> &[CertificateDer<'static>] {
    stream.get_ref().1.peer_certificates().unwrap_or_default()
}

fn no_response() -> ProbeError {
    ProbeError::Down(format!(
        "it accepts connections, but does not respond within {} s",
        ANSWER_TIMEOUT.as_secs()
    ))
}

pub(super) async fn list_regions(stream: TlsStream<Connection>) -> Result<ListRegionsResponse, Status> {
    let response = RegionsClient::new(channel(stream)).list_regions(ListRegionsRequest {}).await;
    response.map(tonic::Response::into_inner)
}

/// A channel that uses only this connection. Its URI is a placeholder, and is never dialled.
fn channel(stream: TlsStream<Connection>) -> Channel {
    let mut unused = Some(TokioIo::new(stream));
    let connect = move |_| {
        std::future::ready(unused.take().ok_or_else(|| io::Error::other("the connection was closed")))
    };
    Endpoint::from_static("https://gateway.invalid").connect_with_connector_lazy(tower::service_fn(connect))
}
