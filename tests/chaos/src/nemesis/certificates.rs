//! Replaces every certificate and the certificate authority.

use anyhow::Result;
use pi_e2e::replace_certificates;

use super::Target;

pub(super) async fn fire(target: &mut Target) -> Result<String> {
    if let Err(error) = replace_certificates(&target.cluster).await {
        target.broken.push(format!("new certificates are not used: {error:#}"));
    }
    Ok("every process got a new certificate, from a new authority".to_owned())
}
