//! The reader's own `docker login`, which the guides to a rotation and to a leak must not store.

use super::shell::Shell;

/// Puts the login into the reader's home directory.
pub const PERSONAL_LOGIN: &str = r#"
mkdir -p ~/.docker
echo '{"auths": {"registry.example.com": {"auth": "'$(printf me:personal-password | base64)'"}}}' >~/.docker/config.json"#;

/// Asserts that no secret has the password of [`PERSONAL_LOGIN`].
pub fn assert_personal_login_is_not_stored(shell: &mut Shell) {
    let logins = shell.must_run(
        "pi secret get -A --all-regions --reveal -o json |
            jq '.items[].data[] | @base64d | fromjson | .auths[] | ., (.auth | strings | @base64d)'",
    );
    assert!(logins.contains("new-password") && !logins.contains("personal-password"), "{logins}");
}
