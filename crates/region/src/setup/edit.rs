//! Compares an edited cluster file with the regions that exist, as their [`Record`]s and the
//! machines' previous files describe them.
//!
//! **Invariant:** the gateways' contacts reach their region before, during and after
//! `pi cluster apply`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use pi_cluster_file::formed::{Record, Voter};
use pi_cluster_file::layout::HOSTS;
use pi_cluster_file::{Cluster, Region};
use pi_types::RegionName;
use pi_types::terminal::shell_path;
use toml::{Table, Value};

use super::bundle::{Bundle, setting};
use super::keys::Keys;
use super::rotate::running;
use super::servers::Contacts;
use super::{disk, servers};

/// A cluster file, and what is known about its regions.
pub(super) struct Edit<'a> {
    file: &'a Path,
    cluster: &'a Cluster,
    formed: Vec<Formed<'a>>,
}

/// A region that was created (formed), as its [`Record`] in the directory `formed` shows.
struct Formed<'a> {
    region: &'a Region,
    path: PathBuf,
    record: Record,
    /// The configurations that were last generated for its nodes.
    previous: Vec<Table>,
    /// Whether the region itself has reported the addresses in `record`.
    is_confirmed: bool,
}

impl Formed<'_> {
    /// The ids of the voters that have other addresses in the cluster file, if they are so many
    /// that no majority is left to record the new addresses.
    fn too_many_moved(&self) -> Option<Vec<u64>> {
        let Self { region, record, .. } = self;
        let listed = region.voters();
        let moved =
            record.voters.iter().filter(|it| region.nodes.contains_key(&it.id) && !listed.contains(it));
        let moved: Vec<_> = moved.map(|node| node.id).collect();

        let mut settings = region.nodes.values().map(|node| &node.settings).chain([&region.settings]);
        let is_announced = settings.any(|settings| setting(settings, "raft.moved").is_some());
        let is_one_of_several = moved.len() == 1 && record.voters.len() > 1;
        let is_safe = moved.is_empty() || is_one_of_several || 2 * moved.len() < record.voters.len();
        (!is_safe && !is_announced).then_some(moved)
    }

    /// Takes the voters' addresses from the region, if it answers. `pi cluster move-node` and
    /// `raft.moved` change them without updating the record.
    fn confirm_addresses(&mut self, file: &Path, cluster: &Cluster) {
        for member in running::members(file, cluster, &self.region.name).unwrap_or_default() {
            if let Some(voter) = self.record.voters.iter_mut().find(|voter| voter.id == member.id) {
                voter.client_address = member.client_address;
                voter.raft_address = member.raft_address;
                self.is_confirmed = true;
            }
        }
    }
}

impl<'a> Edit<'a> {
    pub(super) fn read(file: &'a Path, cluster: &'a Cluster) -> Result<Self> {
        let hosts = disk::entries(&file.with_file_name(HOSTS));
        let bundles = hosts.iter().filter_map(|path| Bundle::parse(&disk::read(path).ok()?).ok());
        let configs: Vec<_> = bundles.flat_map(|bundle| bundle.servers).map(|server| server.config).collect();

        let mut formed = Vec::new();
        for region in cluster.regions.values() {
            let path = region.formed_record(file);
            let record = Record::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
            let Some(mut record) = record else { continue };

            let previous =
                configs.iter().filter(|config| text(config, "region") == Some(region.name.as_str()));
            let previous: Vec<_> = previous.cloned().collect();
            if record.voters.is_empty() {
                record.voters = previous.iter().filter_map(voter).collect();
                record.voters.sort();
            }

            let mut known = Formed { region, path, record, previous, is_confirmed: false };
            if known.too_many_moved().is_some() {
                known.confirm_addresses(file, cluster);
            }
            formed.push(known);
        }
        Ok(Self { file, cluster, formed })
    }

    /// The addresses of the file's nodes, and of earlier nodes that may still be the only ones up.
    pub(super) fn contacts(&self) -> Contacts {
        let mut contacts: Contacts =
            self.cluster.regions.values().map(|it| (it.name.clone(), it.contacts())).collect();

        // Skip Kubernetes: Helm's Jobs cannot update a record, and refuse to replace most nodes.
        for Formed { region, record, .. } in self.formed.iter().filter(|it| it.region.kubernetes.is_none()) {
            for Voter { client_address, .. } in record.extra_contacts(region) {
                if !contacts.values().any(|known| known.contains(client_address)) {
                    contacts.entry(region.name.clone()).or_default().push(client_address.clone());
                }
            }
        }
        contacts
    }

    /// Refuses an edit that would stop a region. `formatted` has the nodes of `--format`, and
    /// `generate` is the command line of `pi-region generate` without those options.
    pub(super) fn check(&self, keys: &Keys, formatted: &[(&RegionName, u64)], generate: &str) -> Result<()> {
        let would_stop = |name: &RegionName| {
            format!("{} would stop region {name}, so nothing was generated", self.file.display())
        };

        let (mut causes, mut stopped, mut to_format) = (Vec::new(), Vec::new(), formatted.to_vec());
        for formed in &self.formed {
            let name = &formed.region.name;
            let ids = formed.region.nodes.keys().copied();
            let new: Vec<_> =
                ids.filter(|id| keys.is_new_node(name, *id) && !formatted.contains(&(name, *id))).collect();

            self.check_provider(formed)
                .and_then(|()| Self::check_addresses(formed))
                .with_context(|| would_stop(name))?;
            if let Err(cause) = self.check_machines(formed, &new) {
                causes.push(format!("{}: {cause}", would_stop(name)));
                stopped.push(format!("region {name}"));
                to_format.extend(new.iter().map(|id| (name, *id)));
            }
        }

        // A restore also installs the gateways' machines. It fails if one of them has an old node
        // of another region, and the file has already replaced that node.
        let in_turns = if to_format.windows(2).any(|pair| pair[0].0 != pair[1].0) {
            "To restore regions whose nodes still have data, give new ids to one region at a time. "
        } else {
            ""
        };

        // The advice is a whole command for all regions, because `pi cluster restore` has no
        // `--format`, and passes that option only for the region that it restores.
        let options = Vec::from_iter(to_format.iter().map(|(name, id)| format!("--format {name}/{id}")));
        ensure!(
            causes.is_empty(),
            "{}.\n{in_turns}Only if the data of {} is already lost, run `{generate} {}`, and then repeat \
             your command",
            causes.join(".\n"),
            stopped.join(" and "),
            options.join(" ")
        );
        Ok(())
    }

    /// Writes the voters that were read from `hosts/` or from a region to the records, before
    /// `hosts/` is rewritten.
    pub(super) fn save_records(&self) -> Result<()> {
        for Formed { path, record, .. } in
            self.formed.iter().filter(|it| it.is_confirmed || it.record.voters != it.region.voters())
        {
            record.write(path).with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }

    /// Refuses another `seal.provider`, which could not decrypt the region's secrets.
    fn check_provider(&self, Formed { region, previous, .. }: &Formed<'_>) -> Result<()> {
        let before: Vec<_> = previous.iter().filter_map(|config| text(config, "seal.provider")).collect();
        let Some(first) = before.first() else { return Ok(()) };
        for (id, node) in &region.nodes {
            let config = servers::node(self.file, self.cluster, region, *id, node)?.config;
            ensure!(
                text(&config, "seal.provider").is_some_and(|new| before.contains(&new)),
                "`seal.provider` of node {id} changes, but only {first:?} can decrypt the region's secrets. \
                 Add a region with the new provider, and copy the secrets. If the files in `hosts` have the \
                 wrong provider, delete them"
            );
        }
        Ok(())
    }

    /// Refuses to move so many nodes that no majority is left to record their new addresses.
    fn check_addresses(formed: &Formed<'_>) -> Result<()> {
        let Some(moved) = formed.too_many_moved() else { return Ok(()) };
        let namespace = if formed.region.kubernetes.is_some() {
            " In Kubernetes, the addresses contain the namespace: if you have changed it, set it back."
        } else {
            ""
        };
        let unconfirmed = if formed.is_confirmed {
            ""
        } else {
            " The region did not answer, so this list may include nodes that have already moved."
        };
        bail!(
            "the nodes {moved:?} get other addresses, and the other voters are not a majority.{namespace}{unconfirmed} \
             For new machines, use new ids, and add the old ones to `removed`. To move nodes with their \
             data, change one address in the file, and finish that move before the next. For a region's \
             only node, or if they have moved already, set `raft.moved` \
             (/usr/share/doc/pi-secrets/operating/scaling.md)"
        )
    }

    /// Refuses `new` nodes that take over so many machines that no majority is left to copy from.
    fn check_machines(&self, Formed { region, record, path, .. }: &Formed<'_>, new: &[u64]) -> Result<()> {
        if region.kubernetes.is_some() || new.is_empty() {
            return Ok(());
        }
        let deploy = format!("`pi cluster deploy -f {}`", shell_path(self.file));

        if record.voters.is_empty() && new.len() == region.nodes.len() {
            bail!(
                "all its nodes are new, and {} does not name the present ones. Run {deploy} \
                 with the previous nodes first",
                path.display()
            );
        }

        let listed = region.voters();
        let successor = |old: &Voter| listed.iter().find(|it| host(it) == host(old)).map(|it| it.id);
        let displaced = record.voters.iter().filter(|old| successor(old).is_some_and(|id| id != old.id));
        let is_by_this_edit = displaced.clone().filter_map(successor).any(|id| new.contains(&id));
        let displaced: Vec<_> = displaced.map(|node| node.id).collect();
        ensure!(
            !is_by_this_edit
                || 2 * displaced.len() < record.voters.len()
                || self.runs_without(region, &displaced),
            "new nodes take the machines of the nodes {displaced:?}, and the other voters are not a \
             majority. Use other machines, or replace one node at a time, and run {deploy} after each"
        );
        Ok(())
    }

    /// Asks the region whether these nodes have left. The record may be outdated by a recovery.
    fn runs_without(&self, region: &Region, nodes: &[u64]) -> bool {
        let stays = |id: &u64| region.nodes.contains_key(id) && !nodes.contains(id);
        running::members(self.file, self.cluster, &region.name)
            .is_ok_and(|members| !members.is_empty() && members.iter().all(|it| stays(&it.id)))
    }
}

fn text<'a>(config: &'a Table, key: &str) -> Option<&'a str> {
    setting(config, key).and_then(Value::as_str)
}

fn host(node: &Voter) -> Option<&str> {
    node.raft_address.rsplit_once(':').map(|(host, _)| host)
}

/// The node with this generated configuration. `None` for a gateway.
fn voter(config: &Table) -> Option<Voter> {
    let address = |key, listen| text(config, key).or(text(config, listen)).map(str::to_owned);
    Some(Voter {
        id: config.get("node_id")?.as_integer()?.cast_unsigned(),
        client_address: address("client_address", "client_listen")?,
        raft_address: address("raft_address", "raft_listen")?,
    })
}
