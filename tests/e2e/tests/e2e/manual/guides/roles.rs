//! Follows the guides to OIDC, single sign-on, renewals, `pi sync`, the audit trail and
//! credentials. Each block runs with the rights that its first line names, and no others
//! (`block.rs`). Blocks that are marked `sh skip` run too, except those in [`UNRUN`].
//!
//! The guides share one cluster of two regions and one Kubernetes control plane (`site.rs`), so
//! they form one test. Each has a file that checks the results which its page promises.

mod audit;
mod block;
mod credentials;
mod issuers;
mod renewals;
mod sign_on;
mod site;
mod sync;

use pi_test_report::markdown;

use self::block::Reader;
use self::site::Site;

/// The pages whose blocks must all run.
const PAGES: [&str; 6] =
    [issuers::PAGE, sign_on::PAGE, renewals::PAGE, sync::PAGE, audit::PAGE, credentials::PAGE];

/// The blocks of [`PAGES`] that do not run, and what each needs. `docs/testing.md` lists them too.
const UNRUN: [(&str, &str); 5] = [
    ("docs/operating/oidc.md, Key rotation and outages, block 1", "a region of several nodes"),
    ("docs/renewing.md, With systemd, block 1", "systemd"),
    ("docs/renewing.md, If the job fails, block 1", "systemd and a kubelet"),
    ("docs/operating/kubernetes-sync.md, When something fails, block 1", "a kubelet"),
    ("docs/operating/audit.md, Forward it, block 2", "socat"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_block_works_with_the_rights_that_it_names_and_no_personal_password_is_stored() {
    let Some(mut site) = Site::start().await else { return };

    issuers::follow(&mut site);
    sign_on::follow(&mut site);
    renewals::follow(&mut site).await;
    sync::follow(&mut site).await;
    audit::follow(&mut site).await;
    credentials::follow(&mut site);

    let places = PAGES.into_iter().flat_map(block::all).map(|block| block.place);
    let unrun = Vec::from_iter(places.filter(|place| !site.has_followed(place)));
    assert_eq!(unrun, UNRUN.map(|(place, _)| place), "each block must run, or be listed in UNRUN");
}

#[test]
fn the_first_line_of_a_block_names_its_readers() {
    let user = |roles: &[&str]| Reader::User(roles.iter().map(|role| (*role).to_owned()).collect());
    for (first_line, expected) in [
        ("pi auth whoami    # As an operator", vec![Reader::Anyone]),
        ("# With the role write", vec![user(&["write"])]),
        (
            "# As an operator, or with the roles manage, read and access",
            vec![Reader::Operator, user(&["manage", "read", "access"])],
        ),
    ] {
        let text = format!("```sh skip\n{first_line}\n```\n");
        let found = block::blocks_in("page.md", &markdown::Section { heading: "Steps", text: &text });
        assert_eq!(found[0].readers(), expected);
    }
}
