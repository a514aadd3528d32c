//! The state and the region client that the kubelet's tasks share.

use anyhow::{Context as _, bail};
use pi_auth::Grant;
use pi_client::{Client, Error, KeyFile};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::config::Config;
use crate::instance::Instance;

pub(crate) struct Context {
    pub config: Config,
    pub client: Client,
    pub instance: Instance,
    /// Until when the kubelet may pull and report. `None` before the first answered heartbeat, and
    /// while another kubelet acts for the machine.
    pub lease: watch::Sender<Option<Instant>>,
}

/// Builds a client with the kubelet's credential, which must be for this machine.
pub(crate) fn client(config: &Config) -> anyhow::Result<Client> {
    let Config { node_name, region, credential, .. } = config;
    let key = KeyFile::read(credential).context("configuration key `credential`")?;
    if let Some(warning) = key.warning(credential) {
        tracing::warn!("{warning}");
    }

    let file = credential.display();
    let remedy = format!(
        "To create a credential: `pi credential create NAME --kubelet {node_name} --region {region}`"
    );
    let Grant::Kubelet { node_name: its_name, region: its_region } = &key.grant else {
        bail!("configuration key `credential`: {file} is not a credential of pi-kubelet. {remedy}");
    };
    if (its_name, its_region) != (node_name, region) {
        let its = format!("machine {its_name} in region {its_region}");
        bail!(
            "configuration key `credential`: the credential in {file} is for {its}, but this pi-kubelet is \
             configured as machine {node_name} in region {region}. {remedy}"
        );
    }
    let builder = Client::builder().endpoints(config.gateways.clone()).region(region.clone());
    let builder = match &config.ca {
        Some(ca) => builder.ca(ca.clone()),
        None => builder.insecure_plaintext(),
    };
    let builder = match &config.gateway_proxy {
        Some(url) => builder.proxy(url.parse()?),
        None => builder,
    };
    Ok(builder.credential(key.credential(config.cluster.clone())).connect_lazy()?)
}

/// Stores the kind of `error` in `last` and returns whether it has changed, so that a lasting
/// failure is logged once.
pub(crate) fn is_new_error(last: &mut Option<String>, error: &Error) -> bool {
    let kind = error.reason().map_or_else(|| format!("{:?}", error.code()), str::to_owned);
    last.replace(kind.clone()) != Some(kind)
}
