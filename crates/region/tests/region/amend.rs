//! `pi-region describe amended`, which writes the copy of a backup that `pi cluster restore` sends
//! to the node. `pi-cluster-file` has the tests of which revocations that copy has.

use std::fs::{self, File};

use pi_client::CallOptions;
use pi_client::admin::{
    self, CreateCredentialRequest, ListCredentialsRequest, Role, TenantGrant, create_credential_request,
};
use pi_cluster_file::revocations::{Origin, Source, exchange};
use pi_test_support::{Exit, retry};
use pi_types::credential::{CredentialRecord, Grant};

use crate::support::{Machine, Node, REGION};

/// An enabled credential of tenant acme with a new key.
fn record(principal: &str, roles: &str) -> CredentialRecord {
    let (access_key_id, secret) = pi_auth::credential::generate().unwrap();
    CredentialRecord {
        access_key_id,
        public_key: secret.public_key(),
        principal: principal.parse().unwrap(),
        grant: Grant::Tenant { tenant: "acme".parse().unwrap(), roles: roles.parse().unwrap() },
        disabled: false,
        created_ms: 1,
        creator: None,
    }
}

/// Stores a credential with the key and the name of `record`, and with the role `admin`.
async fn create_as_admin(node: &Node, record: &CredentialRecord) {
    let admin = TenantGrant { tenant: "acme".into(), roles: vec![Role::Admin.into()] };
    let request = CreateCredentialRequest {
        region: REGION.into(),
        access_key_id: record.access_key_id.to_string(),
        public_key: record.public_key.as_bytes().to_vec(),
        principal: record.principal.to_string(),
        grant: Some(create_credential_request::Grant::Tenant(admin)),
    };
    node.operator.create_credential(request, CallOptions::default()).await.unwrap();
}

/// Restores the machine's file `backup` in place of its data, while the region has `later`.
fn restore(machine: &Machine, later: &[CredentialRecord]) {
    let listed = Source { origin: Origin::OwnGroup, records: later.iter().cloned().collect() };
    fs::write(machine.path("listed"), exchange::encode(&[listed])).unwrap();

    let mut amend = machine.command("describe amended backup");
    let amended = amend.stdin(File::open(machine.path("listed")).unwrap()).output().unwrap();
    assert!(amended.status.success(), "{}", String::from_utf8_lossy(&amended.stderr));
    fs::write(machine.path("amended"), amended.stdout).unwrap();

    fs::remove_dir_all(machine.path("data")).unwrap();
    machine.assert_run("restore --config node.toml amended", Exit::Success, "");
}

/// The name and the roles of each credential of a tenant, sorted.
async fn roles(node: &Node) -> Vec<String> {
    let request = ListCredentialsRequest { region: REGION.into(), ..Default::default() };
    let list = || node.operator.list_credentials(request.clone(), CallOptions::default());
    let describe = |it: admin::Credential| {
        let Some(admin::credential::Grant::Tenant(grant)) = it.grant else { return None };
        Some(format!("{}: {:?}", it.principal, Vec::from_iter(grant.roles())))
    };

    let credentials = retry("list its credentials", list).await.credentials;
    let mut lines = Vec::from_iter(credentials.into_iter().filter_map(describe));
    lines.sort();
    lines
}

#[tokio::test]
async fn a_restore_strips_the_role_audit_only_if_the_backups_log_format_lacks_it() {
    for (format, expected) in [
        ("10", ["added: [Puller]", "auditor: []", "reader: [MetadataReader]"]),
        ("11", ["added: [Puller, Auditor]", "auditor: [Auditor]", "reader: [MetadataReader, Auditor]"]),
    ] {
        // After the backup, two admins lose rights, and a new credential is created and disabled.
        let reduced = [record("auditor", "audit"), record("reader", "read,audit")];
        let added = CredentialRecord { disabled: true, ..record("added", "pull,audit") };

        let machine = Machine::new();
        let node = machine.form(Some(format)).await;
        node.create("db").await;
        for record in &reduced {
            create_as_admin(&node, record).await;
        }
        fs::write(machine.path("backup"), node.backup().await).unwrap();
        node.stop().await;

        restore(&machine, &[&reduced[..], &[added]].concat());
        let node = machine.serve(None).await;
        assert_eq!(roles(&node).await, expected, "log format {format}");
        node.stop().await;
    }
}
