//! `pi cluster history`: shows or sets whether regions keep earlier payloads. Before it turns
//! history off, it shows what that erases.

use clap::{Args, ValueEnum};
use pi_client::admin::{GetHistoryRequest, GetHistoryResponse, HistoryCount, SetHistoryRequest};
use pi_client::{Client, reason};

use crate::failure::{Failure, Result};
use crate::runner::Done;
use crate::session::{Completion, DryRunRequest, Region, Session};

/// If reading the history fails for one of these reasons, the change will fail too, so the region
/// erases nothing.
const ALSO_REFUSE_THE_CHANGE: [&str; 3] =
    [reason::UNAUTHENTICATED, reason::PERMISSION_DENIED, reason::UNKNOWN_METHOD];

/// Describes the payloads to be erased, for a region that reports no count.
const UNCOUNTED: &str = "the earlier payloads of all tenants' secrets (the region did not count them)";

/// `pi cluster history`.
#[derive(Debug, Args)]
pub(crate) struct ClusterHistoryArgs {
    /// Whether to keep secret history: "on" or "off". Omit to show the current setting
    #[arg(value_name = "SETTING")]
    pub setting: Option<HistorySetting>,
    /// Only show what would change, and how many payloads would be erased
    #[arg(long, requires = "setting")]
    pub dry_run: bool,
    /// Do not ask for confirmation. Without a terminal, "off" requires this option
    #[arg(short = 'y', long)]
    pub yes: bool,
}

/// The argument of `pi cluster history`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HistorySetting {
    /// Keep the earlier payloads of updated and deleted secrets
    On,
    /// Stop keeping secret history, and erase the existing history
    Off,
}

/// Runs the command in each region.
pub(super) async fn run(args: &ClusterHistoryArgs, session: &Session) -> Result {
    let Some(wanted) = args.setting else { return show(session).await };
    let enabled = wanted == HistorySetting::On;
    if !enabled && !args.dry_run {
        announce(args, session).await?;
    }

    let set = async |region: Region<'_>| {
        let request = SetHistoryRequest { region: region.to_string(), enabled: Some(enabled) };
        if args.dry_run {
            region.send_dry_run(DryRunRequest::SetHistory(request)).await?;
            return Ok(Done::line(preview(&read(region).await?, wanted)));
        }

        region.change(Completion::Typed, Client::set_history, request).await?;
        Ok(Done::line(format!("history is {}", word(enabled))))
    };
    session.change_once(None, set).await.outcome()
}

async fn show(session: &Session) -> Result {
    let (settings, tally) = session.read_each(read).await;
    for (name, history) in &settings {
        session.region(name).line(&format!("history is {}", word(history.enabled)));
    }
    tally.outcome()
}

/// Shows what each region will erase, and gets the user's consent. A region that does not answer
/// counts as one with history, and the change itself reports its error.
async fn announce(args: &ClusterHistoryArgs, session: &Session) -> Result {
    let mut affected = Vec::new();
    for (region, answer) in session.regions().zip(session.each_region(read).await) {
        let count = match answer {
            Ok(GetHistoryResponse { enabled: false, .. }) => continue,
            Ok(history) => history.count,
            Err(failure) if ALSO_REFUSE_THE_CHANGE.iter().any(|reason| failure.is(reason)) => continue,
            Err(_) => None,
        };
        session.cx.warn(&format!("turning history off in {region} permanently erases {}", erased(count)));
        affected.push(region.to_string());
    }

    if affected.is_empty() || args.yes {
        return Ok(());
    }
    if !session.cx.interactive() {
        return Err(Failure::usage(
            "turning history off needs a confirmation, but standard input is not a terminal",
        )
        .no_effect()
        .advise("To confirm, add --yes"));
    }

    if !session.cx.confirm(&format!("Erase the secret history of all tenants in {}?", affected.join(", "))) {
        return Err(Failure::local("the change was not confirmed")
            .no_effect()
            .advise("To skip the question, add --yes"));
    }
    Ok(())
}

fn preview(now: &GetHistoryResponse, wanted: HistorySetting) -> String {
    match (now.enabled, wanted) {
        (false, HistorySetting::On) => "history would be turned on".to_owned(),
        (true, HistorySetting::Off) => {
            format!("history would be turned off, which erases {}", erased(now.count))
        }
        (enabled, _) => format!("history is already {}", word(enabled)),
    }
}

fn erased(count: Option<HistoryCount>) -> String {
    let Some(HistoryCount { payloads, secrets, deleted_secrets, tenants, partial }) = count else {
        return UNCOUNTED.to_owned();
    };
    let bound = if partial { "at least " } else { "" };
    let deleted = match deleted_secrets {
        0 => String::new(),
        deleted => format!(", including the last copy of {deleted} deleted secret(s)"),
    };
    format!("{bound}{payloads} earlier payload(s) of {secrets} secret(s) of {tenants} tenant(s){deleted}")
}

async fn read(region: Region<'_>) -> Result<GetHistoryResponse> {
    region.read(Client::get_history, GetHistoryRequest { region: region.to_string() }).await
}

fn word(enabled: bool) -> &'static str {
    if enabled { "on" } else { "off" }
}
