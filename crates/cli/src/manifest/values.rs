//! Reads the values of the Secrets that kubectl printed, for `pi secret outdated`. A Secret of any
//! type may contain a Docker configuration, under any key.

use std::path::PathBuf;

use pi_types::document::Node;
use pi_types::{Invalid, PAYLOAD_KEY, SECRET_TYPE};
use zeroize::Zeroizing;

use super::import::{LEGACY_TYPE, LIST_COMMAND, read_lists};
use super::{Field, Manifests, Reader, read_header, secret};
use crate::context::Context;
use crate::failure::{Failure, Result};
use crate::object::Kind;
use crate::payload::refusal;

/// The key of a Secret with the type [`LEGACY_TYPE`].
const LEGACY_KEY: &str = ".dockercfg";

/// One decoded value of a Secret. Has no `Debug`, because it may hold a password.
pub(crate) struct SecretValue {
    /// Empty if the manifest names none.
    pub namespace: String,
    pub name: String,
    pub key: String,
    pub data: Zeroizing<Vec<u8>>,
}

impl SecretValue {
    /// Whether kubelets read logins from this key.
    pub(crate) fn is_for_pulls(&self) -> bool {
        [PAYLOAD_KEY, LEGACY_KEY].contains(&self.key.as_str())
    }
}

/// Reads all values. Fails if a file has no Secret, because the command that wrote it has probably
/// failed.
pub(crate) fn read(paths: &[PathBuf], cx: &Context) -> Result<Vec<SecretValue>> {
    let failed = |cause: &str| Failure::local(format!("{cause}\nPass the output of `{LIST_COMMAND}`"));
    let read = |object: &Node, kind: Kind, place: &str| match kind {
        Kind::Secret => values_of(object, place).map_err(|invalid| refusal(place, &invalid)),
        Kind::Pod => Err(format!("{place}: expected a Secret, found a Pod")),
    };

    let mut values = Vec::new();
    for file in read_lists(paths, cx)? {
        let (file, mut reader) = (file?, Reader::new(&read));
        reader.add_file(&file);
        match reader.objects() {
            Ok(Manifests::Objects(secrets)) => values.extend(secrets.into_iter().flatten()),
            Ok(Manifests::Access(_)) => return Err(failed(&format!("{}: no Secrets found", file.name))),
            Err(refusals) => return Err(failed(&refusals)),
        }
    }
    Ok(values)
}

fn values_of(object: &Node, place: &str) -> Result<Vec<SecretValue>, Invalid> {
    let root = Field::root(object);
    let header = read_header(object, Kind::Secret, place)?;
    let namespace = header.namespace.map(|it| it.to_string()).unwrap_or_default();

    let mut values = Vec::new();
    for section in ["data", "stringData"] {
        for (key, field) in root.get(section).entries()? {
            let text = field.string()?.unwrap_or_default();
            let data = if section == "data" { secret::decode(text, &field)? } else { text.into() };
            let (namespace, name) = (namespace.clone(), header.name.clone());
            values.push(SecretValue { namespace, name, key: key.to_owned(), data: data.into() });
        }
    }

    // A pull secret whose value was removed from the output must not pass as up to date.
    if values.is_empty() && matches!(root.get("type").string()?, Some(SECRET_TYPE | LEGACY_TYPE)) {
        return Err(root.get("data").invalid("Required value"));
    }
    Ok(values)
}
