//! The reference model's region-wide records; a test compares its answers with the state machine's.
//! They are API credentials, seeds, *audit heads* (the last hash of each node's audit log), node
//! ids and the *log format* (the region's feature level).

use pi_state::query::AuditHead;
use pi_state::{CLOCKS_MAY_GO_BACK, NewCredential, Outcome, Reject, UNFORCED_NARROWING, WrappedSeed};
use pi_types::SeedId;
use pi_types::credential::{AccessKeyId, CredentialRecord, Grant, Role, Roles, Scope, excess};

use super::{Decided, Model, Seed, invalid};

impl Model {
    pub(super) fn put_credential(&mut self, new: &NewCredential) -> Decided {
        // Otherwise a node's configuration could bring back a deleted operator.
        if self.deleted_operators.contains(&new.access_key_id) {
            return Err(Reject::CredentialWasDeleted);
        }

        let present = self.credentials.get(&new.access_key_id);
        let credential = CredentialRecord {
            access_key_id: new.access_key_id,
            public_key: new.public_key,
            principal: new.principal.clone(),
            grant: new.grant.clone(),
            disabled: present.is_some_and(|present| present.disabled),
            created_ms: present.map_or(self.now_ms, |present| present.created_ms),
            creator: present.map_or(self.creator, |present| present.creator),
        };
        if present.is_some_and(|present| *present != credential) {
            return Err(Reject::CredentialExists);
        }
        Ok(self.store_credential(credential))
    }

    /// Adds a credential, or changes the roles of a tenant's credential that has the same holder.
    /// Its restrictions change only if that narrows it, or if it is enabled and `replace` is set.
    pub(super) fn apply_credential(&mut self, new: &NewCredential, replace: bool) -> Decided {
        let Some(present) = self.credentials.get(&new.access_key_id).cloned() else {
            return self.put_credential(new);
        };
        let is_same_tenant = new.grant.tenant().is_some() && present.grant.tenant() == new.grant.tenant();
        if !is_same_tenant || (&present.principal, present.public_key) != (&new.principal, new.public_key) {
            // This changes nothing: it accepts an equal credential, and refuses any other. Another
            // holder who registered the access key first must not get the new roles.
            return self.put_credential(new);
        }

        if present.grant.restrictions() == new.grant.restrictions() {
            return self.set_roles(&new.access_key_id, new.grant.roles());
        }
        let narrows = self.log_format >= UNFORCED_NARROWING && excess(&new.grant, &present.grant).is_none();
        if !narrows && (present.disabled || !replace) {
            return Err(Reject::CredentialExists);
        }
        // New restrictions give the credential a new `created_ms`.
        let grant = new.grant.clone();
        Ok(self.store_credential(CredentialRecord { grant, created_ms: self.now_ms, ..present }))
    }

    pub(super) fn enabled_operators(&self) -> Vec<AccessKeyId> {
        let operators = self.credentials.values().filter(|it| it.grant == Grant::Operator && !it.disabled);
        operators.map(|it| it.access_key_id).collect()
    }

    pub(super) fn set_disabled(&mut self, id: &AccessKeyId, disabled: bool) -> Decided {
        let present = self.credentials.get(id).ok_or(Reject::CredentialNotFound)?;
        Ok(self.store_credential(CredentialRecord { disabled, ..present.clone() }))
    }

    pub(super) fn set_roles(&mut self, id: &AccessKeyId, roles: Roles) -> Decided {
        let present = self.credentials.get(id).ok_or(Reject::CredentialNotFound)?;
        let grant = match present.grant.clone() {
            Grant::Tenant { tenant, .. } => Grant::Tenant { tenant, roles },
            Grant::Restricted { tenant, restrictions, .. } => {
                let covers_tenant =
                    [Role::Admin, Role::Auditor, Role::Manager].into_iter().any(|it| roles.contains(it));
                if covers_tenant && *restrictions.scope() != Scope::All {
                    return Err(invalid("roles", restrictions.check_roles(roles).unwrap_err().reason));
                }
                Grant::Restricted { tenant, roles, restrictions }
            }
            Grant::Kubelet { .. } | Grant::Operator => {
                return Err(invalid("roles", "only a tenant's credential has roles"));
            }
        };
        Ok(self.store_credential(CredentialRecord { grant, ..present.clone() }))
    }

    pub(super) fn delete_credential(&mut self, id: &AccessKeyId) -> Decided {
        let credential = self.credentials.remove(id).ok_or(Reject::CredentialNotFound)?;
        if credential.grant == Grant::Operator {
            self.deleted_operators.insert(*id);
        }
        self.move_revision();
        Ok(Outcome::CredentialDeleted { credential })
    }

    fn store_credential(&mut self, credential: CredentialRecord) -> Outcome {
        let before = self.credentials.insert(credential.access_key_id, credential.clone());
        let changed = before.as_ref() != Some(&credential);
        if changed {
            self.move_revision();
        }
        Outcome::CredentialSet { credential, changed }
    }

    pub(super) fn put_seed(&mut self, id: SeedId, wrapped: &WrappedSeed, expect_active: SeedId) -> Decided {
        let active = self.active_seed_or_none();
        // A known seed was only *wrapped* (encrypted) with another key, so the active seed stays.
        if let Some(present) = self.seeds.get_mut(&id) {
            present.wrapped = wrapped.clone();
            return Ok(Outcome::SeedPut { active });
        }
        if active != expect_active {
            return Err(Reject::SeedMoved { active });
        }

        self.seeds.insert(id, Seed { wrapped: wrapped.clone(), created_ms: self.now_ms });
        self.active_seed = Some(id);
        Ok(Outcome::SeedPut { active: id })
    }

    pub(super) fn retire_seed(&mut self, id: SeedId) -> Decided {
        if !self.seeds.contains_key(&id) {
            return Err(Reject::SeedNotFound);
        }
        let payloads = self.uses(id);
        let active = self.active_seed == Some(id);
        if payloads > 0 || active {
            return Err(Reject::SeedInUse { payloads, active });
        }

        self.seeds.remove(&id);
        Ok(Outcome::SeedRetired)
    }

    pub(super) fn set_audit_head(&mut self, node_id: u64, sequence: u64, hash: [u8; 32]) -> Decided {
        match self.heads.get(&node_id) {
            Some(head) if head.sequence == sequence && head.hash == hash => {}
            Some(head) if head.sequence >= sequence => {
                return Err(Reject::AuditHeadNotAhead { sequence: head.sequence });
            }
            _ => {
                self.heads.insert(node_id, AuditHead { node_id, sequence, hash, time_ms: self.now_ms });
            }
        }
        Ok(Outcome::AuditHeadSet)
    }

    pub(super) fn report_backup(&mut self, data_ms: i64) -> Outcome {
        let is_ahead = data_ms > self.now_ms || self.reported_backup_ms > self.now_ms;
        if is_ahead {
            self.reported_backup_ms = self.now_ms;
        } else if data_ms > self.reported_backup_ms {
            self.reported_backup_ms = data_ms;
        }
        Outcome::BackupReported
    }

    pub(super) fn reserve_node(&mut self, above: u64) -> Outcome {
        let node_id = 1 + self.nodes.last().copied().unwrap_or(0).max(above);
        self.nodes.push(node_id);
        Outcome::NodeReserved { node_id }
    }

    pub(super) fn raise_format(&mut self, format: u32) -> Outcome {
        if self.log_format < CLOCKS_MAY_GO_BACK && format >= CLOCKS_MAY_GO_BACK {
            self.requests.start_tracking_forgotten(self.now_ms);
        }
        self.log_format = self.log_format.max(format);
        Outcome::FormatRaised { format: self.log_format }
    }
}
