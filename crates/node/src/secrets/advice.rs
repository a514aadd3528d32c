//! Builds the warnings in the response to a create, an update or a rollback.
//!
//! Several logins can match one image, and a pull gets only the best (`image.rs`). So a user may
//! store a new password that pulls never get. The login that they get instead is *overlooked* if it
//! is an unchanged one in the same payload. If it is in another secret, the new login is
//! *outranked*. A login's *address* is its registry, optionally with a path.
//!
//! A further warning reports that a write removes a login's expiry date.
//!
//! This is only advice. It reads the node's own state, waits for no key, and never fails the write.
//!
//! **Invariant:** a warning reveals only what the caller's roles show anyway. Other secrets' names
//! and addresses need `read`, the result of a pull needs `read` or `pull`, and every comparison of
//! passwords needs `access`. Every writer learns that it has removed a date, but not the date.

use std::collections::BTreeSet;
use std::time::Instant;

use pi_state::{SecretMeta, query};
use pi_types::credential::Role;
use pi_types::docker_config::{
    Address, Age, Catalog, Offer, Overlooked, PERSONAL_LOGINS, PayloadChange, removed_dates,
};
use pi_types::terminal::shell_word;
use pi_types::{Namespace, SecretName};

use super::catalogs::age_of;
use super::requests::AccessImage;
use super::{SealedSecret, SecretService};
use crate::core::Call;

/// The most warnings of one kind about other secrets. There may be dozens.
const WARNINGS_MAX: usize = 3;
/// The most addresses for which one write looks up the login of a pull.
const LOOKUPS_MAX: usize = 16;

/// A payload that an update or a rollback has stored, or would store after a dry run.
pub(super) struct Written<'a> {
    pub secret: &'a SecretMeta,
    pub payload: &'a [u8],
    /// The payload that it replaces, if that is known.
    pub previous: Option<&'a [u8]>,
    /// The registries that the secret did not have before.
    pub added: Vec<String>,
    /// Whether the write has erased the earlier payloads.
    pub is_purge: bool,
}

impl SecretService {
    /// Warns of `registries` that another secret of the namespace also covers. `created` is the
    /// secret, if this request has just created it.
    ///
    /// Only a caller that may list secrets is warned. Even a warning without names would let
    /// another caller test which registries they have.
    pub(super) async fn overlaps(
        &self,
        call: &Call,
        namespace: &Namespace,
        age: &Age,
        registries: &[String],
        created: Option<&SecretMeta>,
    ) -> Vec<String> {
        if registries.is_empty() || !call.may_list_secrets() {
            return Vec::new();
        }
        let find = |catalog: &Catalog| catalog.overlaps(age, registries).take(WARNINGS_MAX).collect();
        self.ask_catalog(call, namespace, created, find).await
    }

    /// Warns of the images that do not get the new logins of a payload.
    pub(super) async fn unused_logins(&self, call: &Call, written: Written<'_>) -> Vec<String> {
        let secret = written.secret;
        let previous = written.previous.filter(|_| call.has_role(Role::Accessor));
        let personal = secret.annotations.get(PERSONAL_LOGINS).unwrap_or_default();
        let change = PayloadChange::new(previous, written.payload, personal);

        let mut warnings =
            Vec::from_iter(change.overlooked().map(|it| self.overlooked_warning(&written, &it)));
        let undated = written.previous.map(|old| removed_dates(old, written.payload)).unwrap_or_default();
        warnings.extend(undated.iter().map(|address| self.date_warning(call, secret, address.as_deref())));

        let outranked = self.outranked(call, &written, &change).await;
        for (address, other) in outranked.iter().take(WARNINGS_MAX) {
            warnings.push(self.outranked_warning(call, secret, address, other));
        }

        // Where a newly added registry does get the new login, pulls may stop using another
        // secret's login. Warn of that too.
        let is_chosen = |address: Address| {
            change.addresses().any(|it| *it == address) && outranked.iter().all(|(it, _)| *it != address)
        };
        let mut added = written.added;
        added.retain(|key| Address::parse(key).is_some_and(is_chosen));
        warnings.extend(self.overlaps(call, &secret.namespace, &age_of(secret), &added, None).await);
        warnings
    }

    /// Like [`Self::unused_logins`], for the payload that a rollback has given to `secret`.
    /// `previous` is the secret before the rollback.
    pub(super) async fn unused_after_rollback(
        &self,
        call: &Call,
        secret: &SecretMeta,
        previous: Option<SealedSecret>,
    ) -> Option<Vec<String>> {
        let (call, tenant) = (&without_waiting(call), call.tenant().ok()?);
        let stored =
            query::payload(&*self.core.replica().read_stale(), tenant, &secret.namespace, &secret.name);
        let payload = self.open(call, tenant, &self.core.stop_if_fatal(stored).ok()??).await.ok()?;

        let previous = match previous {
            Some(previous) => self.open(call, tenant, &previous).await.ok(),
            None => None,
        };
        let previous = previous.as_deref().map(Vec::as_slice);
        let written = Written { secret, payload: &payload, previous, added: Vec::new(), is_purge: false };
        Some(self.unused_logins(call, written).await)
    }

    /// The addresses for which nodes get another secret's login, each with that secret.
    async fn outranked(
        &self,
        call: &Call,
        written: &Written<'_>,
        change: &PayloadChange,
    ) -> Vec<(Address, SecretName)> {
        if !call.may_list_secrets() && !call.has_role(Role::Puller) {
            return Vec::new();
        }

        let changed = BTreeSet::from_iter(change.addresses().take(LOOKUPS_MAX).cloned());

        // Also look for logins for a path below a changed address. They matter only if they still
        // have the old password, and only a caller with the role `access` may learn that.
        let mut narrower = Vec::new();
        if call.may_list_secrets() && call.has_role(Role::Accessor) {
            let find = |catalog: &Catalog| catalog.narrower_than(&changed, LOOKUPS_MAX - changed.len());
            narrower = self.ask_catalog(call, &written.secret.namespace, None, find).await;
        }

        let mut outranked = Vec::new();
        for address in changed.iter().chain(&narrower) {
            // A path within a registry often has its own account. So another secret's login for a
            // narrower address is reported only if it has the password that was replaced.
            if let Some(chosen) = self.chosen_instead(call, written, address).await
                && (changed.contains(address) || change.has_replaced(&chosen.password))
            {
                outranked.push((address.clone(), chosen.rank.secret().clone()));
            }
            tokio::task::yield_now().await;
        }
        outranked
    }

    /// The login that a node gets for the images under `address`, if it is another secret's.
    async fn chosen_instead(&self, call: &Call, written: &Written<'_>, address: &Address) -> Option<Offer> {
        let Written { secret, payload, .. } = written;
        let image = address.sample_image()?;
        let wanted = AccessImage { namespace: secret.namespace.clone(), image, secrets: Vec::new() };

        let view = self.core.replica().read_stale();
        let search = self.search(&mut without_waiting(call), &view, &wanted, Some(&secret.name)).await;
        let (other, _) = self.core.stop_if_fatal(search).ok()?.best?;

        // After a dry run the state lacks the new payload, so it is ranked here.
        let own = Offer::of(payload, &age_of(secret), &wanted.image, self.core.clock().now_ms())?;
        (other.rank > own.rank).then_some(other)
    }

    /// Queries the namespace's index of registries (`catalogs.rs`). Any failure gives an empty
    /// result.
    async fn ask_catalog<T>(
        &self,
        call: &Call,
        namespace: &Namespace,
        created: Option<&SecretMeta>,
        ask: impl FnOnce(&Catalog) -> Vec<T>,
    ) -> Vec<T> {
        let Ok(tenant) = call.tenant() else { return Vec::new() };
        let view = self.core.replica().read_stale();
        let answer = self.catalogs.read(&view, tenant, namespace, created, ask).await;
        self.core.stop_if_fatal(answer).unwrap_or_default()
    }

    fn overlooked_warning(&self, written: &Written<'_>, login: &Overlooked<'_>) -> String {
        let (SecretMeta { namespace, name, .. }, region) = (written.secret, self.core.region());
        let state = if login.has_replaced_password {
            "still has the replaced password"
        } else {
            "is unchanged, and nodes prefer it for the images under that path"
        };

        let server = shell_word(login.address);
        let user = if login.has_same_user { "" } else { " --docker-username=USER --merge" };
        let purge = if written.is_purge { " --purge" } else { "" };
        format!(
            "the login for {} {state}. If it needs the new one: `pi secret update {name} \
             --docker-server={server}{user}{purge} --docker-password-stdin -n {namespace} -r {region}`",
            login.address
        )
    }

    /// Clients recognize this warning by its first words. `address` is `None` if it is not safe to
    /// show.
    fn date_warning(&self, call: &Call, secret: &SecretMeta, address: Option<&str>) -> String {
        let (SecretMeta { namespace, name, .. }, region) = (secret, self.core.region());
        let remedy = match address.map(shell_word) {
            Some(server) if call.has_role(Role::Accessor) => format!(
                "To set one: `pi secret update {name} --docker-server={server} --expires TIME -n {namespace} \
                 -r {region}`"
            ),
            _ => "To set one, store the login again with --expires".to_owned(),
        };
        format!(
            "the expiry date of the login for {} was removed, because the new login has none. {remedy}",
            address.unwrap_or("a registry")
        )
    }

    fn outranked_warning(
        &self,
        call: &Call,
        secret: &SecretMeta,
        address: &Address,
        other: &SecretName,
    ) -> String {
        let (SecretMeta { namespace, name, .. }, region) = (secret, self.core.region());
        let (other, remedy) = if call.may_list_secrets() {
            (
                format!("secret \"{other}\""),
                format!("To see both: `pi secret list -n {namespace} -r {region}`"),
            )
        } else {
            ("another secret".to_owned(), "A user with the role \"read\" can find it".to_owned())
        };

        format!(
            "nodes get the login for {} from {other}, not from \"{name}\". If that secret has an outdated \
             password, update it too. {remedy}",
            address.text()
        )
    }
}

/// A copy of `call` that waits neither for a key nor in a queue, because the write is already done.
fn without_waiting(call: &Call) -> Call {
    let mut copy = call.clone();
    copy.deadline = Instant::now();
    copy
}
