//! Asks a gateway which certificates it has, and which regions it serves, whatever the cluster file
//! lists. Unlike `probe`, this needs only the cluster's own CA.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_auth::pki::MONITOR_NAME;
use pi_cluster_file::Gateway;
use rustls::pki_types::CertificateDer;
use tokio::time::timeout;

use super::super::dial;
use super::probe::{ANSWER_TIMEOUT, list_regions, presented};
use super::trust::Trust;
use crate::cluster::file::ClusterFile;
use crate::cluster::file::losses::Present;

/// A client that dials an IP address sends no name, and so gets the public certificate if there is
/// one. This address is never dialled.
const NO_NAME: &str = "0.0.0.0";

/// A gateway before a change.
pub(in super::super) struct RunningGateway {
    pub certificates: Present,
    /// The regions whose leaders it reaches.
    pub regions: Vec<String>,
}

impl RunningGateway {
    /// `None` if the gateway does not answer with a valid certificate of this cluster.
    pub(in super::super) async fn ask(file: &ClusterFile<'_>, gateway: &Gateway) -> Option<Self> {
        let trust = Trust::new(file.own_cas()?, "h2")?;
        let connect = async || dial::connect(&gateway.address(), file.machine(&gateway.host)).await.ok();

        // Only the gateway's own certificate has this name.
        let stream =
            timeout(ANSWER_TIMEOUT, trust.handshake(connect().await?, MONITOR_NAME)).await.ok()?.ok()?;
        let own = to_pem(presented(&stream));
        let listed = timeout(ANSWER_TIMEOUT, list_regions(stream)).await.ok()?.ok()?;
        let regions = listed.regions.into_iter().filter(|it| it.available).map(|it| it.name).collect();

        let shown = to_pem(&timeout(ANSWER_TIMEOUT, trust.presented(connect().await?, NO_NAME)).await.ok()?);
        let public = if shown == own { String::new() } else { shown };
        Some(Self { certificates: Present { own, public }, regions })
    }
}

fn to_pem(chain: &[CertificateDer<'_>]) -> String {
    let block =
        |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64.encode(der));
    chain.iter().map(block).collect()
}
