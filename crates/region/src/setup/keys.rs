//! The directory `keys`: where each key is, and when a missing one may be created.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use pi_auth::{Grant, PublicKey, pki};
use pi_client::KeyFile;
use pi_cluster_file::Host;
use pi_cluster_file::layout::{self, KeyPaths, Pair};
use pi_seal::kms::key_file;
use pi_types::terminal::shell_path;
use pi_types::{ClusterName, RegionName};
use toml::Table;

use super::bundle::{NAMES_KEY_FILE, SEAL_FILE};
use super::disk;
use super::stages::Rotated;

/// How long a new node's directory may be formatted. See adr/0022.
const FORMAT_WINDOW: SignedDuration = SignedDuration::from_hours(24);
/// The name of the first operator.
pub(super) const OPERATOR: &str = "root";

/// The directory `keys`. It also has the paths that `pi` knows.
pub(super) struct Keys(KeyPaths);

impl Deref for Keys {
    type Target = KeyPaths;

    fn deref(&self) -> &KeyPaths {
        &self.0
    }
}

impl Keys {
    /// The directory beside the cluster file at `file`.
    pub(super) fn beside(file: &Path) -> Self {
        Self(KeyPaths::beside(file))
    }

    /// The same keys in `dir`, where they can be changed without effect. They are only linked, so
    /// that an interrupted command leaves no copy of the CA's key.
    pub(super) fn linked_in(&self, dir: PathBuf) -> Result<Self> {
        disk::link_files(&self.dir, &dir)?;
        Ok(Self(KeyPaths { dir }))
    }

    /// The new CA, during its replacement.
    pub(super) fn next_ca(&self) -> Pair {
        Pair::new(&self.ca_dir().join("next"), "ca")
    }

    /// The list of the CAs' steps back.
    pub(super) fn ca_steps_back(&self) -> PathBuf {
        self.ca_dir().join(Rotated::Cas.steps_back())
    }

    /// The list of the steps back of a region's seal keys.
    pub(super) fn seal_steps_back(&self, region: &RegionName) -> PathBuf {
        self.region(region).join(Rotated::SealKeys.steps_back())
    }

    pub(super) fn seal(&self, region: &RegionName) -> PathBuf {
        self.region(region).join(SEAL_FILE)
    }

    /// A copy of the new seal key, during a rotation.
    pub(super) fn next_seal(&self, region: &RegionName) -> PathBuf {
        self.seal(region).with_extension("next")
    }

    pub(super) fn names_key(&self, region: &RegionName) -> PathBuf {
        self.region(region).join(NAMES_KEY_FILE)
    }

    pub(super) fn node(&self, region: &RegionName, id: u64) -> Pair {
        Pair::new(&self.region(region), &id.to_string())
    }

    /// The client certificate of Prometheus.
    pub(super) fn scraper(&self) -> Pair {
        Pair::new(&self.dir, "scraper")
    }

    /// Whether a node of the region was generated or imported, so that the region may have data.
    pub(super) fn has_nodes(&self, region: &RegionName) -> bool {
        disk::entries(&self.region(region))
            .iter()
            .any(|path| path.extension().is_some_and(|it| it == "crt" || it == "format-until"))
    }

    /// Whether `keys` has no file for this node id, so that the node cannot have run.
    pub(super) fn is_new_node(&self, region: &RegionName, id: u64) -> bool {
        let pair = self.node(region, id);
        !pair.key.exists() && !pair.certificate.exists() && !self.format_until_path(region, id).exists()
    }

    /// The names in a gateway's certificate. Empty if it has none yet.
    pub(super) fn certified_names(&self, host: &Host) -> Result<BTreeSet<String>> {
        let pem = disk::read_if_exists(&self.gateway(host).certificate)?;
        Ok(pem.and_then(|pem| pki::Description::first(&pem)).map(|it| it.names).unwrap_or_default())
    }

    /// The name in a gateway's identity.
    pub(super) fn gateway_name(&self, cluster: &ClusterName, host: &Host) -> Result<String> {
        Ok(layout::gateway_name(cluster, host, &self.certified_names(host)?))
    }

    /// The certificates of all servers, also of removed ones, and that of Prometheus.
    pub(super) fn issued(&self) -> Vec<Pair> {
        let dirs = disk::entries(&self.regions_dir()).into_iter().chain([self.gateways_dir()]);
        let files = dirs.flat_map(|dir| disk::entries(&dir));
        let certificates = files.filter(|path| path.extension().is_some_and(|it| it == "crt"));
        let pairs =
            certificates.map(|certificate| Pair { key: certificate.with_extension("key"), certificate });
        pairs.chain([self.scraper()]).collect()
    }

    /// Creates the CA and the first operator of a new cluster. Keeps those that exist.
    pub(super) fn create_cluster(&self, cluster: &ClusterName) -> Result<()> {
        disk::create_dir(&self.dir)?;
        if !self.ca().certificate.exists() {
            pki::create_ca(&self.ca_dir(), cluster, SystemTime::now())?;
        }
        if !self.credential().exists() && !self.operator().exists() {
            KeyFile::generate(OPERATOR.parse()?, Grant::Operator)?.write_outside_git(&self.credential())?;
        }
        Ok(())
    }

    /// Returns the section `[operator]`, and writes its file if that is missing.
    pub(super) fn operator_section(&self) -> Result<Table> {
        let path = self.operator();
        if !path.exists() {
            ensure!(
                self.credential().exists(),
                "{} does not exist. Restore it, or create an operator that the nodes accept after a restart: \
                 `pi credential create rescue --operator --offline --output {}`",
                self.credential().display(),
                shell_path(&self.credential())
            );
            let credential = KeyFile::read(&self.credential())?;
            self.set_operator(credential.access_key.as_str(), &credential.public_key())?;
        }
        let mut section: Table = disk::read(&path)?.parse().unwrap_or_default();
        section.retain(|key, _| key == "operator");
        ensure!(!section.is_empty(), "{}: expected a section `[operator]`", path.display());
        Ok(section)
    }

    /// Writes the section `[operator]` for the credential with this access key.
    pub(super) fn set_operator(&self, id: &str, key: &PublicKey) -> Result<()> {
        let section = format!("[operator]\naccess_key_id = \"{id}\"\npublic_key = \"{key}\"\n");
        disk::write(&self.operator(), &section).map(drop)
    }

    /// Returns the text of a region's seal keys, and creates the file if it is missing.
    pub(super) fn seal_keys(&self, region: &RegionName) -> Result<String> {
        let path = self.seal(region);
        if !path.exists() {
            disk::create_dir(&self.region(region))?;
            key_file::create_key_file(&path)?;
        }
        let text = disk::read_key(&path)?;
        key_file::key_ids(&path, text.as_bytes())?;
        Ok(text)
    }

    /// Returns the key that hashes secret names in a region's audit trail. Creates it if missing.
    pub(super) fn audit_names_key(&self, region: &RegionName) -> Result<String> {
        let path = self.names_key(region);
        if !path.exists() {
            disk::create_dir(&self.region(region))?;
            pi_node::config::make_audit_key(&path)?;
        }
        disk::read_key(&path)
    }

    /// The file that says until when `install` may format the node's data directory.
    fn format_until_path(&self, region: &RegionName, id: u64) -> PathBuf {
        self.region(region).join(format!("{id}.format-until"))
    }

    /// Until when a node may be formatted. `None` if nothing is recorded.
    pub(super) fn format_until(&self, region: &RegionName, id: u64) -> Result<Option<Timestamp>> {
        let path = self.format_until_path(region, id);
        let time = disk::read_if_exists(&path)?.map(|text| text.trim().parse::<Timestamp>());
        time.transpose().with_context(|| format!("{}: expected a time", path.display()))
    }

    /// Records that a node may be formatted for [`FORMAT_WINDOW`].
    pub(super) fn allow_format(&self, region: &RegionName, id: u64) -> Result<()> {
        let until = Timestamp::from_second((Timestamp::now() + FORMAT_WINDOW).as_second())?;
        // `install` formats only once for each value, so the new value must differ from the last.
        let after_last = self.format_until(region, id)?.map(|last| last + SignedDuration::from_secs(1));
        self.set_format_until(region, id, until.max(after_last.unwrap_or(until)))
    }

    /// Records until when a node may be formatted.
    pub(super) fn set_format_until(&self, region: &RegionName, id: u64, until: Timestamp) -> Result<()> {
        disk::create_dir(&self.region(region))?;
        disk::write(&self.format_until_path(region, id), &format!("{until}\n")).map(drop)
    }
}
