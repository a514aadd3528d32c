//! The options of `pi secret audit` that select records.

use clap::Args;
use pi_auth::AccessKeyId;
use pi_client::secrets::ListTenantAuditRowsRequest;
use pi_types::Namespace;

use crate::args::Moment;
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::input;
use crate::output::timestamp;

/// The length of the period without `--since`.
const PERIOD_DEFAULT_MS: i64 = 7 * 24 * 3_600 * 1_000;

#[derive(Debug, Args)]
pub(super) struct WantedArgs {
    /// Name of the secret, which may have been deleted
    #[arg(value_name = "NAME", required_unless_present_any = ["all_namespaces", "credential"])]
    name: Option<String>,
    /// Search all namespaces: for all of the tenant's records, or for the secrets named NAME
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Show only what this API credential did: NAME, TENANT:NAME or an access key. Without a
    /// secret's name or -n, this searches all namespaces
    #[arg(long, value_name = "CREDENTIAL", value_parser = credential)]
    credential: Option<String>,
    /// Start of the period: a duration before now, such as 12h or 30d, or a date, such as
    /// 2026-03-01 or 2026-03-01T12:00:00Z. Default: 7 days before the end
    #[arg(long, value_name = "TIME", value_parser = Moment::parse_past)]
    since: Option<Moment>,
    /// End of the period, written like --since. A date means its first moment in UTC, so that day
    /// is left out. Default: now
    #[arg(long, value_name = "TIME", value_parser = Moment::parse_past)]
    until: Option<Moment>,
}

impl WantedArgs {
    /// The request for the first page, without region and namespace.
    pub(super) fn request(&self, cx: &Context) -> Result<ListTenantAuditRowsRequest> {
        let now_ms = cx.now_ms();
        let until_ms = self.until.map(|until| until.past_ms(now_ms)).filter(|until_ms| *until_ms <= now_ms);
        let end_ms = until_ms.unwrap_or(now_ms);
        let since_ms = match self.since {
            Some(since) => since.past_ms(now_ms),
            // A whole second, so that the printed time is exact.
            None => (end_ms - PERIOD_DEFAULT_MS).max(0) / 1_000 * 1_000,
        };
        check_since(since_ms, end_ms)?;

        Ok(ListTenantAuditRowsRequest {
            name: self.name.as_deref().map(input::secret_name).transpose()?.unwrap_or_default(),
            credential: self.credential.clone().unwrap_or_default(),
            since_ms,
            until_ms,
            ..ListTenantAuditRowsRequest::default()
        })
    }

    /// The context's namespace completes a secret's name, but does not narrow `--credential`.
    pub(super) fn is_in_one_namespace(&self, cx: &Context) -> Result<bool> {
        Ok(!self.all_namespaces && (self.name.is_some() || input::explicit_namespace(cx)?.is_some()))
    }
}

/// Refuses a text that no credential can have. A stored credential's name is a DNS label, like a
/// namespace. The region checks the tenant.
fn credential(text: &str) -> Result<String, &'static str> {
    let name = text.split_once(':').map_or(text, |(_, name)| name);
    if text.parse::<AccessKeyId>().is_ok() || name.parse::<Namespace>().is_ok() {
        return Ok(text.to_owned());
    }
    Err("expected a credential's NAME, TENANT:NAME or access key. To look it up: `pi credential list`")
}

/// Refuses an empty period, whose result would look as if nothing had happened.
pub(crate) fn check_since(since_ms: i64, end_ms: i64) -> Result {
    if since_ms < end_ms {
        return Ok(());
    }
    let (since, end) = (timestamp(since_ms), timestamp(end_ms));
    Err(Failure::usage(format!("--since ({since}) must be before the end of the period ({end})")))
}

pub(super) fn is_of_one_secret(request: &ListTenantAuditRowsRequest) -> bool {
    !request.namespace.is_empty() && !request.name.is_empty()
}

/// Continues the sentence "found no record".
pub(super) fn describe(request: &ListTenantAuditRowsRequest) -> String {
    let ListTenantAuditRowsRequest { namespace, name, credential, .. } = request;
    let mut text = String::new();
    if !name.is_empty() {
        text += &format!(" of secret \"{name}\"");
    }
    if !namespace.is_empty() {
        text += &format!(" in namespace {namespace}");
    }
    if !credential.is_empty() {
        text += &format!(
            " by credential \"{credential}\". It may still be in use, because reads of metadata are not \
             recorded. To check its name: `pi credential list`"
        );
    }
    text
}
