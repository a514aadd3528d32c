//! `pi auth whoami`: the caller's credential, as each region has it.

use pi_client::Client;
use pi_client::admin::{Credential, GetCallerRequest, GetCallerResponse};
use pi_client::settings::Side;
use pi_types::RegionName;
use pi_types::terminal::escaped;
use serde_json::{Value, json};

use super::list::{grant, roles};
use super::{keep_own_regions, restrictions};
use crate::args::Format;
use crate::config;
use crate::context::Context;
use crate::failure::Result;
use crate::output::{or_none, timestamp};
use crate::print::Report;
use crate::session::{Region, Session, required};

/// A region's answer, with the credential that it must contain.
type CallerInfo = (Credential, GetCallerResponse);

/// Prints the caller's identity, roles, scope and expiry.
pub(crate) async fn run(format: Option<Format>, cx: &Context) -> Result {
    // A credential that can change something in several regions has no default region.
    let session = if config::settings(Side::Tenant, cx)?.regions().is_ok() {
        Session::open(cx).await?
    } else {
        let mut session = Session::open(&cx.in_regions(Vec::new())).await?;
        keep_own_regions(&mut session, cx).await;
        session
    };

    let ask = async |region: Region<'_>| -> Result<CallerInfo> {
        let request = GetCallerRequest { region: region.to_string() };
        let mut answer = region.read(Client::get_caller, request).await?;
        Ok((required(answer.credential.take(), "credential")?, answer))
    };

    let (answers, tally) = session.read_each(ask).await;

    let parts = answers.iter().map(|(region, answer)| (value(region, answer), text(region, answer)));
    Report::of_regions(&session.targets, parts).print(format, cx)?;
    tally.outcome()
}

fn value(region: &RegionName, (credential, answer): &CallerInfo) -> Value {
    let mut value = json!({
        "region": region.as_str(),
        "accessKey": credential.access_key_id,
        "principal": credential.principal,
        "for": grant(credential),
        "roles": roles(credential),
    });

    restrictions::add_to(&mut value, credential);

    if !answer.namespaces.is_empty() {
        value["namespaces"] = answer.namespaces.clone().into();
    }
    if !answer.workload.is_empty() {
        value["workload"] = json!(answer.workload);
        value["tokenExpirationTimestamp"] = timestamp(answer.token_expire_time_ms).into();
    }
    value
}

fn text(region: &RegionName, (credential, answer): &CallerInfo) -> String {
    let namespaces =
        if answer.namespaces.is_empty() { "<all>".to_owned() } else { answer.namespaces.join(",") };
    let mut lines = vec![
        ("Region:", region.to_string()),
        ("Name:", credential.principal.clone()),
        ("Access key:", or_none(&credential.access_key_id)),
        ("For:", grant(credential)),
        ("Roles:", or_none(&roles(credential).join(","))),
        ("Namespaces:", namespaces),
        ("Expires:", restrictions::expires(credential)),
    ];

    if !answer.workload.is_empty() {
        let claims: Vec<_> = answer.workload.iter().map(|(name, value)| format!("{name}={value}")).collect();
        lines.push(("Login:", restrictions::login(credential)));
        lines.push((
            "Token:",
            format!("{}, until {}", claims.join(" "), timestamp(answer.token_expire_time_ms)),
        ));
    }

    lines.iter().map(|(title, text)| format!("{title:<13}{}\n", escaped(text))).collect()
}
