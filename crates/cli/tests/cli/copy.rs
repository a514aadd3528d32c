//! The first check of `pi secret copy`. `tests/e2e` has the copies between real regions.

use pi_test_support::Exit;

use crate::fake::Fake;
use crate::home::home_of;
use crate::logins::store;

#[test]
fn a_copy_refuses_a_target_that_cannot_tell_whether_it_has_all_revocations() {
    let home = home_of(&Fake::start(&["isolated", "us-central1"], &[]));
    store(&home, "db", &["r.test=bob:pw"]);

    let refused = home.run("secret copy db --from us-central1 -r isolated --yes --request-timeout=2s");
    refused.exits(Exit::Error);
    assert!(refused.err.contains("isolated has not received the other regions' revocations"), "{refused:?}");
    home.run("secret get db -r isolated").exits(Exit::Error);
}
