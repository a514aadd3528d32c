//! Tells `pi integrate --check` which secret was chosen and why. The protocols of Docker and the
//! kubelet have no field for that, so it is a line of JSON on standard error, if `PI_EXPLAIN=json`.
//! With `PI_EXPLAIN=setup`, the kubelet's provider describes its setup instead of a lookup.

use pi_client::CallOptions;
use pi_client::settings::Settings;
use pi_runtime::errln;
use serde_json::json;

use crate::region::ImageLogin;
use crate::regions::{self, Regions};
use crate::{Fault, IO_TIMEOUT};

pub(crate) fn is_wanted() -> bool {
    std::env::var_os("PI_EXPLAIN").is_some_and(|value| value == "json")
}

/// Explains a credential, without its password. `other_login` describes a login for another path
/// of the registry, which the caller cannot get.
pub(crate) fn login(found: &ImageLogin, other_login: Option<String>) {
    if is_wanted() {
        let ImageLogin { region, namespace, secret, entry, reason, expire_time_ms, .. } = found;
        let explanation = json!({
            "region": region,
            "namespace": namespace,
            "secret": secret,
            "entry": entry,
            "reason": reason,
            "expireTimeMs": expire_time_ms,
            "otherLogin": other_login,
        });
        errln!("{explanation}");
    }
}

/// Explains why there is no credential, and lists the registries that have one if that is allowed.
pub(crate) async fn missing(reason: &str, regions: &Regions) {
    if is_wanted() {
        let registries = regions.ask(async |region| region.registries().await).await.ok();
        errln!("{}", json!({"reason": reason, "registries": registries}));
    }
}

/// Names the regions from which a pull would not get the login, each with its cause. This line
/// comes before the explanation.
pub(crate) fn failover_faults(faults: &[String]) {
    errln!("{}", json!({"failoverFaults": faults}));
}

/// Names the registries that a list leaves out, each with its cause.
pub(crate) fn left_out(causes: &[(String, String)]) {
    if is_wanted() {
        errln!("{}", json!({"leftOut": causes}));
    }
}

pub(crate) fn is_setup_wanted() -> bool {
    std::env::var_os("PI_EXPLAIN").is_some_and(|value| value == "setup")
}

/// Describes the configuration. Fails unless a gateway answers, knows all configured regions, and
/// can reach one of them. Needs no token.
pub(crate) async fn setup(settings: &Settings) -> Result<(), Fault> {
    let names: Vec<&str> = regions::names(settings)?.iter().map(|name| name.as_str()).collect();
    let options = CallOptions { deadline: Some(IO_TIMEOUT), ..CallOptions::default() };
    let client = settings.client()?.connect_lazy()?;
    client.wait_for_lookups(settings).await;
    let cluster = client.describe_cluster(options).await?;

    let listed = |name: &str| cluster.regions.iter().find(|region| region.name == name);
    let failed = |problem: String| Fault::Other(format!("{problem}. To list the regions: `pi region list`"));
    if let Some(unknown) = names.iter().find(|name| listed(name).is_none()) {
        return Err(failed(format!("the gateway has no region {unknown}")));
    }
    let unreachable =
        Vec::from_iter(names.iter().filter(|name| listed(name).is_some_and(|it| !it.available)));
    if unreachable.len() == names.len() {
        return Err(failed(format!("no configured region is available: {}", names.join(", "))));
    }

    let setup = json!({
        "cluster": settings.cluster_name(&cluster.cluster),
        "regions": names,
        "unreachable": unreachable,
        "keylessAccessKey": settings.workload_access_key().map(|key| key.to_string()),
    });
    errln!("{}", json!({"setup": setup}));
    Ok(())
}
