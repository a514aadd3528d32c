//! Finds the [`losses`] of a deployment in Kubernetes, by comparing the files with the objects in
//! the region's namespace. It also checks the gateways' public certificate, because all gateways
//! load a changed Secret at the same time.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pi_auth::pki::Description;
use pi_cluster_file::{Host, names};

use super::GUIDES;
use super::keys::GATEWAY_SECRET;
use super::release::Release;
use crate::cluster::availability::regions_that_are_down;
use crate::cluster::file::certificates::Verdict;
use crate::cluster::file::losses::{self, Present};
use crate::cluster::findings::{Findings, Level, Override};
use crate::cluster::workload::{config_of, text};
use crate::context::Context;
use crate::failure::{Failure, Result};

impl Release<'_> {
    /// Refuses the names and regions that an old clone would take. `cx` is the operator's.
    pub(super) async fn check_losses(&self, found: &Findings, cx: &Context) -> Result {
        if !self.has_namespace {
            return Ok(());
        }
        losses::check_names(self.file, self.gateway(), &self.present_certificates().await?, found);

        let dropped = self.dropped_regions();
        if !dropped.is_empty() {
            // A pipeline often has no route to the gateways. Their silence proves no region down.
            let down = regions_that_are_down(cx).await.unwrap_or_default();
            dropped.difference(&down).for_each(|name| losses::refuse_dropped_region(name, found));
        }
        Ok(())
    }

    /// The regions that the deployed gateways know, and that the cluster file lacks.
    pub(super) fn dropped_regions(&self) -> BTreeSet<String> {
        let config = self.objects.gateways().and_then(config_of).unwrap_or_default();
        let regions = config.get("regions").and_then(toml::Value::as_array).into_iter().flatten();
        let known = regions.filter_map(|region| Some(region.get("name")?.as_str()?.to_owned()));
        known.filter(|name| !self.file.all_regions.contains(name)).collect()
    }

    /// The certificates in the gateways' Secret.
    async fn present_certificates(&self) -> Result<Present> {
        let found = self.kubectl.get(&["secret", GATEWAY_SECRET]).await;
        let found = found.map_err(|failure| self.failed("read a Secret", &failure))?;
        let pem = |is_wanted: fn(&str) -> bool| {
            let mut files = found.iter().filter_map(|secret| secret["data"].as_object()).flatten();
            let (_, data) = files.find(|(name, _)| is_wanted(name))?;
            String::from_utf8(BASE64.decode(text(data)).ok()?).ok()
        };

        let own =
            pem(|name| name.strip_prefix("gateway-").is_some_and(|it| it.strip_suffix(".crt").is_some()));
        let public = pem(|name| name == "tls.user_certificate");
        Ok(Present { own: own.unwrap_or_default(), public: public.unwrap_or_default() })
    }

    /// Refuses a public certificate that clients would not accept. The operator's configuration
    /// stands for those of the clients.
    pub(super) async fn check_certificate(&self, found: &Findings, cx: &Context) -> Result {
        let (file, gateway, cx) = (self.file, self.gateway(), &self.file.operator_context(cx));
        let (chain, path) =
            (file.user_certificate(gateway), file.user_certificate_path(gateway).unwrap_or_default());
        let Some(cas) = file.trusted_cas(cx)?.filter(|_| !chain.is_empty() && self.serves()) else {
            return Ok(());
        };

        let present = self.present_certificates().await?;
        let is_changed = file.changed_public_chain(gateway, &present).is_some();
        if is_changed {
            file.check_verifiable(gateway, &present, found, cx)?;
            self.check_jobs_can_connect(&chain, path, found);
        } else if self.leader.is_err() {
            // The configured CAs may be the reason that the region has not answered.
            return Ok(());
        }

        let names = [&gateway.host].into_iter().chain(&file.cluster.gateway_names).map(Host::as_str);
        match Verdict::of(&cas, &chain, &Vec::from_iter(names)) {
            Verdict::Refused(cause) => {
                let refusal = Failure::local(format!("clients would refuse {path}: {cause}")).advise(
                    "Correct the certificate, or put back the one that the gateways use, with its key. Then \
                     repeat the command",
                );
                // Only the region's answer shows that the configured CAs are right.
                let doubtful = Level::RefuseUnless(Override::Force, "public certificate");
                found.add(if self.leader.is_ok() { Level::Refuse } else { doubtful }, refusal);
            }
            Verdict::Unverifiable if !is_changed => found.warn(format!(
                "cannot check whether clients accept {path}, because the configuration of `pi` has only the \
                 cluster's own CA ({GUIDES}/keys-and-certificates.md)"
            )),
            Verdict::Unverifiable | Verdict::Trusted => {}
        }
        Ok(())
    }

    /// The chart's Jobs trust only the cluster's CA, and a gateway prefers its public certificate.
    fn check_jobs_can_connect(&self, chain: &str, path: &str, found: &Findings) {
        let Some(kubernetes) = &self.region.kubernetes else { return };
        let host = kubernetes.gateway_host().to_string();
        let has_host = Description::first(chain).is_some_and(|it| names::lost([&host], &it.names).is_none());
        if !has_host || self.file.own_cas().is_some_and(|cas| cas.check(chain, &[]).is_ok()) {
            return;
        }
        let refusal = Failure::local(format!(
            "{path} is valid for {host}, which the chart's Jobs dial. They trust only the cluster's CA, so \
             no later upgrade would reach a node"
        ))
        .advise(format!(
            "Get a certificate without that name ({GUIDES}/kubernetes-keys.md#use-a-public-certificate), or \
             add --force"
        ));
        found.refuse_unless(Override::Force, "Jobs' connection", refusal);
    }
}
