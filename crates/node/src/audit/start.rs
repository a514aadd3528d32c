//! Starts the audit trail with the settings of `[audit]`.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use pi_audit::{Names, Options, Origin, State};
use pi_runtime::files;

use super::Recorder;
use crate::config::Checked;

/// Starts the audit trail. If it cannot be written, the node still starts but refuses accesses.
pub(crate) fn start(config: &Checked) -> anyhow::Result<Recorder> {
    let section = &config.plain.audit;
    let region = config.identity.region.as_str();
    let node = config.identity.node_id;
    if !section.enabled {
        tracing::warn!("audit.enabled = false: accesses to secrets are not recorded");
        return Ok(Recorder::new(pi_audit::Audit::off(), Names::Clear, region, node));
    }
    let dir = section.dir(&config.plain.data_dir);
    section.make_missing_key(&config.plain.data_dir)?;
    let names = section.names(&config.plain.data_dir)?;
    let (fingerprint, fingerprint_file) = (names.fingerprint(), dir.join(pi_audit::files::NAMES));
    let previous = files::read_text(&fingerprint_file).ok();

    let origin = Origin { region: region.to_owned(), node };
    // When its disk fills, the store releases reserved space so that secrets can still be deleted.
    // A trail on the same disk must not take that space.
    let device =
        |path: &Path| path.ancestors().find_map(|path| path.metadata().ok()).map(|found| found.dev());
    // Below the critical level of free space, the node accepts no writes, not even deletions. The
    // trail leaves twice that level free, as a margin. The level depends only on the configured
    // floor, so the size of the store's files is given as 0.
    let for_store = 2 * pi_health::disk::Levels::new(config.plain.disk.floor_bytes, 0).critical();
    let unless_zero = |value: u64| Some(value).filter(|value| *value > 0);
    let options = Options {
        segment_bytes: section.segment_bytes,
        segment_age: Duration::from_secs(section.segment_hours * 3_600),
        keep_bytes: unless_zero(section.keep_bytes),
        keep_age: unless_zero(section.keep_days * 24 * 3_600).map(Duration::from_secs),
        keep_segments: unless_zero(section.keep_segments),
        denials_per_second_max: section.denials_per_second_max,
        leave_free_bytes: if device(&dir) == device(&config.plain.data_dir) { for_store } else { 0 },
        forward: section.forward().context("audit.forward_to")?,
        names_fingerprint: Some(fingerprint.clone()),
        previous_names_fingerprint: previous.clone(),
        ..Options::new(dir)
    };
    let trail = (config.start_audit)(options, origin).context("cannot start the audit trail")?;

    // The previous fingerprint stays until a record has it.
    if trail.status().state == State::Working
        && previous.as_ref() != Some(&fingerprint)
        && let Err(error) = files::replace(&fingerprint_file, fingerprint.as_bytes(), &|_| Ok(()))
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot store the fingerprint of audit.names_key; searches will not notice a new key");
    }
    Ok(Recorder::new(trail, names, region, node))
}
