//! Decides when a certificate is issued or renewed. The CA's key is opened only to sign.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use pi_auth::pki::{self, Ca, Description, MONITOR_NAME, Subject, Validity};
use pi_cluster_file::Cluster;
use pi_cluster_file::layout::Pair;
use pi_runtime::files;
use pi_types::ClusterName;
use pi_types::text::paste_hint;

use super::disk;
use super::keys::Keys;
use super::report::Warnings;

/// Ends each certificate in a PEM text.
pub(super) const PEM_END: &str = "-----END CERTIFICATE-----";

/// Keeps the certificates in the directory `keys` valid.
pub(super) struct Certificates {
    /// The trusted CA certificates, in PEM. The first one signs.
    pub trusted: String,
    /// One line for each certificate that was written.
    pub issued: Vec<String>,
    cluster: ClusterName,
    ca: Description,
    ca_files: Pair,
    /// The validity of a certificate that is issued now. It never extends beyond the CA's.
    validity: Validity,
    renews_all: bool,
    /// The earliest expiry of the certificates that were not renewed because the CA key is missing.
    first_unrenewed: Option<SystemTime>,
    warnings: Warnings,
}

/// The name in the certificate of Prometheus.
const SCRAPER: &str = "prometheus";

/// A certificate and its key, in PEM.
pub(super) struct Pem {
    pub certificate: String,
    pub key: String,
}

impl Certificates {
    pub(super) fn open(
        cluster: &Cluster,
        keys: &Keys,
        ca_key: Option<&Path>,
        renews_all: bool,
        warnings: &Warnings,
    ) -> Result<Self> {
        let Pair { certificate, key } = keys.ca();
        let key = ca_key.map_or(key, PathBuf::from);
        let issued = backdate_cas(&cluster.name, &certificate, [&key, &keys.next_ca().key])?;

        let path = certificate.display();
        let trusted = disk::read(&certificate)?;
        let ca = Description::first(&trusted)
            .with_context(|| format!("{path}: expected a certificate{}", paste_hint(&trusted)))?;
        ensure!(
            ca.names.contains(&format!("pi://{}/ca", cluster.name)),
            "{path} is not a CA that `pi-region` created for the cluster {}. A cluster's name cannot change: \
             check `name` in the cluster file",
            cluster.name
        );

        let now = SystemTime::now();
        let ca_expiry = ca.validity.not_after;
        ensure!(now < ca_expiry, "the CA in {path} expired on {}. {REPLACE_CA}", date(ca_expiry));
        let wanted = Validity::days(now, cluster.certificate_days);
        Ok(Self {
            trusted,
            issued,
            cluster: cluster.name.clone(),
            ca,
            ca_files: Pair { key, certificate },
            validity: Validity { not_after: wanted.not_after.min(ca_expiry), ..wanted },
            renews_all,
            first_unrenewed: None,
            warnings: warnings.clone(),
        })
    }

    /// Returns the certificate of `subject`, after issuing it if it is missing, outdated or due. An
    /// existing key is kept. `holder` names the subject in messages.
    pub(super) fn ensure(&mut self, pair: &Pair, subject: Subject<'_>, holder: &str) -> Result<Pem> {
        let key = pair.key.exists().then(|| disk::read_key(&pair.key)).transpose()?;
        let certificate = disk::read_if_exists(&pair.certificate)?;
        let has_ca_key = self.ca_files.key.exists();

        if let (Some(certificate), Some(key)) = (certificate, key.clone())
            && let Some(found) = Description::first(&certificate)
            && self.is_usable(&found, &key, subject)
            && !self.renews_all
        {
            let is_due = self.is_due(found.validity);
            if is_due && !has_ca_key {
                let expiry = found.validity.not_after;
                self.first_unrenewed = Some(self.first_unrenewed.map_or(expiry, |first| first.min(expiry)));
            }
            if !is_due || !has_ca_key {
                return Ok(Pem { certificate, key });
            }
        }

        if !has_ca_key {
            bail!(
                "{holder} needs a new certificate, but the CA's key {} does not exist. Repeat the command with \
                 `--ca-key FILE`. If the key is lost, a restore must keep the nodes' ids, which needs no \
                 certificate (/usr/share/doc/pi-secrets/reference/machines.md). For any other change, replace the CA: \
                 `pi-region rotate ca add FILE`. Until its last step, take servers without a certificate out of the \
                 cluster file (/usr/share/doc/pi-secrets/operating/emergencies.md)",
                self.ca_files.key.display()
            );
        }
        self.issue(pair, subject, key, holder)
            .with_context(|| format!("cannot issue the certificate of {holder}"))
    }

    /// Like [`Self::ensure`], for Prometheus. Without the CA's key, a missing certificate is only a
    /// warning, because no server needs it.
    pub(super) fn ensure_scraper(&mut self, pair: &Pair) -> Result<Option<Pem>> {
        match self.ensure(pair, Subject::Scraper(SCRAPER), "Prometheus") {
            Err(error) if !self.ca_files.key.exists() => {
                self.warnings.add(format!("{error:#}"));
                Ok(None)
            }
            ensured => ensured.map(Some),
        }
    }

    fn is_usable(&self, found: &Description, key: &str, subject: Subject<'_>) -> bool {
        found.names == subject.names(&self.cluster)
            && found.is_from(&self.ca)
            && found.is_for_key(key)
            && (found.validity.not_before..found.validity.not_after).contains(&SystemTime::now())
    }

    /// Whether half of the lifetime has passed, and a new certificate would last longer.
    fn is_due(&self, found: Validity) -> bool {
        has_passed(found, 1, 2) && found.not_after < self.validity.not_after
    }

    fn issue(&mut self, pair: &Pair, subject: Subject<'_>, key: Option<String>, holder: &str) -> Result<Pem> {
        let ca = Ca::open_files(self.ca_files.certificate.clone(), self.ca_files.key.clone())?;
        let issued = subject.issue(&ca, key.as_deref(), self.validity)?;

        let old = disk::read_if_exists(&pair.certificate)?.and_then(|pem| Description::first(&pem));
        if let Some((old, new)) = old.zip(Description::first(&issued.certificate_pem))
            && new.names.iter().any(|name| is_host(name))
            && let Some(lost) = lost_names(&old, &new)
        {
            self.warnings.add(format!(
                "the certificate of {holder} loses {lost}. If clients connect there, correct \
                 `gateway_names` in the cluster file, and repeat the command"
            ));
        }

        disk::create_dir(files::parent_dir(&pair.key))?;
        if key.is_none() {
            files::create_key(&pair.key, issued.key_pem.as_bytes())?;
        }
        disk::write(&pair.certificate, &issued.certificate_pem)?;
        self.issued
            .push(format!("Issued the certificate of {holder}, until {}", date(self.validity.not_after)));
        Ok(Pem {
            key: key.unwrap_or_else(|| issued.key_pem.to_string()),
            certificate: issued.certificate_pem,
        })
    }

    /// What the operator must do before certificates expire.
    pub(super) fn warnings(&self) -> Vec<String> {
        let unrenewed = self.first_unrenewed.map(|expiry| {
            format!(
                "certificates are due for renewal, and the first expires on {}. The CA's key {} does not exist: \
                 repeat the command with `--ca-key FILE`",
                date(expiry),
                self.ca_files.key.display()
            )
        });
        let ca = has_passed(self.ca.validity, 4, 5).then(|| {
            format!(
                "the CA expires on {}, and every certificate with it. {REPLACE_CA}",
                date(self.ca.validity.not_after)
            )
        });
        unrenewed.into_iter().chain(ca).collect()
    }
}

/// Reissues the CAs in `path` that are not valid yet, because a fast clock dated them. They keep
/// their keys and expiry, so this is harmless if our clock is wrong. Returns one line for each.
fn backdate_cas(cluster: &ClusterName, path: &Path, keys: [&Path; 2]) -> Result<Vec<String>> {
    let (text, now) = (disk::read(path)?, SystemTime::now());
    let mut lines = Vec::new();
    for pem in text.split_inclusive(PEM_END) {
        let Some(ca) = Description::first(pem).filter(|ca| now < ca.validity.not_before) else { continue };
        let key = keys.iter().filter_map(|path| disk::read_key(path).ok()).find(|key| ca.is_for_key(key));
        let key = key.with_context(|| {
            format!(
                "a CA in {} is not valid yet: it starts on {}. If this machine's clock is right, repeat the \
                 command with that CA's key, which corrects the date: `--ca-key FILE`",
                path.display(),
                date(ca.validity.not_before)
            )
        })?;

        let validity = Validity { not_after: ca.validity.not_after, ..Validity::days(now, 0) };
        let corrected = pki::ca_certificate(cluster, &key, validity)?;
        disk::write(path, &disk::read(path)?.replace(pem.trim(), corrected.trim()))?;
        lines.push(format!("Corrected a CA that was not valid yet. Give {} to all clients", path.display()));
    }
    Ok(lines)
}

const REPLACE_CA: &str = "Replace the CA: `pi-region rotate ca add FILE` \
     (/usr/share/doc/pi-secrets/operating/keys-and-certificates.md)";

/// Whether `part` of `whole` equal parts of a validity period have passed.
fn has_passed(validity: Validity, part: u32, whole: u32) -> bool {
    let lifetime = validity.not_after.duration_since(validity.not_before).unwrap_or_default();
    SystemTime::now() >= validity.not_before + lifetime * part / whole
}

/// Whether users can connect to this name of a certificate. Only gateways get such names.
pub(super) fn is_host(name: &str) -> bool {
    !name.contains("://") && name != MONITOR_NAME
}

/// Lists the hosts for which `old` is valid and `new` is not. `None` if there are none.
pub(super) fn lost_names(old: &Description, new: &Description) -> Option<String> {
    pi_cluster_file::names::lost(old.names.iter().filter(|name| is_host(name)), &new.names)
}

/// The day of a time, in UTC.
pub(super) fn date(time: SystemTime) -> String {
    Timestamp::try_from(time).unwrap_or(Timestamp::MAX).strftime("%F").to_string()
}
