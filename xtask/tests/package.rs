//! `cargo xtask package` with the programs that are built for the tests: what the packages contain,
//! and that they work in an empty Debian (`deploy/debian/check.sh`).

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const XTASK: &str = env!("CARGO_BIN_EXE_xtask");

/// A directory that is removed at the end of the test.
struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("pi-{name}-{}", std::process::id()));
        std::fs::create_dir(&dir).unwrap();
        Self(dir)
    }

    fn run(&self, script: &str) -> Output {
        let beside = || Path::new(XTASK).parent().unwrap().into();
        let mut bash = Command::new("bash");
        bash.args(["-e", "-o", "pipefail", "-c", script]).current_dir(&self.0).env("XTASK", XTASK);
        bash.env("PI_BIN_DIR", std::env::var_os("PI_BIN_DIR").unwrap_or_else(beside)).output().unwrap()
    }

    #[track_caller]
    fn ok(&self, script: &str) -> String {
        let ran = self.run(script);
        let out = String::from_utf8_lossy(&ran.stdout).into_owned();
        assert!(ran.status.success(), "{script}\n{out}{}", String::from_utf8_lossy(&ran.stderr));
        out
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn the_packages_are_complete_and_work_in_an_empty_debian() {
    let dir = Scratch::new("packages");
    if !dir.run("command -v dpkg-shlibdeps").status.success() {
        pi_test_report::skip("dpkg-dev is not installed");
        return;
    }
    // xz would take a minute. The umask must not show in the packages.
    dir.ok(r#"umask 077; DPKG_DEB_COMPRESSOR_TYPE=none "$XTASK" package --bin-dir "$PI_BIN_DIR" --out=out"#);
    let charts =
        dir.ok(r#"git -C "$CARGO_MANIFEST_DIR/.." ls-files 'deploy/helm/*/Chart.yaml'"#).lines().count();
    assert_eq!(dir.ok("cd out; sha256sum --check SHA256SUMS").lines().count(), 4 + charts);
    assert_eq!(dir.ok("ls -A out").lines().count(), 5 + charts);
    the_image_is_reproducible_and_runs(&dir);
    for entry in dir.ok("for deb in out/*.deb; do dpkg-deb --contents $deb; done").lines() {
        let fields: Vec<&str> = entry.split_whitespace().collect();
        assert!(["drwxr-xr-x", "-rwxr-xr-x", "-rw-r--r--"].contains(&fields[0]), "{entry}");
        assert!(
            fields[1] == "root/root" && (fields[5] == "./" || fields[5].starts_with("./usr/")),
            "{entry}"
        );
    }

    dir.ok("dpkg-deb --extract out/pi_*.deb .");
    assert_eq!(dir.ok("ls usr/bin"), "docker-credential-pi\npi\npi-credential-provider\n");
    let page = dir.ok("zcat usr/share/man/man1/pi-secret-create.1.gz");
    assert!(page.contains(r"docker\-password\-file") && page.contains(".SH EXAMPLE"), "{page}");
    named_documents_exist(&dir);

    dir.ok("dpkg-deb --extract out/pi-secrets_*.deb .");
    dir.ok("ls usr/share/doc/pi-secrets/deploy/{prometheus/alerts{,-central}.yml,compose/setup.sh}");
    dir.ok("for program in $(ls usr/bin); do ls usr/share/man/man?/$program.?.gz; done");
    named_documents_exist(&dir);
    for found in dir.ok(r"grep -rEo --include='*.md' '\]\([^):#]+[)#]' usr/share/doc").lines() {
        let (page, link) = found.split_once(":](").unwrap();
        assert!(dir.0.join(page).with_file_name(link.trim_end_matches([')', '#'])).exists(), "{found}");
    }

    let installation = dir.ok(r#""$CARGO_MANIFEST_DIR/../deploy/debian/check.sh" out"#);
    println!("{installation}");
    pi_test_report::forward_skips(&installation);
}

fn the_image_is_reproducible_and_runs(dir: &Scratch) {
    let version = env!("CARGO_PKG_VERSION");
    dir.ok(&format!(
        r#"export SOURCE_DATE_EPOCH=$(git -C "$CARGO_MANIFEST_DIR" log -1 --no-show-signature --format=%ct)
        "$CARGO_MANIFEST_DIR/../deploy/image/pack.sh" "$PI_BIN_DIR" pi-secrets {version} again.tar
        cmp again.tar out/*.oci.tar"#
    ));
    if !dir.run("command -v skopeo && [ $(id -u) = 0 ]").status.success() {
        pi_test_report::skip("running the image needs skopeo and root");
        return;
    }

    // skopeo verifies every digest and size.
    dir.ok("skopeo copy --quiet oci-archive:again.tar dir:image && mkdir root");
    dir.ok("tar -xf image/$(ls -S image | head -1) -C root");
    dir.ok("grep -q 'BEGIN CERTIFICATE' root/etc/ssl/certs/ca-certificates.crt");
    for program in ["pi", "pi-region", "pi-gateway", "pi-kubelet"] {
        let printed = dir.ok(&format!("chroot --userspec=65532:65532 root /usr/bin/{program} --version"));
        assert!(printed.contains(version), "{printed}");
    }
}

/// Every document that the extracted programs and units name has been extracted, too.
fn named_documents_exist(dir: &Scratch) {
    let pattern = r"usr/share/doc/pi-secrets/[A-Za-z0-9/-]+\.(md|ya?ml|toml)";
    for found in dir.ok(&format!("LC_ALL=C grep -raEo --exclude-dir=share '{pattern}' usr")).lines() {
        assert!(dir.0.join(found.split_once(':').unwrap().1).is_file(), "{found}");
    }
}

#[test]
fn invalid_options_and_missing_programs_are_named_and_leave_no_files() {
    let dir = Scratch::new("no-packages");
    for (options, error) in [
        ("--bin-dir . --output x", "unknown option \"--output\""),
        ("--bin-dir . --out", "--out needs a directory"),
        ("--bin-dir . --out .", "/pi does not exist"),
    ] {
        let ran = dir.run(&format!(r#""$XTASK" package {options}"#));
        assert!(!ran.status.success() && String::from_utf8_lossy(&ran.stderr).contains(error), "{ran:?}");
    }
    assert_eq!(dir.ok("ls -A"), "");
}
