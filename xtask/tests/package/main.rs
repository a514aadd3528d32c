//! `cargo xtask package` with the programs that are built for the tests: what the packages contain,
//! and that they work in an empty Debian (`deploy/debian/check.sh`).

mod release;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;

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

    #[track_caller]
    fn fails(&self, script: &str, error: &str) {
        let ran = self.run(script);
        assert!(!ran.status.success() && String::from_utf8_lossy(&ran.stderr).contains(error), "{ran:?}");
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
    if pi_test_report::static_clients_or_skip().is_none() {
        return;
    }
    // Full compression would take minutes. The umask must not show in the packages.
    dir.ok(r#"umask 077; export DPKG_DEB_COMPRESSOR_TYPE=none GZIP=-1
        "$XTASK" package --bin-dir "$PI_BIN_DIR" --out=out"#);
    let charts =
        dir.ok(r#"git -C "$CARGO_MANIFEST_DIR/.." ls-files 'deploy/helm/*/Chart.yaml'"#).lines().count();
    assert_eq!(dir.ok("cd out; sha256sum --check SHA256SUMS").lines().count(), 6 + charts);
    assert_eq!(dir.ok("ls -A out").lines().count(), 7 + charts);
    the_image_is_reproducible_and_runs(&dir);
    the_clients_need_no_library(&dir);
    every_file_can_be_passed_on(&dir);
    the_sbom_lists_what_the_programs_contain(&dir);
    the_charts_are_in_both_places(&dir);
    for entry in dir.ok("for deb in out/*.deb; do dpkg-deb --contents $deb; done").lines() {
        let fields: Vec<&str> = entry.split_whitespace().collect();
        assert!(["drwxr-xr-x", "-rwxr-xr-x", "-rw-r--r--", "lrwxrwxrwx"].contains(&fields[0]), "{entry}");
        let leads_to_conffile = "./etc/needrestart/conf.d/pi-secrets.conf".starts_with(fields[5]);
        assert!(
            fields[1] == "root/root" && (leads_to_conffile || fields[5].starts_with("./usr/")),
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
        mkdir local && tar -xzf out/pi-secrets-*.tar.gz -C local --strip-components=1
        "$CARGO_MANIFEST_DIR/../deploy/image/pack.sh" local/bin pi-secrets {version} again.tar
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

fn the_clients_need_no_library(dir: &Scratch) {
    let unpacked = dir.ok("mkdir clients && tar -xvzf out/pi-clients-*-linux-$(uname -m).tar.gz -C clients");
    assert_eq!(unpacked, "docker-credential-pi\npi\npi-credential-provider\npi-copyright.txt\n");

    let headers = dir.ok("readelf --program-headers --dynamic $(find clients -type f -executable)");
    assert!(!headers.contains("INTERP") && !headers.contains("NEEDED"), "{headers}");
    assert!(dir.ok("clients/pi --version").contains(env!("CARGO_PKG_VERSION")));
}

/// Sentences from our licence, and from those of AWS-LC, tokio, `subtle`, ICU and the standard
/// library.
const CLIENTS_NOTICES: [&str; 6] = [
    "TERMS AND CONDITIONS FOR USE",
    "Copyright Amazon.com",
    "Tokio Contributors",
    "Isis Agora Lovecruft",
    "UNICODE LICENSE V3",
    "The Rust Project Developers",
];
/// Sentences from the notices of RocksDB, its xxHash and mimalloc.
const SERVERS_NOTICES: [&str; 3] = ["The LevelDB Authors", "2012-2021 Yann Collet", "Daan Leijen"];

#[track_caller]
fn assert_contains(dir: &Scratch, command: &str, sentences: &[&str]) {
    let text = dir.ok(command);
    for sentence in sentences {
        assert!(text.contains(sentence), "{command} does not print {sentence:?}");
    }
}

fn every_file_can_be_passed_on(dir: &Scratch) {
    let glibc = dir.ok("dpkg-query --show --showformat '${source:Version}\n' libc6 | sed -n 1p");
    let glibc_source = format!("/glibc/{}", glibc.trim());
    let glibc = ["GNU LESSER GENERAL PUBLIC LICENSE", &glibc_source];
    let clients = [&CLIENTS_NOTICES[..], &glibc].concat();
    let servers = [&clients[..], &SERVERS_NOTICES].concat();

    // Slim systems keep only the documents with the name `copyright`.
    let of_deb =
        |name| format!("dpkg-deb --fsys-tarfile out/{name}_*.deb | tar -xO ./usr/share/doc/{name}/copyright");
    assert_contains(dir, &of_deb("pi"), &clients);
    assert_contains(dir, &of_deb("pi-secrets"), &servers);
    assert_contains(dir, "cat clients/pi-copyright.txt", &clients);
    assert_contains(dir, "cat local/share/doc/pi-secrets/copyright", &servers);
    dir.ok("! grep -e 'RocksDB' -e AFFERO clients/pi-copyright.txt");
    dir.ok(r#"for chart in out/*.tgz; do tar -xzOf $chart --wildcards '*/LICENSE' | cmp - "$CARGO_MANIFEST_DIR/../LICENSE"; done"#);

    dir.ok("mkdir layout && tar -xf out/*.oci.tar -C layout");
    let of_image =
        |name| format!("tar -xOf $(ls -S layout/blobs/*/* | sed -n 1p) ./usr/share/doc/pi-secrets/{name}");
    assert_contains(dir, &of_image("copyright"), &servers);
    let libraries = [&glibc[..], &["GCC RUNTIME LIBRARY EXCEPTION", "/ca-certificates/"]].concat();
    assert_contains(dir, &of_image("copyright-libraries"), &libraries);
}

/// The names of the components in the only SBOM of `out`, whose references must all resolve.
fn components(dir: &Scratch) -> BTreeSet<String> {
    let sbom: Value = serde_json::from_str(&dir.ok("cat out/*.cdx.json")).unwrap();
    let components = sbom["components"].as_array().unwrap();
    for used in
        sbom["dependencies"].as_array().unwrap().iter().flat_map(|it| it["dependsOn"].as_array().unwrap())
    {
        assert_eq!(components.iter().filter(|it| it["bom-ref"] == *used).count(), 1, "{used}");
    }
    for component in components.iter().filter(|it| it["purl"].as_str().unwrap().starts_with("pkg:cargo/")) {
        assert_eq!(component["hashes"][0]["content"].as_str().unwrap().len(), 64, "{component}");
    }
    components.iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect()
}

fn the_sbom_lists_what_the_programs_contain(dir: &Scratch) {
    let names = components(dir);
    for name in ["openraft", "tokio", "RocksDB", "AWS-LC", "mimalloc", "glibc", "ca-certificates"] {
        assert!(names.contains(name), "{name}");
    }
    for only_for_tests_or_builds in ["turmoil", "proptest", "bindgen", "serde_derive"] {
        assert!(!names.contains(only_for_tests_or_builds), "{only_for_tests_or_builds}");
    }
}

fn the_charts_are_in_both_places(dir: &Scratch) {
    dir.ok("dpkg-deb --extract out/pi_*.deb deb; rm -r deb/usr/bin");
    for prefix in ["deb/usr", "local"] {
        dir.ok(&format!(
            "cd {prefix}/share; [ pi-secrets/helm/pi-sync -ef doc/pi-secrets/deploy/helm/pi-sync ]"
        ));
    }
    dir.ok("rm -r deb/usr/share/doc; ls deb/usr/share/pi-secrets/helm/{pi-secrets,pi-sync}/Chart.yaml");

    // tar would fail to replace the directory of an earlier release with a link.
    dir.ok("[ ! -L local/share/doc/pi-secrets/deploy/helm ]");
}

#[test]
fn the_clients_for_macos_have_notices_and_an_sbom_without_glibc() {
    let dir = Scratch::new("macos");
    dir.ok(r"for name in pi docker-credential-pi pi-credential-provider; do printf '\xcf\xfa\xed\xfe\x0c\0\0\x01' >$name; done");
    dir.ok(r#""$XTASK" package --clients --target macos --bin-dir . --out out"#);

    let copyright = "tar -xzOf out/pi-clients-*-macos-aarch64.tar.gz pi-copyright.txt";
    assert_contains(&dir, copyright, &CLIENTS_NOTICES);
    assert!(!dir.ok(copyright).contains("glibc"));

    let names = components(&dir);
    assert!(names.contains("security-framework") && !names.contains("glibc") && !names.contains("RocksDB"));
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
    if pi_test_report::lacks(&["dpkg-shlibdeps"]) {
        return;
    }
    let dir = Scratch::new("no-packages");
    for (options, error) in [
        ("--bin-dir . --output x", "invalid option '--output'"),
        ("--bin-dir . --out", "missing argument for option '--out'"),
        ("--target riscv64", "The targets are amd64, arm64 and macos"),
        ("--target macos", "macOS has only the clients. Add --clients"),
        ("--target arm64 --target aarch64", "--target names arm64 twice"),
        ("--target arm64 --target amd64 --bin-dir .", "one --bin-dir for each --target"),
        ("--tuned --clients", "cannot be combined with --clients or --bin-dir"),
        ("--tuned --bin-dir .", "cannot be combined with --clients or --bin-dir"),
        ("--tuned --target macos", "needs a machine of the target macos"),
        ("--clients --bin-dir . --out .", "/static does not exist"),
        ("--bin-dir . --out .", "/pi does not exist"),
    ] {
        dir.fails(&format!(r#""$XTASK" package {options}"#), error);
    }
    assert_eq!(dir.ok("ls -A"), "");
}

#[test]
fn static_clients_of_an_earlier_build_are_never_packed() {
    let dir = Scratch::new("stale");
    dir.ok("mkdir static; for name in pi docker-credential-pi pi-credential-provider; do
        cp /bin/true $name; cp $name static; done; touch -d yesterday static/pi");

    dir.fails(r#""$XTASK" package --clients --bin-dir . --out out"#, "/static/pi is missing or older");
}

/// Fills the directory with small stand-ins for the image's programs.
const STAND_INS: &str = "for name in pi pi-region pi-gateway pi-kubelet; do cp /bin/true $name; done";
const PACK: &str = r#""$CARGO_MANIFEST_DIR/../deploy/image/pack.sh" . pi-secrets test image.tar"#;

#[test]
fn a_program_of_another_architecture_is_never_packed() {
    if pi_test_report::lacks(&["dpkg-shlibdeps"]) {
        return;
    }
    let dir = Scratch::new("architectures");
    let other_machine = if cfg!(target_arch = "x86_64") { r"\xb7" } else { r"\x3e" };
    dir.ok(STAND_INS);
    dir.ok(&format!("printf '{other_machine}' | dd of=pi-gateway bs=1 seek=18 conv=notrunc"));

    dir.fails(PACK, "./pi-gateway is a program for");

    dir.ok("cp pi-gateway pi");
    dir.fails(r#""$XTASK" package --bin-dir . --out out"#, "/pi is not a program for Linux on");
}

#[test]
fn an_image_has_a_history_and_is_only_packed_if_it_works() {
    let dir = Scratch::new("image");
    if !dir.run("command -v skopeo && [ $(id -u) = 0 ]").status.success() {
        pi_test_report::skip("running the image needs skopeo and root");
        return;
    }
    let with_tools = format!("chmod +x tools/*; PATH=$PWD/tools:$PATH {PACK}");
    dir.ok(&format!("mkdir tools; {STAND_INS}"));

    // Arch Linux prints two paths for the loader.
    dir.ok(r#"echo '/usr/bin/ldd "$1" | sed -E "s,^\s(/\S+),\1 => /usr\1,"' >tools/ldd"#);
    dir.ok(&with_tools);
    // This format needs a history entry for each layer.
    dir.ok("skopeo copy --quiet --format v2s1 --dest-compress oci-archive:image.tar dir:converted");

    dir.ok(r#"rm image.tar; echo '/usr/bin/ldd "$1" | grep -v libc.so' >tools/ldd"#);
    dir.fails(&with_tools, "pi does not start in the image");

    // The image asks for a name service that it lacks, as an old glibc without its modules does.
    let break_names =
        r#"[ "$1" = / ] || echo "hosts: missing" >"$1/etc/nsswitch.conf"; /usr/sbin/chroot "$@""#;
    dir.ok(&format!(r#"rm tools/ldd; echo '{break_names}' >tools/chroot; cp "$PI_BIN_DIR/pi" pi"#));
    dir.fails(&with_tools, "pi cannot resolve a name in the image");
    assert!(!dir.0.join("image.tar").exists());
}
