//! The requests for secrets and pods that several commands share.

use pi_client::secrets::{self, Secret, UpdateRequest, UpdateResponse};
use pi_client::{Client, pods};
use zeroize::Zeroizing;

use super::{PAGE_SIZE, Region, Session, all_pages, consistency, required};
use crate::args::SelectArgs;
use crate::failure::Result;
use crate::object::{Id, Kind, Resource};

/// The parameters of a list request.
#[derive(Default)]
pub(crate) struct Filter {
    /// Empty for all namespaces.
    pub namespace: String,
    pub selector: String,
    /// Whether any node may answer, with data that may be out of date.
    pub stale: bool,
    /// Whether to include the manifests of pods.
    pub with_manifests: bool,
}

impl Session {
    /// Builds the filter for `--selector` and `--all-namespaces`.
    pub(crate) fn filter(&self, select: &SelectArgs) -> Filter {
        let namespace = if select.all_namespaces { String::new() } else { self.namespace() };
        Filter { namespace, selector: select.selector.clone().unwrap_or_default(), ..Filter::default() }
    }

    /// The object with this name in the session's namespace.
    pub(crate) fn id(&self, kind: Kind, name: &str) -> Id {
        Id { kind, namespace: self.namespace(), name: name.to_owned() }
    }
}

impl Region<'_> {
    pub(crate) async fn get(self, id: &Id, stale: bool) -> Result<Resource> {
        Ok(match id.kind {
            Kind::Secret => Resource::Secret(self.get_secret(id, stale).await?, None),
            Kind::Pod => Resource::Pod(self.get_pod(id, stale).await?),
        })
    }

    pub(crate) async fn get_secret(self, id: &Id, stale: bool) -> Result<Secret> {
        let Id { namespace, name, .. } = id.clone();
        let consistency = consistency(stale);
        let request = secrets::GetRequest { region: self.to_string(), namespace, name, consistency };
        required(self.read(Client::get, request).await?.secret, "secret")
    }

    /// Reads a pod with its manifest and events.
    pub(crate) async fn get_pod(self, id: &Id, stale: bool) -> Result<pods::Pod> {
        let Id { namespace, name, .. } = id.clone();
        let consistency = consistency(stale);
        let request = pods::GetRequest { region: self.to_string(), namespace, name, consistency };
        required(self.read(Client::get_pod, request).await?.pod, "pod")
    }

    /// Reads a secret with its payload.
    pub(crate) async fn access(self, id: &Id) -> Result<(Secret, Zeroizing<Vec<u8>>)> {
        let Id { namespace, name, .. } = id.clone();
        let request =
            secrets::AccessRequest { region: self.to_string(), namespace, name, ..Default::default() };
        let answer = self.read(Client::access, request).await?;
        let payload = Zeroizing::new(answer.payload);
        Ok((required(answer.secret, "secret")?, payload))
    }

    /// Lists secrets or pods, ordered by namespace and name.
    pub(crate) async fn list(self, kind: Kind, filter: &Filter) -> Result<Vec<Resource>> {
        all_pages(async |page_token| self.page(kind, filter, page_token).await).await
    }

    /// Reads one page of [`Self::list`]. Also returns the next page's token, or an empty one.
    pub(crate) async fn page(
        self,
        kind: Kind,
        filter: &Filter,
        page_token: String,
    ) -> Result<(Vec<Resource>, String)> {
        match kind {
            Kind::Secret => {
                let page = self.read(Client::list, self.list_request(filter, page_token)).await?;
                let secrets = page.secrets.into_iter().map(|secret| Resource::Secret(secret, None));
                Ok((secrets.collect(), page.next_page_token))
            }
            Kind::Pod => {
                let request = pods::ListRequest {
                    region: self.to_string(),
                    namespace: filter.namespace.clone(),
                    label_selector: filter.selector.clone(),
                    page_size: PAGE_SIZE,
                    page_token,
                    consistency: consistency(filter.stale),
                    with_manifests: filter.with_manifests,
                };
                let page = self.read(Client::list_pods, request).await?;
                Ok((page.pods.into_iter().map(Resource::Pod).collect(), page.next_page_token))
            }
        }
    }

    /// The request for one page of secrets.
    pub(crate) fn list_request(self, filter: &Filter, page_token: String) -> secrets::ListRequest {
        secrets::ListRequest {
            region: self.to_string(),
            namespace: filter.namespace.clone(),
            label_selector: filter.selector.clone(),
            page_size: PAGE_SIZE,
            page_token,
            consistency: consistency(filter.stale),
        }
    }

    /// Changes a secret. Fills in the request's region, namespace and name.
    pub(crate) async fn update(self, id: &Id, change: UpdateRequest) -> Result<UpdateResponse> {
        let request = self.addressed(id, change);
        self.change(self.session.completion(id), Client::update, request).await
    }

    /// Returns what [`Self::update`] would return. It needs only the role `write`.
    pub(crate) async fn validate_update(self, id: &Id, change: UpdateRequest) -> Result<UpdateResponse> {
        self.validate(Client::update, self.addressed(id, change)).await
    }

    /// A secret's metadata without labels, from a dry run of an update: the role `write` suffices.
    pub(crate) async fn get_as_writer(self, id: &Id) -> Result<Secret> {
        let change = UpdateRequest { labels: Some(Default::default()), ..UpdateRequest::default() };
        required(self.validate_update(id, change).await?.secret, "secret")
    }

    /// Fills in the region, namespace and name of an update.
    pub(crate) fn addressed(self, id: &Id, change: UpdateRequest) -> UpdateRequest {
        let Id { namespace, name, .. } = id.clone();
        UpdateRequest { region: self.to_string(), namespace, name, ..change }
    }
}
