//! The rule that chooses one credential for an image, for clients that accept only one.
//!
//! Among the entries whose [`Address`] covers the image, the first difference decides:
//!
//! 1. a password before an identity token, if the client names an image, as kubelets do;
//! 2. a credential that has not expired;
//! 3. a path that ends at a `/` of the image before a mere prefix, and then the longer path;
//! 4. an exact host before a pattern;
//! 5. a login whose date (`--expires`) has not passed. A date may be a mere reminder, so it decides
//!    only between logins that match equally well;
//! 6. the older secret;
//! 7. within one secret: the entry that spells the host as the image does, then the first one.
//!
//! Between the namespaces of a list, only the first two rules count, and then the list's order.
//!
//! This file ranks the entries of a payload. [`super::Catalog`] finds the secrets to decrypt.

use std::cmp::Reverse;

use super::address::{Address, Closeness, ParsedImage};
use super::image::ImageName;
use super::personal::Personal;
use super::read::{self, RawEntry};
use super::{IDENTITY_TOKEN_USER, expiry, go_url, summary};
use crate::SecretName;
use crate::document::Text;

/// A secret's place among the secrets of its namespace. Older secrets sort first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Age {
    /// When the secret was created, in milliseconds since the Unix epoch.
    pub create_time_ms: i64,
    /// Decides between secrets that were created in the same millisecond.
    pub name: SecretName,
}

/// How well a secret's credential suits an image. The greatest rank is chosen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    // In the order of the rule above.
    is_usable: bool,
    is_current: bool,
    closeness: Closeness,
    is_before_date: bool,
    age: Reverse<Age>,
}

impl Rank {
    /// The rank of an unexpired password. No entry that matches this closely can exceed it.
    pub(super) const fn at_best(closeness: Closeness, age: Age) -> Self {
        Self { is_usable: true, is_current: true, closeness, is_before_date: true, age: Reverse(age) }
    }

    /// The secret that has this rank.
    pub const fn secret(&self) -> &SecretName {
        &self.age.0.name
    }

    /// Whether the secret's metadata shows that it has an entry for the image. If the metadata is
    /// incomplete, the catalog assumes `Closeness::MAX`, and the caller must read the payload.
    pub fn is_known_to_match(&self) -> bool {
        self.closeness != Closeness::MAX
    }

    /// Whether the client can use the login, and it has not expired.
    pub const fn works(&self) -> bool {
        self.is_usable && self.is_current
    }

    /// Whether this login is chosen over that of a namespace that comes earlier in a list.
    pub fn beats_earlier_namespace(&self, earlier: &Self) -> bool {
        (self.is_usable, self.is_current) > (earlier.is_usable, earlier.is_current)
    }

    /// Explains why this rank was chosen instead of a lower one, whose secret is called `other`.
    pub fn advantage_over(&self, lower: &Self, other: &str) -> String {
        let ours = self.closeness;
        let theirs = lower.closeness;
        if self.is_usable != lower.is_usable {
            format!("{other} has an identity token, which kubelets cannot use")
        } else if self.is_current != lower.is_current {
            format!("the login of {other} has expired")
        } else if ours.path_bytes.is_some() && theirs.prefix_bytes > 0 {
            format!(
                "the registry path in {other} matches only part of a path segment, as \"/team\" matches \
                 \"/team-b/app\""
            )
        } else if ours.path_bytes.is_some() && theirs.path_bytes.is_none() {
            format!("{other} covers only one repository path, not the whole registry")
        } else if ours.path_bytes != theirs.path_bytes || ours.prefix_bytes != theirs.prefix_bytes {
            format!("the chosen secret has a more specific registry path than {other}")
        } else if ours.is_exact_host != theirs.is_exact_host {
            format!("the chosen secret has the exact registry host, but {other} has only a wildcard")
        } else if self.is_before_date != lower.is_before_date {
            format!("the expiry date of the login in {other} has passed")
        } else {
            format!("it is older than {other}")
        }
    }
}

/// A secret's best credential for an image. It has no `Debug`, and is wiped on drop.
pub struct Offer {
    /// For the comparison with other secrets.
    pub rank: Rank,
    /// The entry's address, if it is safe to show.
    pub registry: Option<String>,
    /// The user's name, or [`IDENTITY_TOKEN_USER`].
    pub username: Text,
    /// The password or identity token.
    pub password: Text,
    /// When the credential expires, if known, in milliseconds since the Unix epoch.
    pub expire_time_ms: Option<i64>,
}

impl Offer {
    /// The best entry of `payload` for `image`, among those that are not `left_out`. `None` if no
    /// such entry covers the image, or if the payload is malformed.
    pub fn of(
        payload: &[u8],
        left_out: &Personal,
        age: &Age,
        image: &ImageName,
        now_ms: i64,
    ) -> Option<Self> {
        let target = ParsedImage::of(image);
        let entries = read::registry_entries(payload).ok()?;
        let offer = |entry: &RawEntry| {
            let closeness = Address::parse(&entry.key)?.closeness(&target)?;
            // As in a kubelet, a final slash keeps `team/` from matching `team-b`.
            if closeness.prefix_bytes > 0 && entry.key.ends_with('/') {
                return None;
            }

            let (username, password) = entry.login().filter(|_| !left_out.contains(&entry.key))?;
            let expire_time_ms = expiry::of(password);
            let rank = Rank {
                is_usable: image.is_registry() || username != IDENTITY_TOKEN_USER,
                is_current: expire_time_ms.is_none_or(|time| time > now_ms),
                closeness,
                is_before_date: entry.date_ms.is_none_or(|date| date > now_ms),
                age: Reverse(age.clone()),
            };
            Some(Self {
                rank,
                registry: summary::shown(&entry.key),
                username: username.to_owned().into(),
                password: password.to_owned().into(),
                expire_time_ms,
            })
        };

        // `max_by` returns the last of equal items, so the entries are visited backwards.
        let offers =
            entries.iter().rev().filter_map(|entry| Some((offer(entry)?, likeness(&entry.key, image))));
        let best = offers
            .max_by(|(a, a_likeness), (b, b_likeness)| (&a.rank, a_likeness).cmp(&(&b.rank, b_likeness)));
        best.map(|(offer, _)| offer)
    }
}

/// Ranks spellings of one address: the image's own host is best, and then one without a scheme.
fn likeness(key: &str, image: &ImageName) -> u8 {
    let (scheme, rest) = go_url::split_scheme(key);
    let has_same_host = rest.split('/').next() == Some(image.host());
    2 * u8::from(has_same_host) + u8::from(scheme.is_empty())
}
