//! `pi credential copy`, and the warning of keys that differ between regions. The plan has its own
//! tests, and `tests/e2e` follows the guide.

use std::io::Write as _;
use std::sync::atomic::Ordering;

use pi_test_support::Exit;

use crate::fake::Fake;
use crate::home::{Home, WARNING, client_of};

const COPY: &str = "credential copy --from us -r eu";

/// Three regions, of which only `us` has the credentials `acme:ci` and `shop:web`.
fn cluster() -> (Home, Fake) {
    let fake = Fake::start(&["asia", "eu", "us"], &[]);
    let home = client_of(&fake).var("PI_TOKEN", "insecure-operator:ops").var("PI_REGION", "eu");
    succeed(&home, "credential create ci --tenant acme --role pull -r us");
    succeed(&home, "credential create web --tenant shop --role read -r us");
    (home, fake)
}

#[track_caller]
fn succeed(home: &Home, line: &str) -> String {
    let ran = home.run(line);
    ran.succeeded();
    ran.out
}

fn names_in_eu(fake: &Fake) -> Vec<String> {
    let mut stored = fake.credentials.lock().unwrap();
    let mut names =
        Vec::from_iter(stored.entry("eu".into()).or_default().values().map(|it| it.principal.clone()));
    names.sort();
    names
}

#[test]
fn a_copy_lists_each_region_once_and_can_be_repeated() {
    let (home, fake) = cluster();
    fake.credential_lists.lock().unwrap().clear();

    let printed = succeed(&home, &format!("{COPY} --all-tenants --yes"));
    assert!(printed.contains("tenant acme, roles pull") && printed.contains("shop:web copied"), "{printed}");
    let mut lists = fake.credential_lists.lock().unwrap().clone();
    lists.sort();
    assert_eq!(lists, ["asia", "eu", "us", "us"]);

    home.run(&format!("{COPY} --all-tenants --yes")).prints("eu: 0 to copy, 2 already there\n");
    let stored = fake.credentials.lock().unwrap();
    assert_eq!(stored["eu"], stored["us"]);
}

#[test]
fn without_names_a_copy_needs_a_confirmation() {
    let (home, fake) = cluster();
    assert!(
        succeed(&home, &format!("{COPY} --all-tenants --dry-run"))
            .ends_with("2 to copy, 0 already there (dry run)\n")
    );
    home.run(&format!("{COPY} --all-tenants")).reports("add --yes").exits(Exit::Usage);

    for (answer, names) in [("n", &[][..]), ("y", &["ci"])] {
        let mut pi = home.start_on_terminal(&format!("$PI {COPY} --tenant acme"));
        writeln!(pi.stdin.as_mut().unwrap(), "{answer}").unwrap();
        assert_eq!(pi.wait_with_output().unwrap().status.success(), answer == "y");
        assert_eq!(names_in_eu(&fake), names);
    }
}

#[test]
fn no_spelling_of_a_dry_run_copies() {
    let (home, fake) = cluster();
    for value in ["", "=true", "=client", "=server", " server", "="] {
        let ran = home.run(&format!("{COPY} ci --yes --dry-run{value}"));
        assert_eq!(names_in_eu(&fake), [""; 0], "{ran:?}");
    }
}

#[test]
fn a_mistake_or_a_region_that_is_down_copies_nothing() {
    let (home, fake) = cluster();
    home.run("credential copy --from us ci").fails(Exit::Usage, "with -r REGION");
    home.run("credential copy --from us -r eu,asia ci").fails(Exit::Usage, "with -r REGION");
    home.run("credential copy --from eu -r eu ci").fails(Exit::Usage, "two different regions");
    home.run("credential copy --from usa -r eu ci").fails(Exit::Error, "available regions: asia, eu, us");
    home.run(&format!("{COPY} ci absent")).fails(Exit::Error, "\"absent\" not found in us. Nothing was");
    home.run(&format!("{COPY} --tenant amce --yes")).fails(Exit::Error, "no credential of tenant \"amce\"");

    fake.down("asia");
    home.run(&format!("{COPY} ci")).fails(Exit::Error, "--resume FILE -r eu");
    assert_eq!(names_in_eu(&fake), [""; 0]);
}

#[test]
fn a_skipped_credential_fails_only_if_it_is_named_and_a_refused_one_stops_no_other() {
    let (home, fake) = cluster();
    succeed(&home, "credential disable ci");
    home.run(&format!("{COPY} --tenant acme --yes")).reports("disabled in us").succeeded();
    home.run(&format!("{COPY} ci")).reports("disabled in us").exits(Exit::Error);

    succeed(&home, "credential create wide --tenant acme --role admin -r us,asia");
    succeed(&home, "credential set-roles wide --role pull -r asia");
    home.run(&format!("{COPY} --all-tenants --yes")).reports("more roles").exits(Exit::Partial);
    assert_eq!(names_in_eu(&fake), ["web"]);
}

#[test]
fn a_revocation_during_the_copy_fails_it_with_the_command_that_disables_the_key() {
    let (home, fake) = cluster();
    fake.revokes_originals.store(true, Ordering::Relaxed);

    let ran = home.run(&format!("{COPY} ci"));
    ran.reports("revoked or reduced in us").exits(Exit::Partial);
    succeed(&home, ran.err.split('`').nth(1).unwrap().trim_start_matches("pi "));
    assert!(fake.credentials.lock().unwrap()["eu"].values().all(|it| it.disabled));
}

#[test]
fn a_copy_warns_only_of_selected_keys_that_differ() {
    let (home, _fake) = cluster();
    succeed(&home, "credential create old --tenant shop --role pull -r us,eu");
    succeed(&home, "credential disable old -r us");

    let warns =
        |choice| home.run(&format!("{COPY} {choice} --dry-run")).err.contains("differ between regions");
    assert_eq!(["old", "--tenant shop", "--all-tenants"].map(warns), [true; 3]);
    assert_eq!(["web", "--tenant acme", "--tenant absent"].map(warns), [false; 3]);

    succeed(&home, "credential disable old --all-regions");
    assert!(!warns("--all-tenants"));
}

#[test]
fn a_key_from_before_a_restore_is_replaced_by_following_the_refusal() {
    let (home, fake) = cluster();
    succeed(&home, "credential create ci --tenant acme --role pull -r eu");

    let refused = home.run(&format!("{COPY} ci"));
    refused.reports("eu has that name under the key").exits(Exit::Error);
    succeed(&home, refused.err.rsplit('`').nth(1).unwrap().trim_start_matches("pi "));

    succeed(&home, &format!("{COPY} --all-tenants --yes"));
    let stored = fake.credentials.lock().unwrap();
    assert_eq!(stored["eu"], stored["us"]);
}

#[test]
fn list_warns_once_of_up_to_ten_keys_that_differ_but_not_of_absent_ones() {
    let (home, _fake) = cluster();
    assert!(!home.run("credential list").err.contains(WARNING));

    for (number, change) in ["disable", "set-roles --role read"].repeat(6).iter().enumerate() {
        succeed(&home, &format!("credential create c{number} --tenant acme --role admin"));
        succeed(&home, &format!("credential {change} c{number} -r eu"));
    }
    let ran = home.run("credential list -o json");
    assert_eq!((ran.code, ran.json()["credentials"].as_array().unwrap().len()), (Exit::Success, 26));
    ran.reports("and 2 more");
    assert_eq!([WARNING, "PIAK", "enable"].map(|word| ran.err.matches(word).count()), [1, 10, 0]);
}
