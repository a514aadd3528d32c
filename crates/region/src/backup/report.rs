//! The last step of the Helm chart's CronJob, which reports a stored backup to its region.
//!
//! The chart uses environment variables here, because an older image ignores an unknown variable,
//! but would refuse an unknown option or setting.

use std::path::Path;

use anyhow::Result;
use pi_client::admin::ReportBackupRequest;
use pi_client::settings::{Options, Side};
use pi_client::{CallOptions, ConfigFile};
use pi_node::config::Config;
use pi_node::parsers::backup::Metadata;
use pi_runtime::config::{Problem, Problems};
use pi_runtime::{errln, outln};

/// For `pi-region backup verify`: the path of an operator's configuration of `pi`.
const REPORTS_WITH: &str = "CHART_REPORTS_WITH";
/// For a node: the default of the setting `backup.expected_every_s`.
const EXPECTED_EVERY: &str = "CHART_BACKUP_EVERY_S";

/// Lets a node expect the reports of the chart's CronJob, if its release has one.
pub(crate) fn expect_from_chart(config: &mut Config) -> Result<(), Problems> {
    if let Ok(text) = std::env::var(EXPECTED_EVERY) {
        let every_s =
            text.parse().map_err(|_| Problem::found(EXPECTED_EVERY, &text, "a number of seconds"))?;
        config.backup.expected_every_s.get_or_insert(every_s);
    }
    Ok(())
}

/// In the chart's CronJob, reports the `verified` backups. A failure only warns: the backup is
/// stored, and another attempt of the Job would only store it again.
pub(crate) fn send_in_cron_job(verified: &[Metadata]) {
    let Some(config) = std::env::var_os(REPORTS_WITH) else { return };
    for backup in verified {
        let region = &backup.manifest.region;
        match send(Path::new(&config), backup) {
            Ok(()) => outln!("region/{region} has recorded the backup"),
            Err(error) => errln!(
                "Warning: the backup is stored and verified, but `pi cluster status` will not show it, because \
                 region {region} has not recorded it: {error:#}"
            ),
        }
    }
}

fn send(config: &Path, backup: &Metadata) -> Result<()> {
    let region = backup.manifest.region.clone();
    let options = Options { region: vec![region.clone()], ..Options::default() };
    let config = ConfigFile::load(config, |_| None)?.resolved(config);
    let settings = config.settings(&options, &|name| std::env::var(name).ok(), Side::Operator)?;
    let credential = settings.credential(&backup.manifest.cluster)?;

    let request = ReportBackupRequest { region, group_id: backup.group.to_string(), data_ms: backup.data_ms };
    pi_runtime::build(Some(1))?.block_on(async {
        let client = settings.client()?.credential(credential).connect_lazy()?;
        client.report_backup(request, CallOptions::default()).await?;
        Ok(())
    })
}
