//! Features that need a newer log format stay off until the upgrade is finalized.

use std::path::Path;
use std::process::{Child, Stdio};

use pi_proto::admin::v1::admin_client::AdminClient;
use pi_proto::admin::v1::create_credential_request::Grant;
use pi_proto::admin::v1::credentials_client::CredentialsClient;
use pi_proto::admin::v1::members_client::MembersClient;
use pi_proto::admin::v1::{
    BootstrapRequest, CreateCredentialRequest, FinalizeUpgradeRequest, Member, Role, TenantGrant,
};
use pi_proto::secrets::v1::secrets_client::SecretsClient;
use pi_proto::secrets::v1::{AccessImageRequest, GetRequest, Secret, UpdateRequest};
use rustix::process::{Pid, Signal, kill_process};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::binary::{command, run, write_config};
use crate::harness::*;
use crate::{history, restrictions};

/// A node's process, killed on drop.
struct Process {
    child: Child,
    channel: Channel,
}

impl Process {
    /// Starts a node. With `format`, it acts like a version that reads no newer command format.
    async fn start(dir: &Path, addresses: &[String; 2], format: Option<&str>) -> Self {
        let sets = [
            format!("client_listen={}", addresses[0]),
            format!("raft_listen={}", addresses[1]),
            "insecure_tokens=loopback-only".to_owned(),
        ];
        let mut command = command(dir, &["serve"]);
        sets.iter().for_each(|set| _ = command.args(["--set", set]));
        if let Some(format) = format {
            command.env("PI_COMMAND_FORMAT", format);
        }
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{}", addresses[0])).unwrap();
        let channel = retry("listen", || endpoint.connect()).await;
        Self { child, channel }
    }

    /// Forms a region of one node that reads no newer command format than `format`.
    async fn form(dir: &Path, addresses: &[String; 2], format: &str) -> Self {
        write_config(dir);
        assert_eq!(run(dir, &["init"]).0, Some(0));
        let node = Self::start(dir, addresses, Some(format)).await;

        let [client_address, raft_address] = addresses.clone();
        let members = vec![Member { id: 1, raft_address, client_address }];
        let request = BootstrapRequest { region: REGION.into(), members };
        AdminClient::new(node.channel.clone()).bootstrap(operator(request)).await.unwrap();
        node
    }

    fn secrets(&self) -> SecretsClient<Channel> {
        SecretsClient::new(self.channel.clone())
    }

    async fn create(&self, name: &str) -> Secret {
        let created =
            retry("lead", || async { self.secrets().create(tenant("acme", create_request(name))).await });
        created.await.into_inner().secret.unwrap()
    }

    async fn update(&self, change: UpdateRequest) -> Secret {
        let request = UpdateRequest { region: REGION.into(), name: "old".into(), ..change };
        self.secrets().update(tenant("acme", request)).await.unwrap().into_inner().secret.unwrap()
    }

    /// Stores a credential that may only pull.
    async fn create_puller(&self, holder: &Holder) -> Result<(), Status> {
        let grant = TenantGrant { tenant: "acme".into(), roles: vec![Role::Puller.into()] };
        let request = CreateCredentialRequest {
            region: REGION.into(),
            access_key_id: holder.id.to_string(),
            public_key: holder.public_key.as_bytes().to_vec(),
            principal: "ci".into(),
            grant: Some(Grant::Tenant(grant)),
        };
        CredentialsClient::new(self.channel.clone()).create_credential(operator(request)).await.map(drop)
    }

    async fn access_image(
        &self,
        sign: impl FnOnce(AccessImageRequest) -> Request<AccessImageRequest>,
    ) -> String {
        let request =
            AccessImageRequest { region: REGION.into(), image: "alpine".into(), ..Default::default() };
        self.secrets().access_image(sign(request)).await.unwrap().into_inner().username
    }

    fn stop(mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process has already exited unless the test failed.
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

#[tokio::test]
async fn the_pull_role_and_payload_summaries_need_a_finalized_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let node = Process::form(dir.path(), &addresses, "6").await;
    let old = node.create("old").await;
    node.stop();

    // The node is upgraded, but a downgrade must remain possible.
    let node = Process::start(dir.path(), &addresses, None).await;
    let created = node.create("new").await;
    assert_eq!((created.registries, created.expire_time_ms), (vec![], 0));
    let puller = Holder::new();
    let refused = refusal(node.create_puller(&puller).await);
    assert_eq!(
        (refused.code, refused.reason.as_deref()),
        (Code::FailedPrecondition, Some("UPGRADE_NOT_FINAL"))
    );
    let remedy = format!("`pi cluster upgrade finalize -r {REGION}`");
    assert!(refused.message.contains(&remedy), "{}", refused.message);
    assert_eq!(node.access_image(|request| tenant("acme", request)).await, "bob", "this needs no upgrade");

    let request = FinalizeUpgradeRequest { region: REGION.into(), validate_only: false };
    let finalized = MembersClient::new(node.channel.clone()).finalize_upgrade(operator(request)).await;
    assert_eq!(finalized.unwrap().into_inner().log_format, pi_state::NEWEST_FORMAT);
    node.create_puller(&puller).await.unwrap();
    assert_eq!(node.access_image(|request| puller.sign(request)).await, "bob");

    // An older secret gets its registries without a write, and nothing else of it changes.
    let get = GetRequest { region: REGION.into(), name: "old".into(), ..Default::default() };
    let summarized = retry("add the registries", || async {
        let secret = node.secrets().get(tenant("acme", get.clone())).await.unwrap().into_inner().secret;
        secret.filter(|it| !it.registries.is_empty()).ok_or("none yet")
    })
    .await;
    assert_eq!(summarized, Secret { registries: vec!["https://index.docker.io/v1/".into()], ..old });
    let replaced = node.update(UpdateRequest { payload: Some(payload("x")), ..Default::default() }).await;
    assert_eq!(replaced.registries, ["https://index.docker.io/v1/"]);
    node.stop();

    let node = Process::start(dir.path(), &addresses, None).await;
    let kept = retry("lead", || async { node.secrets().get(tenant("acme", get.clone())).await }).await;
    assert_eq!(kept.into_inner().secret, Some(replaced));
    node.stop();
}

#[tokio::test]
async fn a_restricted_credential_needs_a_finalized_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let node = Process::form(dir.path(), &addresses, "7").await;
    node.create("old").await;
    node.stop();

    let node = Process::start(dir.path(), &addresses, None).await;
    node.create("new").await;
    let mut credentials = CredentialsClient::new(node.channel.clone());
    let requests = [
        restrictions::request(&Holder::new(), &[Role::Admin], restrictions::expiring(4_000_000_000_000)),
        restrictions::request(&Holder::new(), &[Role::Manager], None),
    ];
    for request in requests.clone() {
        let refused = refusal(credentials.create_credential(operator(request)).await);
        assert_eq!(refused.reason.as_deref(), Some("UPGRADE_NOT_FINAL"));
    }

    let request = FinalizeUpgradeRequest { region: REGION.into(), validate_only: false };
    MembersClient::new(node.channel.clone()).finalize_upgrade(operator(request)).await.unwrap();
    for request in requests {
        credentials.create_credential(operator(request)).await.unwrap();
    }
    node.stop();
}

#[tokio::test]
async fn an_upgraded_region_keeps_history_only_after_its_operator_turns_it_on() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let node = Process::form(dir.path(), &addresses, "7").await;
    node.create("db").await;
    node.stop();

    let node = Process::start(dir.path(), &addresses, None).await;
    node.create("new").await;
    let user = history::User(node.channel.clone());
    user.update("db", "one").await;
    user.purge("db", Some("two")).await.unwrap();
    assert_eq!(history::reason(user.roll_back("db", 0).await), "HISTORY_OFF");
    assert_eq!(history::reason(history::switch(&node.channel, true).await), "UPGRADE_NOT_FINAL");

    let request = FinalizeUpgradeRequest { region: REGION.into(), validate_only: false };
    MembersClient::new(node.channel.clone()).finalize_upgrade(operator(request)).await.unwrap();
    user.update("db", "three").await;
    assert_eq!(history::reason(user.roll_back("db", 0).await), "HISTORY_OFF");

    history::switch(&node.channel, true).await.unwrap();
    assert_eq!(history::reason(user.roll_back("db", 0).await), "VERSION_NOT_FOUND");
    user.update("db", "four").await;
    user.roll_back("db", 0).await.unwrap();
    user.assert_password("db", "three").await;
    node.stop();
}
