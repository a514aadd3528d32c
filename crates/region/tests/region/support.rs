//! Runs `pi-region` in a temporary directory, and calls a running node with `pi_client`.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use pi_auth::Token;
use pi_client::admin::{BackupRequest, BootstrapRequest, Member};
use pi_client::secrets::{CreateRequest, Secret};
use pi_client::{CallOptions, Client};
use pi_test_support::{CommandOutput, Exit, retry, until};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::{NamedTempFile, TempDir};

pub const REGION: &str = "us-central1";
/// Ends a test whose event never comes.
const PATIENCE: Duration = Duration::from_secs(60);

/// A directory with a node's configuration `node.toml` and its key file `seal-keys`.
pub struct Machine {
    dir: TempDir,
    pub member: Member,
}

impl Machine {
    pub fn new() -> Self {
        let member = Member { id: 1, raft_address: free_address(), client_address: free_address() };
        let machine = Self { dir: tempfile::tempdir().unwrap(), member };

        let created = machine.command("seal key-file seal-keys").output().unwrap();
        let settings = String::from_utf8_lossy(&created.stdout);
        assert!(created.status.success() && settings.contains("provider = \"key-file\""), "{created:?}");

        machine.configure(&format!("provider = 'key-file'\npath = {:?}", machine.path("seal-keys")));
        machine
    }

    /// Writes `node.toml` with these lines as its section `[seal]`.
    pub fn configure(&self, seal: &str) {
        let Member { client_address, raft_address, .. } = &self.member;
        let data_dir = self.path("data");
        let text = format!(
            "cluster = 'pi'\nregion = '{REGION}'\nnode_id = 1\ndata_dir = {data_dir:?}\n\
             client_listen = '{client_address}'\nraft_listen = '{raft_address}'\nmonitor_listen = ''\n\
             insecure_plaintext = true\n[seal]\n{seal}\n"
        );
        std::fs::write(self.path("node.toml"), text).unwrap();
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// `pi-region` with the words of `line`, in the machine's directory.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pi-region"));
        command.args(line.split(' ')).current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    /// Runs `pi-region`, and asserts its exit code and a part of its output.
    #[track_caller]
    pub fn assert_run(&self, line: &str, code: Exit, part: &str) {
        let ran = CommandOutput::from(self.command(line).output().unwrap());
        assert!(ran.code == code && format!("{}{}", ran.out, ran.err).contains(part), "{line}: {ran:#?}");
    }

    /// Runs `pi-region`, and asserts that it fails with `part` in its standard error.
    #[track_caller]
    pub fn assert_fails(&self, line: &str, part: &str) {
        let ran = CommandOutput::from(self.command(line).output().unwrap());
        assert!(ran.code == Exit::Error && ran.err.contains(part), "{line}: {ran:#?}");
    }

    /// Formats the data directory.
    #[track_caller]
    pub fn init(&self) {
        self.assert_run("init --config node.toml", Exit::Success, "");
    }

    /// Starts the node. With `format`, it acts like a version that reads no newer command format.
    pub async fn serve(&self, format: Option<&str>) -> Node {
        let mut command = self.command("serve --config node.toml --set insecure_tokens=loopback-only");
        command.envs(format.map(|format| ("PI_COMMAND_FORMAT", format)));
        Node::spawn(&mut command, &self.member.client_address).await
    }

    /// Formats the data directory, starts the node, and forms a region of it alone.
    pub async fn form(&self, format: Option<&str>) -> Node {
        self.init();
        let node = self.serve(format).await;

        let request = BootstrapRequest { region: REGION.into(), members: vec![self.member.clone()] };
        node.operator.bootstrap(request, CallOptions::default()).await.unwrap();
        node
    }
}

/// A node's process, which is killed on drop, and its clients.
pub struct Node {
    pub child: Child,
    log: NamedTempFile,
    pub operator: Client,
    /// A user of tenant acme.
    pub acme: Client,
}

impl Node {
    /// Starts `serve`, and waits until it listens on `address`.
    pub async fn spawn(serve: &mut Command, address: &str) -> Self {
        let log = NamedTempFile::new().unwrap();
        let mut node = Self {
            child: serve.stdout(Stdio::null()).stderr(log.reopen().unwrap()).spawn().unwrap(),
            log,
            operator: client(address, "insecure-operator:root"),
            acme: client(address, "insecure:acme"),
        };

        retry("listen", || {
            assert!(node.child.try_wait().unwrap().is_none(), "the node has exited: {}", node.log());
            std::future::ready(std::net::TcpStream::connect(address))
        })
        .await;
        node
    }

    /// Creates a secret of tenant acme, as soon as the node serves.
    pub async fn create(&self, name: &str) -> Secret {
        let request = CreateRequest { name: name.into(), payload: payload("pw"), ..Default::default() };
        let create = || self.acme.create(request.clone(), CallOptions::default());
        retry("create a secret", create).await.secret.unwrap()
    }

    /// The bytes of a new backup.
    pub async fn backup(&self) -> Vec<u8> {
        let mut pieces =
            self.operator.backup(BackupRequest::default(), CallOptions::default()).await.unwrap();
        let mut bytes = Vec::new();
        while let Some(piece) = pieces.next().await.unwrap() {
            bytes.extend_from_slice(&piece.data);
        }
        bytes
    }

    /// Sends SIGTERM, and asserts that the node exits with 0.
    pub async fn stop(mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        // The node waits up to 5 s for the clients to close their connections, so they must run.
        until("the node exits", async || self.child.try_wait().unwrap().is_some()).await;
        assert_eq!(Exit::from(self.child.wait().unwrap()), Exit::Success, "{}", self.log());
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process has already exited unless the test failed.
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

fn client(address: &str, token: &str) -> Client {
    let builder = Client::builder().endpoints(vec![address.to_owned()]).insecure_plaintext();
    let token = Token::new(token.to_owned()).unwrap();
    builder.token(token).region(REGION.parse().unwrap()).deadline(PATIENCE).connect_lazy().unwrap()
}

/// A payload with bob's login for Docker Hub.
pub fn payload(password: &str) -> Vec<u8> {
    let login = serde_json::json!({"username": "bob", "password": password});
    serde_json::json!({"auths": {"https://index.docker.io/v1/": login}}).to_string().into_bytes()
}

pub fn free_address() -> String {
    pi_dev::reserve_address().unwrap()
}
