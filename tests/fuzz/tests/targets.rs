//! Replays every fuzz target's seeds and corpus, without libFuzzer.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, thread};

use pi_fuzz::target::Target;
use pi_fuzz::targets;
use pi_proto::methods::PUBLIC_METHODS;

fn corpus() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("corpus")
}

/// A target's inputs, each with a name for failures.
fn inputs(target: &Target) -> Vec<(String, Vec<u8>)> {
    let mut inputs = vec![(format!("empty input of {}", target.name), Vec::new())];
    for (number, seed) in (target.seeds)().into_iter().enumerate() {
        inputs.push((format!("seed {number} of {}", target.name), seed));
    }

    // A new target has no directory yet.
    for entry in fs::read_dir(corpus().join(target.name)).into_iter().flatten() {
        let path = entry.expect("an entry").path();
        inputs.push((path.display().to_string(), fs::read(&path).expect("a file")));
    }
    inputs
}

#[test]
fn no_input_of_the_corpus_makes_a_decoder_panic_or_contradict_itself() {
    let mut findings = Vec::new();
    for target in targets::all() {
        let mut accepts_some = false;
        for (name, input) in inputs(&target) {
            // A stack overflow aborts the process, and its message shows only the thread's name.
            let replay = thread::Builder::new().name(name.clone()).spawn(move || (target.run)(&input));
            match replay.expect("a thread").join() {
                Ok(outcome) => accepts_some |= outcome.is_ok(),
                Err(_) => findings.push(format!("{name} causes a panic")),
            }
        }

        // Without a valid input to start from, the fuzzer rarely gets past the first check.
        if !accepts_some {
            findings.push(format!("{} accepts none of its inputs: add a valid seed", target.name));
        }
    }
    assert!(findings.is_empty(), "\n  {}", findings.join("\n  "));
}

#[test]
fn target_names_are_unique_and_every_corpus_has_a_target() {
    let names: Vec<_> = targets::all().iter().map(|target| target.name).collect();
    let unique: BTreeSet<_> = names.iter().copied().collect();
    assert_eq!(unique.len(), names.len());
    for entry in fs::read_dir(corpus()).expect("the corpus") {
        let name = entry.expect("an entry").file_name().to_string_lossy().into_owned();
        assert!(unique.contains(name.as_str()), "corpus/{name} belongs to no target");
    }
}

/// The targets for requests, each with the methods whose parser it runs.
const FUZZED: &[(&str, &[&str])] = &[
    ("create", &["Secrets/Create"]),
    ("update", &["Secrets/Update", "History/UpdateAndPurge"]),
    (
        "delete",
        &["Secrets/Delete", "History/DeleteAndPurge", "DryRuns/DeleteSecret", "DryRuns/DeleteAndPurge"],
    ),
    ("get_and_access", &["Secrets/Get", "Secrets/Access", "Secrets/AccessImage"]),
    ("list", &["Secrets/List", "History/ListDeleted", "Pods/List"]),
    ("watch", &["Secrets/Watch"]),
    ("pod", &["Pods/Create"]),
    ("bootstrap", &["Admin/Bootstrap"]),
    (
        "credentials",
        &[
            "Credentials/CreateCredential",
            "Credentials/ListCredentials",
            "Credentials/SetCredentialRoles",
            "Tenants/ApplyCredential",
        ],
    ),
    ("kubelets", &["Nodes/Register", "Nodes/ReportPod"]),
];

/// The methods without a target. Their requests have no documents, only short fields such as names,
/// numbers, addresses and tokens.
const NOT_FUZZED: &[&str] = &[
    "Admin/Backup",
    "Admin/GetHistory",
    "Admin/ReportBackup",
    "Admin/SetHistory",
    "Admin/SetQuota",
    "Admin/Status",
    "Audit/ListAuditRows",
    "Audit/ListTenantAuditRows",
    "Credentials/DeleteCredential",
    "Credentials/GetCaller",
    "Credentials/SetCredentialDisabled",
    "DryRuns/DeleteCredential",
    "DryRuns/DeletePod",
    "DryRuns/SetHistory",
    "DryRuns/SetQuota",
    "History/ListVersions",
    "History/Rollback",
    "Keys/GetRotation",
    "Keys/RotateKey",
    "Members/AddNode",
    "Members/DrainNode",
    "Members/FinalizeUpgrade",
    "Members/InspectRegion",
    "Members/MoveNode",
    "Members/RemoveNode",
    "Members/ReserveNode",
    "Members/TransferLeader",
    "Members/UndrainNode",
    "Nodes/Delete",
    "Nodes/Heartbeat",
    "Nodes/List",
    "Nodes/Watch",
    "Pods/Delete",
    "Pods/Get",
    "Pods/Watch",
    "Readers/ListReaders",
    "Regions/GetRegion",
    "Regions/ListRegions",
    "Tenants/ListRegistryUsers",
    "Tenants/ListTenants",
];

#[test]
fn every_method_has_a_target_or_is_known_to_have_none() {
    let mut listed = BTreeSet::from_iter(NOT_FUZZED.iter().copied());
    for (name, methods) in FUZZED {
        assert!(targets::all().iter().any(|target| target.name == *name), "there is no target {name}");
        listed.extend(methods.iter().copied());
    }

    for method in PUBLIC_METHODS.iter().filter_map(|path| path.rsplit('.').next()) {
        assert!(listed.remove(method), "add {method} to a target and to FUZZED, or to NOT_FUZZED");
    }
    assert!(listed.is_empty(), "these methods do not exist: {listed:?}");
}
