//! `--expires`, `--expires-within` and `--deleted` with bad input, lost answers and older regions.
//! `tests/e2e` covers them with real regions.

use pi_test_support::Exit;

use crate::home::two_regions;
use crate::logins::store;

const LOGIN: &str = "--docker-server=r.test --docker-username=bob --docker-password=pw";

/// The fake reports no new date after an update, as below log format 7, and has no `ListDeleted`.
#[test]
fn an_older_region_gets_a_warning_for_a_date_and_refuses_to_list_deleted_secrets() {
    let home = two_regions();
    store(&home, "db", &["r.test=bob:old-pw"]);

    for change in ["update db", "rotate db --docker-server=r.test --docker-password=new"] {
        let ran = home.run(&format!("secret {change} --expires 2200-01-01"));
        ran.succeeded();
        ran.reports("`pi secret update db --expires 2200-01-01T00:00:00Z -n default -r us-central1`");
    }
    home.run("secret list --deleted").fails(Exit::Error, "the region runs an older release");
}

#[test]
fn the_retry_of_a_change_has_the_date_in_place_of_its_duration() {
    for option in ["--expires 90d", "--expires=90d"] {
        let ran = two_regions().run(&format!("secret create lost {LOGIN} {option}"));
        ran.exits(Exit::Unknown);
        assert!(ran.err.contains(" --expires 2") && !ran.err.contains(option), "{ran:?}");
    }
}

#[test]
fn bad_dates_and_combinations_are_refused() {
    let home = two_regions();
    for (line, cause) in [
        (&*format!("secret create db {LOGIN} --expires 2020-01-01"), "is not in the future"),
        (&format!("secret rotate db {LOGIN} --expires soon"), "expected a date"),
        ("secret update db --expires=", "expected a date"),
        ("secret update db --expires 5d --verify", "requires a new login"),
        ("secret list --expires-within 14", "expected a duration"),
        ("secret list --expires-within 14d --watch", "cannot be used with"),
        ("secret list --deleted --reveal -o json", "cannot be used with"),
        ("get pods --expires-within 14d", "only be used with secrets"),
        ("get credentials --expires-within 14d", "only be used with secrets"),
        ("get pods --deleted", "only be used with secrets"),
    ] {
        home.run(line).fails(Exit::Usage, cause);
    }
}
