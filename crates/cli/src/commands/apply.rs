//! `pi create -f` and `pi apply -f`: creates or updates the secrets and pods of manifests.
//! Every manifest is read and checked before anything is sent. `access` handles credentials and
//! quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pi_client::secrets::{Secret, UpdateRequest};
use pi_client::{causes, reason};
use pi_types::RegionName;
use pi_types::docker_config::{CREATED_BY_LOGIN, are_all_personal, same_registry};

use super::batch::{Batch, Usage};
use super::locate::{locate, namespace, other_region};
use super::precheck::{NewPayload, Precheck, VerifyArgs};
use super::update::{removed_keys, replacement};
use super::verb::Verb;
use super::{access, history, pod, send};
use crate::args::{ChangeOptions, DryRun, IgnoredInChanges, ManifestFiles};
use crate::context::Context;
use crate::credential;
use crate::failure::{Failure, Result};
use crate::manifest::{self, Content, Document, Header, Manifests, NewSecret};
use crate::object::{self, Id, Kind};
use crate::output::timestamp;
use crate::runner::{Done, print_unsent};
use crate::session::{ObjectOrigin, Region, Session, with_advice};

/// Maximum attempts to apply a secret that another client concurrently creates and deletes.
const ATTEMPTS: usize = 3;

/// `pi apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub files: ManifestFiles,
    #[command(flatten)]
    pub change: ChangeOptions,
    /// Allow changing the issuer, claims, namespaces or expiry of a credential
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub ignored: IgnoredInChanges,
    #[command(flatten)]
    pub verify: VerifyArgs,
}

/// Creates or applies every object of the files in each region.
pub(super) async fn run(
    verb: Verb,
    files: &[PathBuf],
    options: ChangeOptions,
    verify: &VerifyArgs,
    cx: &Context,
) -> Result {
    let output = options.output.format;
    let one_change = "--request-id can only be used with a single create, update or delete. `pi apply` is safe to rerun \
         without it";
    if cx.global.request_id.is_some() && verb != Verb::Create {
        return Err(Failure::usage(one_change));
    }

    // Validate every document first, so that a mistake in one of them changes nothing.
    let precheck = Precheck::new(verify, cx)?;
    let documents = match manifest::read(files, cx)? {
        Manifests::Access(_) if verify.is_wanted() => {
            return Err(Failure::usage(
                "--verify tests registry passwords, so it can only be used with secrets",
            ));
        }
        Manifests::Access(all) => return access::apply(verb, &all, output, cx).await,
        Manifests::Objects(_) if verb == Verb::Replace => {
            return Err(Failure::usage(
                "--force can only be used with credentials. Run the command without it",
            ));
        }
        Manifests::Objects(documents) => documents,
    };
    if cx.global.request_id.is_some() && documents.len() != 1 {
        return Err(Failure::usage(one_change));
    }

    precheck.all(&new_payloads(&documents), cx).await?;
    if cx.dry_run == DryRun::Client {
        let objects = documents.iter().map(|Document { header, content, .. }| {
            let namespace = namespace(header, cx)?;
            let region = header.region.as_deref();
            match content {
                Content::Secret(secret) => Ok(secret.unsent(namespace, region)),
                Content::Pod(manifest) => object::pod::unsent(manifest, namespace, region),
            }
        });
        // Without asking a region, `apply` cannot know whether it would create or update.
        return print_unsent(objects, if verb == Verb::Create { "created" } else { "valid" }, output, cx);
    }

    // `source` decides which command `pi` suggests if a change's outcome is unknown.
    let mut session = Session::open(cx).await?;
    session.source = match verb {
        Verb::Apply | Verb::Replace => ObjectOrigin::Applied,
        Verb::Create if documents.len() == 1 => ObjectOrigin::CommandLine,
        Verb::Create => ObjectOrigin::Created,
    };

    let objects = documents.iter().map(|document| Ok((locate(&document.header, &session)?, document)));
    let objects = objects.collect::<Result<Vec<_>>>()?;
    warn_of_copies(&documents, &session);
    if verb == Verb::Apply {
        warn_of_duplicates(&objects, cx);
    }

    let unsorted = BTreeSet::from_iter(objects.windows(2).filter(|it| it[1].0 < it[0].0).map(|it| &it[1].0));
    let batch = Batch::default();
    let change = async |region: Region<'_>, (id, Document { header, content, .. }): &(Id, &Document)| {
        // Pulls order the secrets of one millisecond by name, which must not reorder the documents.
        if unsorted.contains(id) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        let outcome = match (content, verb) {
            (_, Verb::Create) if batch.has(region, id) => Err(Failure::local(format!(
                "{} {:?} would already exist, because an earlier document creates it. Remove one of them",
                id.kind, id.name
            ))),
            (Content::Secret(secret), _) => write_secret(verb, region, id, header, secret, &batch).await,
            (Content::Pod(manifest), Verb::Create) => pod::send(region, id, manifest, &batch).await,
            (Content::Pod(manifest), _) => pod::apply(region, id, manifest, &batch).await,
        };
        let in_document = |failure| Failure::At { place: header.place.clone(), failure: Box::new(failure) };
        if documents.len() > 1 { outcome.map_err(in_document) } else { outcome }
    };

    let ids = Vec::from_iter(objects.iter().map(|(id, _)| id.clone()));
    let changes = session.change_each(&objects, output, change);
    session.noting_other_regions(&ids, changes).await.outcome()
}

fn new_payloads(documents: &[Document]) -> Vec<NewPayload<'_>> {
    let payloads = documents.iter().filter_map(|Document { header, content, .. }| match content {
        Content::Secret(secret) => Some(NewPayload { label: Some(&header.place), payload: &secret.payload }),
        Content::Pod(_) => None,
    });
    payloads.collect()
}

/// Warns of each object that an earlier document also defines. As in kubectl, both are applied.
fn warn_of_duplicates(objects: &[(Id, &Document)], cx: &Context) {
    let mut places = BTreeMap::new();
    for (id, Document { header, .. }) in objects {
        if let Some(earlier) = places.insert(id, &header.place).filter(|it| **it != header.place) {
            let Id { kind, namespace, name } = id;
            let effect = if *kind == Kind::Secret { ", so the second replaces the first" } else { "" };
            cx.warn(&format!(
                "{earlier} and {} both define {kind} \"{name}\" in namespace {namespace}{effect}. Rename or \
                 remove one of them, and apply the files again",
                header.place
            ));
        }
    }
}

/// Warns once for each other region that the documents were exported from. Scripts copy objects
/// between regions in this way, so it is not an error.
fn warn_of_copies(documents: &[Document], session: &Session) {
    let mut places_by_region = BTreeMap::<&str, Vec<&str>>::new();
    for Document { header, .. } in documents {
        if let Some(own) = other_region(header, session) {
            places_by_region.entry(own).or_default().push(&header.place);
        }
    }

    let targets = session.targets.join(",");
    for (own, places) in places_by_region {
        let more = if places.len() > 1 { format!(" (and {} more)", places.len() - 1) } else { String::new() };
        session.cx.warn(&format!(
            "{}{more}: this command copies a manifest from region {own} to {targets}. To apply the manifest \
             in its original region, add -r {own}. To hide this warning, add -r {targets}",
            places[0]
        ));
    }
}

async fn write_secret(
    verb: Verb,
    region: Region<'_>,
    id: &Id,
    header: &Header,
    secret: &NewSecret,
    batch: &Batch,
) -> Result<Done> {
    let mut attempts = 1;
    let mut done = loop {
        if verb == Verb::Apply {
            match update(region, id, header, secret).await {
                Err(failure) if failure.is(reason::SECRET_NOT_FOUND) => {}
                updated => break updated?,
            }
        }
        match send::create_secret(region, id, secret).await {
            Err(failure)
                if verb == Verb::Apply && failure.is(reason::SECRET_EXISTS) && attempts < ATTEMPTS =>
            {
                attempts += 1
            }
            created => {
                let created = created?;
                let usage = Usage { used: created.quota_used, quota: created.quota_limit };
                batch.count(region, id, usage).await?;

                let copied_login = copied_login_warning(region, id, secret);
                let warnings = new_warnings(id, created.warnings).chain(copied_login).collect();
                break Done { warnings, ..Done::from_secret(created.secret, "created")? };
            }
        }
    };

    if region.cx().dry_run.is_set() {
        done.object = Some(secret.unsent(Some(&id.namespace), None));
    }
    Ok(done)
}

/// The warning for a new secret that is a copy of a person's logins. It is still created, because
/// it may be the namespace's only login.
fn copied_login_warning(
    region: Region<'_>,
    Id { namespace, name, .. }: &Id,
    secret: &NewSecret,
) -> Option<String> {
    let annotations = secret.annotations.as_ref()?.as_map();
    let is_personal = annotations.contains_key(CREATED_BY_LOGIN)
        || are_all_personal(secret.payload.summary().registries(), annotations);
    is_personal.then(|| {
        format!(
            "{name}: `docker login` created the original of this secret, and its owner's logout does not erase \
             a copy in another region or namespace. Unless pulls need this one, delete it: `pi secret delete \
             {name} --purge -n {namespace} -r {region}`"
        )
    })
}

async fn update(region: Region<'_>, id: &Id, header: &Header, secret: &NewSecret) -> Result<Done> {
    let labels = secret.labels.as_ref().map(|labels| labels.as_map());
    let annotations = secret.annotations.as_ref().map(|annotations| annotations.as_map());

    // The stored secret is read only for warnings. Reading its labels needs the role `read`.
    let old = if labels.is_some()
        && let Ok(old) = region.get_secret(id, false).await
    {
        old
    } else {
        match region.get_as_writer(id).await {
            Err(failure) if failure.is(reason::SECRET_NOT_FOUND) || failure.retryable() => {
                return Err(failure);
            }
            old => old.unwrap_or_default(),
        }
    };

    let request = UpdateRequest {
        payload: Some(secret.payload.expose().to_vec()),
        labels: labels.map(replacement),
        annotations: annotations.map(replacement),
        ..UpdateRequest::default()
    };

    let (updated, is_outdated) =
        with_advice(region.update(id, request), is_outdated(header, &old, region, id)).await;
    let updated = updated?;

    let removed =
        |what: String| format!("{}: {what} was removed, because it is not in the manifest", id.name);
    let summary = secret.payload.summary();
    let is_lost = |old: &&String| !summary.registries().iter().any(|new| same_registry(old, new));
    let lost = old.registries.iter().filter(is_lost);
    let mut warnings = Vec::from_iter(lost.map(|registry| removed(format!("the login for {registry}"))));
    if updated.changed && is_outdated == Some(true) {
        warnings.push(format!(
            "{}: the manifest is an export that is older than the stored secret, so it overwrites the \
             change of {}",
            id.name,
            timestamp(old.update_time_ms)
        ));
    }
    let is_doubtful = !warnings.is_empty() || credential::looks_wrong(&secret.payload);

    // Unlike in Kubernetes, the manifest also replaces labels that other clients set.
    for (kind, old, new) in [("label", &old.labels, labels), ("annotation", &old.annotations, annotations)] {
        warnings.extend(removed_keys(old, new).map(|key| removed(format!("{kind} {key}"))));
    }
    warnings.extend(new_warnings(id, updated.warnings));

    let verb = if updated.changed { "configured" } else { "unchanged" };
    let has_new_payload = updated.secret.as_ref().is_some_and(|new| new.generation != old.generation);
    let note = (is_doubtful && has_new_payload && !region.cx().dry_run.is_set())
        .then(|| history::undo_note(region, id));
    Ok(Done { warnings, note, ..Done::from_secret(updated.secret, verb)? })
}

/// Whether the manifest was exported from an earlier state than `stored`.
async fn is_outdated(header: &Header, stored: &Secret, region: Region<'_>, id: &Id) -> bool {
    let origin: Option<RegionName> = header.region.as_ref().and_then(|name| name.parse().ok());
    let (Some(origin), Some(revision)) = (origin, header.revision) else { return false };
    if *region.name == origin {
        return revision < stored.revision;
    }

    // Revisions of two regions cannot be compared, so compare the update times of the stored secret
    // and of the original in the manifest's region. The manifest is also outdated if the original
    // has a later revision, unless this command may have just written that.
    let original = region.session.region(&origin).get_secret(id, false).await;
    let is_untouched = !region.session.targets.regions.contains(&origin);
    // The generation must be higher too. A secret that was only created later has no change that
    // the manifest would overwrite.
    let is_behind =
        |it: &Secret| it.update_time_ms < stored.update_time_ms && it.generation < stored.generation;
    original.is_ok_and(|it| is_behind(&it) || (is_untouched && revision < it.revision))
}

/// A region's warnings, except those about the payload's fields: [`manifest::read`] has already
/// printed them with their location.
fn new_warnings(id: &Id, warnings: Vec<String>) -> impl Iterator<Item = String> {
    warnings
        .into_iter()
        .filter(|warning| !causes::is_about_a_login(warning))
        .map(move |warning| format!("{}: {warning}", id.name))
}
