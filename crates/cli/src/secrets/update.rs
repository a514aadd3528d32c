//! `pi secret update`: changes the payload, labels or annotations of a secret.
//!
//! By default, a new payload replaces all logins and `--labels` replaces all labels, with a warning
//! for each removed entry. `--merge` keeps those entries. A password without a username changes
//! only the password of an existing login. `defaults` decides which login that is. `renew`
//! decides whether a stored token is still good. `date` changes only the expiry date of a login.
//!
//! Regions audit every payload access, so the command reuses its first read where that is safe.

mod date;
mod defaults;
mod renew;

use std::cell::RefCell;
use std::collections::BTreeMap;

use clap::Args;
use pi_client::secrets::{Secret, StringMap, UpdateRequest};
use pi_client::{causes, reason};
use pi_types::docker_config::{LoginInfo, Logins, missing_auth_warning, same_registry};
use pi_types::{Annotations, Invalid, Labels, Payload, RegionName};
use zeroize::Zeroizing;

use super::history;
use super::precheck::{Precheck, VerifyArgs};
use crate::args::{ChangeOutput, DryRun, ServerDryRun};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::input;
use crate::input::MetadataArgs;
use crate::object::{Id, Kind};
use crate::payload::docker_login::LeftOut;
use crate::payload::{self, Expiry, PayloadArgs, refusal};
use crate::runner::Done;
use crate::session::{Region, Session};

/// Maximum attempts to update a secret that other clients change concurrently.
const ATTEMPTS: usize = 3;

const NOTHING_TO_UPDATE: &str = "nothing to update. Specify at least one change:\n  \
     password: --docker-password-stdin or --docker-password-file\n  \
     all logins: --from-file or --from-docker-config\n  \
     expiry date: --expires\n  \
     labels: --labels or --clear-labels\n  \
     annotations: --annotation or --clear-annotations";

/// `pi secret update`.
#[derive(Debug, Args)]
pub(crate) struct SecretUpdateArgs {
    /// Name of the secret
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    #[command(flatten)]
    pub credential: PayloadArgs,
    #[command(flatten)]
    pub metadata: MetadataArgs,
    /// Keep any logins, labels and annotations you do not specify
    #[arg(long, conflicts_with_all = ["clear_labels", "clear_annotations"])]
    pub merge: bool,
    /// Keep a stored token with at least half the new one's time left
    #[arg(long, requires = "from_docker_config")]
    pub renew: bool,
    /// Remove all labels
    #[arg(long, conflicts_with = "labels")]
    pub clear_labels: bool,
    /// Remove all annotations
    #[arg(long, conflicts_with = "annotations")]
    pub clear_annotations: bool,
    /// Permanently erase earlier payloads; the current one stays
    #[arg(long)]
    pub purge: bool,
    /// Fail unless the secret currently has this uid
    #[arg(long, value_name = "UID")]
    pub expect_uid: Option<String>,
    /// Fail unless the secret is currently at this revision
    #[arg(long, value_name = "REVISION")]
    pub expect_revision: Option<u64>,
    #[command(flatten)]
    pub preview: ServerDryRun,
    #[command(flatten)]
    pub output: ChangeOutput,
    #[command(flatten)]
    pub verify: VerifyArgs,
}

type Map = BTreeMap<String, String>;

/// The requested change.
struct Update<'a> {
    args: &'a SecretUpdateArgs,
    session: &'a Session,
    precheck: &'a Precheck,
    id: Id,
    payload: Option<(Payload, Logins)>,
    /// The registries for which `--from-docker-config` got no credential.
    left_out: LeftOut,
    /// Whether only the password of an existing login changes.
    is_password_only: bool,
    expiry: Option<Expiry>,
    labels: Option<Labels>,
    annotations: Option<Annotations>,
    /// Secrets that earlier checks have read, or their errors. A region's first attempt takes one.
    prefetched: RefCell<BTreeMap<RegionName, Result<OldSecret>>>,
}

/// The secret before the change. Its payload and logins are empty if the payload was not read.
struct OldSecret {
    secret: Secret,
    payload: Zeroizing<Vec<u8>>,
    logins: Logins,
}

/// Changes one secret in each region.
pub(crate) async fn run(args: &SecretUpdateArgs, cx: &Context) -> Result {
    let name = input::only_secret(&args.names, "pi secret update")?;
    let labels = input::metadata(&args.metadata.labels, "label")?.or(args.clear_labels.then(Labels::default));
    let annotations = input::metadata(&args.metadata.annotations, "annotation")?
        .or(args.clear_annotations.then(Annotations::default));

    let (expiry, cx) = &payload::read_expiry(&args.credential, cx)?;

    // On a terminal, the command without options prompts for a new password.
    let has_no_other_work = labels.is_none() && annotations.is_none() && !args.purge && expiry.is_none();
    let has_payload = match expiry {
        Some(_) => payload::has_login(&args.credential),
        None => payload::is_given(&args.credential) || (has_no_other_work && cx.interactive()),
    };
    if !has_payload && has_no_other_work {
        return Err(Failure::usage(NOTHING_TO_UPDATE));
    }

    check_options(args, &name, has_payload, cx)?;
    let precheck = &Precheck::new(&args.verify, cx)?;
    let session = &Session::open(cx).await?;
    if args.purge {
        session.refuse_empty_options()?;
    }
    let id = session.id(Kind::Secret, name.as_str());

    // Options that the user omitted are taken from the stored login.
    let mut options = args.credential.clone();
    let is_by_options = has_payload && options.from_file.is_none() && !options.from_docker_config;
    let is_password_only = is_by_options && options.docker_username.is_none();
    let mut update = Update {
        args,
        session,
        precheck,
        id,
        payload: None,
        left_out: LeftOut::default(),
        is_password_only,
        expiry: *expiry,
        labels,
        annotations,
        prefetched: RefCell::default(),
    };

    if is_password_only || (is_by_options && options.docker_server.is_none()) {
        update.fill_in(&mut options, cx).await?;
    } else if update.only_date().is_some() {
        update.check_date().await?;
    }

    // Do not prompt for a password if every region has already failed.
    let failed = update.prefetched.get_mut().values().filter(|stored| stored.is_err()).count();
    if has_payload && failed < session.targets.regions.len() {
        let prepared = payload::prepare(&options, *expiry, cx).await?;
        let payload = prepared.payload;
        precheck.one(&payload, cx).await?;
        let logins = logins_of(payload.expose())?;
        update.annotations = update.annotations.map(|given| input::without_credentials(given, &payload, cx));
        update.left_out = prepared.left_out;
        update.payload = Some((payload, logins));
    }

    if args.purge {
        update.check_purge().await?;
    }

    let work = async |region: Region<'_>| retry_on_conflict(|| update.attempt(region)).await;
    let changes = session.change_once(args.output.format, work);
    session.noting_other_regions(std::slice::from_ref(&update.id), changes).await.outcome()
}

/// Refuses the options that an update cannot use, or cannot combine.
fn check_options(args: &SecretUpdateArgs, name: &str, has_payload: bool, cx: &Context) -> Result {
    if cx.dry_run == DryRun::Client {
        return Err(Failure::usage("--dry-run=client is not supported for updates. Use --dry-run=server"));
    }
    if args.verify.is_wanted() && !has_payload {
        return Err(Failure::usage(format!(
            "--verify requires a new login. To check the stored one, use `pi secret verify {name}`"
        )));
    }
    if args.renew && args.credential.expires.is_some() {
        return Err(Failure::usage(
            "--renew cannot be used with --expires, because it needs the expiry time that a token contains. \
             Omit one of them",
        ));
    }
    payload::check_one_server(&args.credential)
}

impl Update<'_> {
    /// Whether the update keeps stored entries. It then reads first, and needs a precondition.
    fn merges(&self) -> bool {
        self.args.merge || self.is_password_only || self.only_date().is_some()
    }

    async fn attempt(&self, region: Region<'_>) -> Result<Done> {
        let old = self.read_stored(region).await?;
        self.check_left_out(region, &old).await?;
        if let Some(kept) = self.keep_good_token(region, &old).await? {
            return Ok(kept);
        }

        let mut warnings = self.removal_warnings(&old);
        let untested = self.untested(&old);
        let is_doubtful = self.payload.as_ref().is_some_and(|(payload, new)| {
            payload::looks_wrong(payload) || (!self.merges() && old.logins.dropped_by(new).next().is_some())
        });
        let dated = self.with_new_date(region, &old)?;
        let is_new_date = dated.as_ref().is_some_and(|dated| dated.payload.expose() != *old.payload);
        let mut request = self.request(old)?;
        warnings.extend(request.payload.as_deref().filter(|_| self.merges()).and_then(missing_auth_warning));
        if let Some(dated) = &dated {
            request.payload = Some(dated.payload.expose().to_vec());
        }

        let is_undoable = !self.args.purge && !region.cx().dry_run.is_set();
        let is_purged = self.args.purge && !region.cx().dry_run.is_set();
        let updated = if self.args.purge {
            history::update_and_purge(region, &self.id, request).await?
        } else {
            region.update(&self.id, request).await?
        };

        let purged = is_purged.then(|| history::purge_note(region, self.payload.is_some()));
        let undo =
            (is_doubtful && is_undoable && updated.changed).then(|| history::undo_note(region, &self.id));
        let redated = dated.filter(|_| is_new_date && !self.args.purge).map(|it| date::note(it.shortened));
        let note = untested
            .into_iter()
            .chain(redated)
            .chain(purged)
            .chain(undo)
            .reduce(|first, second| format!("{first}; {second}"));

        warnings.extend(updated.warnings);
        warnings.retain(|it| self.expiry != Some(Expiry::Never) || !causes::is_about_a_removed_date(it));
        warnings.extend(self.expiry.and_then(|expiry| expiry.unreported(updated.secret.as_ref())));
        let verb = if updated.changed { "updated" } else { "unchanged" };
        Ok(Done { warnings, note, ..Done::from_secret(updated.secret, verb)? })
    }

    /// Refuses `--purge` if the new payload looks like a mistake, or lacks a login that the stored
    /// one has. The purge would erase the previous payload, so no rollback could repair that. Runs
    /// before any region is changed.
    async fn check_purge(&self) -> Result {
        const INSIST: &str = "If the update is right, run it without --purge. Then run an update with only \
                              --purge";
        let Some((payload, new)) = &self.payload else { return Ok(()) };
        if payload::looks_wrong(payload) {
            return Err(Failure::usage(format!(
                "the new login looks wrong (a placeholder, or extra characters or white space), and \
                 --purge would erase the previous one. Nothing was changed. {INSIST}"
            )));
        }
        if self.merges() {
            return Ok(());
        }

        let stored = self.session.each_region(async |region| self.registries(region).await).await;
        for (region, stored) in self.session.regions().zip(stored) {
            match stored {
                Ok(mut lost) => {
                    lost.retain(|registry| new.find(registry).is_none());
                    if !lost.is_empty() {
                        return Err(Failure::usage(format!(
                            "--purge would erase the login for {} in region {region}, because the update \
                             has none for it. Nothing was changed. Check the registry's address, or add \
                             --merge to keep the login. {INSIST}",
                            lost.join(", ")
                        )));
                    }
                }
                // Keep the error, so that the update fails in this region instead of purging
                // without the check.
                Err(failure) => drop(self.prefetched.borrow_mut().insert(region.name.clone(), Err(failure))),
            }
        }
        Ok(())
    }

    /// The secret's registries. Empty if the caller may read neither metadata nor payload.
    async fn registries(&self, region: Region<'_>) -> Result<Vec<String>> {
        match region.get_secret(&self.id, false).await {
            Err(failure) if failure.is(reason::PERMISSION_DENIED) => {
                let old = self.access_if_allowed(region).await?;
                Ok(old.map(|old| old.logins.iter().map(|login| login.shown()).collect()).unwrap_or_default())
            }
            secret => Ok(secret?.registries),
        }
    }

    /// Names the logins that a merge keeps, because `--verify` tests only the new ones.
    fn untested(&self, old: &OldSecret) -> Option<String> {
        if !self.merges() || !self.args.verify.is_wanted() {
            return None;
        }

        let (_, new) = self.payload.as_ref()?;
        let is_replaced = |login: &LoginInfo<'_>| {
            if self.is_password_only { has_user(new, login) } else { new.find(login.address).is_some() }
        };
        let kept: Vec<_> =
            old.logins.iter().filter(|login| !is_replaced(login)).map(|it| it.shown()).collect();
        (!kept.is_empty()).then(|| format!("the unchanged logins for {} were not tested", kept.join(", ")))
    }

    /// Refuses to remove a login only because Docker's credential helper failed to return it.
    async fn check_left_out(&self, region: Region<'_>, old: &OldSecret) -> Result {
        let Some((_, new)) = &self.payload else { return Ok(()) };
        if self.merges() || self.left_out.is_empty() {
            return Ok(());
        }

        // Without the role "access", the metadata names the registries.
        let mut stored: Vec<String> = old.logins.iter().map(|login| login.shown()).collect();
        if stored.is_empty() {
            stored = match region.get_secret(&self.id, false).await {
                Err(failure) if failure.is(reason::PERMISSION_DENIED) => Vec::new(),
                secret => secret?.registries,
            };
        }

        let lost: Vec<&str> = stored
            .iter()
            .map(String::as_str)
            .filter(|registry| new.find(registry).is_none() && self.left_out.covers(registry))
            .collect();
        let consequence = match (stored.is_empty(), lost.is_empty()) {
            (true, _) => "the update might remove a registry login".to_owned(),
            (false, false) => format!("the update would remove the login for {}", lost.join(", ")),
            (false, true) => return Ok(()),
        };

        Err(Failure::local(format!(
            "secret \"{}\": {consequence}, because some of Docker's logins are unreadable or unusable. \
             Nothing was changed. Fix the credential helper, or add --merge to update only the usable \
             logins",
            self.id.name
        )))
    }

    fn request(&self, OldSecret { secret, mut logins, .. }: OldSecret) -> Result<UpdateRequest> {
        let payload = match &self.payload {
            Some((_, new)) if self.is_password_only && !new.iter().all(|login| has_user(&logins, &login)) => {
                return Err(Failure::local(format!(
                    "the registry or username of secret \"{}\" was changed concurrently. Your update was \
                     not applied. Run the command again",
                    self.id.name
                )));
            }
            Some((_, new)) if self.merges() => {
                if self.is_password_only {
                    logins.merge_passwords(new);
                } else {
                    logins.merge(new);
                }
                let too_large = |invalid| Failure::local(refusal("the updated secret", &invalid));
                Some(logins.to_payload().map_err(too_large)?.to_vec())
            }
            payload => payload.as_ref().map(|(payload, _)| payload.expose().to_vec()),
        };

        // The region replaces labels and annotations as a whole, so a merge happens here.
        let mut labels = self.labels.clone();
        let mut annotations = self.annotations.clone();
        if self.args.merge {
            labels = labels.map(|new| joined(secret.labels, new.as_map())).transpose()?;
            annotations = annotations.map(|new| joined(secret.annotations, new.as_map())).transpose()?;
        }

        Ok(UpdateRequest {
            payload,
            labels: labels.map(|labels| replacement(labels.as_map())),
            annotations: annotations.map(|annotations| replacement(annotations.as_map())),
            expect_uid: self.args.expect_uid.clone().unwrap_or_default(),
            expect_revision: self
                .args
                .expect_revision
                .or(self.merges().then_some(secret.revision))
                .unwrap_or(0),
            ..UpdateRequest::default()
        })
    }

    /// Reads the current secret. A merge fails if the read does. Other updates need the secret only
    /// for warnings, and ignore errors other than those of `fill_in`.
    async fn read_stored(&self, region: Region<'_>) -> Result<OldSecret> {
        let get = || region.get_secret(&self.id, false);
        let prefetched = self.prefetched.borrow_mut().remove(region.name).transpose()?;

        // The secret may have changed while the user typed a password. A merge then fails its
        // precondition and is retried. With a fixed revision or request id, read again instead.
        let is_fixed = self.args.expect_revision.is_some() || self.session.settings.request_id().is_some();
        match prefetched {
            Some(old) if self.merges() && !is_fixed => return Ok(old),
            // A merge must not call `Get`: it needs the role "read", and a denial is audited.
            Some(old) if !self.merges() && get().await.is_ok_and(|now| now == old.secret) => return Ok(old),
            _ => {}
        }

        if self.payload.is_some() || self.only_date().is_some() {
            if self.merges() {
                return self.access(region).await;
            } else if let Ok(Some(old)) = self.access_if_allowed(region).await {
                return Ok(old);
            }
        }

        let secret = match (&self.labels, &self.annotations) {
            (None, None) => Secret::default(),
            _ if self.merges() => get().await?,
            _ => get().await.unwrap_or_default(),
        };

        Ok(OldSecret { secret, payload: Zeroizing::default(), logins: Logins::default() })
    }

    async fn access(&self, region: Region<'_>) -> Result<OldSecret> {
        let (secret, payload) = region.access(&self.id).await?;
        Ok(OldSecret { secret, logins: logins_of(&payload)?, payload })
    }

    /// Returns `None` without permission. Checks the roles first, because denials are audited.
    async fn access_if_allowed(&self, region: Region<'_>) -> Result<Option<OldSecret>> {
        let roles = region.describe(true).await?.roles;
        // Compatibility with 0.1.0: its regions report no roles.
        if !roles.is_empty() && !roles.iter().any(|role| role == "admin" || role == "access") {
            return Ok(None);
        }
        match self.access(region).await {
            Err(failure) if failure.is(reason::PERMISSION_DENIED) => Ok(None),
            old => old.map(Some),
        }
    }

    /// A warning for everything that the update removes although the user did not name it.
    fn removal_warnings(&self, old: &OldSecret) -> Vec<String> {
        const KEEP: &str = "To keep the entries that you do not specify, add --merge";
        const EDIT: &str = "To change individual labels, use `pi label` or add --merge";
        let mut warnings = Vec::new();
        if !self.merges()
            && let Some((_, new)) = &self.payload
        {
            let warning = |registry| {
                format!(
                    "the login for {registry} was removed, because an update replaces the logins \
                     for all registries. {KEEP}"
                )
            };
            warnings.extend(old.logins.dropped_by(new).map(|login| warning(login.shown())));
        }

        if self.args.merge
            && !self.is_password_only
            && let Some((_, new)) = &self.payload
        {
            // Warn if the update replaces a login that is stored under another address of the same
            // registry.
            let replaced = old.logins.dropped_by(new).filter_map(|old| {
                let new = new.find(old.address).filter(|new| new.username != old.username)?;
                Some(format!(
                    "the login for {} was also replaced, because {} is another address of the same \
                     registry",
                    old.shown(),
                    new.shown()
                ))
            });
            warnings.extend(replaced);
        }

        if !self.args.merge && !self.args.clear_labels {
            let keys = removed_keys(&old.secret.labels, self.labels.as_ref().map(|labels| labels.as_map()));
            warnings.extend(
                keys.map(|key| {
                    format!("label {key} was removed, because --labels replaces all labels. {EDIT}")
                }),
            );
        }

        if !self.args.merge && !self.args.clear_annotations {
            let keys = removed_keys(
                &old.secret.annotations,
                self.annotations.as_ref().map(|annotations| annotations.as_map()),
            );
            let warning = |key| {
                format!("annotation {key} was removed, because --annotation replaces all annotations. {KEEP}")
            };
            warnings.extend(keys.map(warning));
        }
        warnings
    }
}

fn logins_of(payload: &[u8]) -> Result<Logins> {
    Logins::parse(payload).map_err(|invalid| Failure::local(invalid.to_string()))
}

/// Whether `logins` has an entry with the registry and username of `login`.
fn has_user(logins: &Logins, login: &LoginInfo<'_>) -> bool {
    logins
        .iter()
        .any(|stored| same_registry(stored.address, login.address) && stored.username == login.username)
}

/// Retries a read-modify-write that failed its precondition.
pub(crate) async fn retry_on_conflict(attempt: impl AsyncFn() -> Result<Done>) -> Result<Done> {
    for _ in 1..ATTEMPTS {
        match attempt().await {
            Err(failure) if failure.is(reason::PRECONDITION_FAILED) => {}
            outcome => return outcome,
        }
    }
    attempt().await
}

/// The field of an update that replaces all labels or all annotations.
pub(crate) fn replacement(entries: &Map) -> StringMap {
    StringMap { entries: entries.clone() }
}

/// The keys that are removed if `new` replaces `old`. Empty if `new` is `None`.
pub(crate) fn removed_keys<'a>(old: &'a Map, new: Option<&Map>) -> impl Iterator<Item = &'a String> {
    old.keys().filter(move |key| new.is_some_and(|new| !new.contains_key(*key)))
}

fn joined<T: TryFrom<Map, Error = Invalid>>(mut old: Map, new: &Map) -> Result<T> {
    old.extend(new.clone());
    T::try_from(old).map_err(|invalid| Failure::local(invalid.to_string()))
}
