//! Lets syncs that reach different regions work on one copy. A sync keeps nothing between two
//! passes, so each pass is also a restart.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::Secret;
use pi_types::docker_config::{Keyring, PERSONAL_LOGINS, fingerprint};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::plan::{Listing, Owner, RESTORES, Step, Write};

const REGISTRY: &str = "registry.test";
const REGIONS: [&str; 3] = ["us", "eu", "asia"];
const ALL: &str = "us eu asia";
const HOUR_S: i64 = 3_600;
const START_MS: i64 = 1_800_000_000_000;

/// The secret in one region. Its login for `other.test` has the region's name as its password.
#[derive(Clone, Default)]
struct Stored {
    /// `PASSWORD` of the user bob, or `USER:PASSWORD`.
    login: String,
    replaced: Vec<(String, ReplacedLogin)>,
    metadata: PiSecret,
}

struct World {
    owner: Owner,
    listing: Listing,
    regions: [Stored; 3],
    copy: Option<Secret>,
    doubt: Option<String>,
    now_ms: i64,
}

fn split(login: &str) -> (&str, &str) {
    login.split_once(':').unwrap_or(("bob", login))
}

fn payload(login: &str, other: &str) -> Vec<u8> {
    let entry = |(username, password)| json!({"username": username, "password": password});
    json!({"auths": {REGISTRY: entry(split(login)), "other.test": entry(("bob", other))}}).to_string().into()
}

/// A token that expires this many hours after the start.
fn token(hours: i64) -> String {
    let claims = json!({"exp": START_MS / 1_000 + hours * HOUR_S}).to_string();
    format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims))
}

impl World {
    /// All regions and the copy have `login`.
    fn new(login: &str) -> World {
        let metadata = PiSecret { name: "a".to_owned(), uid: "u1".to_owned(), ..PiSecret::default() };
        let stored = Stored { login: login.to_owned(), metadata, ..Stored::default() };
        let mut world = World {
            owner: Owner { cluster: "pi".to_owned(), region: "us".to_owned(), tenant: "acme".to_owned() },
            listing: Listing { uids: [("a".to_owned(), "u1".to_owned())].into(), ..Listing::default() },
            regions: std::array::from_fn(|_| stored.clone()),
            copy: None,
            doubt: None,
            now_ms: START_MS,
        };
        world.sync(ALL);
        world
    }

    fn region(&mut self, name: &str) -> &mut Stored {
        &mut self.regions[REGIONS.iter().position(|it| *it == name).unwrap()]
    }

    fn rotate(&mut self, regions: &str, login: &str) {
        self.store(regions, login, true);
    }

    fn update(&mut self, regions: &str, login: &str) {
        self.store(regions, login, false);
    }

    fn store(&mut self, regions: &str, login: &str, by_rotation: bool) {
        for name in regions.split(' ') {
            self.now_ms += 1;
            let time_ms = self.now_ms;
            let stored = self.region(name);
            let old = std::mem::replace(&mut stored.login, login.to_owned());
            stored.replaced.push((old, ReplacedLogin { time_ms, by_rotation, ..ReplacedLogin::default() }));
            stored.replaced.retain(|(replaced, _)| replaced != login);
            stored.metadata.update_time_ms = time_ms;
        }
    }

    fn plan(&self) -> Plan<'_> {
        Plan {
            owner: &self.owner,
            source: "prod",
            listing: &self.listing,
            namespace: "web",
            selector: None,
            identity: None,
            is_selected: true,
            has_rule: true,
            takes_over: false,
            keep_names_for: Duration::ZERO,
            keep: false,
            adopt: false,
        }
    }

    fn observed(&self) -> Option<Observed> {
        self.copy.clone().map(Observed::from)
    }

    fn choose(&self, reached: &str) -> Choice {
        let regions = || REGIONS.into_iter().zip(&self.regions).filter(|(name, _)| reached.contains(name));
        let mut later = Vec::from_iter(regions().map(|(name, stored)| {
            let original = Original::new(stored.metadata.clone(), payload(&stored.login, name).into());
            Variant::new(name, Rc::new(original))
        }));
        let ask = async |region: &str, login: &Login| {
            let (_, stored) = regions().find(|(name, _)| *name == region).unwrap();
            let is_asked = |old: &str| fingerprint(REGISTRY, split(old).0, split(old).1) == login.fingerprint;
            Ok(stored.replaced.iter().find(|(old, _)| is_asked(old)).map(|(_, replaced)| replaced.clone()))
        };

        let first = reached.contains("us").then(|| later.remove(0));
        let variants = Variants { first, later, ask, now_ms: self.now_ms };
        self.plan().choose(&variants, "a", self.observed().as_ref()).now_or_never().unwrap()
    }

    /// One pass of a sync that reaches these regions. Returns whether it has written the copy.
    fn sync(&mut self, reached: &str) -> bool {
        let (Choice { original, doubt }, observed) = (self.choose(reached), self.observed());
        self.doubt = doubt;

        let plan = self.plan();
        let object = if reached.contains("us") {
            let step = plan.step(&original, observed.as_ref());
            assert!(matches!(step, Step::Nothing | Step::Write(Write::Create | Write::Update)), "{step:?}");
            (step != Step::Nothing).then(|| plan.copy(&original, observed.as_ref()))
        } else {
            plan.borrowing_patch(&original, &observed.unwrap()).unwrap().map(|patch| {
                let mut object = serde_json::to_value(&self.copy).unwrap();
                object["data"] = patch["data"].clone();
                for (key, value) in patch["metadata"]["annotations"].as_object().unwrap() {
                    object["metadata"]["annotations"][key] = value.clone();
                }
                object
            })
        };
        let Some(object) = object else { return false };
        self.copy = Some(serde_json::from_value(object).unwrap());
        true
    }

    /// Runs a sync, and checks the copy's login, and that its other login is the first region's.
    #[track_caller]
    fn expect(&mut self, reached: &str, login: &str) {
        self.sync(reached);
        assert!(!self.sync(reached), "the second pass writes again");

        let keyring = Keyring::parse([self.observed().unwrap().payload()]).unwrap();
        let logins = Vec::from_iter(keyring.entries().map(|it| (it.username(), it.password())));
        assert_eq!(logins, [split(login), ("bob", "us")]);
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.copy.as_ref()?.metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }

    fn edit_copy(&mut self, payload: Vec<u8>) {
        self.copy.as_mut().unwrap().data = Some([(PAYLOAD_KEY.to_owned(), ByteString(payload))].into());
    }
}

/// While `us` was down, `eu` has rotated blue to green, and the copy has followed.
fn after_an_outage() -> World {
    let mut world = World::new("blue");
    world.rotate("eu", "green");
    world.expect("eu asia", "green");
    world
}

#[test]
fn a_rotated_login_outlasts_the_return_of_the_outdated_first_region() {
    let mut world = after_an_outage();
    let origins = format!(r#"{{"registry.test":{{"region":"eu","timeMs":{}}}}}"#, START_MS + 1);
    assert_eq!(world.annotation(ORIGINS), Some(origins.as_str()));

    // Storing the same login stands for a change of the secret's labels.
    world.update("us", "blue");
    for (reached, is_confirmed) in [(ALL, true), ("us", false), ("us asia", false), ("us eu", true)] {
        world.expect(reached, "green");
        assert_eq!(world.doubt.is_none(), is_confirmed, "{reached}");
    }
    world.copy = None;
    world.expect(ALL, "green");
}

#[test]
fn the_first_region_takes_a_login_back_once_it_has_it_or_has_replaced_it() {
    for (logins, reached) in
        [("green", ALL), ("green", "us"), ("green red", ALL), ("green red", "us"), ("red", ALL)]
    {
        let mut world = after_an_outage();
        logins.split(' ').for_each(|login| world.update("us", login));
        world.expect(reached, logins.rsplit(' ').next().unwrap());
        assert!(!world.annotation(ORIGINS).unwrap().contains("eu") && world.doubt.is_none());

        world.update("us", "yellow");
        world.expect(ALL, "yellow");
        assert!(!world.annotation(ORIGINS).unwrap().contains("eu"));
    }
}

#[test]
fn regions_that_differ_on_purpose_stay_as_they_are() {
    for (common, own) in
        [("blue".to_owned(), "eve:own".to_owned()), (token(900), format!("eve:{}", token(999)))]
    {
        let mut world = World::new(&common);
        world.update("eu", &own);
        world.expect("eu", &common);
        world.rotate("eu", "eve:next");
        for reached in [ALL, "eu"] {
            world.expect(reached, &common);
        }
        assert_eq!(world.annotation(ORIGINS), None);
    }
}

#[test]
fn a_borrowed_login_follows_its_lender_and_a_rotation_in_a_third_region() {
    let mut world = after_an_outage();
    world.update("eu", "repaired");
    world.expect(ALL, "repaired");
    world.update("asia", "repaired");
    world.rotate("asia", "red");
    world.expect("asia", "red");
    world.expect(ALL, "red");

    // A rollback.
    world.update("asia", "repaired");
    world.expect(ALL, "repaired");
}

#[test]
fn a_lender_that_was_restored_or_has_lost_the_secret_does_not_undo_its_rotation() {
    let mut world = World::new("older");
    let backup = world.region("eu").clone();
    world.rotate(ALL, "blue");
    world.rotate("eu", "green");
    world.expect(ALL, "green");

    *world.region("eu") = backup;
    for reached in ["eu", "us eu"] {
        world.expect(reached, "green");
    }
    assert!(world.doubt.as_ref().unwrap().contains("`kubectl annotate secret a -n web secrets.pi/origins-`"));
    world.copy.as_mut().unwrap().metadata.annotations.as_mut().unwrap().remove(ORIGINS);
    world.expect("us eu", "blue");
}

#[test]
fn with_blue_and_green_accounts_the_later_rotation_wins_whichever_region_is_down() {
    let mut world = World::new("green");
    world.rotate(ALL, "blue");
    world.expect(ALL, "blue");
    for (region, login) in [("eu", "green"), ("us", "blue")] {
        world.rotate(region, "green");
        world.rotate(region, login);
        for reached in [ALL, "us", "eu", "eu asia", ALL] {
            world.expect(reached, login);
        }
    }
}

#[test]
fn a_rollback_in_the_first_region_holds_while_that_region_is_down() {
    let mut world = World::new("blue");
    world.rotate(ALL, "green");
    world.expect(ALL, "green");
    world.update("us", "blue");
    for reached in [ALL, "eu asia"] {
        world.expect(reached, "blue");
    }
}

#[test]
fn a_fresher_token_is_borrowed_only_in_an_outage_and_until_the_first_region_has_a_later_one() {
    for reached in [ALL, "us"] {
        let mut world = World::new(&token(1));
        world.update("eu", &token(3));
        world.expect(ALL, &token(1));
        world.expect("eu asia", &token(3));

        world.update("us", &token(2));
        world.expect(reached, &token(3));
        world.update("us", &token(4));
        world.expect(reached, &token(4));
        world.expect("eu asia", &token(4));
    }
}

#[test]
fn no_expired_token_is_borrowed_and_no_token_in_place_of_a_password() {
    for (held, offered) in [(token(-2), token(-1)), (token(2), token(1)), ("blue".to_owned(), token(1))] {
        let mut world = World::new(&held);
        world.update("eu", &offered);
        world.expect("eu", &held);
    }
    let mut world = World::new("blue");
    world.rotate("eu", &token(-1));
    world.expect(ALL, "blue");
}

#[test]
fn a_leaked_token_does_not_return_because_it_outlasts_its_successor() {
    let mut world = World::new(&token(999));
    world.rotate("eu", &token(500));
    world.expect("eu", &token(500));
    world.update("us", &token(999));
    for reached in [ALL, "us", "eu asia"] {
        world.expect(reached, &token(500));
    }
}

#[test]
fn a_later_region_that_has_missed_a_rotation_does_not_undo_it_while_the_first_is_down() {
    let mut world = World::new("green");
    world.rotate(ALL, "blue");
    world.expect(ALL, "blue");
    world.rotate("us", "green");
    for reached in ["us", "eu asia"] {
        world.expect(reached, "green");
    }

    // A new copy has no record of the rotation.
    let mut world = World::new(&token(999));
    world.rotate("us", &token(500));
    world.update("eu", &token(999));
    world.copy = None;
    for reached in ["us", "eu asia"] {
        world.expect(reached, &token(500));
    }
}

#[test]
fn googles_tokens_are_compared_by_the_time_at_which_they_were_stored() {
    let mut world = World::new("ya29.a");
    world.update("eu", "ya29.b");
    world.expect(ALL, "ya29.a");
    world.expect("eu", "ya29.b");
    world.expect(ALL, "ya29.b");
    world.update("us", "ya29.c");
    for reached in [ALL, "eu"] {
        world.expect(reached, "ya29.c");
    }

    world.update("eu", "ya29.d");
    world.now_ms += 2 * HOUR_S * 1_000;
    world.expect("eu", "ya29.c");
}

#[test]
fn a_personal_login_is_not_borrowed_and_one_that_becomes_personal_leaves() {
    let mut world = after_an_outage();
    world.region("eu").metadata.annotations.insert(PERSONAL_LOGINS.to_owned(), REGISTRY.to_owned());
    for reached in [ALL, "eu"] {
        world.expect(reached, "blue");
    }
}

#[test]
fn an_edited_copy_is_repaired_from_the_region_of_each_login() {
    for edited in [payload("edited", "edited"), payload("blue", "us"), b"{}".to_vec(), b"no JSON".to_vec()] {
        let mut world = after_an_outage();
        world.edit_copy(edited);
        world.expect(ALL, "green");
    }
    let mut world = after_an_outage();
    world.edit_copy(payload("edited", "us"));
    world.expect("eu", "green");

    // The repair waits for the lender.
    world.edit_copy(payload("blue", "us"));
    world.expect("us", "blue");
    world.expect(ALL, "green");
}

#[test]
fn in_an_outage_no_immutable_copy_is_replaced_and_no_other_secret_changes() {
    let mut world = World::new("blue");
    world.rotate("eu", "green");
    let (plan, copy) = (world.plan(), world.observed().unwrap());
    let mut immutable = copy.clone();
    immutable.is_immutable = true;
    assert!(
        plan.borrowing_patch(&world.choose("eu").original, &immutable).unwrap_err().contains("immutable")
    );

    let nothing = Listing::default();
    let plan = Plan { listing: &nothing, ..plan };
    assert!(plan.may_borrow(&copy));
    for other in [
        Plan { source: "test", ..plan },
        Plan { namespace: "test", ..plan },
        Plan { is_selected: false, ..plan },
    ] {
        assert!(!other.may_borrow(&copy));
    }
}

/// Stored data: a sync of 0.16.0 raises the count by 2^32 while a copy has a borrowed login.
#[test]
fn a_raised_count_of_restores_is_no_later_restore_and_ends_with_the_borrowed_login() {
    let mut world = after_an_outage();
    let annotations = world.copy.as_mut().unwrap().metadata.annotations.as_mut().unwrap();
    assert_eq!(annotations.insert(RESTORES.to_owned(), "us:4294967296".to_owned()), None);
    let (plan, copy) = (world.plan(), world.observed().unwrap());

    let borrowed = world.choose(ALL).original;
    assert!(matches!(plan.step(&borrowed, Some(&copy)), Step::Nothing | Step::Write(_)));
    assert_eq!(plan.copy(&borrowed, Some(&copy))["metadata"]["annotations"][RESTORES], "us:4294967296");
    assert_eq!(plan.cleanup_patch(&borrowed, &copy), None);

    let own = Original::new(world.regions[0].metadata.clone(), payload("red", "us").into());
    let patch = plan.cleanup_patch(&own, &copy).unwrap();
    assert_eq!(patch["metadata"]["annotations"], json!({ORIGINS: null, RESTORES: null}));
}

#[test]
fn a_borrowed_login_keeps_the_count_of_restores() {
    let mut world = after_an_outage();
    let own = Original::new(world.regions[0].metadata.clone(), payload("red", "us").into());
    world.listing.restores = 2;
    world.expect(ALL, "green");
    world.rotate("eu", "red");
    world.expect("eu", "red");
    world.listing.restores = 1;
    assert!(matches!(world.plan().step(&own, world.observed().as_ref()), Step::Refuse(_)));
}

#[test]
fn syncs_that_reach_different_regions_never_take_turns() {
    const REACHED: [&str; 7] = [ALL, "us", "eu", "asia", "us eu", "us asia", "eu asia"];
    let logins = ["blue", "green", "red", "ya29.a", "ya29.b", &token(1), &token(2), &token(500), &token(999)];
    for seed in 0..200 {
        let mut random = SmallRng::seed_from_u64(seed);
        let logins = &logins[random.random_range(0..7)..][..3];
        let mut world = World::new(logins[0]);
        for _ in 0..8 {
            let regions = REACHED[random.random_range(0..7)];
            world.store(regions, logins[random.random_range(0..3)], random.random());
            world.sync(REACHED[random.random_range(0..7)]);
        }

        let mut is_quiet = || REACHED.iter().filter(|reached| world.sync(reached)).count() == 0;
        assert!((0..6).any(|_| is_quiet()), "seed {seed}");
        world.rotate(ALL, "final");
        world.expect(ALL, "final");
    }
}
