//! A fake gateway with in-memory regions, for testing the requests and output of `pi`. `tests/e2e`
//! covers the real service.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pi_proto::admin::v1::admin_server::AdminServer;
use pi_proto::admin::v1::credentials_server::CredentialsServer;
use pi_proto::admin::v1::dry_runs_server::DryRunsServer;
use pi_proto::admin::v1::members_server::MembersServer;
use pi_proto::reason;
use pi_proto::regions::v1 as regions;
use pi_proto::regions::v1::regions_server::{Regions, RegionsServer};
use pi_proto::secrets::v1 as secrets;
use pi_proto::secrets::v1::secrets_server::{Secrets, SecretsServer};
use pi_proto::secrets::v1::watch_response::Kind;
use pi_proto::status::{Quota, status};
use pi_types::docker_config::{HashedLogins, Personal, Replaced, Replacement};
use tonic::{Code, Request, Response, Status};

/// Secrets are backdated by an hour, so that the AGE column is stable during a test.
const HOUR_MS: i64 = 3_600_000;

/// The result of a gRPC method.
pub type Reply<T> = Result<Response<T>, Status>;
type SecretAndPayload = (secrets::Secret, Vec<u8>);
type Region = BTreeMap<(String, String), SecretAndPayload>;
/// Region → (namespace, name) → secret. A region without an entry is down.
type State = BTreeMap<String, Region>;

#[derive(Clone, Default)]
pub struct Fake {
    state: Arc<Mutex<State>>,
    pub credentials: Arc<Mutex<crate::fake_credentials::CredentialsByRegion>>,
    /// The region of each list of credentials, without the later pages.
    pub credential_lists: Arc<Mutex<Vec<String>>>,
    /// If set, creating a credential deletes it in all other regions, like a concurrent revocation.
    pub revokes_originals: Arc<AtomicBool>,
    /// The number of membership change steps requested.
    pub steps: Arc<Mutex<u64>>,
    /// The regions whose history was turned off.
    pub history_off: Arc<Mutex<Vec<String>>>,
    /// If set, resuming a watch fails with `WATCH_TOO_OLD`.
    pub forgets_changes: Arc<AtomicBool>,
    /// Set when a request to create the secret `hangs` arrives, or the first one to update the
    /// secret `stalls`. That request never completes.
    pub hanging: Arc<AtomicBool>,
    /// While a test holds this lock, the first region answers no list request, and no search of
    /// the audit trail gets its last page.
    pub first_region: Arc<tokio::sync::Mutex<()>>,
    /// The versions that the gateway and the regions report.
    pub versions: Arc<Mutex<(&'static str, &'static str)>>,
    /// How many payloads were returned.
    pub accesses: Arc<AtomicUsize>,
    /// The number of `Get` requests for secrets. One for the secret `unanswered` never completes.
    pub gets: Arc<AtomicUsize>,
    /// The timeouts of the requests for regions that were down.
    pub down_timeouts: Arc<Mutex<Vec<Duration>>>,
    /// If set, regions that are down request a retry delay above every timeout, so that the client
    /// gives up after one attempt.
    pub fails_fast: Arc<AtomicBool>,
    /// The tenant's quota of secrets in each region.
    pub quota: Arc<AtomicUsize>,
    /// If set, each request for a secret or a credential whose name begins with `held` waits at
    /// this barrier.
    pub barrier: Arc<Mutex<Option<Arc<tokio::sync::Barrier>>>>,
    /// The number of requests to update a secret, with dry runs.
    pub updates: Arc<AtomicUsize>,
    /// For each of those requests with a payload, whether it was a dry run.
    pub payload_updates: Arc<Mutex<Vec<bool>>>,
    /// If set, the regions report that they cannot remember replaced logins.
    pub is_unfinalized: Arc<AtomicBool>,
    /// Each secret's replaced logins, by region, namespace and name. No update is refused for them.
    replaced: Arc<Mutex<BTreeMap<[String; 3], Replaced>>>,
    /// Set by the first request to create the secret `lost`, whose outcome is unknown.
    has_lost: Arc<AtomicBool>,
    revision: Arc<AtomicU64>,
    names: Vec<String>,
    pub address: String,
}

impl Fake {
    /// Serves on a free port from a background thread. Regions in `down` return `NO_LEADER`.
    pub fn start(names: &[&str], down: &[&str]) -> Fake {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let up = names.iter().filter(|it| !down.contains(it));
        let fake = Fake {
            state: Arc::new(Mutex::new(up.map(|it| ((*it).to_owned(), BTreeMap::new())).collect())),
            names: names.iter().map(|it| (*it).to_owned()).collect(),
            address: listener.local_addr().unwrap().to_string(),
            quota: Arc::new(AtomicUsize::new(8)),
            ..Fake::default()
        };
        let served = fake.clone();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async move {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                let incoming = tonic::transport::server::TcpIncoming::from(listener).with_nodelay(Some(true));
                let routes = tonic::service::Routes::default()
                    .add_service(SecretsServer::new(served.clone()))
                    .add_service(CredentialsServer::new(served.clone()))
                    .add_service(pi_proto::admin::v1::tenants_server::TenantsServer::new(served.clone()))
                    .add_service(secrets::audit_server::AuditServer::new(served.clone()))
                    .add_service(DryRunsServer::new(served.clone()))
                    .add_service(AdminServer::new(served.clone()))
                    .add_service(MembersServer::new(served.clone()))
                    .add_service(RegionsServer::new(served));

                // Other services are unknown, as to a region of an older release.
                let unknown =
                    || async { pi_proto::methods::unknown_method("").into_http::<tonic::body::Body>() };
                let routes = routes.into_axum_router().fallback(unknown).into();
                let server = tonic::transport::Server::builder().add_routes(routes);
                server.serve_with_incoming(incoming).await.unwrap();
            });
        });
        fake
    }

    /// Checks the credential and the region, then runs `work` on the region's secrets.
    fn with<T>(
        &self,
        authorization: &tonic::metadata::MetadataMap,
        region: &str,
        work: impl FnOnce(&mut Region) -> Result<T, Status>,
    ) -> Reply<T> {
        if authorization.get("authorization").is_none_or(|it| it != "Bearer insecure:acme") {
            return Err(status(Code::Unauthenticated, reason::UNAUTHENTICATED, "no credential", &[]).build());
        }
        if !self.names.iter().any(|it| it == region) {
            return Err(status(Code::InvalidArgument, reason::UNKNOWN_REGION, "unknown region", &[]).build());
        }
        match self.state.lock().unwrap().get_mut(region) {
            Some(secrets) => work(secrets).map(Response::new),
            None => {
                let timeout = authorization.get("grpc-timeout");
                let timeout = timeout.and_then(|it| pi_proto::timeout::parse(it.as_bytes()));
                self.down_timeouts.lock().unwrap().extend(timeout);
                let mut down = status(Code::Unavailable, reason::NO_LEADER, "no leader", &[]);
                if self.fails_fast.load(Ordering::Relaxed) {
                    down = down.retry_after(Duration::from_secs(7_200));
                }
                Err(down.not_proposed(None).build())
            }
        }
    }

    /// Brings a region up.
    pub fn up(&self, region: &str) {
        self.state.lock().unwrap().entry(region.to_owned()).or_default();
    }

    /// Takes a region down and discards its secrets.
    pub fn down(&self, region: &str) {
        self.state.lock().unwrap().remove(region);
    }

    pub fn is_up(&self, region: &str) -> bool {
        self.state.lock().unwrap().contains_key(region)
    }

    /// Waits until a request that never completes has arrived.
    pub fn await_hanging(&self) {
        let until = std::time::Instant::now() + Duration::from_secs(60);
        while !self.hanging.load(Ordering::Relaxed) {
            assert!(std::time::Instant::now() < until, "the request arrives");
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub async fn hold(&self, name: &str) {
        let barrier = self.barrier.lock().unwrap().clone();
        if let Some(barrier) = barrier.filter(|_| name.starts_with("held")) {
            barrier.wait().await;
        }
    }

    fn next_revision(&self) -> u64 {
        self.revision.fetch_add(1, Ordering::Relaxed) + 1
    }
}

fn key(namespace: &str, name: &str) -> (String, String) {
    let namespace = if namespace.is_empty() { "default" } else { namespace };
    (namespace.to_owned(), name.to_owned())
}

fn find<'a>(stored: &'a mut Region, namespace: &str, name: &str) -> Result<&'a mut SecretAndPayload, Status> {
    stored.get_mut(&key(namespace, name)).ok_or_else(|| not_found(name))
}

fn not_found(name: &str) -> Status {
    status(Code::NotFound, reason::SECRET_NOT_FOUND, format!("secrets {name:?} not found"), &[]).build()
}

#[tonic::async_trait]
impl Secrets for Fake {
    type WatchStream = tokio_stream::Iter<std::vec::IntoIter<Result<secrets::WatchResponse, Status>>>;

    async fn create(&self, request: Request<secrets::CreateRequest>) -> Reply<secrets::CreateResponse> {
        let (metadata, _, request) = request.into_parts();
        self.hold(&request.name).await;
        let revision = if request.validate_only { 0 } else { self.next_revision() };
        if request.name == "hangs" {
            self.hanging.store(true, Ordering::Relaxed);
            std::future::pending::<()>().await;
        }
        if request.name == "lost" {
            // This refusal of the retry ends the call, and leaves the first outcome unknown.
            let (code, why) = if self.has_lost.swap(true, Ordering::Relaxed) {
                (Code::PermissionDenied, reason::PERMISSION_DENIED)
            } else {
                (Code::Unavailable, reason::OUTCOME_UNKNOWN)
            };
            return Err(status(code, why, "refused by the fake", &[]).build());
        }
        if request.name == "refused" {
            let id = metadata.get("pi-request-id").and_then(|it| it.to_str().ok()).unwrap_or("none");
            return Err(status(Code::InvalidArgument, reason::REQUEST_REUSED, id, &[]).build());
        }
        self.with(&metadata, &request.region, |stored| {
            let key = key(&request.namespace, &request.name);
            if stored.contains_key(&key) {
                let text = format!("secret {:?} already exists", request.name);
                return Err(status(Code::AlreadyExists, reason::SECRET_EXISTS, &text, &[]).build());
            }
            if stored.len() >= self.quota.load(Ordering::Relaxed) {
                let quota = Quota {
                    subject: format!("tenant:acme region:{}", request.region),
                    metric: "secrets".to_owned(),
                    limit: self.quota.load(Ordering::Relaxed) as u64,
                    description: String::new(),
                };
                let refused =
                    status(Code::ResourceExhausted, reason::QUOTA_EXCEEDED, "quota exceeded: 8 of 8", &[]);
                return Err(refused.quota(quota).build());
            }
            let summary = pi_types::Payload::new(request.payload.to_vec()).map(|payload| payload.summary());
            let summary = summary.unwrap_or_default();
            let secret = secrets::Secret {
                name: key.1.clone(),
                namespace: key.0.clone(),
                region: request.region.clone(),
                uid: "0190a5c2-0000-4000-8000-000000000001".to_owned(),
                r#type: request.r#type,
                labels: request.labels,
                annotations: request.annotations,
                revision,
                generation: 1,
                create_time_ms: jiff::Timestamp::now().as_millisecond() - HOUR_MS,
                update_time_ms: jiff::Timestamp::now().as_millisecond() - HOUR_MS,
                payload_bytes: request.payload.len() as u32,
                registries: summary.registries().to_vec(),
                expire_time_ms: summary.expire_time_ms().unwrap_or_default(),
            };
            if !request.validate_only {
                stored.insert(key, (secret.clone(), request.payload.to_vec()));
            }
            let quota_used = stored.len() as u32;
            let mut warnings = pi_types::docker_config::typos(&request.payload);
            warnings.extend((secret.name == "odd").then(|| "odd, but allowed".to_owned()));
            Ok(secrets::CreateResponse {
                secret: Some(secret),
                quota_used,
                quota_limit: self.quota.load(Ordering::Relaxed) as u32,
                warnings,
            })
        })
    }

    async fn get(&self, request: Request<secrets::GetRequest>) -> Reply<secrets::GetResponse> {
        let (metadata, _, request) = request.into_parts();
        self.hold(&request.name).await;
        self.gets.fetch_add(1, Ordering::Relaxed);
        if request.name == "unanswered" {
            std::future::pending::<()>().await;
        }
        let stale = request.consistency == secrets::Consistency::Stale as i32;
        self.with(&metadata, &request.region, |stored| {
            let found = find(stored, &request.namespace, &request.name)?;
            Ok(secrets::GetResponse { secret: Some(found.0.clone()), revision: 1, stale })
        })
    }

    async fn access(&self, request: Request<secrets::AccessRequest>) -> Reply<secrets::AccessResponse> {
        let (metadata, _, request) = request.into_parts();
        self.hold(&request.name).await;
        self.with(&metadata, &request.region, |stored| {
            let found = find(stored, &request.namespace, &request.name)?;
            self.accesses.fetch_add(1, Ordering::Relaxed);
            Ok(secrets::AccessResponse {
                secret: Some(found.0.clone()),
                payload: found.1.clone(),
                revision: 1,
            })
        })
    }

    /// Confirms no replaced login, and returns no login either.
    async fn access_image(
        &self,
        request: Request<secrets::AccessImageRequest>,
    ) -> Reply<secrets::AccessImageResponse> {
        let secrets::AccessImageRequest { region, namespace, mut secrets, other_login, .. } =
            request.into_inner();
        let lists = self.replaced.lock().unwrap();
        let list = lists.get(&[region, namespace, secrets.pop().unwrap_or_default()]);
        let list = list.filter(|_| !self.is_unfinalized.load(Ordering::Relaxed));

        let replaced = list.and_then(|list| list.find(&other_login.try_into().ok()?));
        let other_login = replaced.map(|Replacement { time_ms, by_rotation }| secrets::ReplacedLogin {
            registry: String::new(),
            time_ms,
            by_rotation,
        });
        Ok(Response::new(secrets::AccessImageResponse { other_login, ..Default::default() }))
    }

    /// Returns pages of two, to exercise pagination. Supports only the selector `team=…`.
    async fn list(&self, request: Request<secrets::ListRequest>) -> Reply<secrets::ListResponse> {
        let (metadata, _, request) = request.into_parts();
        if request.region == self.names[0] {
            drop(self.first_region.lock().await);
        }
        self.with(&metadata, &request.region, |stored| {
            let wanted = request.label_selector.strip_prefix("team=");
            let mut matching = stored.values().map(|it| it.0.clone()).filter(|it| {
                (request.namespace.is_empty() || it.namespace == request.namespace)
                    && wanted.is_none_or(|team| it.labels.get("team").is_some_and(|it| it == team))
            });
            let after: usize = request.page_token.parse().unwrap_or(0);
            let page: Vec<_> = matching.by_ref().skip(after).take(2).collect();
            if page.iter().any(|it| it.name == "unlisted") {
                return Err(status(Code::PermissionDenied, reason::PERMISSION_DENIED, "revoked", &[]).build());
            }
            let more = matching.next().is_some();
            let next_page_token = if more { (after + 2).to_string() } else { String::new() };
            Ok(secrets::ListResponse { secrets: page, next_page_token, revision: 1, ..Default::default() })
        })
    }

    async fn update(&self, request: Request<secrets::UpdateRequest>) -> Reply<secrets::UpdateResponse> {
        let (metadata, _, request) = request.into_parts();
        self.hold(&request.name).await;
        self.updates.fetch_add(1, Ordering::Relaxed);
        self.payload_updates
            .lock()
            .unwrap()
            .extend(request.payload.is_some().then_some(request.validate_only));
        if request.name == "stalls" && !request.validate_only && !self.hanging.swap(true, Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
        let revision = self.next_revision();
        self.with(&metadata, &request.region, |stored| {
            let found = find(stored, &request.namespace, &request.name)?;
            if request.expect_revision != 0 && request.expect_revision != found.0.revision {
                return Err(
                    status(Code::Aborted, reason::PRECONDITION_FAILED, "at another revision", &[]).build()
                );
            }
            let warnings = request.payload.as_deref().map(pi_types::docker_config::typos).unwrap_or_default();
            let mut after = found.clone();
            if let Some(payload) = request.payload {
                after.0.registries = pi_types::docker_config::Summary::of(&payload).registries().to_vec();
                after.1 = payload.to_vec();
            }
            if let Some(labels) = request.labels {
                after.0.labels = labels.entries;
            }
            if let Some(annotations) = request.annotations {
                after.0.annotations = annotations.entries;
            }
            let changed = after != *found;
            let changed_registries = pi_types::docker_config::changed_registries(&found.1, &after.1);
            if changed && !request.validate_only {
                after.0.revision = revision;
                after.0.update_time_ms = jiff::Timestamp::now().as_millisecond() - HOUR_MS;
                after.0.generation += u64::from(after.1 != found.1);
            }
            if !request.validate_only {
                let how = Replacement { time_ms: after.0.update_time_ms, by_rotation: request.is_rotation };
                let (old, new) = (HashedLogins::of(&found.1), HashedLogins::of(&after.1));
                let key = [&request.region, &request.namespace, &request.name].map(String::clone);
                let personal = Personal::of(&found.0.annotations);
                self.replaced.lock().unwrap().entry(key).or_default().record(&old, &personal, &new, how);
                *found = after.clone();
            }
            Ok(secrets::UpdateResponse {
                secret: Some(after.0),
                changed,
                changed_registries,
                warnings,
                replaced_logins: Vec::new(),
                remembers_logins: !self.is_unfinalized.load(Ordering::Relaxed),
            })
        })
    }

    async fn delete(&self, request: Request<secrets::DeleteRequest>) -> Reply<secrets::DeleteResponse> {
        let (metadata, _, request) = request.into_parts();
        self.hold(&request.name).await;
        self.with(&metadata, &request.region, |stored| {
            let gone = stored
                .remove(&key(&request.namespace, &request.name))
                .ok_or_else(|| not_found(&request.name))?;
            let quota_used = stored.len() as u32;
            Ok(secrets::DeleteResponse {
                secret: Some(gone.0),
                revision: 1,
                quota_used,
                quota_limit: self.quota.load(Ordering::Relaxed) as u32,
            })
        })
    }

    /// Sends the existing secrets and `Synced`, then ends the stream like a stopping node.
    async fn watch(&self, request: Request<secrets::WatchRequest>) -> Reply<Self::WatchStream> {
        let (metadata, _, request) = request.into_parts();
        let too_old = !request.resume_token.is_empty() && self.forgets_changes.load(Ordering::Relaxed);
        self.with(&metadata, &request.region, |stored| {
            if too_old {
                return Err(status(Code::OutOfRange, reason::WATCH_TOO_OLD, "too old", &[]).build());
            }
            let mut answers: Vec<_> = stored
                .values()
                .map(|it| secrets::WatchResponse {
                    kind: Kind::Existing as i32,
                    secret: Some(it.0.clone()),
                    revision: it.0.revision,
                    resume_token: String::new(),
                })
                .map(Ok)
                .collect();
            answers.push(Ok(secrets::WatchResponse {
                kind: Kind::Synced as i32,
                secret: None,
                revision: 1,
                resume_token: "1".to_owned(),
            }));
            Ok(tokio_stream::iter(answers))
        })
    }
}

#[tonic::async_trait]
impl Regions for Fake {
    async fn list_regions(
        &self,
        _: Request<regions::ListRegionsRequest>,
    ) -> Reply<regions::ListRegionsResponse> {
        let state = self.state.lock().unwrap();
        let entry =
            |name: &String| regions::Region { name: name.clone(), available: state.contains_key(name) };
        Ok(Response::new(regions::ListRegionsResponse {
            regions: self.names.iter().map(entry).collect(),
            gateway_version: self.versions.lock().unwrap().0.to_owned(),
            cluster: "dev".to_owned(),
        }))
    }

    async fn get_region(
        &self,
        request: Request<regions::GetRegionRequest>,
    ) -> Reply<regions::GetRegionResponse> {
        let (metadata, _, request) = request.into_parts();
        if metadata.get("authorization").is_some_and(|it| it == "Bearer insecure-operator:ops") {
            let (region, cluster) = (request.region, "dev".to_owned());
            return Ok(Response::new(regions::GetRegionResponse { region, cluster, ..Default::default() }));
        }
        self.with(&metadata, &request.region, |stored| {
            Ok(regions::GetRegionResponse {
                region: request.region.clone(),
                cluster: "dev".to_owned(),
                tenant: "acme".to_owned(),
                secrets_used: stored.len() as u32,
                secrets_quota: self.quota.load(Ordering::Relaxed) as u32,
                healthy: true,
                roles: vec!["admin".to_owned()],
                version: self.versions.lock().unwrap().1.to_owned(),
                ..regions::GetRegionResponse::default()
            })
        })
    }
}
