//! `pi secret audit` during an upgrade, and on the records that a release wrote.

use pi_dev::Role;
use pi_e2e::{assert_has, audit_rows, eventually, tenant};

use super::build::Build;
use super::site::Site;

const SEARCH: [&str; 3] = ["secret", "audit", "regcred"];
const READ: [&str; 4] = ["secret", "get", "regcred", "--reveal"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_finds_the_records_of_the_previous_release() {
    let Some(released) = Build::released() else { return };
    let current = Build::current();
    let mut site = Site::start("old-records", 1, |_| &released).await;
    let (operator, pi) = (site.operator(&released), site.admin(&tenant("old"), &current).await);

    operator.transfer_leader(3).await;
    site.create_login(&pi, "regcred").await;
    pi.ok(&READ).await;

    for node in [1, 2] {
        site.replace(Role::Region, node, &current).await;
    }

    // A leader of each build asks nodes of the other. The command fails if a node does not answer.
    for leader in [3, 1] {
        operator.transfer_leader(leader).await;
        pi.ok(&["secret", "get", "regcred"]).await;
        for search in [&SEARCH[..], &["secret", "audit", "-A"]] {
            assert_has(&pi.ok(search).await.out, &["access_secret"]);
        }
        assert_has(&pi.ok(&["secret", "readers", "regcred"]).await.out, &["current"]);
    }

    site.replace(Role::Region, 3, &current).await;
    pi.ok(&READ).await;
    site.replace(Role::Gateway, 1, &current).await;
    pi.ok(&["secret", "delete", "regcred"]).await;

    let search = || async {
        let result = pi.json(&SEARCH).await;
        audit_rows(&result, &["action"]).contains(&"delete_secret".into()).then_some(result)
    };
    let result = eventually("the deletion is on record", search).await.unwrap();
    let mut found = audit_rows(&result, &["action", "address"]);
    found.dedup();
    assert_eq!(found, ["create_secret 127.0.0.1", "access_secret 127.0.0.1", "delete_secret 127.0.0.1"]);

    let gaps = result["regions"][0]["missing"].as_array().unwrap();
    assert!(gaps.iter().all(|gap| gap["cause"] == "TRAIL_BEGINS"), "an upgrade is no gap: {gaps:?}");
}
