//! Tests of what `install` asks of a machine's services. `tests/e2e` covers the files.

use std::cell::Cell;
use std::fs;

use anyhow::ensure;

use super::*;
use crate::setup::generate;
use crate::setup::report::Warnings;
use crate::setup::rotate::{self, Kind, Step};

#[derive(Default)]
struct FakeMachine {
    is_enabled: Cell<bool>,
    is_broken: bool,
}

impl Machine for FakeMachine {
    fn hand_over(&self, _: Program, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn enable(&self, _: Program) -> Result<()> {
        ensure!(!self.is_broken, "interrupted");
        self.is_enabled.set(true);
        Ok(())
    }

    fn activate(&self, _: Program, _: Process) -> Result<Activated> {
        Ok(if self.is_enabled.get() { Activated::Started } else { Activated::Disabled })
    }
}

/// Writes a cluster file whose region has these lines, and generates the file of 127.0.0.1.
fn generate_bundle(dir: &Path, region: &str) -> Bundle {
    let file = dir.join("cluster.toml");
    fs::write(&file, format!("name = 'pi'\ngateways = ['127.0.0.2']\n[regions.eu]\n{region}")).unwrap();
    generate::run(&file, &generate::Options { creates_keys: true, ..Default::default() }).unwrap();
    read_bundle(dir)
}

fn read_bundle(dir: &Path) -> Bundle {
    Bundle::parse(&disk::read(&dir.join("hosts/127.0.0.1")).unwrap()).unwrap()
}

/// The options of `pi-region install --root ROOT`.
const fn options(root: &Path) -> Options<'_> {
    Options {
        root,
        takes_over: false,
        replaces_seal_keys: false,
        steps_back: false,
        is_dry_run: false,
        is_for_restore: false,
        set_aside: &[],
    }
}

#[test]
fn only_a_new_node_is_enabled_even_after_an_interruption() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    let install = |id: u64, machine: FakeMachine| {
        let bundle = generate_bundle(dir.path(), &format!("nodes.{id} = '127.0.0.1'"));
        run(&bundle, &options(&root), &machine).map(|_| machine.is_enabled.get())
    };

    install(1, FakeMachine { is_broken: true, ..FakeMachine::default() }).unwrap_err();
    assert!(install(1, FakeMachine::default()).unwrap());
    assert!(!install(1, FakeMachine::default()).unwrap());

    fs::remove_dir_all(root.join("var/lib/pi-region")).unwrap();
    assert!(install(2, FakeMachine::default()).unwrap());
}

#[test]
fn a_changed_setting_is_reported_until_the_server_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let pending =
        |run_id, changed: &[String]| record_pending(&dir.path().join("record"), run_id, changed).unwrap();
    assert_eq!(pending("first", &["b".into()]), ["b"]);
    assert_eq!(pending("first", &[]), ["b"]);
    assert_eq!(pending("first", &["a".into(), "b".into()]), ["a", "b"]);
    assert!(pending("second", &[]).is_empty());
    assert_eq!(pending("second", &["c".into()]), ["c"]);
}

/// A machine's file normally records the stage of each seal key, from which `install` sees that a
/// file would undo a rotation. Files of 0.5.0 have only a *serial*, which rises with each change.
#[test]
fn files_of_0_5_0_rotate_a_seal_key_and_do_not_bring_it_back() {
    let dir = tempfile::tempdir().unwrap();
    let (file, root) = (dir.path().join("cluster.toml"), dir.path().join("root"));
    generate_bundle(dir.path(), "nodes.1 = '127.0.0.1'");
    let install = |bundle: &Bundle| {
        let options = Options { replaces_seal_keys: true, ..options(&root) };
        run(bundle, &options, &FakeMachine::default()).map_err(|error| format!("{error:#}"))
    };

    let [_, activated, retired] =
        [(Step::Add, 1), (Step::Activate, 2), (Step::Retire, 3)].map(|(step, serial)| {
            let options = rotate::Options {
                kind: Kind::SealKey,
                step,
                region: None,
                ca_key: None,
                wait: None,
                warnings: Warnings::default(),
            };
            rotate::run(&file, &options).unwrap();
            let mut bundle = read_bundle(dir.path());
            // Without the records of the stages, the file is as 0.5.0 generated it.
            bundle.servers[0].files.retain(|name, _| !is_record(name));
            bundle.servers[0].files.insert(SERIAL_FILE.to_owned(), serial.to_string());
            install(&bundle).unwrap();
            bundle
        });
    // The machine has recorded the stages itself, in `seal.stages`.
    assert!(install(&activated).unwrap_err().contains("would bring back the retired seal key"));

    // Make the machine as `install` of 0.5.0 left it, so that only the serial can refuse the file.
    fs::remove_file(root.join("etc/pi-region/seal.stages")).unwrap();
    fs::write(root.join("etc/pi-region/serial"), retired.servers[0].serial().to_string()).unwrap();
    assert!(install(&activated).unwrap_err().contains("has earlier seal keys"));
    install(&retired).unwrap();
}

#[test]
fn only_the_data_of_a_named_node_is_set_aside_also_after_an_interruption() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    let data = root.join("var/lib/pi-region");
    let install = |id: u64, set_aside: &[u64]| {
        let bundle = generate_bundle(dir.path(), &format!("nodes.{id} = '127.0.0.1'"));
        run(&bundle, &Options { set_aside, ..options(&root) }, &FakeMachine::default())
    };

    install(1, &[]).unwrap();
    let marker = fs::read(data.join(MARKER_FILE)).unwrap();
    install(1, &[1]).unwrap();
    install(3, &[2]).unwrap_err();
    assert!(!data.join(".set-aside").exists());

    let kept = data.join(".set-aside/node-1");
    fs::create_dir_all(&kept).unwrap();
    fs::rename(data.join("db"), kept.join("db")).unwrap();
    for _ in 0..2 {
        install(3, &[1, 2]).unwrap();
        assert_eq!(fs::read(kept.join(MARKER_FILE)).unwrap(), marker);
    }

    // Node 3 has lost its marker, and its place is taken.
    fs::remove_file(data.join(MARKER_FILE)).unwrap();
    fs::create_dir_all(data.join(".set-aside/node-3/db")).unwrap();
    install(4, &[1, 2, 3]).unwrap();
    assert!(data.join(".set-aside/node-3.2/db/CURRENT").exists() && kept.join("db/CURRENT").exists());
}

#[test]
fn an_audit_trail_on_another_disk_is_set_aside_there_even_if_the_data_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (root, trail) = (dir.path().join("root"), dir.path().join("audit"));
    let install = |id: u64| {
        let region = format!("nodes.{id} = '127.0.0.1'\nsettings.audit.dir = {trail:?}");
        let options = Options { set_aside: &[1, 2], ..options(&root) };
        run(&generate_bundle(dir.path(), &region), &options, &FakeMachine::default()).unwrap();
        fs::write(pi_audit::files::segment_path(&trail, 1), id.to_string()).unwrap();
    };

    install(1);
    fs::write(trail.join("unrelated"), "").unwrap();
    install(2);
    fs::remove_dir_all(root.join("var/lib/pi-region")).unwrap();
    install(3);

    for id in ["1", "2"] {
        let kept = pi_audit::files::segment_path(&trail.join(format!(".set-aside/node-{id}")), 1);
        assert_eq!(fs::read_to_string(kept).unwrap(), id);
    }
    assert!(trail.join("unrelated").exists());
}
