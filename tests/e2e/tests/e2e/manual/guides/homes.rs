//! Shells that start in a home directory of their own, as the machines of the guides to OIDC do.

use pi_e2e::generated::{GATEWAY, Generated};
use pi_e2e::{Issuer, Registry};
use tempfile::TempDir;

use super::shell::Shell;
use super::shell_in;

/// A shell with the programs, in an empty home directory.
pub fn shell() -> (Shell, TempDir) {
    let home = tempfile::tempdir().unwrap();
    let mut shell = shell_in(home.path());
    shell.must_run("export XDG_RUNTIME_DIR=$HOME");
    (shell, home)
}

/// The shell of a job of GitHub Actions. It has no key and no configuration.
pub fn job(cluster: &Generated, issuer: &Issuer, registry: &Registry) -> (Shell, TempDir) {
    let (mut shell, home) = shell();
    shell.must_run(&format!(
        "export ACTIONS_ID_TOKEN_REQUEST_URL='{}/token?api-version=2.0' ACTIONS_ID_TOKEN_REQUEST_TOKEN=request-token
        export SSL_CERT_FILE={:?}
        cp {:?} ca.crt
        install -D {:?} .config/containers/certs.d/{}/ca.crt",
        issuer.url(),
        issuer.ca(),
        cluster.path("keys/ca/ca.crt"),
        registry.ca(),
        registry.address()
    ));

    shell.substitute("pi.example.com", &cluster.host(GATEWAY));
    shell.substitute("registry.example.com", registry.address());
    (shell, home)
}
