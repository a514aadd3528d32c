//! Identifies the release that a server runs from what it reports.
//!
//! Compatibility with 0.2.0: its programs report the version "0.1.0", so that text alone is
//! ambiguous. The functions here combine it with what else differs between 0.1.0 and 0.2.0.

use pi_client::admin::StatusResponse;

/// The version that the programs of both 0.1.0 and 0.2.0 report.
pub(crate) const AMBIGUOUS: &str = "0.1.0";
const FIRST: &str = "0.1.0";
const SECOND: &str = "0.2.0";
/// The newest log format that a node of release 0.2.0 reads. For 0.1.0 it is 5.
const SECOND_LOG_FORMAT: u32 = 7;

/// The release of a server that sent `version` in `ListRegions` or `GetRegion`. Release 0.1.0 has
/// no such field, so a server that sends "0.1.0" in it runs 0.2.0.
pub(crate) fn from_version(version: &str) -> &str {
    match version {
        "" => FIRST,
        AMBIGUOUS => SECOND,
        _ => version,
    }
}

/// The release of the node that sent `status`.
pub(crate) fn from_status(status: &StatusResponse) -> &str {
    if status.version == AMBIGUOUS && status.log_format >= SECOND_LOG_FORMAT {
        SECOND
    } else {
        &status.version
    }
}
