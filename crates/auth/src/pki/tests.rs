//! Tests of the certificate authority: its files, and the requests that it refuses.

use std::os::unix::fs::PermissionsExt;

use x509_cert::der::Decode as _;

use super::*;
use crate::tls::{Material, Paths};

fn ca(dir: &Path) -> Result<Ca, Error> {
    create_ca(dir, &"prod".parse().unwrap(), SystemTime::now())
}

fn node_1() -> PeerIdentity {
    "pi://prod/region/us/node/1".parse().unwrap()
}

fn days(days: u32) -> Validity {
    Validity::days(SystemTime::now(), days)
}

#[test]
fn issued_files_are_private_and_can_be_loaded() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("pki");
    let ca = ca(&dir).unwrap();
    let pair =
        issue(&ca, &node_1(), &["node-1.example".into()], days(30)).unwrap().write(&dir, "one").unwrap();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o7777;
    assert_eq!(mode(&dir), 0o700);
    for path in [&pair.certificate, &pair.key, &dir.join(CA_CERTIFICATE_FILE), &dir.join(CA_KEY_FILE)] {
        assert_eq!(mode(path), 0o600, "{}", path.display());
    }
    let paths = Paths::peer(ca.certificate_path(), &pair.certificate, &pair.key);
    let material = Material::load(paths).unwrap();
    assert_eq!(material.identity(), Some(node_1()));
    assert!(material.ca_expiry().map(|expiry| expiry.end_ms) > material.not_after_ms());
}

#[test]
fn a_renewal_with_the_same_key_has_another_serial_number() {
    let directory = tempfile::tempdir().unwrap();
    let (ca, subject) = (ca(directory.path()).unwrap(), Subject::Scraper("prometheus"));
    let first = subject.issue(&ca, None, days(30)).unwrap();
    let renewed = subject.issue(&ca, Some(&first.key_pem), days(60)).unwrap();

    let serial = |issued: &Issued| {
        let der = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
        x509_cert::Certificate::from_der(&der).unwrap().tbs_certificate().serial_number().clone()
    };
    assert_ne!(serial(&first), serial(&renewed));
}

#[test]
fn an_existing_file_is_kept_and_no_partial_pair_is_left() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let authority = ca(dir).unwrap();
    let key = std::fs::read(dir.join(CA_KEY_FILE)).unwrap();
    assert!(matches!(ca(dir), Err(Error::File(files::Error::Exists { .. }))));
    assert_eq!(std::fs::read(dir.join(CA_KEY_FILE)).unwrap(), key);
    let issued = issue(&authority, &node_1(), &[], days(1)).unwrap();
    std::fs::write(dir.join("one.key"), "precious").unwrap();
    assert!(matches!(issued.write(dir, "one"), Err(Error::File(files::Error::Exists { .. }))));
    assert_eq!(std::fs::read(dir.join("one.key")).unwrap(), b"precious");
    assert!(!dir.join("one.crt").exists(), "a certificate without its key");
}

#[test]
fn a_reopened_ca_can_issue_certificates() {
    let directory = tempfile::tempdir().unwrap();
    ca(directory.path()).unwrap();
    let again = Ca::open(directory.path()).unwrap();
    assert_eq!(again.cluster().as_str(), "prod");
    assert!(issue(&again, &node_1(), &[], days(1)).is_ok());
}

#[test]
fn invalid_or_mismatched_ca_files_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let authority = ca(dir).unwrap();
    let other = tempfile::tempdir().unwrap();
    ca(other.path()).unwrap();
    std::fs::copy(other.path().join(CA_KEY_FILE), dir.join(CA_KEY_FILE)).unwrap();
    let mixed = Ca::open(dir).unwrap();
    assert!(matches!(issue(&mixed, &node_1(), &[], days(1)), Err(Error::NotOurs { .. })));
    let leaf = issue(&authority, &node_1(), &[], days(1)).unwrap();
    std::fs::write(dir.join(CA_CERTIFICATE_FILE), leaf.certificate_pem).unwrap();
    assert!(matches!(Ca::open(dir), Err(Error::NotOurs { .. })));
    std::fs::write(dir.join(CA_CERTIFICATE_FILE), "nonsense").unwrap();
    assert!(matches!(Ca::open(dir), Err(Error::NotOurs { .. })));
    std::fs::set_permissions(other.path().join(CA_KEY_FILE), PermissionsExt::from_mode(0o640)).unwrap();
    assert!(matches!(Ca::open(other.path()), Err(Error::File(files::Error::Mode(..)))));
}

#[test]
fn identities_names_and_dates_are_checked() {
    let directory = tempfile::tempdir().unwrap();
    let ca = ca(directory.path()).unwrap();
    let elsewhere = "pi://test/gateway/gw".parse().unwrap();
    assert!(matches!(issue(&ca, &elsewhere, &[], days(1)), Err(Error::OtherCluster { .. })));
    for name in ["localhost:7070", "https://gateway", "", "a b", "*", "ü.example", "*.*.example"] {
        let refused = issue(&ca, &node_1(), &[name.to_owned()], days(1));
        assert!(matches!(refused, Err(Error::Name { .. })), "{name}");
    }
    for name in ["localhost", "*.example.com", "10.0.0.1", "::1", "a.b.example"] {
        assert!(issue(&ca, &node_1(), &[name.to_owned()], days(1)).is_ok(), "{name}");
    }
    assert!(matches!(issue(&ca, &node_1(), &[], days(4_000)), Err(Error::Outlives { .. })));
    let now = SystemTime::now();
    let empty = Validity { not_before: now, not_after: now };
    assert!(matches!(issue(&ca, &node_1(), &[], empty), Err(Error::Validity)));
    assert!(matches!(issue(&ca, &node_1(), &[], days(u32::MAX)), Err(Error::Validity)));
}

fn describe(pem: &str) -> Description {
    Description::first(pem).unwrap()
}

#[test]
fn a_description_has_the_names_dates_issuer_and_key_of_a_certificate() {
    let [directory, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let authorities = [&directory, &other].map(|dir| ca(dir.path()).unwrap());
    let bundle = authorities.each_ref().map(|ca| std::fs::read_to_string(ca.certificate_path()).unwrap());

    let (peer, hosts) = (node_1(), ["a.example", "10.0.0.1", "::1"].map(str::to_owned));
    let second = Duration::from_secs(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
    let now = SystemTime::UNIX_EPOCH + second;
    let issued = issue(&authorities[0], &peer, &hosts, Validity::days(now, 2)).unwrap();

    let leaf = describe(&issued.certificate_pem);
    let names =
        BTreeSet::from(["a.example", "10.0.0.1", "::1", "pi://prod/region/us/node/1"].map(str::to_owned));
    assert_eq!((&leaf.names, Subject::Peer(&peer, &hosts).names(peer.cluster())), (&names, names.clone()));
    let hour = Duration::from_secs(3_600);
    assert_eq!(leaf.validity, Validity { not_before: now - hour, not_after: now + 48 * hour });

    let issuers: Vec<_> = Description::all(&bundle.concat()).map(|ca| leaf.is_from(&ca)).collect();
    assert_eq!(issuers, [true, false]);
    let other_key = std::fs::read_to_string(other.path().join(CA_KEY_FILE)).unwrap();
    assert!(leaf.is_for_key(&issued.key_pem) && !leaf.is_for_key(&other_key));
}

#[test]
fn a_ca_with_a_new_certificate_keeps_its_id() {
    let [directory, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let authority = ca(directory.path()).unwrap();
    let id = |ca: &Ca| describe(&std::fs::read_to_string(ca.certificate_path()).unwrap()).ca_id();
    assert_ne!(id(&authority), id(&ca(other.path()).unwrap()));

    let key = std::fs::read_to_string(directory.path().join(CA_KEY_FILE)).unwrap();
    let renewed = ca_certificate(authority.cluster(), &key, days(7)).unwrap();
    assert_eq!(describe(&renewed).ca_id(), id(&authority));

    let pair = issue(&authority, &node_1(), &[], days(1)).unwrap().write(directory.path(), "one").unwrap();
    let material = Material::load(Paths::peer(authority.certificate_path(), &pair.certificate, &pair.key));
    let ids = vec![id(&authority)];
    assert_eq!(material.unwrap().cas(), crate::tls::Cas { trusted: ids.clone(), signing: ids });
}

#[test]
fn a_certificate_may_expire_together_with_its_ca() {
    let (directory, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
    let authority = create_ca(directory.path(), node_1().cluster(), now).unwrap();
    let of_ca = describe(&std::fs::read_to_string(authority.certificate_path()).unwrap()).validity;
    assert!(issue(&authority, &node_1(), &[], of_ca).is_ok());

    let later = Validity { not_after: of_ca.not_after + Duration::from_secs(1), ..of_ca };
    assert!(matches!(issue(&authority, &node_1(), &[], later), Err(Error::Outlives(_))));
}

#[test]
fn scrapers_and_monitors_get_no_identity_of_a_peer() {
    let directory = tempfile::tempdir().unwrap();
    let authority = ca(directory.path()).unwrap();
    let names =
        |issued: Result<Issued, Error>| Vec::from_iter(describe(&issued.unwrap().certificate_pem).names);

    assert_eq!(names(issue_scraper(&authority, "prometheus", days(1))), ["pi://prod/scraper/prometheus"]);
    assert_eq!(
        names(issue_monitor(&authority, "m1", &["a.example".into()], days(1))),
        ["a.example", MONITOR_NAME]
    );
    assert!(matches!(issue_scraper(&authority, "a/b", days(1)), Err(Error::Holder(_))));
}
