//! Converts between the private `Model`, which has every field of a configuration, and the public
//! structs (*views*).
//! Compatibility with 0.2.0: the views have only the fields of that release.

use std::collections::{BTreeMap, VecDeque};

use super::{Cluster, Config, Context, NamedCluster, NamedContext, NamedUser, User};
use crate::model::entries::{self, Entry};
use crate::model::{Fields, Model};

/// A public struct that has some of the fields of an entry.
pub(super) trait View {
    type Entry: Entry;

    fn of(full: &<Self::Entry as Entry>::Known) -> Self;

    /// Overwrites the fields that the view has, and keeps the others.
    fn apply(&self, full: &mut <Self::Entry as Entry>::Known);
}

impl View for Cluster {
    type Entry = entries::ClusterEntry;

    fn of(full: &entries::Cluster) -> Self {
        Self {
            certificate_authority: full.certificate_authority.clone(),
            certificate_authority_data: full.certificate_authority_data.clone(),
            cluster_name: full.cluster_name.clone(),
            insecure_plaintext: full.insecure_plaintext,
            server: full.server.clone(),
        }
    }

    fn apply(&self, full: &mut entries::Cluster) {
        full.certificate_authority.clone_from(&self.certificate_authority);
        full.certificate_authority_data.clone_from(&self.certificate_authority_data);
        full.cluster_name.clone_from(&self.cluster_name);
        full.insecure_plaintext = self.insecure_plaintext;
        full.server.clone_from(&self.server);
    }
}

impl View for Context {
    type Entry = entries::ContextEntry;

    fn of(full: &entries::Context) -> Self {
        Self {
            cluster: full.cluster.clone(),
            login_secret: full.login_secret.clone(),
            namespace: full.namespace.clone(),
            pull_secrets: full.pull_secrets.clone(),
            region: full.region.clone(),
            user: full.user.clone(),
        }
    }

    fn apply(&self, full: &mut entries::Context) {
        full.cluster.clone_from(&self.cluster);
        full.login_secret.clone_from(&self.login_secret);
        full.namespace.clone_from(&self.namespace);
        full.pull_secrets.clone_from(&self.pull_secrets);
        full.region.clone_from(&self.region);
        full.user.clone_from(&self.user);
    }
}

impl View for User {
    type Entry = entries::UserEntry;

    fn of(full: &entries::User) -> Self {
        Self {
            access_key: full.access_key.clone(),
            secret_key: full.secret_key.clone(),
            insecure_operator: full.insecure_operator.clone(),
            insecure_tenant: full.insecure_tenant.clone(),
            region: full.region.clone(),
            token: full.token.clone(),
        }
    }

    fn apply(&self, full: &mut entries::User) {
        full.access_key.clone_from(&self.access_key);
        full.secret_key.clone_from(&self.secret_key);
        full.insecure_operator.clone_from(&self.insecure_operator);
        full.insecure_tenant.clone_from(&self.insecure_tenant);
        full.region.clone_from(&self.region);
        full.token.clone_from(&self.token);
    }
}

impl Config {
    pub(crate) fn of(model: &Model) -> Self {
        let fields = &model.fields;
        Self {
            api_version: fields.api_version.clone(),
            clusters: views(&fields.clusters).map(|(name, cluster)| NamedCluster { name, cluster }).collect(),
            contexts: views(&fields.contexts).map(|(name, context)| NamedContext { name, context }).collect(),
            current_context: fields.current_context.clone(),
            kind: fields.kind.clone(),
            operator_context: fields.operator_context.clone(),
            preferences: fields.preferences,
            users: views(&fields.users).map(|(name, user)| NamedUser { name, user }).collect(),
        }
    }

    /// The model with this view's entries. What the view lacks comes from `base`, by name.
    pub(crate) fn applied_to(&self, base: &Model) -> Model {
        let Fields { clusters, contexts, users, .. } = &base.fields;
        let fields = Fields {
            api_version: self.api_version.clone(),
            clusters: applied(clusters, self.clusters.iter().map(|entry| (&entry.name, &entry.cluster))),
            contexts: applied(contexts, self.contexts.iter().map(|entry| (&entry.name, &entry.context))),
            current_context: self.current_context.clone(),
            kind: self.kind.clone(),
            operator_context: self.operator_context.clone(),
            preferences: self.preferences,
            users: applied(users, self.users.iter().map(|entry| (&entry.name, &entry.user))),
        };
        Model {
            fields,
            unknown: base.unknown.clone(),
            ignored: base.ignored.clone(),
            pull_namespace: base.pull_namespace.clone(),
            ..*base
        }
    }
}

/// Fails if the model has a field that [`Config`] lacks and that is unsafe to ignore.
pub(super) fn check_complete(model: &Model) -> Result<(), String> {
    model.check_all_supported()?;

    let Fields { clusters, users, .. } = &model.fields;
    let proxies =
        clusters.iter().filter(|entry| entry.cluster.known.proxy_url.is_some()).map(|_| "proxy-url");
    let keyless = users.iter().flat_map(|entry| entry.user.known.keyless().present_fields());
    proxies.chain(keyless).next().map_or(Ok(()), |field| {
        Err(format!("`Config::parse` does not support the field {field:?}. Use `ConfigFile::parse` instead"))
    })
}

fn views<V: View>(entries: &[V::Entry]) -> impl Iterator<Item = (String, V)> {
    entries.iter().map(|entry| (entry.name().to_owned(), V::of(&entry.fields().known)))
}

/// Applies each view to the entry of its name in `base`. Repeated names are paired in order.
fn applied<'a, V: View + 'a>(
    base: &[V::Entry],
    views: impl Iterator<Item = (&'a String, &'a V)>,
) -> Vec<V::Entry> {
    let mut by_name = BTreeMap::<&str, VecDeque<_>>::new();
    for entry in base {
        by_name.entry(entry.name()).or_default().push_back(entry.fields());
    }

    let mut entries = Vec::new();
    for (name, view) in views {
        let mut fields =
            by_name.get_mut(name.as_str()).and_then(VecDeque::pop_front).cloned().unwrap_or_default();
        view.apply(&mut fields.known);
        entries.push(V::Entry::new(name, fields));
    }
    entries
}
