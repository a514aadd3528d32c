//! The regions as the commands see them: their own few types in and out, `pi-client` underneath. The one file of this
//! crate that names wire messages; deadlines, request ids and retries are the client's.

mod api_credential;
mod backup;
mod change;
mod cluster;
mod machine;
mod members;
mod pod;
mod version;

use std::collections::BTreeMap;
use std::time::Duration;

use pi_client::{CallOptions, Client, Error, Link, reason, regions, secrets};
use pi_types::{Annotations, Labels, Namespace, Payload, RegionName, RequestId, SecretName};
use zeroize::Zeroizing;

use crate::failure::Failure;
use crate::fanout;
use crate::host::Host;
use crate::object::SecretView;
use crate::settings::{Regions, Settings};

pub use api_credential::ApiCredentialView;
use change::Completion;
pub use cluster::{Rotated, RotationView, SeedView};
pub use machine::MachineView;
pub use members::{AlarmView, ChangeView, Mode, NodeStatus, NodeView, RegionView, Wish};
pub use pod::PodWatch;

/// How long a region is tried that the gateway knows to be down, while others are asked, too.
const DOWN_TIMEOUT: Duration = Duration::from_millis(800);

/// The largest page there is: listing everything takes the fewest requests.
const PAGE_SIZE: i32 = pi_types::limits::LIST_PAGE_MAX as i32;

/// A connection to the gateways, made when first used.
pub struct Service {
    client: Client,
    request_id: Option<RequestId>,
    timeout: Duration,
    read_timeout: Duration,
    /// Regions that the gateway knows to be down. They are tried briefly.
    down: Vec<RegionName>,
    /// The name that tokens are signed for.
    cluster: String,
    /// The command line, to be shown to the user again; `None` when it must not be shown.
    typed: Option<String>,
    /// Whether the objects come from manifests, of which the command line names many.
    from: Source,
    pending: change::Pending,
}

/// Where the objects of a command come from; decides how a change is completed whose outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Source {
    /// One object that the command line describes, or the only one of a file.
    #[default]
    CommandLine,
    /// What can be repeated without harm: manifests that are applied, labels.
    Applied,
    /// Several that are created.
    Created,
}

/// A secret to be created. Has no `Debug`: it holds a payload.
pub struct NewSecret {
    /// Where.
    pub namespace: Namespace,
    /// Its name.
    pub name: SecretName,
    /// Its labels.
    pub labels: Labels,
    /// Its annotations.
    pub annotations: Annotations,
    /// Its payload.
    pub payload: Payload,
}

/// What a region answered to a creation.
#[derive(Debug)]
pub struct Created {
    /// The secret.
    pub secret: SecretView,
    /// How many secrets the tenant has now.
    pub quota_used: u32,
    /// How many it may have.
    pub quota_limit: u32,
    /// Allowed, but probably not meant.
    pub warnings: Vec<String>,
}

/// A change of an existing secret; what is `None` stays. Has no `Debug`: it may hold a payload.
pub struct Change<'a> {
    /// Where.
    pub namespace: &'a Namespace,
    /// Its name.
    pub name: &'a SecretName,
    /// The new payload.
    pub payload: Option<&'a Payload>,
    /// All labels it shall have.
    pub labels: Option<&'a Labels>,
    /// All annotations it shall have.
    pub annotations: Option<&'a Annotations>,
    /// Only this uid may be changed.
    pub expect_uid: Option<&'a str>,
    /// Only this revision may be changed.
    pub expect_revision: Option<u64>,
}

/// What a region answered to a change.
#[derive(Debug)]
pub struct Updated {
    /// The secret.
    pub secret: SecretView,
    /// False when it already was as asked.
    pub changed: bool,
    /// Allowed, but probably not meant.
    pub warnings: Vec<String>,
}

/// How fresh a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Reflects every write acknowledged before.
    Linearizable,
    /// Any node's own state.
    Stale,
}

impl Freshness {
    /// `--stale` or not.
    pub fn of(stale: &bool) -> Freshness {
        if *stale { Freshness::Stale } else { Freshness::Linearizable }
    }

    fn wire(self) -> i32 {
        match self {
            Freshness::Linearizable => secrets::Consistency::Unspecified as i32,
            Freshness::Stale => secrets::Consistency::Stale as i32,
        }
    }
}

/// A region as the gateway lists it.
#[derive(Debug, Clone)]
pub struct RegionEntry {
    /// Its name.
    pub name: RegionName,
    /// Whether it can serve now, as far as the gateway knows.
    pub available: bool,
}

/// A region as it describes itself to a tenant.
#[derive(Debug, Clone)]
pub struct RegionInfo {
    /// Its name.
    pub region: String,
    /// The cluster it belongs to.
    pub cluster: String,
    /// The caller's tenant.
    pub tenant: String,
    /// The machine whose kubelet the caller is; empty for others.
    pub machine: String,
    /// What a tenant's user may do; empty for others, and from regions of earlier versions.
    pub roles: Vec<String>,
    /// How many secrets the tenant has.
    pub secrets_used: u32,
    /// How many it may have.
    pub secrets_quota: u32,
    /// How many pods the tenant has.
    pub pods_used: u32,
    /// How many it may have.
    pub pods_quota: u32,
    /// Whether it has a leader and a majority.
    pub healthy: bool,
    /// Its revision.
    pub revision: u64,
}

/// One event of a watch.
#[derive(Debug, Clone)]
pub enum Event<V> {
    /// Part of the present state.
    Existing(V),
    /// Created.
    Created(V),
    /// Payload, labels, annotations or status changed.
    Updated(V),
    /// Deleted.
    Deleted(V),
    /// The present state is complete.
    Synced,
    /// Nothing happened.
    Progress,
}

/// A running watch of one region.
pub struct Watch(pi_client::Watch);

impl Watch {
    /// Tells whether changes arrive.
    pub fn link(&self) -> tokio::sync::watch::Receiver<Link> {
        self.0.link()
    }

    /// The next event; `None` at the end. After an error that `retryable` says can pass, asking again tries again.
    pub async fn next(&mut self) -> Option<Result<Event<SecretView>, Error>> {
        let answer = match self.0.next().await? {
            Ok(answer) => answer,
            Err(error) => return Some(Err(error)),
        };
        use secrets::watch_response::Kind;
        let kind = answer.kind();
        let Some(secret) = answer.secret.map(view) else {
            return Some(Ok(if kind == Kind::Synced { Event::Synced } else { Event::Progress }));
        };
        Some(Ok(match kind {
            Kind::Existing => Event::Existing(secret),
            Kind::Created => Event::Created(secret),
            Kind::Updated => Event::Updated(secret),
            Kind::Deleted => Event::Deleted(secret),
            Kind::Synced => Event::Synced,
            Kind::Unspecified | Kind::Progress => Event::Progress,
        }))
    }
}

impl Service {
    /// A client for the settings' server and credential; also the cluster's regions, where the settings need them.
    pub async fn connect(
        settings: &Settings,
        typed: Option<&str>,
        host: &mut Host,
    ) -> Result<(Service, Option<Vec<RegionEntry>>), Failure> {
        let mut service = Service::anonymous(settings)?;
        service.typed = typed.map(str::to_owned);
        let several = !matches!(settings.regions()?, Regions::One(_));
        let (mut cluster, mut listed) = (String::new(), None);
        if several || settings.asks_for_cluster_name() {
            let options = CallOptions { deadline: Some(service.read_timeout), ..CallOptions::default() };
            let answer = service.client.describe_cluster(options);
            match fanout::waited(host, "the gateway", answer).await {
                Ok(answer) => {
                    cluster = answer.cluster;
                    listed = Some(entries(answer.regions)?);
                }
                // A node, which was given in place of a gateway, knows its region alone.
                Err(Error::Refused(_)) if !several => {}
                Err(error) => return Err(error.into()),
            }
        }
        if several && !settings.has_timeout() {
            let is_down = |it: &&RegionEntry| !it.available;
            service.down = listed.iter().flatten().filter(is_down).map(|it| it.name.clone()).collect();
        }
        service.client = service.client.with_credential(settings.credential(&cluster)?);
        service.cluster = settings.cluster_name(&cluster);
        Ok((service, listed))
    }

    /// A client without a credential, for what the gateway answers to everybody.
    pub fn anonymous(settings: &Settings) -> Result<Service, Failure> {
        Ok(Service {
            client: settings.client()?.connect_lazy()?,
            request_id: settings.request_id(),
            timeout: settings.timeout(),
            read_timeout: settings.read_timeout(),
            down: Vec::new(),
            cluster: String::new(),
            typed: None,
            from: Source::default(),
            pending: change::Pending::default(),
        })
    }

    /// The cluster's name, as far as it is known.
    pub fn cluster_name(&self) -> &str {
        &self.cluster
    }

    /// Says where the objects come from.
    pub fn takes_from(&mut self, source: Source) {
        self.from = source;
    }

    /// Whether the user repeats an earlier request.
    pub fn repeats(&self) -> bool {
        self.request_id.is_some()
    }

    /// How the creation or change of an object is completed.
    fn completion(&self, kind: &str, namespace: &str, name: &str) -> Completion {
        match (self.from, &self.typed) {
            (Source::CommandLine, _) => Completion::Typed,
            (Source::Applied, Some(typed)) => Completion::Repeat(typed.clone()),
            (Source::Applied, None) | (Source::Created, _) => {
                Completion::Look(format!("pi {kind} get {name} -n {namespace}"))
            }
        }
    }

    /// Options of a call that changes nothing.
    fn read(&self, region: &RegionName) -> CallOptions {
        let usual = self.read_timeout;
        let deadline = if self.down.contains(region) { usual.min(DOWN_TIMEOUT) } else { usual };
        CallOptions { deadline: Some(deadline), ..CallOptions::default() }
    }

    /// All regions of the cluster, by name.
    pub async fn regions(&self) -> Result<Vec<RegionEntry>, Failure> {
        let options = CallOptions { deadline: Some(self.read_timeout), ..CallOptions::default() };
        entries(self.client.list_regions(options).await?)
    }

    /// The caller's quota and use in a region, and how it is.
    pub async fn region(&self, region: &RegionName, freshness: Freshness) -> Result<RegionInfo, Failure> {
        let request =
            regions::GetRegionRequest { region: region.as_str().to_owned(), consistency: freshness.wire() };
        let answer = self.client.get_region(request, self.read(region)).await?;
        Ok(RegionInfo {
            region: answer.region,
            cluster: answer.cluster,
            tenant: answer.tenant,
            machine: answer.machine,
            roles: answer.roles,
            secrets_used: answer.secrets_used,
            secrets_quota: answer.secrets_quota,
            pods_used: answer.pods_used,
            pods_quota: answer.pods_quota,
            healthy: answer.healthy,
            revision: answer.revision,
        })
    }

    /// Creates a secret.
    pub async fn create(&self, region: &RegionName, secret: &NewSecret) -> Result<Created, Failure> {
        self.send_create(region, create_request(region, secret)).await
    }

    /// Has the region decide about a creation, without changing anything.
    pub async fn validate_create(&self, region: &RegionName, secret: &NewSecret) -> Result<Created, Failure> {
        let mut request = create_request(region, secret);
        request.validate_only = true;
        self.send_create(region, request).await
    }

    async fn send_create(
        &self,
        region: &RegionName,
        request: secrets::CreateRequest,
    ) -> Result<Created, Failure> {
        let validate_only = request.validate_only;
        let completion = self.completion("secret", &request.namespace, &request.name);
        let send = |options| self.client.create(request, options);
        let answer = self.submit(region, validate_only, completion, send).await?;
        Ok(Created {
            secret: answered(answer.secret)?,
            quota_used: answer.quota_used,
            quota_limit: answer.quota_limit,
            warnings: answer.warnings,
        })
    }

    /// A secret's metadata.
    pub async fn get(
        &self,
        region: &RegionName,
        namespace: &Namespace,
        name: &SecretName,
        freshness: Freshness,
    ) -> Result<SecretView, Failure> {
        let request = secrets::GetRequest {
            region: region.as_str().to_owned(),
            namespace: namespace.as_str().to_owned(),
            name: name.as_str().to_owned(),
            consistency: freshness.wire(),
        };
        answered(self.client.get(request, self.read(region)).await?.secret)
    }

    /// A secret with its payload.
    pub async fn access(
        &self,
        region: &RegionName,
        namespace: &str,
        name: &str,
    ) -> Result<(SecretView, Zeroizing<Vec<u8>>), Failure> {
        let request = secrets::AccessRequest {
            region: region.as_str().to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            ..secrets::AccessRequest::default()
        };
        let answer = self.client.access(request, self.read(region)).await?;
        let payload = Zeroizing::new(answer.payload);
        Ok((answered(answer.secret)?, payload))
    }

    /// Every secret of a namespace (`None`: of all) that a selector selects, ordered by namespace and name.
    pub async fn list(
        &self,
        region: &RegionName,
        namespace: Option<&Namespace>,
        selector: &str,
        freshness: Freshness,
    ) -> Result<Vec<SecretView>, Failure> {
        let mut views = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = secrets::ListRequest {
                region: region.as_str().to_owned(),
                namespace: namespace.map_or(String::new(), |it| it.as_str().to_owned()),
                label_selector: selector.to_owned(),
                page_size: PAGE_SIZE,
                page_token: page_token.clone(),
                consistency: freshness.wire(),
            };
            let answer = self.client.list(request, self.read(region)).await?;
            views.extend(answer.secrets.into_iter().map(view));
            if answer.next_page_token.is_empty() {
                return Ok(views);
            }
            page_token = answer.next_page_token;
        }
    }

    /// Changes a secret.
    pub async fn update(&self, region: &RegionName, change: &Change<'_>) -> Result<Updated, Failure> {
        self.send_update(region, update_request(region, change)).await
    }

    /// Has the region decide about a change, without changing anything.
    pub async fn validate_update(
        &self,
        region: &RegionName,
        change: &Change<'_>,
    ) -> Result<Updated, Failure> {
        let mut request = update_request(region, change);
        request.validate_only = true;
        self.send_update(region, request).await
    }

    async fn send_update(
        &self,
        region: &RegionName,
        request: secrets::UpdateRequest,
    ) -> Result<Updated, Failure> {
        let validate_only = request.validate_only;
        let completion = self.completion("secret", &request.namespace, &request.name);
        let send = |options| self.client.update(request, options);
        let answer = self.submit(region, validate_only, completion, send).await?;
        let secret = answered(answer.secret)?;
        Ok(Updated { secret, changed: answer.changed, warnings: answer.warnings })
    }

    /// Deletes a secret; what it was.
    pub async fn delete(
        &self,
        region: &RegionName,
        namespace: &str,
        name: &str,
    ) -> Result<SecretView, Failure> {
        let request = secrets::DeleteRequest {
            region: region.as_str().to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            expect_uid: String::new(),
            expect_revision: 0,
        };
        let command = Completion::WithId(format!("pi secret delete {name} -n {namespace}"));
        let answer = self.change(region, command, |options| self.client.delete(request, options)).await?;
        answered(answer.secret)
    }

    /// Watches a region.
    pub fn watch(
        &self,
        region: &RegionName,
        namespace: Option<&Namespace>,
        name: Option<&SecretName>,
        selector: &str,
    ) -> Result<Watch, Failure> {
        let request = secrets::WatchRequest {
            region: region.as_str().to_owned(),
            namespace: namespace.map_or(String::new(), |it| it.as_str().to_owned()),
            name: name.map_or(String::new(), |it| it.as_str().to_owned()),
            label_selector: selector.to_owned(),
            resume_token: String::new(),
        };
        Ok(Watch(self.client.watch(request, CallOptions::default())?))
    }
}

impl Failure {
    /// True when the service said that there is no such secret.
    pub fn is_not_found(&self) -> bool {
        self.has_reason(reason::SECRET_NOT_FOUND)
    }

    /// True when the service said that there already is such a secret.
    pub fn is_exists(&self) -> bool {
        self.has_reason(reason::SECRET_EXISTS)
    }

    /// True when others changed the object after it was read.
    pub fn is_overtaken(&self) -> bool {
        self.has_reason(reason::PRECONDITION_FAILED)
    }

    /// True when the credential does not allow it.
    pub fn is_denied(&self) -> bool {
        self.has_reason(reason::PERMISSION_DENIED)
    }

    /// True when the service said that there is no such API credential.
    pub fn is_credential_not_found(&self) -> bool {
        self.has_reason(reason::CREDENTIAL_NOT_FOUND)
    }

    fn has_reason(&self, wanted: &str) -> bool {
        matches!(self, Failure::Service { source, .. } if source.reason() == Some(wanted))
    }
}

fn entries(listed: Vec<regions::Region>) -> Result<Vec<RegionEntry>, Failure> {
    let entry = |region: regions::Region| {
        let name = region.name.parse().map_err(|invalid| {
            Failure::local(format!("the gateway named a region {:?}: {invalid}", region.name))
        })?;
        Ok(RegionEntry { name, available: region.available })
    };
    listed.into_iter().map(entry).collect()
}

fn create_request(region: &RegionName, secret: &NewSecret) -> secrets::CreateRequest {
    secrets::CreateRequest {
        region: region.as_str().to_owned(),
        namespace: secret.namespace.as_str().to_owned(),
        name: secret.name.as_str().to_owned(),
        r#type: pi_types::SECRET_TYPE.to_owned(),
        labels: secret.labels.as_map().clone(),
        annotations: secret.annotations.as_map().clone(),
        payload: secret.payload.expose().to_vec(),
        validate_only: false,
    }
}

fn update_request(region: &RegionName, change: &Change<'_>) -> secrets::UpdateRequest {
    let wire_map = |map: &BTreeMap<String, String>| secrets::StringMap { entries: map.clone() };
    secrets::UpdateRequest {
        region: region.as_str().to_owned(),
        namespace: change.namespace.as_str().to_owned(),
        name: change.name.as_str().to_owned(),
        payload: change.payload.map(|it| it.expose().to_vec()),
        labels: change.labels.map(|it| wire_map(it.as_map())),
        annotations: change.annotations.map(|it| wire_map(it.as_map())),
        expect_uid: change.expect_uid.unwrap_or_default().to_owned(),
        expect_revision: change.expect_revision.unwrap_or_default(),
        validate_only: false,
    }
}

fn answered(secret: Option<secrets::Secret>) -> Result<SecretView, Failure> {
    secret
        .map(view)
        .ok_or_else(|| Failure::local("the region answered without the secret: its version does not fit"))
}

fn view(secret: secrets::Secret) -> SecretView {
    SecretView {
        region: secret.region,
        namespace: secret.namespace,
        name: secret.name,
        uid: secret.uid,
        labels: secret.labels.into_iter().collect(),
        annotations: secret.annotations.into_iter().collect(),
        revision: secret.revision,
        generation: secret.generation,
        create_time_ms: secret.create_time_ms,
        update_time_ms: secret.update_time_ms,
        payload_bytes: secret.payload_bytes,
        registries: secret.registries,
        expire_time_ms: Some(secret.expire_time_ms).filter(|time| *time > 0),
    }
}
