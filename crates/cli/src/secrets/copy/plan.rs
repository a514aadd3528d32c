//! Decides what `pi secret copy` does with one secret.
//!
//! Only a region knows which logins a secret has replaced. So if two regions' logins differ, each
//! region is asked with a dry run that would store the other's.
//!
//! Personal logins are neither copied nor compared, because `docker logout` would not erase a copy.

use std::collections::BTreeMap;

use futures::future::try_join;
use pi_client::secrets::{ReplacedLogin, UpdateRequest};
use pi_types::Invalid;
use pi_types::docker_config::{
    CREATED_BY_LOGIN, Logins, PERSONAL_LOGINS, Personal, SharedPart, changed_registries, same_registry,
};
use zeroize::Zeroizing;

use crate::failure::{Failure, Result};
use crate::object::Id;
use crate::output::timestamp;
use crate::secrets::history::Deletions;
use crate::secrets::holders::Holder;
use crate::session::Region;

type Map = BTreeMap<String, String>;

/// How the command line has selected the secrets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Choice {
    /// A named secret is copied even where a difference looks deliberate.
    ByName,
    All,
}

/// The source and the target of a copy.
pub(super) struct Route<'a> {
    pub from: Region<'a>,
    pub to: Region<'a>,
    pub choice: Choice,
    pub deleted_in_source: Deletions,
    pub deleted_in_target: Deletions,
}

/// What happens to one secret.
pub(super) struct Step {
    pub id: Id,
    /// When the source created the secret. Pulls prefer the older secret, so copies keep that
    /// order.
    pub create_time_ms: i64,
    pub write: Option<Write>,
    pub left: Vec<Left>,
}

/// A change in the target.
pub(super) enum Write {
    Create { payload: Zeroizing<Vec<u8>>, labels: Map, annotations: Map },
    Update { payload: Zeroizing<Vec<u8>>, revision: u64, registries: Vec<String>, is_rotation: bool },
}

/// A difference that the copy leaves.
pub(super) struct Left {
    pub what: String,
    /// The sentence with the command that removes the difference.
    pub remedy: String,
}

/// A secret with shared logins, as one region stores it.
struct Shared {
    holder: Holder,
    /// The payload without its personal logins.
    payload: Zeroizing<Vec<u8>>,
}

/// What the two regions know about their different logins for one address.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    NewerInSource { by_rotation: bool },
    NewerInTarget,
    Unrelated,
}

impl Route<'_> {
    pub(super) async fn plan(&self, id: &Id) -> Result<Step> {
        let (source, target) = try_join(Holder::read(self.from, id), Holder::read(self.to, id)).await?;
        if source.is_none() && target.is_none() && self.choice == Choice::ByName {
            let Id { namespace, name, .. } = id;
            let from = self.from;
            return Err(Failure::local(format!(
                "secret \"{name}\" not found in {from}, namespace {namespace}"
            ))
            .advise(format!("To see the secrets: `pi secret list -A -r {from}`")));
        }

        let create_time_ms = source.as_ref().map_or(i64::MAX, |it| it.secret.create_time_ms);
        let mut step = Step { id: id.clone(), create_time_ms, write: None, left: Vec::new() };
        let source = source.map(Shared::of).transpose()?.flatten();
        match (source, target) {
            (Some(source), Some(target)) => self.compare(&source, &target, &mut step).await?,
            (Some(source), None) => self.create(source, &mut step),
            (None, Some(target)) => step.left.extend(Shared::of(target)?.map(|_| self.only_in_target(id))),
            (None, None) => {}
        }
        Ok(step)
    }

    /// Creates the secret, unless the target has deleted it.
    fn create(&self, Shared { holder, payload }: Shared, step: &mut Step) {
        let deleted_ms = self.deleted_in_target.get(&step.id).filter(|_| self.choice == Choice::All);
        if let Some(deleted_ms) = deleted_ms {
            let what = format!("deleted in {} at {}", self.to, timestamp(*deleted_ms));
            step.left.push(Left { what, remedy: copy_by_name(&step.id, self.from, self.to) });
            return;
        }

        let (labels, mut annotations) = (holder.secret.labels, holder.secret.annotations);
        annotations.retain(|key, _| key != PERSONAL_LOGINS && key != CREATED_BY_LOGIN);
        step.write = Some(Write::Create { payload, labels, annotations });
    }

    fn only_in_target(&self, id @ Id { namespace, name, .. }: &Id) -> Left {
        let (from, to) = (self.from, self.to);
        match self.deleted_in_source.get(id) {
            Some(deleted_ms) => Left {
                what: format!("deleted in {from} at {}", timestamp(*deleted_ms)),
                remedy: format!(
                    "To delete {name} in {to} too: `pi secret delete {name} -n {namespace} -r {to}`"
                ),
            },
            None => Left { what: format!("only in {to}"), remedy: copy_by_name(id, to, from) },
        }
    }

    /// Gives the target each login of the source that has replaced the target's own.
    async fn compare(&self, source: &Shared, target: &Holder, step: &mut Step) -> Result {
        let (id, from, to) = (&target.id, self.from, self.to);
        let invalid = |why| unusable(id, &why);
        let own = shared_part(target)?.payload;
        let differing = changed_registries(&own, &source.payload);
        if differing.is_empty() {
            return Ok(());
        }

        let mut new = logins_for(&differing, &source.payload).map_err(invalid)?;
        let old = logins_for(&differing, &own).map_err(invalid)?;
        let (by_source, by_target) = try_join(replaced(from, id, &old), replaced(to, id, &new)).await?;

        let (mut registries, mut is_rotation) = (Vec::new(), true);
        for registry in differing {
            let users = [&old, &new].map(|logins| logins.find(&registry).map(|login| login.username));
            let [Some(old_user), Some(new_user)] = users else {
                let holder = if users[0].is_some() { to } else { from };
                step.left.push(self.unrelated(id, format!("{registry} is only in {holder}")));
                continue;
            };

            match Verdict::of(&registry, &by_source, &by_target) {
                // A region that got its own account with an update has replaced the common login
                // too.
                Verdict::NewerInSource { by_rotation: false }
                    if old_user != new_user && self.choice == Choice::All =>
                {
                    let what = format!("{registry} has another user in {from}");
                    step.left.push(Left { what, remedy: copy_by_name(id, from, to) });
                }
                Verdict::NewerInSource { by_rotation } => {
                    is_rotation &= by_rotation;
                    registries.push(registry);
                }
                Verdict::NewerInTarget => {
                    let what = format!("{registry} is newer in {to}");
                    step.left.push(Left { what, remedy: copy_by_name(id, to, from) });
                }
                Verdict::Unrelated => step.left.push(self.unrelated(id, format!("{registry} differs"))),
            }
        }
        if registries.is_empty() {
            return Ok(());
        }

        new.retain(|key| is_among(key, &registries));
        let mut all = Logins::parse(&target.payload).map_err(invalid)?;
        all.merge(&new);
        let (payload, revision) = (all.to_payload().map_err(invalid)?, target.secret.revision);
        step.write = Some(Write::Update { payload, revision, registries, is_rotation });
        Ok(())
    }

    /// A difference for which neither region's login is known to be the newer one.
    fn unrelated(&self, Id { namespace, name, .. }: &Id, what: String) -> Left {
        let (from, to) = (self.from, self.to);
        let remedy = format!(
            "To overwrite all logins of {name} in {to}: `pi secret get {name} -n {namespace} -r {from} --reveal \
             -o yaml | pi apply -r {to} -f -`"
        );
        Left { what, remedy }
    }
}

impl Shared {
    /// Returns `None` for a secret that has only personal logins.
    fn of(holder: Holder) -> Result<Option<Self>> {
        let SharedPart { payload, is_empty } = shared_part(&holder)?;
        Ok((!is_empty).then_some(Self { holder, payload }))
    }
}

impl Verdict {
    /// Each list has the other region's logins that this region has replaced. If both regions have,
    /// as with two accounts that take turns, the later replacement decides.
    fn of(registry: &str, by_source: &[ReplacedLogin], by_target: &[ReplacedLogin]) -> Self {
        let [by_source, by_target] =
            [by_source, by_target].map(|all| all.iter().find(|it| same_registry(&it.registry, registry)));
        match (by_source, by_target) {
            (Some(source), target) if target.is_none_or(|target| target.time_ms < source.time_ms) => {
                Self::NewerInSource { by_rotation: source.by_rotation }
            }
            (_, Some(_)) => Self::NewerInTarget,
            (_, None) => Self::Unrelated,
        }
    }
}

/// Those of `logins` that the region's secret has replaced.
async fn replaced(region: Region<'_>, id: &Id, logins: &Logins) -> Result<Vec<ReplacedLogin>> {
    if logins.is_empty() {
        return Ok(Vec::new());
    }

    let payload = Some(logins.to_payload().map_err(|why| unusable(id, &why))?.to_vec());
    let request = UpdateRequest { payload, allow_replaced: true, ..UpdateRequest::default() };
    let answer = region.validate_update(id, request).await?;
    if !answer.remembers_logins {
        region.cx().warn_once(&format!(
            "the upgrade of {region} is not finalized, so the copy may not find out which login is newer. An \
             operator finalizes it: `pi cluster upgrade finalize -r {region}`"
        ));
    }
    Ok(answer.replaced_logins)
}

fn shared_part(holder: &Holder) -> Result<SharedPart> {
    let personal = Personal::of(&holder.secret.annotations);
    personal.shared_part(&holder.payload).map_err(|why| unusable(&holder.id, &why))
}

fn logins_for(registries: &[String], payload: &[u8]) -> Result<Logins, Invalid> {
    let mut logins = Logins::parse(payload)?;
    logins.retain(|key| is_among(key, registries));
    Ok(logins)
}

fn is_among(key: &str, registries: &[String]) -> bool {
    registries.iter().any(|registry| same_registry(key, registry))
}

fn copy_by_name(Id { namespace, name, .. }: &Id, from: Region<'_>, to: Region<'_>) -> String {
    format!("To copy {name} to {to}: `pi secret copy {name} -n {namespace} --from {from} -r {to}`")
}

fn unusable(Id { namespace, name, .. }: &Id, why: &Invalid) -> Failure {
    Failure::local(format!("cannot copy secret \"{name}\" of namespace {namespace}: {why}"))
}
