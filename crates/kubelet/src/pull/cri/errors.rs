//! Classifies the errors of a container runtime.
//!
//! Their text may quote the registry, which received the credential and may echo it. So the text is
//! only searched for phrases of containerd (1.x and 2.x), CRI-O and Go, and never passed on. Only
//! a well-formed digest is taken from it.

use oci_spec::distribution::Reference;
use pi_registry::{Cause, Refused};
use tonic::{Code, Status};

use crate::pull::oci::is_digest;
use crate::pull::refused::incomplete;

/// Pairs of phrases for a download that the registry answered with 404: containerd's, then CRI-O's.
const MISSING_PARTS: [[&str; 2]; 4] = [
    ["failed open:", "not found"],
    ["reading manifest", "manifest unknown"],
    ["fetching blob", "blob unknown"],
    ["fetching blob", "not found"],
];

/// Lower-case phrases for each HTTP status. The first match wins, because a message about a missing
/// login often contains "denied" too.
const STATUSES: [(u16, &[&str]); 10] = [
    (429, &["too many requests", "toomanyrequests"]),
    (401, &["401 unauthorized", "(unauthorized)"]),
    // containerd: "pull access denied, repository does not exist or may require authorization: …"
    (401, &["pull access denied", "authorization failed", "no basic auth credentials"]),
    // CRI-O: "unable to retrieve auth token: invalid username/password: …", "reading manifest …: …"
    (401, &["invalid username/password", "authentication required", "unauthorized:"]),
    (403, &["403 forbidden", "(forbidden)", "access to the resource is denied", "denied:"]),
    (404, &["404 not found", "manifest unknown", "name unknown", "repository name not known"]),
    (500, &["500 internal server error"]),
    (502, &["502 bad gateway", "(bad gateway)"]),
    (503, &["503 service unavailable", "(service unavailable)"]),
    (504, &["504 gateway timeout", "(gateway timeout)"]),
];

/// Phrases of Go's network and TLS libraries, which both runtimes pass on.
const CAUSES: [(Cause, &[&str]); 9] = [
    (Cause::PlainHttp, &["server gave http response to https client"]),
    (Cause::UnknownAuthority, &["signed by unknown authority"]),
    (Cause::Expired, &["certificate has expired"]),
    (Cause::WrongName, &["certificate is valid for", "certificate is not valid for"]),
    (Cause::WrongName, &["cannot validate certificate for"]),
    (Cause::UnknownHost, &["no such host", "failure in name resolution"]),
    (Cause::ConnectionRefused, &["connection refused"]),
    (Cause::NoRoute, &["no route to host"]),
    (Cause::NoAnswer, &["i/o timeout", "tls handshake timeout"]),
];

/// Classifies a failed pull without quoting the runtime.
pub(super) fn refused(status: &Status, reference: &Reference) -> Refused {
    let registry = reference.registry();
    // Remove the image's name before the search, because it may contain a phrase such as `denied`.
    let image = format!("{registry}/{}", reference.repository());
    let text = status.message().to_lowercase().replace(&image, "");
    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if let Some(digest) = missing_part(&text, reference) {
        return incomplete(registry, "part", digest);
    }
    if let Some((code, _)) = STATUSES.into_iter().find(|(_, phrases)| has_any(phrases)) {
        return Refused::Status(code);
    }
    if let Some((cause, _)) = CAUSES.into_iter().find(|(_, phrases)| has_any(phrases)) {
        let hint = "Check the registry settings of the container runtime (such as containerd)";
        return Refused::Failed(format!("{}. {hint}", cause.describe(registry)));
    }
    match status.code() {
        Code::Unauthenticated => Refused::Status(401),
        Code::PermissionDenied => Refused::Status(403),
        Code::NotFound => Refused::Status(404),
        Code::Unavailable => Refused::failed(
            "the container runtime is not responding. Check that it is running, and that `cri` in \
             pi-kubelet's configuration points to its socket",
        ),
        Code::Unimplemented => {
            Refused::failed("the container runtime does not provide the CRI v1 image service")
        }
        _ => Refused::Unclear(
            "the container runtime cannot pull the image; see its log for the cause".to_owned(),
        ),
    }
}

/// The digest of a manifest or blob that the registry lacks, unless the pod itself names it.
fn missing_part<'a>(text: &'a str, reference: &Reference) -> Option<&'a str> {
    let is_missing = MISSING_PARTS.iter().any(|pair| pair.iter().all(|phrase| text.contains(phrase)));
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != ':');
    let mut digests = words.map(|word| word.trim_end_matches(':')).filter(|word| is_digest(word));
    digests.rfind(|digest| reference.digest() != Some(digest)).filter(|_| is_missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reference(image: &str) -> Reference {
        image.parse().unwrap()
    }

    /// Messages as these programs write them, with made-up names.
    #[test]
    fn runtime_errors_map_to_http_statuses() {
        for (message, expected) in [
            // containerd 1.x.
            (
                "failed to pull and unpack image \"r.example.com/a:1\": failed to resolve reference \"r.example.com/a:1\": pull \
                 access denied, repository does not exist or may require authorization: server message: \
                 insufficient_scope: authorization failed",
                401,
            ),
            (
                "failed to resolve reference \"r/a:1\": unexpected status code [manifests 1]: 401 Unauthorized",
                401,
            ),
            ("failed to authorize: failed to fetch oauth token: unexpected status: 401 Unauthorized", 401),
            ("failed to authorize: failed to fetch anonymous token: unexpected status: 403 Forbidden", 403),
            // containerd 2.x.
            (
                "failed to resolve image: pull access denied, repository does not exist or may require authorization: \
                 authorization failed: no basic auth credentials",
                401,
            ),
            (
                "failed to fetch oauth token: unexpected status from POST request to https://r/token: 401 Unauthorized",
                401,
            ),
            ("unexpected status from HEAD request to https://r/v2/a/manifests/1: 429 Too Many Requests", 429),
            // CRI-O.
            ("unable to retrieve auth token: invalid username/password: unauthorized: wrong password", 401),
            ("reading manifest 1 in r.example.com/a: authentication required", 401),
            (
                "reading manifest 1 in r/a: errors:\ndenied: requested access to the resource is denied\nunauthorized: \
              authentication required",
                401,
            ),
            ("Requesting bearer token: invalid status code from registry 403 (Forbidden)", 403),
            ("reading manifest 1 in r/a: requested access to the resource is denied", 403),
            ("reading manifest 1 in r/a: manifest unknown", 404),
            ("copying system image from manifest list: too many requests to registry", 429),
            ("initializing source docker://r/a:1: received unexpected HTTP status: 502 Bad Gateway", 502),
        ] {
            assert_eq!(
                refused(&Status::unknown(message), &reference("r.example.com/a:1")),
                Refused::Status(expected),
                "{message}"
            );
        }
        let gone = Status::not_found("failed to resolve: r.example.com/a:1: not found");
        assert_eq!(refused(&gone, &reference("r.example.com/a:1")), Refused::Status(404));
        let other = Status::unknown("failed to extract layer of r.example.com/denied:1");
        assert!(matches!(refused(&other, &reference("r.example.com/denied:1")), Refused::Unclear(_)));
    }

    #[test]
    fn a_missing_part_is_named_unless_the_pod_names_its_digest() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let classify = |message: &str, image: &str| {
            refused(&Status::not_found(message.replace("DIGEST", &digest)), &reference(image))
        };
        for message in [
            "failed to copy: httpReadSeeker: failed open: content at https://r/v2/a/manifests/DIGEST not found: not found",
            "failed to copy: httpReadSeeker: failed open: could not fetch content descriptor DIGEST (a/b) from remote: \
             not found",
            "copying system image from manifest list: reading manifest DIGEST in r/a: manifest unknown",
            "reading blob DIGEST: fetching blob: blob unknown to registry",
        ] {
            assert_eq!(classify(message, "r.example.com/a:1"), incomplete("r.example.com", "part", &digest));
            assert_eq!(classify(message, &format!("r.example.com/a@{digest}")), Refused::Status(404));
        }

        let denied = "failed open: unexpected status code https://r/v2/a/blobs/DIGEST: 403 Forbidden";
        assert_eq!(classify(denied, "r.example.com/a:1"), Refused::Status(403));
    }

    #[test]
    fn connection_errors_give_the_cause_without_the_runtimes_text() {
        for (message, expected) in [
            ("dial tcp 127.0.0.1:5000: connect: connection refused PASSWORD", "connection refused"),
            ("dial tcp: lookup r: no such host PASSWORD", "unknown host name"),
            ("http: server gave HTTP response to HTTPS client PASSWORD", "plain HTTP"),
            (
                "tls: failed to verify certificate: x509: certificate signed by unknown authority PASSWORD",
                "unknown CA",
            ),
            ("x509: certificate has expired or is not yet valid: PASSWORD", "has expired"),
            ("x509: certificate is valid for localhost, not r PASSWORD", "not valid for this host name"),
        ] {
            let Refused::Failed(why) = refused(&Status::unknown(message), &reference("127.0.0.1:5000/a"))
            else {
                panic!("{message}")
            };
            assert!(why.contains(expected) && why.contains("127.0.0.1:5000"), "{why}");
            assert!(!why.contains("PASSWORD"), "{why}");
        }
    }
}
