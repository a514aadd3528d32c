//! Follows the guide to single sign-on, and then the steps for a member who leaves. The identity
//! provider is a real Gitea. A script stands in for kubelogin, and the real kubectl starts it.

use pi_e2e::gitea::{Group, PASSWORD};
use pi_e2e::{US, assert_has};

use super::block::Reader::{self, Anyone, Operator, RootOnOneHost};
use super::block::{blocks, text_of};
use super::credentials;
use super::site::Site;

pub const PAGE: &str = "docs/operating/single-sign-on.md";

/// The provider's URL on the page.
const PROVIDER: &str = "https://sso.example.com";

/// Asks for the registry's login as the member who has logged in last.
const PULL: &str = "docker-credential-pi get <<<registry.example.com";
/// Asks for it with the token that the member who leaves has kept.
const PULL_AS_LEAVER: &str =
    "PI_CONFIG=developers.yaml PI_TOKEN=$(<kept-token) docker-credential-pi get <<<registry.example.com";

pub fn follow(site: &mut Site) {
    let gitea = site.gitea;
    let (leaver, colleague) = (gitea.create_user(), gitea.create_user());
    let group = gitea.create_group(&[&leaver, &colleague]);
    set_up(site, &group, &leaver);
    site.must_run(&Anyone, "cp .kube/cache/oidc-login/token kept-token");

    switch_to(site, &gitea.create_user());
    assert_has(&site.must_fail(&Anyone, "pi auth whoami"), &["groups"]);
    switch_to(site, &colleague);
    assert_has(&site.must_run(&Anyone, PULL), &["of-the-team"]);

    // Nothing that the provider does ends a token that it has issued.
    gitea.remove_from_group(&group, &leaver);
    gitea.block_user(&leaver);
    assert_has(&site.must_run(&Anyone, PULL_AS_LEAVER), &["of-the-team"]);
    rotate_without_the_leaver(site, &gitea.create_group(&[&colleague]));

    site.must_run(&Operator, "pi credential delete acme:developers --force; rm -r .pi");
}

/// Follows the page as the operator, and then as `member`.
fn set_up(site: &mut Site, group: &Group, member: &str) {
    let [prepare, log_in] = blocks(PAGE, "Set it up");
    let url = format!("https://{}", site.gitea.address());
    let client_id = site.gitea.register_application("http://localhost:8000");

    site.must_run(&Anyone, &format!("cp {:?} sso-ca.crt", site.gitea.ca()));
    let section = text_of(PAGE, "Set it up", "toml").replace(PROVIDER, &url).replace("CLIENT_ID", &client_id);
    site.add_to_cluster_file(&format!("{section}ca = 'sso-ca.crt'\n"));
    assert_has(&site.follow(&prepare.with("\"developers\"", &format!("{:?}", group.name))), &[url.as_str()]);
    site.await_issuers(US);
    assert!(!site.read("developers.yaml").contains("pisk_"));

    site.write("bin/kubectl-oidc_login", include_str!("kubelogin.sh"));
    switch_to(site, member);
    assert_has(&site.follow(&log_in.with(PROVIDER, &url).with("CLIENT_ID", &client_id)), &["sub=", member]);
    assert_has(&site.must_run(&Anyone, "pi secret list"), &["regcred"]);
    assert_has(&site.must_run(&Anyone, PULL), &["of-the-team"]);

    let reads = site.must_run(&RootOnOneHost, "grep -h access_ /var/lib/pi-region/audit/audit-*.jsonl");
    assert_has(&reads, &[member]);
}

/// Takes the two ways that need no wait. `remaining` is a new group without the leaver.
fn rotate_without_the_leaver(site: &mut Site, remaining: &Group) {
    let [disable, enable, move_to_group, log_in_again] =
        blocks(credentials::PAGE, "Keep the new password from an old token");
    site.follow(&disable);
    assert_has(&site.must_fail(&Anyone, PULL_AS_LEAVER), &["disabled"]);
    site.follow(&enable);
    site.must_run(&Anyone, PULL_AS_LEAVER);

    site.follow(&move_to_group.with("developers-2", &remaining.name));
    let rotate = "pi secret rotate regcred --docker-server=registry.example.com --docker-password-stdin";
    site.registry.set_password("bob", "after-the-leaver").unwrap();
    site.must_run(&Reader::admin(), &format!("{rotate} <<<after-the-leaver"));
    for pull in [PULL_AS_LEAVER, PULL] {
        assert_has(&site.must_fail(&Anyone, pull), &["groups"]);
    }

    site.follow(&log_in_again);
    assert_has(&site.must_run(&Anyone, PULL), &["after-the-leaver"]);
}

/// Makes `user` the person who logs in next.
fn switch_to(site: &mut Site, user: &str) {
    site.write("sso-login", &format!("{user} {PASSWORD}\n"));
    site.must_run(&Anyone, "kubectl oidc-login clean");
}
