//! Asks a node whether it is ready to serve, which needs a leader. The question goes to `/readyz`
//! on the default monitoring port, and needs no credential.

use std::time::Duration;

use pi_auth::pki::MONITOR_NAME;
use pi_cluster_file::{Host, NODE_MONITOR_PORT};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::super::dial;
use super::super::gateways::trust::Trust;
use crate::cluster::file::ClusterFile;

/// How long an old node may take to respond on an open connection.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// A node is not ready during an election, so it is asked again after this time.
const ELECTION_MAX: Duration = Duration::from_secs(2);

/// False only if the node on `host` reports twice that it is not ready.
pub(super) async fn may_be_ready(file: &ClusterFile<'_>, host: &Host) -> bool {
    if ask(file, host).await != Some(false) {
        return true;
    }
    tokio::time::sleep(ELECTION_MAX).await;
    ask(file, host).await != Some(false)
}

/// Whether the node on `host` reports that it is ready. `None` if there is no answer.
pub(super) async fn ask(file: &ClusterFile<'_>, host: &Host) -> Option<bool> {
    let trust = Trust::new(file.own_cas()?, "http/1.1")?;
    let connection = dial::connect(&host.with_port(NODE_MONITOR_PORT), file.machine(host)).await.ok()?;

    let exchange = async {
        let mut stream = trust.handshake(connection, MONITOR_NAME).await.ok()?;
        let request = format!("GET /readyz HTTP/1.1\r\nHost: {MONITOR_NAME}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;

        let mut status_line = [0; "HTTP/1.1 503".len()];
        stream.read_exact(&mut status_line).await.ok()?;
        Some(!status_line.ends_with(b"503"))
    };
    timeout(ANSWER_TIMEOUT, exchange).await.ok()?
}
