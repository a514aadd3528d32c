//! Follows the guide to API credentials. Its last sections replace the cluster's operator.

use pi_e2e::{EU, US, assert_has};
use serde_json::Value;

use super::block::Reader::{self, Anyone, Operator, RootOnEachHost};
use super::block::{Block, blocks};
use super::site::{Choice, Site};

pub const PAGE: &str = "docs/operating/api-credentials.md";
const RARE_CASES: &str = "docs/rare-cases.md";

/// A tenant with one secret, and one that it has deleted.
const GLOBEX: &str = "
pi credential create dave --tenant globex --role write -r us-central1 --output dave.yaml
for name in kept gone; do store theirs $name -n team --config dave.yaml; done
pi credential create sync --tenant globex --role read,access -r us-central1 --output globex-sync.yaml
pi --config dave.yaml secret delete gone -n team";

/// A copy that the sync of `globex` has not deleted.
const KEPT_COPY: &str = "
kubectl create secret generic kept -n default
kubectl label secret kept -n default secrets.pi/tenant=globex";

/// Alice has created `laptop` with the team's credential. The operator Dana has created a second
/// operator, and `debug` with that one.
const SECOND_CREDENTIALS: &str = "
pi credential create terraform --tenant acme --role manage,pull --output terraform.yaml
pi --config terraform.yaml credential create laptop --tenant acme --role pull -r us-central1,eu-west1 --output laptop.yaml
pi credential create dana --operator --output dana.yaml
pi --config dana.yaml credential create desktop --operator --output desktop.yaml
pi --config desktop.yaml credential create debug --tenant acme --role pull -r us-central1,eu-west1 --output debug.yaml";

pub fn follow(site: &mut Site) {
    create_and_copy(site);
    limit_and_delegate(site);
    replace_a_key(site);
    for choice in [Choice::Operator, Choice::User] {
        site.choice = choice;
        replace_a_leaked_key(site);
    }
    let_alice_leave(site);
    remove_a_tenant(site);

    replace_the_configured_operator(site);
    regain_an_operator(site);
}

fn create_and_copy(site: &mut Site) {
    let [create, use_file] = blocks(PAGE, "Users, machines, operators");
    site.follow(&create);
    assert_has(&site.follow(&use_file), &["regcred"]);
    assert_has(&site.must_run(&Anyone, "pi secret list; rm -r .pi"), &["regcred"]);

    let [copy] = blocks(PAGE, "Add a credential to a region");
    let [register] = blocks(RARE_CASES, "You must copy a credential while a region is down");
    site.must_fail(&Anyone, &log_in("alice", EU));
    site.follow(&copy);
    site.must_run(&Anyone, &log_in("alice", EU));

    site.must_run(&Operator, &format!("pi credential delete acme:alice -r {EU}"));
    site.follow(&register);
    assert_works(site, "alice");
}

fn limit_and_delegate(site: &mut Site) {
    let [create] = blocks(PAGE, "Namespaces and expiry");
    site.follow(&create);
    assert_has(&site.must_run(&Anyone, &log_in("tests", US)), &["dev,test"]);

    let [grant, create_as_alice] = blocks(PAGE, "Let a tenant manage its credentials");
    site.follow(&grant);
    site.follow(&create_as_alice);
    assert_works(site, "deploy");
}

fn replace_a_key(site: &mut Site) {
    let [create, disable, delete] = blocks(PAGE, "Replacing a secret key");
    site.follow(&create);
    site.follow(&disable);
    assert_disabled(site, "uploader");

    site.follow(&delete);
    assert!(!site.must_run(&Operator, "pi credential list").contains(&access_key(site, "uploader")));
    assert_works(site, "uploader2");
}

/// The third step is that of [`let_alice_leave`].
fn replace_a_leaked_key(site: &mut Site) {
    site.must_run(
        &Operator,
        "pi credential create builds --tenant acme --role pull -r us-central1,eu-west1 --output builds.yaml",
    );

    let [disable, create] = blocks(PAGE, "If a secret key has leaked");
    site.follow(&disable);
    assert_disabled(site, "builds");
    site.follow(&create);
    let get = "docker-credential-pi --config builds2.yaml get <<<registry.example.com";
    assert_has(&site.must_run(&Anyone, get), &["AWS"]);

    // A holder who has imported the old file must switch to the new one.
    site.must_run(&Anyone, "pi config import builds.yaml; pi config import builds2.yaml");
    assert_has(&site.must_fail(&Anyone, &format!("pi auth whoami -r {US}")), &["disabled"]);
    site.must_run(&Anyone, "pi config use-context builds2; pi auth whoami; rm -r .pi");

    site.must_run(&Operator, "pi credential delete acme:builds acme:builds2; rm builds.yaml builds2.yaml");
}

fn let_alice_leave(site: &mut Site) {
    site.must_run(&Operator, SECOND_CREDENTIALS);
    site.must_run(&Anyone, "store hers alice-logins --config alice.yaml");
    let [disable, disable_found, list, delete] = blocks(PAGE, "When a person leaves");
    let [search] = blocks(PAGE, "Credentials that `disable` does not list");
    assert_has(&site.follow(&disable), &["(acme:deploy), created by", "(acme:laptop), created by"]);
    assert_disabled(site, "alice");
    assert_disabled(site, "terraform");

    let [deploy, laptop] = ["deploy", "laptop"].map(|holder| access_key(site, holder));
    assert_has(&site.follow(&search), &[&deploy]);
    assert_has(&site.follow(&search.with("acme:alice", "acme:terraform")), &[&laptop]);

    // The search for Dana finds an operator, and is repeated for that one.
    let [search] = blocks(PAGE, "If the person was an operator");
    assert_finds(site, &search, &["desktop"]);
    let danas = assert_finds(site, &search.with("operator:dana", "operator:desktop"), &["debug"]);
    site.must_run(&Operator, "pi credential disable dana desktop");

    site.follow(&disable_found.with("ACCESS_KEY", &format!("{deploy} {laptop} {danas}")));
    for holder in ["deploy", "laptop", "debug"] {
        assert_disabled(site, holder);
    }

    assert_has(&site.follow(&list), &["alice-logins"]);
    site.follow(&delete);
    for verb in ["get", "rollback"] {
        site.must_fail(&Reader::admin(), &format!("pi secret {verb} alice-logins -r {US}"));
    }
}

/// Asserts that each region's trail has the creation of these credentials, and of no others.
/// Returns their access keys.
fn assert_finds(site: &mut Site, search: &Block, holders: &[&str]) -> String {
    let keys = Vec::from_iter(holders.iter().map(|holder| access_key(site, holder)));
    let key_in = |line| serde_json::from_str::<Value>(line).unwrap()["resource"]["credential"].clone();
    let records = site.follow(search);
    let records = records.lines().filter(|line| line.starts_with('{'));
    assert_eq!(Vec::from_iter(records.map(key_in)), [&keys[..]; 2].concat());
    keys.join(" ")
}

fn remove_a_tenant(site: &mut Site) {
    site.must_run(&Operator, GLOBEX);
    let [revoke] = blocks(PAGE, "Revoke all credentials of a tenant");
    site.follow(&revoke);
    site.must_fail(&Anyone, &log_in("dave", US));

    let [delete, purge, finish] = blocks(PAGE, "Remove a tenant");
    assert_has(&site.follow(&delete), &["gone"]);
    site.follow(&purge.with("NAMESPACE", "team").with("NAME", "gone"));
    for name in ["kept", "gone"] {
        site.must_fail(&Anyone, &format!("pi --config cleanup.yaml secret rollback {name} -n team"));
    }
    site.follow(&finish);

    site.must_run(&Anyone, KEPT_COPY);
    let [remove_copies] = blocks(PAGE, "Remove its copies from Kubernetes");
    site.follow(&remove_copies);
    site.must_fail(&Anyone, "kubectl get secret kept -n default");
    assert!(!site.must_run(&Operator, "pi credential list").contains("globex"));
}

fn replace_the_configured_operator(site: &mut Site) {
    site.must_run(&Anyone, "pi --config bob.yaml credential disable operator; cp -p config refused");
    site.must_fail(&Operator, "pi credential list -r us-central1");

    let [log_in_as_bob] =
        blocks(RARE_CASES, "A region starts without data, and the configured operator is disabled");
    site.follow(&log_in_as_bob);
    site.must_run(&Operator, "pi credential list; mv refused config");

    let [replace, restart, restart_by_hand] = blocks(PAGE, "Replace the configured operator");
    site.follow(&replace);
    let configured = format!("grep {} /etc/pi-region.toml", access_key(site, "bob"));
    site.must_run(&RootOnEachHost, &configured);

    for block in [restart, restart_by_hand] {
        let before = processes_of_nodes(site);
        site.follow(&block);
        assert!(processes_of_nodes(site).iter().zip(&before).all(|(now, before)| now != before));
        assert_works(site, "bob");
    }
}

/// Bob, who has the operator's files, is disabled. The only enabled operator has lost its key.
fn regain_an_operator(site: &mut Site) {
    site.must_run(
        &Operator,
        "pi credential create lost --operator --output lost.yaml; pi credential disable bob",
    );

    let [create, deploy, restart, log_in_again, disable] = blocks(PAGE, "If no operator is left");
    for block in [create, deploy, restart] {
        site.follow(&block);
    }
    let lost = access_key(site, "lost");
    assert_has(&site.follow(&log_in_again), &[lost.as_str()]);
    site.follow(&disable.with("ACCESS_KEY", &lost));

    assert_disabled(site, "lost");
    assert_has(
        &site.must_run(&Operator, &format!("pi auth whoami -r {EU}")),
        &[&access_key(site, "keys/root")],
    );
}

fn processes_of_nodes(site: &Site) -> [String; 2] {
    [1, 2].map(|machine| site.machines.pid(machine, "pi-region").unwrap())
}

fn assert_works(site: &mut Site, holder: &str) {
    for region in [US, EU] {
        site.must_run(&Anyone, &log_in(holder, region));
    }
}

fn assert_disabled(site: &mut Site, holder: &str) {
    for region in [US, EU] {
        assert_has(&site.must_fail(&Anyone, &log_in(holder, region)), &["disabled"]);
    }
}

/// The command that logs in with the file `HOLDER.yaml`.
fn log_in(holder: &str, region: &str) -> String {
    format!("pi --config {holder}.yaml auth whoami -r {region}")
}

fn access_key(site: &Site, holder: &str) -> String {
    let file = site.read(&format!("{holder}.yaml"));
    file.lines().find_map(|line| line.strip_prefix("access-key: ")).unwrap().to_owned()
}
