//! `pi cluster restore --drill`: a rehearsal without a restore afterwards. Each platform runs the
//! rehearsal in its own place, and this file prints what it has shown.

use std::time::Instant;

use pi_cluster_file::restore::{Backup, Opened, Rehearsal};
use pi_types::duration::span;

use crate::context::Context;
use crate::failure::{Failure, Result};

/// Succeeds only if every payload opens. The command has started at `begun`.
pub(crate) async fn run(
    backup: &Backup,
    begun: Instant,
    rehearsal: impl Future<Output = Result<Rehearsal>>,
    cx: &Context,
) -> Result {
    let name = &backup.region;
    cx.line(format!("The backup: {}", backup.summary));
    cx.line(format!("Its data is {} old.", span((cx.now_ms() - backup.data_ms).max(0))));

    let cause = match rehearsal.await {
        Ok(Rehearsal::Restored(opened)) if opened.unreadable == 0 => {
            let seconds = begun.elapsed().as_secs_f64();
            cx.line(format!("region/{name} drill passed: {} in {seconds:.1} s", describe_counts(opened)));
            return Ok(());
        }
        Ok(Rehearsal::Restored(opened)) => describe_counts(opened),
        Ok(Rehearsal::KeyUnavailable(cause)) => {
            format!("it restored the data, but opened none of the {} payload(s): {cause}", backup.payloads)
        }
        Ok(Rehearsal::WrongKey(cause)) => cause,
        Err(failure) => failure.to_string(),
    };
    Err(Failure::local(format!("the drill of region {name} failed: {cause}")))
}

pub(crate) fn describe_counts(Opened { secrets, earlier, unreadable }: Opened) -> String {
    let rest =
        if unreadable == 0 { String::new() } else { format!(", but {unreadable} payload(s) are damaged") };
    format!("opened {secrets} secret(s) and {earlier} earlier payload(s){rest}")
}
