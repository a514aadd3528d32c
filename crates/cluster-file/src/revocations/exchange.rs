//! What `pi cluster restore` and the local `pi-region describe amended` send each other: the
//! records of the regions that answer, and a [`Report`]. Both programs have the same release.

use pi_types::PrincipalName;
use pi_types::credential::{AccessKeyId, CredentialRecord, Grant, PublicKey};
use serde::{Deserialize, Serialize};

use super::records::{Origin, Source};

/// What `pi-region` has changed in its copy of a backup.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Empty if the backup needs no copy.
    pub changes: Vec<Change>,
    /// The access keys of the needed operators that the restored region would refuse as revoked.
    pub revoked_operators: Vec<String>,
    /// For each earlier saved backup that could not be read, its path and the cause.
    pub unreadable: Vec<String>,
    /// Why the backup that this restore has saved could not be read.
    pub just_saved_failure: Option<String>,
}

/// A credential whose record differs from the backup's.
#[derive(Debug, Serialize, Deserialize)]
pub struct Change {
    /// Its access key.
    pub access_key: String,
    /// Its tenant, unless it is an operator's or a kubelet's.
    pub tenant: Option<String>,
    /// Its holder's name. `None` for a deleted operator.
    pub principal: Option<String>,
    /// What has changed, in words.
    pub text: String,
    /// Whether the backup has it enabled, and the copy disabled.
    pub disables: bool,
}

/// A record as CBOR, in which the state stores a [`Grant`] too.
type Row = (AccessKeyId, PublicKey, PrincipalName, Grant, bool, i64, Option<AccessKeyId>);

/// The records that regions have listed, for [`decode`].
pub fn encode(sources: &[Source]) -> Vec<u8> {
    let row = |it: &CredentialRecord| -> Row {
        let CredentialRecord { access_key_id, public_key, principal, grant, disabled, created_ms, creator } =
            it.clone();
        (access_key_id, public_key, principal, grant, disabled, created_ms, creator)
    };
    let rows = |it: &Source| (it.origin, Vec::from_iter(it.records.credentials.values().map(row)));
    minicbor::to_vec(Vec::from_iter(sources.iter().map(rows))).expect("writing to a vector cannot fail")
}

/// The inverse of [`encode`]. No bytes mean no source.
pub fn decode(bytes: &[u8]) -> Option<Vec<Source>> {
    let record = |(access_key_id, public_key, principal, grant, disabled, created_ms, creator): Row| {
        CredentialRecord { access_key_id, public_key, principal, grant, disabled, created_ms, creator }
    };
    let source = |(origin, rows): (Origin, Vec<Row>)| Source {
        origin,
        records: rows.into_iter().map(record).collect(),
    };

    let lists: Vec<_> = if bytes.is_empty() { Vec::new() } else { minicbor::decode(bytes).ok()? };
    Some(lists.into_iter().map(source).collect())
}
