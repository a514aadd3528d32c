//! Decides which region each login of a copy comes from, if the sync has several regions.
//!
//! The first region decides which logins a copy has. A copy *borrows* one of them from a later
//! region, the *lender*, if a rotation there has replaced it, or if the first region is down and
//! the lender has a fresher token. A mere update does not count, because regions may differ on
//! purpose. A borrowed login follows the lender's changes, until the first region takes it back.
//!
//! **Invariant:** a login moves to a later region only for a change that is newer than the time in
//! its [`Origin`], and the move raises that time. So each change moves a login at most once, and
//! syncs that reach different regions, or have outdated views of them, cannot take turns.
//!
//! # Example
//!
//! While `us` is down, a user rotates blue to green in `eu` at 10:00. The copy borrows green, and
//! records `eu` and 10:00. Then `us` returns with blue. It has replaced green last month, which is
//! before 10:00, so the copy keeps green, even if `eu` is down by now. At 11:00 `us` gets green
//! too, and takes the login back.

#[cfg(test)]
mod tests;

use std::rc::Rc;

use pi_client::secrets::{ReplacedLogin, Secret as PiSecret, is_rotated_away};
use pi_types::PAYLOAD_KEY;
use pi_types::docker_config::Personal;
use pi_types::limits::TOKEN_LIFETIME_MAX_MS;
use serde_json::{Value, json};

use super::login::{Login, exchange};
use super::origins::{Origin, Origins};
use super::{ByteString, ORIGINS, Observed, Original, Plan};

/// A secret as one region has it.
pub(crate) struct Variant<'a> {
    pub region: &'a str,
    original: Rc<Original>,
    logins: Vec<Login>,
    personal: Personal,
}

impl<'a> Variant<'a> {
    pub(crate) fn new(region: &'a str, original: Rc<Original>) -> Variant<'a> {
        let personal = Personal::of(&original.metadata.annotations);
        Variant { region, logins: Login::all_of(&original.payload), personal, original }
    }

    fn stored_ms(&self) -> i64 {
        self.original.metadata.update_time_ms
    }

    fn shared(&self, login: &Login) -> Option<&Login> {
        login.counterpart(&self.logins).filter(|it| !self.personal.contains(&it.address))
    }

    fn has_as_personal(&self, login: &Login) -> bool {
        self.personal.contains(&login.address) && self.logins.iter().any(|it| it.is_same(login))
    }
}

/// A region did not say whether it has replaced a login.
pub(crate) struct NoAnswer;

/// When and how a region's secret has replaced a login, if it has.
pub(crate) type Answer = Result<Option<ReplacedLogin>, NoAnswer>;

/// What the regions that can be read know about one secret.
pub(crate) struct Variants<'a, A> {
    /// The [shareable](Plan::shareable) part. `None` while the first region is down.
    pub first: Option<Variant<'a>>,
    pub later: Vec<Variant<'a>>,
    /// Asks the region of this name whether it has replaced a login.
    pub ask: A,
    pub now_ms: i64,
}

/// The logins that a copy should have.
pub(crate) struct Choice {
    /// Without metadata while the first region is down.
    pub original: Original,
    /// Set if a borrowed login stays although its lender cannot confirm it. Has reason and remedy.
    pub doubt: Option<String>,
}

/// A login that a copy has, or is about to get.
struct Held<'a> {
    login: &'a Login,
    origin: Origin,
}

impl<'a> Held<'a> {
    fn borrowed(lender: &Variant<'_>, login: &'a Login, time_ms: i64) -> Held<'a> {
        Held { login, origin: Origin { region: Some(lender.region.to_owned()), time_ms } }
    }
}

impl Plan<'_> {
    /// Chooses the logins for the Secret `name`, which is `observed` if it exists.
    pub(crate) async fn choose(
        &self,
        variants: &Variants<'_, impl AsyncFn(&str, &Login) -> Answer>,
        name: &str,
        observed: Option<&Observed>,
    ) -> Choice {
        let copy = observed.filter(|it| self.is_copy(it));
        let recorded = copy.map(|it| self.origins_of(it)).unwrap_or_default();
        let copied = copy.map_or(&[][..], Observed::payload);
        let in_copy = Login::all_of(copied);
        let (payload, logins, metadata) = match &variants.first {
            Some(Variant { original, logins, .. }) => {
                (&original.payload[..], logins, original.metadata.clone())
            }
            None => (copied, &in_copy, PiSecret::default()),
        };

        let (mut origins, mut pairs, mut doubt) = (Origins::default(), Vec::new(), None);
        for own in logins {
            let origin = recorded.0.get(&own.address).cloned().unwrap_or_default();
            let before = own.counterpart(&in_copy).map(|login| Held { login, origin });
            let held = variants.settle(own, before).await;

            if let Some(lender) = held.origin.region.as_ref().filter(|_| !held.login.is_same(own)) {
                pairs.push((own, held.login));
                if variants.lender(own, &held).is_none() {
                    doubt = Some(self.unconfirmed(name, &own.address, lender));
                }
            }
            origins.0.extend((held.origin != Origin::default()).then(|| (own.address.clone(), held.origin)));
        }
        Choice { original: Original { origins, ..Original::new(metadata, exchange(payload, &pairs)) }, doubt }
    }

    fn origins_of(&self, observed: &Observed) -> Origins {
        Origins::parse(observed.annotation(ORIGINS), &self.owner.region)
    }

    /// Whether the logins of a Secret may change while the first region is down.
    pub(crate) fn may_borrow(&self, observed: &Observed) -> bool {
        self.is_selected && self.is_copy(observed) && observed.is_pull_secret && !observed.is_deleted
    }

    /// The merge patch that gives a copy the logins of `chosen` while the first region is down, and
    /// changes nothing else. `None` if it has them. The error has reason and remedy.
    pub(crate) fn borrowing_patch(
        &self,
        chosen: &Original,
        copy: &Observed,
    ) -> Result<Option<Value>, String> {
        let has_payload = copy.has_payload_of(chosen);
        if !chosen.origins.has_borrowed() || (has_payload && chosen.origins == self.origins_of(copy)) {
            return Ok(None);
        }
        if copy.is_immutable && !has_payload {
            return Err(format!(
                "this copy is immutable, and has an outdated login. It will be replaced when region {} \
                 returns, because only that region creates copies",
                self.owner.region
            ));
        }

        let annotations = json!({ORIGINS: chosen.origins.annotation()});
        Ok(Some(json!({
            "metadata": {"resourceVersion": copy.version, "annotations": annotations},
            "data": {PAYLOAD_KEY: ByteString(chosen.payload.to_vec())},
        })))
    }

    fn unconfirmed(&self, name: &str, address: &str, lender: &str) -> String {
        let (namespace, first) = (self.namespace, &self.owner.region);
        format!(
            "its login for {address} is from region {lender}, where this sync cannot read it now. It was \
             kept, because region {first} may have an outdated login. Store the current login in {first}. If \
             {first} already has it: `kubectl annotate secret {name} -n {namespace} {ORIGINS}-`"
        )
    }
}

impl<A: AsyncFn(&str, &Login) -> Answer> Variants<'_, A> {
    /// The login that takes the place of `own`, the first region's. `before` is the copy's login.
    async fn settle<'l>(&'l self, own: &'l Login, before: Option<Held<'l>>) -> Held<'l> {
        // The record of the first region's login ends with that login.
        let still_counts = |held: &Held<'_>| {
            let is_personal = self.later.iter().any(|variant| variant.has_as_personal(held.login));
            held.login.is_same(own) || (held.origin.region.is_some() && !is_personal)
        };
        let mut held = match before {
            Some(before) if still_counts(&before) => before,
            // The first region has changed its login. A later region may have missed that change,
            // so nothing counts that happened there before it.
            Some(Held { origin: Origin { region: None, .. }, .. }) => {
                let time_ms = self.first.as_ref().map_or(0, Variant::stored_ms);
                Held { login: own, origin: Origin { region: None, time_ms } }
            }
            _ => Held { login: own, origin: Origin::default() },
        };

        // This ends, because each move to a later region raises the time.
        while let Some(next) = self.next(own, &held).await {
            held = next;
        }
        held
    }

    async fn next<'l>(&'l self, own: &'l Login, held: &Held<'l>) -> Option<Held<'l>> {
        if held.origin.region.is_some()
            && let Some(time_ms) = self.taken_back(own, held).await
        {
            let time_ms = time_ms.max(held.origin.time_ms);
            return Some(Held { login: own, origin: Origin { region: None, time_ms } });
        }

        // This also repairs a borrowed login that a user has edited.
        if let Some((lender, login)) = self.lender(own, held)
            && !login.is_same(held.login)
        {
            return Some(Held::borrowed(lender, login, lender.stored_ms()));
        }

        for later in self.later.iter().filter(|it| held.origin.region.as_deref() != Some(it.region)) {
            let is_valid = |it: &Login| it.expire_time_ms.is_none_or(|end_ms| end_ms > self.now_ms);
            let Some(login) = later.shared(own).filter(|it| is_valid(it) && !it.is_same(held.login)) else {
                continue;
            };
            if let Some(next) = self.after_rotation(own, held, later, login).await {
                return Some(next);
            }
            if self.first.is_none() && self.is_fresher(held, later, login) {
                return Some(Held::borrowed(later, login, later.stored_ms()));
            }
        }
        None
    }

    /// The lender of a borrowed login, and its present login. `None` if it cannot be read, or is
    /// behind the copy, as after a restore.
    fn lender(&self, own: &Login, held: &Held<'_>) -> Option<(&Variant<'_>, &Login)> {
        let lender = self.later.iter().find(|it| held.origin.region.as_deref() == Some(it.region))?;
        (lender.stored_ms() >= held.origin.time_ms).then_some((lender, lender.shared(own)?))
    }

    /// What the copy gets if a rotation in `later`, which now has `login`, has replaced its login.
    async fn after_rotation<'l>(
        &self,
        own: &Login,
        held: &Held<'l>,
        later: &Variant<'_>,
        login: &'l Login,
    ) -> Option<Held<'l>> {
        let rotation = (self.ask)(later.region, held.login).await.ok()??;
        if !rotation.by_rotation || rotation.time_ms <= held.origin.time_ms {
            return None;
        }

        let holder = match held.origin.region {
            None => self.first.as_ref(),
            Some(_) => self.lender(own, held).map(|(lender, _)| lender),
        };
        let undone = match holder {
            Some(holder) => (self.ask)(holder.region, login).await.ok()?,
            None => None,
        };
        Some(if is_rotated_away(Some(&rotation), undone.as_ref()) {
            Held::borrowed(later, login, rotation.time_ms)
        } else {
            // Record that the rotation is outdated, for the time when the holder is down.
            Held { login: held.login, origin: Origin { time_ms: rotation.time_ms, ..held.origin.clone() } }
        })
    }

    /// Whether `login` of `later` is a valid token that outlasts the copy's. A long-lived token
    /// counts only for the same user, and only if the copy's is about to expire: it may be that
    /// region's own account, or a leaked token whose replacement the region has missed.
    fn is_fresher(&self, held: &Held<'_>, later: &Variant<'_>, login: &Login) -> bool {
        let ends = login.end_ms(later.stored_ms()).zip(held.login.end_ms(held.origin.time_ms));
        ends.is_some_and(|(end_ms, held_end_ms)| {
            end_ms > held_end_ms.max(self.now_ms)
                && later.stored_ms() > held.origin.time_ms
                && (self.is_soon(end_ms)
                    || (login.username == held.login.username && self.is_soon(held_end_ms)))
        })
    }

    /// The time of the change for which the first region takes a borrowed login back, if it does.
    async fn taken_back(&self, own: &Login, held: &Held<'_>) -> Option<i64> {
        let (first, since_ms) = (self.first.as_ref()?, held.origin.time_ms);
        let by_lender = match self.lender(own, held) {
            Some((_, login)) if login.is_same(own) => Ok(None),
            Some((lender, _)) => (self.ask)(lender.region, own).await,
            None => Err(NoAnswer),
        };
        if own.is_same(held.login) {
            // A user may have put the first region's outdated login into the copy.
            let is_current = match by_lender {
                Ok(by_lender) => !is_rotated_away(by_lender.as_ref(), None),
                Err(NoAnswer) => first.stored_ms() >= since_ms,
            };
            return is_current.then_some(since_ms);
        }

        let by_first = (self.ask)(first.region, held.login).await.ok()?;
        let ends = own.end_ms(first.stored_ms()).zip(held.login.end_ms(since_ms));

        let is_newer = match (&by_first, &by_lender) {
            (Some(replaced), Ok(by_lender)) => !is_rotated_away(by_lender.as_ref(), Some(replaced)),
            (Some(replaced), Err(NoAnswer)) if replaced.time_ms > since_ms => true,
            (None, Ok(Some(_))) => false,
            // Neither region knows the other's login, so the first has got a new one of its own.
            (None, Ok(None)) => ends.map_or(first.stored_ms() > since_ms, |(own, held)| own > held),
            // A long-lived token may be the leaked one that the lender has replaced.
            (_, Err(NoAnswer)) => ends.is_some_and(|(own, held)| own > held && self.is_soon(own)),
        };
        is_newer.then(|| by_first.map_or(first.stored_ms(), |replaced| replaced.time_ms))
    }

    fn is_soon(&self, end_ms: i64) -> bool {
        end_ms - self.now_ms <= TOKEN_LIFETIME_MAX_MS
    }
}
