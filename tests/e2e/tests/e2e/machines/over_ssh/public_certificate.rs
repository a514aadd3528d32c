//! A certificate for the gateways from another CA than the cluster's.

use std::process::Command;

use pi_e2e::command::succeed;
use pi_e2e::generated::GATEWAY;
use pi_e2e::ssh::Machines;

pub(super) const BOTH: [u8; 2] = [GATEWAY, GATEWAY + 1];
pub(super) const PUBLIC: &str =
    "[gateway_settings.tls]\nuser_certificate = 'user.crt'\nuser_key = 'keys/user.key'";

/// Writes `leaf.crt` for both gateways, `chain.crt` with its intermediate, and `other.crt` for
/// another name. Lets the operator trust their root, which `outdated.crt` lacks.
pub(super) async fn create_public_certificate(machines: &Machines) {
    let cluster = &machines.cluster;
    let hosts = BOTH.map(|gateway| format!("IP:{}", cluster.host(gateway))).join(",");
    let script = format!(
        "cert() {{ openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 300 \"$@\"; }}
        cert -subj /CN=root -keyout root.key -out root.crt
        cert -subj /CN=middle -CA root.crt -CAkey root.key -keyout middle.key -out middle.crt
        cert -subj /CN=gateway -CA middle.crt -CAkey middle.key -keyout keys/user.key -out leaf.crt \
            -addext basicConstraints=CA:FALSE -addext subjectAltName={hosts},DNS:unrelated.invalid
        openssl req -x509 -key keys/user.key -subj /CN=renewed -CA root.crt -CAkey root.key -out renewed.crt \
            -days 300 -addext basicConstraints=CA:FALSE -addext subjectAltName={hosts}
        openssl req -x509 -key keys/user.key -subj /CN=other -CA root.crt -CAkey root.key -out other.crt \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:other.invalid
        cert -subj /CN=earlier -keyout earlier.key -out earlier.crt
        cat keys/ca/ca.crt earlier.crt >outdated.crt
        cat leaf.crt middle.crt >chain.crt
        cat keys/ca/ca.crt root.crt >trusted.crt"
    );
    succeed(Command::new("sh").args(["-ec", &script]).current_dir(cluster.path("")));
    trust(machines, "trusted.crt").await;
}

pub(super) async fn trust(machines: &Machines, file: &str) {
    let cluster = &machines.cluster;
    let trusted = cluster.path(file).display().to_string();
    cluster.operator().ok(&["config", "set-cluster", "pi", "--certificate-authority", &trusted]).await;
}
