//! The operations of `soak`. Each takes a name out of a queue and returns it afterwards, so no two
//! operations use a name concurrently and every answer can be checked.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use parking_lot::{Mutex, MutexGuard};
use pi_client::Credential;
use pi_proto::secrets::v1::{DeleteRequest, DeleteResponse, UpdateRequest, UpdateResponse};

use super::watches::Watches;
use crate::scenarios::client::{Client, Gateway};
use crate::scenarios::generate::{Failure, Outcome};
use crate::scenarios::plugin::Plugin;
use crate::scenarios::tenants::{self, Tenant, concurrently};
use crate::scenarios::{Options, Subject};
use crate::target::REGION;

const TENANTS: usize = 16;
/// The names of all tenants together. Three quarters exist at any time.
const NAMES: usize = 1_024;
const CONNECTIONS: usize = 2;
const DEADLINE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Update,
    Delete,
    Create,
    Access,
    Pull,
}

/// The operations, which repeat in this order.
const CYCLE: [Step; 20] = {
    use Step::{Access, Create, Delete, Pull, Update};
    [
        Update, Access, Update, Delete, Update, Create, Update, Access, Update, Pull, Update, Access, Update,
        Delete, Update, Create, Update, Access, Update, Update,
    ]
};
/// The share of [`CYCLE`] that adds entries to the log.
pub const WRITE_SHARE: f64 = 0.75;

/// A secret's name, and the number of the operation that wrote its payload.
#[derive(Clone, Copy)]
struct Slot {
    index: usize,
    version: u64,
}

impl Slot {
    fn tenant(self) -> usize {
        self.index % TENANTS
    }

    fn name(self) -> String {
        format!("soak-{}", self.index)
    }

    fn payload(self) -> Vec<u8> {
        tenants::payload(&format!("r{}.example.com", self.index), &format!("password-{:012}", self.version))
    }
}

/// The names that no operation is using.
#[derive(Default)]
struct Slots {
    existing: VecDeque<Slot>,
    deleted: VecDeque<Slot>,
}

pub struct Traffic {
    client: Arc<Client>,
    credentials: Vec<Credential>,
    plugin: Plugin,
    slots: Mutex<Slots>,
    started: AtomicU64,
    pub watches: Watches,
}

impl Traffic {
    /// Creates the tenants and their first secrets, and starts their watches.
    pub(in crate::scenarios) async fn start(subject: &Subject, options: &Options) -> Result<Arc<Self>> {
        let tenants = Tenant::create_all(&subject.cluster, TENANTS).await?;
        let pulls_per_second = options.rate as usize / CYCLE.len();
        let plugin = Plugin::prepare(subject, options, &tenants, 2 * pulls_per_second).await?;

        let mut existing: VecDeque<_> = (0..NAMES).map(|index| Slot { index, version: 0 }).collect();
        let deleted = existing.split_off(NAMES * 3 / 4);
        let store = async |index: usize| {
            let slot = existing[index];
            tenants[slot.tenant()].store(&slot.name(), slot.payload()).await
        };
        concurrently(existing.len(), store).await?;

        let credentials: Vec<_> = tenants.into_iter().map(|tenant| tenant.credential).collect();
        Ok(Arc::new(Self {
            client: Gateway::of(&subject.cluster, DEADLINE)?.connect(CONNECTIONS).await?,
            watches: Watches::start(&subject.cluster, &credentials).await?,
            credentials,
            plugin,
            slots: Mutex::new(Slots { existing, deleted }),
            started: AtomicU64::new(0),
        }))
    }

    /// Runs the next operation. A name whose operation failed has an unknown state and is dropped.
    pub async fn next(self: Arc<Self>) -> Outcome {
        let number = self.started.fetch_add(1, Ordering::Relaxed) + 1;
        let step = CYCLE[number as usize % CYCLE.len()];
        if step == Step::Pull {
            return self.plugin.pull(number / CYCLE.len() as u64).await;
        }

        let slot = self.slots().queue(step != Step::Create).pop_front();
        let mut slot =
            slot.ok_or_else(|| Failure::new("no free name", "all names are in use or have failed"))?;
        if step == Step::Access {
            let caller = self.client.caller(number, &self.credentials[slot.tenant()]);
            caller.access(slot.name(), &slot.payload()).await?;
        } else {
            slot.version = number;
            self.watches.acknowledged(slot.tenant(), self.write(step, slot).await?);
        }
        self.slots().queue(step != Step::Delete).push_back(slot);
        Ok(())
    }

    /// Returns the revision of the change.
    async fn write(&self, step: Step, slot: Slot) -> Result<u64, Failure> {
        let caller = self.client.caller(slot.version, &self.credentials[slot.tenant()]);
        let region = REGION.to_owned();
        let name = slot.name();
        match step {
            Step::Create => caller.create(name, slot.payload()).await,
            Step::Delete => {
                let request = DeleteRequest { region, name, ..DeleteRequest::default() };
                let answer: DeleteResponse = caller.call("/pi.secrets.v1.Secrets/Delete", &request).await?;
                Ok(answer.revision)
            }
            _ => {
                let payload = Some(slot.payload());
                let request = UpdateRequest { region, name, payload, ..UpdateRequest::default() };
                let answer: UpdateResponse = caller.call("/pi.secrets.v1.Secrets/Update", &request).await?;
                Ok(answer.secret.unwrap_or_default().revision)
            }
        }
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }
}

impl Slots {
    fn queue(&mut self, exists: bool) -> &mut VecDeque<Slot> {
        if exists { &mut self.existing } else { &mut self.deleted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_keeps_the_number_of_secrets_and_has_its_share_of_writes() {
        let count = |step| CYCLE.iter().filter(|other| **other == step).count();
        assert_eq!(count(Step::Create), count(Step::Delete));
        assert_eq!(count(Step::Pull), 1);
        let writes = count(Step::Update) + count(Step::Create) + count(Step::Delete);
        assert_eq!(writes as f64 / CYCLE.len() as f64, WRITE_SHARE);
    }
}
