//! An index of the registries of a namespace's secrets, built from their metadata alone.
//!
//! It names the secrets that can have a credential for an image, so that no other payload has to be
//! decrypted. The time of a search does not grow with the entries for other hosts.

use std::collections::{BTreeMap, BTreeSet};

use super::address::{Address, Closeness, ParsedImage, is_account_token};
use super::choice::{Age, Rank};
use super::image::ImageName;
use super::personal::Personal;
use super::summary::{self, Summary};
use crate::SecretName;
use crate::limits::SECRET_REGISTRIES_MAX;

/// The budget of `overlaps`, in units of `Address::steps_to_compare`. It is enough to compare a
/// usual host with 4,096 paths in it, or with 300 patterns.
const OVERLAP_STEPS_MAX: usize = 256 * 1024;

/// The secrets of one namespace, by their addresses.
#[derive(Default)]
pub struct Catalog {
    secrets: BTreeMap<SecretName, Listing>,
    by_address: BTreeMap<Address, BTreeSet<Age>>,
    /// The secrets whose metadata may omit a registry.
    incomplete: BTreeSet<Age>,
}

struct Listing {
    age: Age,
    addresses: Vec<Address>,
}

impl Catalog {
    /// Adds or replaces a secret. `age` is its creation time and name. `summary` lists its
    /// registries, of which those in `left_out` do not count.
    /// Stored data: secrets from below log format 7 have no summary.
    pub fn insert(&mut self, age: Age, summary: Option<&Summary>, left_out: &Personal) {
        self.remove(&age.name);

        let registries = summary.map(Summary::registries).unwrap_or_default();
        if registries.is_empty() || registries.len() == SECRET_REGISTRIES_MAX {
            self.incomplete.insert(age.clone());
        }

        // Stored data: summaries up to 0.6.0 can list account tokens.
        let registries = registries.iter().filter(|key| !is_account_token(key) && !left_out.contains(key));
        let addresses: Vec<Address> = registries.filter_map(|key| Address::parse(key)).collect();
        for address in &addresses {
            self.by_address.entry(address.clone()).or_default().insert(age.clone());
        }
        self.secrets.insert(age.name.clone(), Listing { age, addresses });
    }

    /// Removes a secret, if it is there.
    pub fn remove(&mut self, name: &SecretName) {
        let Some(Listing { age, addresses }) = self.secrets.remove(name) else { return };
        self.incomplete.remove(&age);
        for address in addresses {
            let Some(secrets) = self.by_address.get_mut(&address) else { continue };
            secrets.remove(&age);
            if secrets.is_empty() {
                self.by_address.remove(&address);
            }
        }
    }

    /// Whether it has no secrets.
    pub fn is_empty(&self) -> bool {
        self.secrets.is_empty()
    }

    /// The secrets that can have a credential for `image`, each with the best rank that it can
    /// reach, best first. A search can stop at the first that is below its best login so far.
    pub fn candidates(&self, image: &ImageName) -> Vec<Rank> {
        let target = ParsedImage::of(image);
        let mut closest = BTreeMap::<&Age, Closeness>::new();
        for (address, secrets) in self.near(&target.address) {
            let Some(closeness) = address.closeness(&target) else { continue };
            for age in secrets {
                let known = closest.entry(age).or_insert(closeness);
                *known = closeness.max(*known);
            }
        }

        // A summary omits hosts that could be a misplaced password, such as one without a dot. For
        // such a host, every secret is a candidate.
        let unknown: Vec<&Age> = match summary::shown(image.host()) {
            Some(_) => self.incomplete.iter().collect(),
            None => self.secrets.values().map(|listing| &listing.age).collect(),
        };
        closest.extend(unknown.into_iter().map(|age| (age, Closeness::MAX)));

        let mut ranks: Vec<Rank> =
            closest.into_iter().map(|(age, closeness)| Rank::at_best(closeness, age.clone())).collect();
        ranks.sort_unstable_by(|a, b| b.cmp(a));
        ranks
    }

    /// Describes, for each of `registries` that shares images with another secret, which secret is
    /// chosen for them. `age` is that of the secret with these registries.
    ///
    /// It finds all equal addresses, but compares only a bounded number of different ones.
    pub fn overlaps<'a>(
        &'a self,
        age: &'a Age,
        registries: &'a [String],
    ) -> impl Iterator<Item = String> + 'a {
        let (mut seen, mut steps_left) = (BTreeSet::new(), OVERLAP_STEPS_MAX);
        registries.iter().filter_map(move |key| {
            let address = Address::parse(key).filter(|address| seen.insert(address.clone()))?;
            self.overlap(age, key, &address, &mut steps_left)
        })
    }

    fn overlap(&self, age: &Age, key: &str, own: &Address, steps_left: &mut usize) -> Option<String> {
        let name = &age.name;
        let oldest_other =
            |secrets: &BTreeSet<Age>| secrets.iter().find(|other| other.name != *name).cloned();

        if let Some(other) = self.by_address.get(own).and_then(oldest_other) {
            let (older, newer) = (&age.min(&other).name, &age.max(&other).name);
            return Some(format!(
                "secret \"{}\" also has a login for {key}. Docker and the kubelet plugin prefer the older \
                 secret, \"{older}\", to secret \"{newer}\", unless its login has expired. To switch, update \
                 the older secret's login",
                other.name
            ));
        }

        self.affordable(own, steps_left).find_map(|(address, secrets)| {
            let is_ours_narrower = address.contains(own);
            if !is_ours_narrower && !own.contains(address) {
                return None;
            }
            let other = oldest_other(secrets)?.name;
            let theirs = address.text();
            let (narrower, chosen) = if is_ours_narrower { (key, name) } else { (theirs.as_str(), &other) };
            Some(format!(
                "registry address {key} overlaps with {theirs} in secret \"{other}\". Images under \
                 {narrower} use the login in secret \"{chosen}\", because its address is more specific"
            ))
        })
    }

    /// Up to `count` other addresses that cover a part of the images under `wider`.
    pub fn narrower_than(&self, wider: &BTreeSet<Address>, count: usize) -> Vec<Address> {
        let (mut found, mut steps_left) = (BTreeSet::new(), OVERLAP_STEPS_MAX);
        for own in wider {
            let near = self.affordable(own, &mut steps_left).map(|(address, _)| address);
            found.extend(near.filter(|address| own.contains(address) && !wider.contains(address)));
        }
        found.into_iter().take(count).cloned().collect()
    }

    /// As many addresses of [`Self::near`] as can be compared with `own` in `steps_left`.
    fn affordable<'a>(
        &'a self,
        own: &'a Address,
        steps_left: &mut usize,
    ) -> impl Iterator<Item = (&'a Address, &'a BTreeSet<Age>)> {
        self.near(own).take_while(move |(address, _)| {
            *steps_left = steps_left.saturating_sub(own.steps_to_compare(address));
            *steps_left > 0
        })
    }

    /// The addresses whose host can match that of `address`: the same host, and all patterns.
    fn near<'a>(&'a self, address: &'a Address) -> impl Iterator<Item = (&'a Address, &'a BTreeSet<Age>)> {
        let exact = if address.is_pattern() {
            self.by_address.range(..Address::FIRST_PATTERN)
        } else {
            self.by_address.range(address.without_path()..Address::FIRST_PATTERN)
        };
        let exact = exact.take_while(move |(other, _)| address.is_pattern() || other.has_host_of(address));
        exact.chain(self.by_address.range(Address::FIRST_PATTERN..))
    }
}
