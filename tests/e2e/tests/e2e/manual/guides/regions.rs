//! Follows `docs/operating/regions.md` on machines from a cluster file. The operator, the tenant's
//! admin and a machine that pulls with Skopeo each have their own home and keys.

use std::fs;
use std::sync::mpsc::{TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use pi_e2e::files::read;
use pi_e2e::generated::GATEWAY;
use pi_e2e::mask::Mask;
use pi_e2e::ssh::Machines;
use pi_e2e::{EU, PATIENCE, Registry, US, assert_has};
use pi_test_report::markdown;

use super::page::{self, Step};
use super::shell::Shell;
use super::{follow_some, shell_in};

const PAGE: &str = "docs/operating/regions.md";
const SECOND_GATEWAY: u8 = 3;
const PULL: &str = "skopeo copy -q docker://registry.example.com/team/app:v1 dir:app";

/// The tenant creates the keys, so the operator never has them. Pulls must use `regcred`, which is
/// the oldest of nine secrets, and the last by name.
const TENANTS_SETUP: &str = r#"export PI_CONFIG=acme.yaml
pi credential create builds --tenant acme --role pull --output ../puller/builds.yaml
pi credential create leaked --tenant acme --role pull --output leaked.yaml
for secret in regcred:bob:old-password push-{8..1}:other:of-another; do
    IFS=: read -r name user password <<<$secret
    echo $password | pi secret create $name --docker-server=registry.example.com \
        --docker-username=$user --docker-password-stdin --dry-run=client -o yaml
    echo ---
done | pi create -f -"#;

struct Site {
    machines: Machines,
    registry: Registry,
    operator: Shell,
    tenant: Shell,
    puller: Shell,
    /// How many blocks of the page have run.
    followed: usize,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_is_added_lost_regained_and_removed_without_a_holders_key() {
    let Some(machines) = Machines::start().await else { return };
    let mut site = Site::with_one_region(machines).await;
    let key = site.puller.must_run("grep -o 'pisk_.*' .pi/config");

    site.add().await;
    site.lose();
    site.regain();
    site.remove().await;

    assert_eq!(site.followed, page::steps(&read(PAGE)).len());
    assert_eq!(site.puller.must_run("grep -o 'pisk_.*' .pi/config"), key);
    assert_eq!(site.operator.run(&format!("grep -rlF {} ~", key.trim())).failures, [1]);
}

impl Site {
    async fn with_one_region(machines: Machines) -> Self {
        let registry = Registry::start(&[("bob", "old-password")]).await.unwrap();
        registry.push("team/app", "v1", 1_000).await.unwrap();
        let [operator, tenant, puller] =
            ["operator", "tenant", "puller"].map(|it| shell_of(it, &machines, &registry));
        let mut site = Self { machines, registry, operator, tenant, puller, followed: 0 };

        site.deploy(&[(US, 1)]).await;
        site.operator.must_run(
            "pi --config config cluster set-quota acme --secrets 9
            pi --config config credential create admin --tenant acme --role admin,manage -o ../tenant/acme.yaml",
        );
        site.tenant.must_run(TENANTS_SETUP);
        site.puller
            .must_run("pi config import builds.yaml; pi integrate podman --write registry.example.com");
        site.puller.must_run(PULL);
        site
    }

    async fn add(&mut self) {
        self.deploy(&[(US, 1), (EU, 2)]).await;
        self.follow("Add");

        // The last step links to the guide for machines that pull.
        let pulling = read("docs/pulling.md");
        let (_, lists) = pulling.split_once("### List the regions and gateways").unwrap();
        for block in markdown::blocks(lists) {
            self.puller.must_run(block.text);
        }
        self.puller.must_run(&format!("PI_REGION={EU} {PULL}"));
        assert_has(&self.login_of_leaked_key(EU), &["old-password"]);
    }

    fn lose(&mut self) {
        self.machines.systemctl(1, "stop pi-region");
        self.puller.must_run(PULL);
        self.await_outage();

        self.registry.set_password("bob", "new-password").unwrap();
        self.tenant.must_run("echo new-password >new-password");
        self.follow("Down");
        self.operator.must_run("pi --config config cluster set-quota acme --secrets 12 -r eu-west1");
        self.tenant
            .must_run("pi credential create ci --tenant acme --role pull -r eu-west1 --output ci.yaml");
        self.puller.must_run(PULL);
    }

    fn regain(&mut self) {
        self.machines.systemctl(1, "start pi-region");
        self.await_region(US);

        // The returned region has the old password and the leaked key. No pull may use either.
        for step in steps_of("Returned or restored") {
            self.puller.must_run(PULL);
            for region in [US, EU] {
                assert_has(&self.login_of_leaked_key(region), &["this credential is disabled"]);
            }
            self.run(&step);
        }
        let warnings = self.operator.must_run("pi --config config credential list >/dev/null");
        assert_eq!(Mask::default().apply(&warnings), "");
        self.tenant.must_run("pi --config ci.yaml auth whoami -r us-central1");
        assert_has(&self.operator.must_run("pi --config config get tenants acme -r us-central1"), &["9/12"]);
        self.puller.must_run(&format!("PI_REGION={US} {PULL}"));
    }

    /// Waits until the gateways count the loss of a leader as an outage. Time is the subject here.
    fn await_outage(&self) {
        std::thread::sleep(Duration::from_secs(4));
    }

    /// The region dies after the last copy, and one client still lists it while it is removed.
    async fn remove(&mut self) {
        let steps = steps_of("Remove");
        let (copy, later_steps) = steps.split_first().unwrap();
        self.run(copy);

        self.machines.systemctl(1, "stop pi-region");
        let mut forgotten = shell_of("puller", &self.machines, &self.registry);
        forgotten.must_run("cp .pi/config unchanged && export PI_CONFIG=~/unchanged");
        assert_has(&forgotten.must_run(PULL), &["us-central1 is unavailable"]);

        let (removing, removed) = sync_channel::<()>(0);
        let pulls = std::thread::spawn(move || {
            let mut pulled = 0;
            while removed.try_recv() == Err(TryRecvError::Empty) {
                forgotten.must_run(PULL);
                pulled += 1;
            }
            println!("{pulled} pulls during the removal");
            assert!(pulled > 0);
            forgotten.must_run(PULL)
        });

        later_steps.iter().for_each(|step| self.run(step));
        self.deploy(&[(EU, 2)]).await;
        self.machines.run("restart --gateways --wait 5m").await.succeeded();
        drop(removing);
        assert_has(&pulls.join().unwrap(), &["unknown region us-central1: it is removed"]);

        assert!(!self.puller.must_run(PULL).contains(US));
        self.operator.must_run("pi --config config cluster backup --output last.pibackup");
    }

    /// Deploys and forms these regions, each with the machine of its only node.
    async fn deploy(&self, regions: &[(&str, u8)]) {
        let cluster = &self.machines.cluster;
        let mut file =
            format!("name = 'pi'\ngateways = {:?}\n", [GATEWAY, SECOND_GATEWAY].map(|it| cluster.host(it)));
        for (name, machine) in regions {
            file += &format!("regions.{name}.nodes.1 = '{}'\n", cluster.host(*machine));
        }
        fs::write(cluster.file(), file).unwrap();

        self.machines.run("deploy --new --wait 5m").await.succeeded();
        self.machines.run("form --config config --wait 5m").await.succeeded();
    }

    fn follow(&mut self, heading: &str) {
        steps_of(heading).iter().for_each(|step| self.run(step));
    }

    /// Runs a block as the person whose configuration it names.
    fn run(&mut self, step: &Step) {
        let shell = match step.commands.split_whitespace().nth(2) {
            Some("./config") => &mut self.operator,
            Some("acme.yaml") => &mut self.tenant,
            _ => &mut self.puller,
        };
        follow_some(PAGE, shell, |other| other.commands == step.commands);
        self.followed += 1;
    }

    /// The region's answer, which is a login or a refusal.
    fn login_of_leaked_key(&mut self, region: &str) -> String {
        let get = format!("docker-credential-pi --config leaked.yaml --region {region} get");
        self.tenant.run(&format!("{get} <<<registry.example.com")).output
    }

    /// Waits until both gateways reach a region that has just started.
    fn await_region(&mut self, region: &str) {
        let deadline = Instant::now() + PATIENCE;
        for gateway in ["pi.example.com", "pi2.example.com"] {
            let whoami = format!("pi --config config --server {gateway}:7100 auth whoami -r {region}");
            while !self.operator.run(&whoami).failures.is_empty() {
                assert!(Instant::now() < deadline, "{gateway} does not reach {region}");
                std::thread::sleep(Duration::from_millis(250));
            }
        }
    }
}

fn steps_of(heading: &str) -> Vec<Step> {
    page::steps(markdown::section(&read(PAGE), heading))
}

fn shell_of(person: &str, machines: &Machines, registry: &Registry) -> Shell {
    let home = machines.cluster.path("..").join(person);
    fs::create_dir_all(&home).unwrap();

    let mut shell = shell_in(&home);
    shell.must_run(&format!("export SSL_CERT_FILE={:?} XDG_RUNTIME_DIR=$HOME", registry.ca()));
    shell.substitute("registry.example.com", registry.address());
    shell.substitute("pi.example.com", &machines.cluster.host(GATEWAY));
    shell.substitute("pi2.example.com", &machines.cluster.host(SECOND_GATEWAY));
    shell
}
