//! Follows the guides that `docs/README.md` lists, on the cluster of the tutorial.
//!
//! The reader has one shell and one directory, and is also root on node 1 of `us-central1`. A local
//! registry takes the place of `registry.example.com`.

use std::collections::BTreeSet;
use std::path::Path;

use pi_dev::{Cluster, Role};
use pi_e2e::files::{read, root};
use pi_e2e::{Registry, US};
use pi_test_report::markdown;

use super::again::Passes;
use super::page::Step;
use super::shell::Shell;
use super::{follow, shell_in};

/// The guides that are followed here. A guide may use what an earlier one has created.
const FOLLOWED: &[&str] = &[
    "pulling.md",
    "pulling/docker.md",
    "pulling/podman.md",
    "pulling/ci.md",
    "pulling/pipeline.md",
    "pulling/kubernetes.md",
    "pulling/login.md",
    "rotating.md",
    "rotating-on-a-schedule.md",
    "undoing.md",
    "leaked.md",
    "api.md",
    "operating/api-credentials.md",
    "operating/sizing.md",
    "operating/keys-and-certificates.md",
    "operating/sealing.md",
    "operating/observing.md",
    "operating/kubelets.md",
    "operating/restarting.md",
    "operating/upgrading.md",
    "operating/backups.md",
    "operating/audit.md",
    "operating/clocks.md",
];

/// The guides that are not followed here, and what each needs.
const LEFT_OUT: &[(&str, &str)] = &[
    ("install.md", "the packages: see `tests/machines/check.sh`"),
    ("tutorial.md", "nothing: it runs before these guides"),
    ("troubleshooting.md", "a fault"),
    ("reference/alarms.md", "a fault"),
    ("reference/limits.md", "nothing: it has no blocks"),
    ("operating/kubernetes-gitops.md", "Kubernetes: see `cargo xtask chart`"),
    ("operating/kubernetes-regions.md", "Kubernetes: see `cargo xtask chart`"),
    ("operating/kubernetes-failures.md", "Kubernetes: see `cargo xtask chart`"),
    ("operating/kubernetes-sync.md", "Kubernetes: see `roles.rs`"),
    ("operating/kubernetes-moving.md", "Kubernetes: see `moving.rs`"),
    ("operating/kubernetes.md", "Kubernetes: see `cargo xtask chart`"),
    ("operating/kubernetes-backups.md", "Kubernetes: see `cargo xtask chart`"),
    ("operating/kubernetes-keys.md", "Kubernetes: see `cargo xtask chart`"),
    ("../deploy/README.md", "Docker or Kubernetes"),
    ("company.md", "Kubernetes: see `company.rs`"),
    ("renewing.md", "a credential helper and Kubernetes: see `roles.rs`"),
    ("operating/oidc.md", "an issuer: see `roles.rs`"),
    ("operating/access-manifests.md", "an issuer: see `keyless.rs`"),
    ("operating/single-sign-on.md", "an identity provider: see `roles.rs`"),
    ("operating/production.md", "several machines: see `tests/machines/check.sh`"),
    ("operating/emergencies.md", "several machines: see `tests/machines/check.sh`"),
    ("operating/load-balancers.md", "a balancer: see `servers/balancers.rs`"),
    ("operating/regions.md", "a cluster file: see `regions.rs`"),
    ("operating/scaling.md", "further machines: see `tests/machines/check.sh`"),
];

const OUTSIDE_CA: &str = "docs/reference/outside-ca.md";

/// The password that the tutorial leaves in `regcred`.
pub const PASSWORD: &str = "new";

/// Follows every guide, in the shell that has followed the tutorial.
pub fn follow_guides(
    reader: &mut Shell,
    home: &Path,
    cluster: &Cluster,
    registry: &Registry,
    passes: Passes,
) {
    reader.must_run(&format!("export SSL_CERT_FILE={:?}", registry.ca()));
    act_as_node(reader, home, cluster);

    for &guide in FOLLOWED {
        let page = format!("docs/{guide}");
        reader.must_run("cd");
        match guide {
            "pulling/docker.md" | "pulling/podman.md" => {
                let setup = format!("pi config import {home:?}/builds.yaml");
                on_another_machine(&page, registry, &setup, passes);
            }
            "pulling/ci.md" => {
                let setup = format!("PI_CREDENTIAL=$(<{home:?}/builds.yaml)");
                on_another_machine(&page, registry, &setup, passes);
            }
            "operating/keys-and-certificates.md" => {
                passes.follow(&page, reader);
                // That page has the single commands, whose CA a later guide uses.
                reader.must_run("mkdir single && cd single");
                passes.follow_some(OUTSIDE_CA, reader, |step| !checks_a_backup(step));
                reader.must_run("mkdir -p ~/keys && cp -a ca ~/keys/");
            }
            "operating/backups.md" => {
                passes.follow(&page, reader);
                // The archive checks the backup that the guide has taken.
                passes.follow_some(OUTSIDE_CA, reader, checks_a_backup);
                passes.follow("docs/reference/machines.md", reader);
            }
            "rotating.md" => {
                registry.set_password("bob", "rotated").unwrap();
                reader.must_run("echo rotated >new-password");

                // On a slow machine, `pi` also prints that it waits.
                let current = "pi secret history regcred 2>&1 | awk '/ current / {printf $1}'";
                let revision = reader.must_run(current);
                reader.substitute("--to-revision REVISION", &format!("--to-revision {revision}"));
                // The rotation and its undo are two procedures. `rotation.rs` has the searches.
                for is_undo in [false, true] {
                    let is_chosen = |step: &Step| {
                        step.commands.contains("rollback") == is_undo && !step.commands.contains("outdated")
                    };
                    passes.follow_some(&page, reader, is_chosen);
                }
            }
            "api.md" => match pi_e2e::python::environment() {
                Ok(python) => follow_with_python(&page, reader, home, &python),
                Err(error) => pi_test_report::skip(&format!("{page} needs python3 and PyPI: {error:#}")),
            },
            _ => passes.follow(&page, reader),
        }
    }
}

fn checks_a_backup(step: &Step) -> bool {
    step.commands.contains("us.pibackup")
}

#[test]
fn each_guide_of_the_index_is_followed_or_has_a_reason_to_be_left_out() {
    let index = read("docs/README.md");
    let sections = ["The usual tasks", "Further guides"].map(|heading| markdown::section(&index, heading));
    let links = sections.iter().flat_map(|text| text.split("](").skip(1));
    let listed = BTreeSet::from_iter(links.filter_map(|link| link.split([')', '#']).next()));

    let left_out = LEFT_OUT.iter().map(|(page, _)| page);
    assert_eq!(listed, FOLLOWED.iter().chain(left_out).copied().collect());
}

/// Gives the reader the files, the monitoring port and the service of node 1.
fn act_as_node(reader: &mut Shell, home: &Path, cluster: &Cluster) {
    let node = cluster.process(Role::Region, US, 1);
    reader.substitute("/etc/pi-region.toml", node.config().to_str().unwrap());
    reader.substitute("/mnt/copy", node.dir.join("data/audit").to_str().unwrap());
    reader.substitute("localhost:7103", &node.monitor().unwrap());
    reader.substitute("/etc/pi-region/", &format!("{}/etc/", home.display()));
    reader.substitute("/var/tmp/us.pibackup", &format!("{}/tmp/us.pibackup", home.display()));
    reader.substitute("-o pi-region", "-o $UID");

    // After 20 minutes `sleep` ends the shell, so that an `until` loop cannot hang the test.
    let dir = &cluster.spec().dir;
    reader.must_run(&format!(
        r#"mkdir ~/etc ~/tmp
        cp {dir:?}/keys/seal-{US} ~/seal.keys
        sleep() {{ ((SECONDS < 1200)) || exit; command sleep "$@"; }}
        runuser() {{ [ "$1 $2 $3" = '-u pi-region --' ] && "${{@:4}}"; }}
        systemctl() {{
            local pid=$(pi-dev status --dir {dir:?} | awk '$1 == "region" && $2 == "{US}" && $3 == 1 {{print $4}}')
            [ "$*" = 'restart pi-region' ] && kill $pid || return 1
            while pi-dev status --dir {dir:?} | awk '{{print $4}}' | grep -qx $pid; do sleep 0.1; done
            pi-dev up --dir {dir:?} --detach
        }}"#
    ));
}

/// Follows a page as a user who has only the pull credential.
fn on_another_machine(page: &str, registry: &Registry, setup: &str, passes: Passes) {
    let home = tempfile::tempdir().unwrap();
    let mut shell = shell_in(home.path());
    shell.must_run(&format!("export SSL_CERT_FILE={:?} XDG_RUNTIME_DIR=$HOME\n{setup}", registry.ca()));
    shell.substitute("registry.example.com", registry.address());
    passes.follow(page, &mut shell);
}

/// Follows a page that starts in a checkout, with a Python that already has its packages.
fn follow_with_python(page: &str, reader: &mut Shell, home: &Path, python: &Path) {
    std::os::unix::fs::symlink(root().join("proto"), home.join("proto")).unwrap();
    reader.substitute("venv/bin/python", python.to_str().unwrap());
    reader.must_run("export TMPDIR=~/tmp");
    follow(page, reader);

    // grpcurl needs these two values.
    reader.must_run(
        "openssl s_client -alpn h2 -verify_return_error -CAfile api-ca.crt -connect $GATEWAY >/dev/null",
    );
}
