//! The cluster directory of a release, and the machines that it installed, keep their keys.
//! `region_chart.rs` gives the release's Helm values to the chart.

use std::fs;
use std::path::Path;
use std::process::Command;

use pi_e2e::Exit;
use pi_e2e::command::succeed;
use pi_e2e::files::{Files, assert_unchanged, files_below};
use pi_e2e::released::Directories;

/// The releases whose fixtures have cluster directories.
const VERSIONS: [&str; 17] = [
    "0.4.0", "0.5.0", "0.6.0", "0.6.1", "0.6.2", "0.7.0", "0.7.1", "0.8.0", "0.9.0", "0.10.0", "0.11.0",
    "0.11.1", "0.12.0", "0.13.0", "0.14.0", "0.15.0", "0.16.0",
];

// The cluster directories in a release's archive.
const ON_MACHINES: &str = "machines";
const ONE_REGION_IN_KUBERNETES: &str = "kubernetes";
const TWO_REGIONS_IN_KUBERNETES: &str = "several";

/// The root directories of the machines that the release installed from [`ON_MACHINES`].
const INSTALLED: &str = "roots";
/// A place for root directories that the archive does not have.
const EMPTY_MACHINES: &str = "new";

/// The files that a cluster directory must have after `generate`: those of the release, with the
/// rule for backups in `.gitignore`, which releases before 0.13.0 lack.
fn expected_files(released: &Directories, name: &str) -> Files {
    let mut files = files_below(&released.path(name));
    let ignored = files.get_mut(&released.path(name).join(".gitignore")).unwrap();
    if !String::from_utf8_lossy(ignored).contains("*.pibackup*\n") {
        ignored.extend(b"*.pibackup*\n");
    }
    files
}

/// Since 0.15.0, the generated values also name the CAs. No other byte may differ.
fn assert_only_cas_are_added(mut files: Files) {
    let is_values = |path: &Path, bytes: &[u8]| {
        path.ends_with("values.yaml") && String::from_utf8_lossy(bytes).contains("generated:")
    };
    for (path, before) in files.extract_if(.., |path, bytes| is_values(path, bytes)) {
        let (before, now) = (String::from_utf8(before).unwrap(), fs::read_to_string(&path).unwrap());
        let (cas, rest): (Vec<_>, Vec<_>) =
            now.split_inclusive('\n').partition(|it| it.starts_with("  caIds: "));
        assert_eq!(cas.len(), 1, "{}", path.display());

        let kept = if before.contains("caIds") { now.clone() } else { rest.concat() };
        assert_eq!(kept, before, "{}", path.display());
    }
    assert_unchanged(&files);
}

#[test]
#[ignore = "slow"]
fn git_ignores_the_backups_in_a_directory_of_a_release() {
    let released = Directories::of("0.11.1");
    released.generate(ONE_REGION_IN_KUBERNETES);

    let dir = released.path(ONE_REGION_IN_KUBERNETES);
    succeed(Command::new("git").arg("init").current_dir(&dir));
    for name in ["us.pibackup", "us.pibackup.revision-7", "us.pibackup.partial-9", "fetched/us.pibackup"] {
        succeed(Command::new("git").args(["check-ignore", name]).current_dir(&dir));
    }
}

#[test]
#[ignore = "slow"]
fn a_single_region_in_kubernetes_gets_the_same_bytes_as_from_0_7_1() {
    let released = Directories::of("0.7.1");
    let files = expected_files(&released, ONE_REGION_IN_KUBERNETES);

    released.generate(ONE_REGION_IN_KUBERNETES);
    assert_only_cas_are_added(files);
}

/// The steps share each release's directories, because compiling its clock costs more than a step.
#[test]
#[ignore = "slow"]
fn the_directories_and_the_machines_of_every_release_keep_their_keys() {
    let mut has_several_regions = false;
    for version in VERSIONS {
        println!("checking {version}");
        let released = Directories::of(version);
        has_several_regions |= version == "0.8.0";
        if has_several_regions {
            several_regions_in_kubernetes_get_the_same_bytes(&released);
        }

        the_host_files_give_a_new_machine_the_same_keys(&released);
        the_installed_machines_keep_their_keys_and_data(&released);
        the_formed_region_gets_no_new_keys(&released);
    }
}

fn several_regions_in_kubernetes_get_the_same_bytes(released: &Directories) {
    let files = expected_files(released, TWO_REGIONS_IN_KUBERNETES);

    released.generate(TWO_REGIONS_IN_KUBERNETES);
    assert_only_cas_are_added(files);
}

fn the_host_files_give_a_new_machine_the_same_keys(released: &Directories) {
    released.install(EMPTY_MACHINES);

    let [old, new] = [INSTALLED, EMPTY_MACHINES].map(|roots| released.installed_keys(roots).into_values());
    assert!(old.eq(new), "the installed keys differ");
}

fn the_installed_machines_keep_their_keys_and_data(released: &Directories) {
    let mut kept = released.installed_keys(INSTALLED);
    kept.extend(files_below(&released.path(INSTALLED).join("127.0.4.1/var")));
    kept.extend(files_below(&released.path(ON_MACHINES).join("formed")));

    released.install(INSTALLED);
    released.generate(ON_MACHINES);
    released.install(INSTALLED);

    assert_unchanged(&kept);
}

fn the_formed_region_gets_no_new_keys(released: &Directories) {
    for ignored_by_git in ["keys", "hosts"] {
        fs::remove_dir_all(released.path(ON_MACHINES).join(ignored_by_git)).unwrap();
    }

    let refused = released.pi_region(ON_MACHINES, &["generate", "cluster.toml", "--new"]);
    refused.exits(Exit::Error).reports("formed");
    assert!(!released.path(ON_MACHINES).join("keys/ca/ca.key").exists());
}
