//! Interoperability with a Python client: grpcio stubs generated from `/proto`, and PyJWT.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use pi_dev::bin_dir;
use pi_e2e::{EU, US, shared, tenant};
use serde_json::{Value, json};

/// The client's PyPI dependencies.
const PACKAGES: [&str; 4] = ["grpcio", "grpcio-tools", "PyJWT", "cryptography"];

/// Creates a virtual environment with [`PACKAGES`] in the target directory, once. Returns its
/// `python`.
pub fn environment() -> Result<PathBuf> {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _alone = INSTALLING.lock();

    let target = bin_dir()?;
    let target = target.parent().context("the binaries lie in a target directory")?;
    let dir = target.join("e2e-python");
    let python = dir.join("bin/python");
    // The count in the marker's name triggers another install when a package is added.
    let ready = dir.join(format!("ready-{}", PACKAGES.len()));
    if ready.exists() {
        return Ok(python);
    }
    run(Command::new("python3").args(["-m", "venv"]).arg(&dir)).context("python3 -m venv")?;
    let install =
        ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--retries=1", "--timeout=20"];
    run(Command::new(&python).args(install).args(PACKAGES))
        .with_context(|| format!("pip install {}", PACKAGES.join(" ")))?;
    std::fs::write(ready, "")?;
    Ok(python)
}

fn run(command: &mut Command) -> Result<Output> {
    let output = command.stdin(Stdio::null()).output()?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim_end());
    }
    Ok(output)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generated_python_client_signs_creates_reads_and_watches() {
    let python = match tokio::task::spawn_blocking(environment).await.unwrap() {
        Ok(python) => python,
        Err(error) => {
            pi_test_report::skip(&format!("grpcio needs python3 and PyPI: {error:#}"));
            return;
        }
    };
    let cluster = shared().await.unwrap();
    let keys = cluster.tenant_keys(&tenant("python")).await.unwrap();
    let manifest_dir = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it");
    let root = Path::new(&manifest_dir);
    let generated = tempfile::tempdir().unwrap();
    let mut command = Command::new(python);
    command
        .arg(root.join("tests/python/client.py"))
        .arg(root.join("../../proto").canonicalize().unwrap())
        .arg(generated.path())
        .arg(cluster.ca().unwrap())
        .args([&cluster.gateways()[0], "pi-dev", US])
        .env("PI_ACCESS_KEY", keys.access_key_id.as_str())
        .env("PI_SECRET_KEY", keys.secret_key.to_text().as_str());
    let output = tokio::task::spawn_blocking(move || run(&mut command)).await.unwrap().unwrap();
    let results: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        results,
        json!({
            "generation": 1,
            "same_uid": true,
            "same_payload": true,
            "events": [["KIND_EXISTING", "first"], ["KIND_SYNCED", ""], ["KIND_CREATED", "second"]],
            "refused": ["ALREADY_EXISTS", true, true],
            "listed": ["first", "second"],
            "quota": [2, 8],
            "regions": [EU, US],
        })
    );
}
