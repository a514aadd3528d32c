//! AccessImage: matching, errors and audit records. Also the registries and expiry in metadata.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use pi_proto::admin::v1::Role;
use pi_proto::secrets::v1::watch_response::Kind;
use pi_proto::secrets::v1::{
    AccessImageRequest, AccessImageResponse, CreateRequest, Secret, StringMap, UpdateRequest,
};
use tonic::{Code, Status};

use crate::harness::*;

const HOST: &str = "127.0.0.1:5000";

async fn create(node: &Harness, namespace: &str, name: &str, server: &str) -> Secret {
    let payload = payload_for(server, name, &format!("password of {name}"));
    let request = CreateRequest { namespace: namespace.into(), payload, ..create_request(name) };
    node.create_with(request).await.unwrap().secret.unwrap()
}

async fn access_image(node: &Harness, image: &str, secrets: &[&str]) -> Result<AccessImageResponse, Status> {
    Ok(node.secrets().access_image(tenant("acme", image_request(image, secrets))).await?.into_inner())
}

#[tokio::test]
async fn an_image_gets_the_credential_with_the_longest_path() {
    let node = Harness::start().await;
    create(&node, "default", "host", HOST).await;
    let team = create(&node, "default", "team", &format!("http://{HOST}/team")).await;
    create(&node, "other", "elsewhere", &format!("{HOST}/team/app")).await;

    let found = access_image(&node, &format!("{HOST}/team/app:1.2"), &[]).await.unwrap();
    assert_eq!((found.username.as_str(), found.password.as_str()), ("team", "password of team"));
    assert_eq!((found.registry, found.expire_time_ms), (format!("http://{HOST}/team"), 0));
    assert!(found.revision >= team.revision);
    assert_eq!(found.secret, Some(team));
    for (image, secrets) in
        [(HOST.to_owned(), vec![]), (format!("{HOST}/x"), vec![]), (format!("{HOST}/team/app"), vec!["host"])]
    {
        assert_eq!(access_image(&node, &image, &secrets).await.unwrap().username, "host", "{image}");
    }

    set_payload(&node, "team", payload_for(&format!("{HOST}/team"), "team", "new")).await;
    assert_eq!(access_image(&node, &format!("{HOST}/team/app"), &[]).await.unwrap().password, "new");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn the_first_covered_namespace_with_a_working_login_is_read_and_audited() {
    let node = Harness::start().await;
    create(&node, "web", "own", HOST).await;
    create(&node, "shared", "base", &format!("{HOST}/team")).await;
    let expired = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"exp":1}"#));
    for (namespace, user, password) in
        [("old", "bob", &*expired), ("older", "bob", &expired), ("oauth", "<token>", "t")]
    {
        let payload = payload_for(HOST, user, password);
        let request = CreateRequest { namespace: namespace.into(), payload, ..create_request("token") };
        node.create_with(request).await.unwrap();
    }

    let everywhere = stored(&node, &[Role::Puller], None).await;
    let confined = stored(&node, &[Role::Puller], limited(&["shared", "empty"])).await;
    let ask = async |caller: &Holder, list: &str, secrets: &[&str]| {
        let image = image_request(&format!("{HOST}/team/app"), secrets);
        let request = AccessImageRequest { namespace: list.into(), ..image };
        node.secrets().access_image(caller.sign(request)).await.map(tonic::Response::into_inner)
    };

    let cases: [(_, _, &[&str], _, _); _] = [
        (&everywhere, "web,shared", &[], "web", "its namespace is listed before namespace shared"),
        (&everywhere, "empty,shared", &[], "shared", "it is the only matching login"),
        (&everywhere, "old,shared", &[], "shared", "the login of namespace old has expired"),
        (&everywhere, "old,older", &[], "old", "its namespace is listed before namespace older"),
        (&everywhere, "oauth,shared", &[], "shared", "namespace oauth has an identity token"),
        (&everywhere, "web,shared", &["base"], "shared", "it is the only matching login"),
        (&confined, "web,shared", &[], "shared", "the credential cannot use namespace web"),
        (&confined, "shared,web", &["own", "base"], "shared", "secret \"own\" does not exist"),
    ];
    for (count, (caller, list, secrets, namespace, reason)) in (1..).zip(cases) {
        let found = ask(caller, list, secrets).await.unwrap();
        assert_eq!(found.secret.unwrap().namespace, namespace, "{list}");
        assert!(found.reason.contains(reason), "{list}: {}", found.reason);

        // The trail has hashed names, so compare them with the record of a read of that namespace.
        ask(&everywhere, namespace, &[]).await.unwrap();
        let reads = Vec::from_iter(records(&node).into_iter().filter(|it| it["action"] == "access_image"));
        assert_eq!(reads.len(), 2 * count, "{list}");
        assert_eq!(reads[2 * count - 2]["resource"], reads[2 * count - 1]["resource"], "{list}");
    }

    let none =
        assert_refused(ask(&confined, "web,empty", &[]).await, Code::NotFound, "NO_CREDENTIAL_FOR_IMAGE");
    assert!(none.message.contains("the credential cannot use namespace web"), "{}", none.message);
    assert_eq!(reason(ask(&confined, "web,old", &[]).await), "PERMISSION_DENIED");
    assert_eq!(reason(ask(&confined, "web,shared", &["own"]).await), "SECRET_NOT_FOUND");
    for caller in [&everywhere, &confined] {
        assert_eq!(refusal(ask(caller, "shared,", &[]).await).violations[0].field, "namespace");
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_failed_credential_lookup_suggests_a_remedy() {
    let node = Harness::start().await;
    let image = format!("{HOST}/app");
    let none =
        assert_refused(access_image(&node, &image, &[]).await, Code::NotFound, "NO_CREDENTIAL_FOR_IMAGE");
    let command = format!(
        "`pi secret create NAME --docker-server={HOST} --docker-username=USER -n default -r {REGION}`"
    );
    assert!(none.message.contains(&command) && none.message.contains(&image), "{}", none.message);
    assert_eq!(none.metadata["image"], image);

    create(&node, "default", "two", HOST).await;
    let found = access_image(&node, &image, &["two", "three"]).await.unwrap();
    assert_eq!(found.reason, "it is the only matching login; secret \"three\" does not exist");
    let refused = access_image(&node, "127.0.0.1:5001/app", &["two", "three"]).await;
    assert_eq!(reason(refused), "NO_CREDENTIAL_FOR_IMAGE");

    let absent =
        assert_refused(access_image(&node, &image, &["three"]).await, Code::NotFound, "SECRET_NOT_FOUND");
    assert!(absent.message.contains("\"three\""), "{}", absent.message);

    let invalid = refusal(access_image(&node, "bob:hunter2@127.0.0.1/app", &["a"; 9]).await);
    assert_eq!(invalid.code, Code::InvalidArgument);
    let fields: Vec<_> = invalid.violations.iter().map(|it| it.field.as_str()).collect();
    assert_eq!(fields, ["image", "secrets"]);
    assert!(!invalid.message.contains("hunter2"), "{}", invalid.message);
    assert_eq!(refusal(access_image(&node, "", &["A", "b"]).await).violations.len(), 2);

    // Another tenant does not see these secrets.
    let other = node.secrets().access_image(tenant("zeta", image_request(&image, &[]))).await;
    assert_eq!(reason(other), "NO_CREDENTIAL_FOR_IMAGE");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn the_oldest_secret_is_chosen_and_an_overlap_gets_a_warning() {
    let node = Harness::start().await;
    let first = create(&node, "default", "one", HOST).await;
    for validate_only in [true, false] {
        let payload = payload_for(&format!("https://{HOST}/"), "two", "pw");
        let request = CreateRequest { payload, validate_only, ..create_request("two") };
        let warnings = node.create_with(request).await.unwrap().warnings;
        assert!(warnings.len() == 1 && warnings[0].contains("the older secret, \"one\""), "{warnings:?}");
    }
    let found = access_image(&node, HOST, &[]).await.unwrap();
    assert_eq!((found.secret, found.reason.as_str()), (Some(first), "it is older than secret \"two\""));

    let expired = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"exp":1}"#));
    let warnings = set_payload(&node, "one", payload_for(HOST, "one", &expired)).await;
    assert!(warnings.len() == 1 && warnings[0].contains("from secret \"two\""), "{warnings:?}");
    let found = access_image(&node, HOST, &[]).await.unwrap();
    assert_eq!((&*found.username, &*found.reason), ("two", "the login of secret \"one\" has expired"));

    assert_eq!(set_payload(&node, "one", payload_for("127.0.0.1:5001", "one", "pw")).await, [""; 0]);
    assert_eq!(
        set_payload(&node, "one", payload_for(HOST, "<token>", "id")).await.len(),
        2,
        "token, overlap"
    );
    let found = access_image(&node, HOST, &[]).await.unwrap();
    assert_eq!((&*found.username, &*found.password), ("<token>", "id"));
    assert_eq!(access_image(&node, &format!("{HOST}/app"), &[]).await.unwrap().username, "two");

    node.delete("one").await;
    assert_eq!(access_image(&node, HOST, &[]).await.unwrap().reason, "it is the only matching login");
    node.stop().await.unwrap();
}

/// A create updates the index itself, which must not hide the changes before it.
#[tokio::test]
async fn a_create_after_other_changes_leaves_the_index_exact() {
    let node = Harness::start().await;
    // Three changes each, so the tenant's feed is full for the last rounds.
    for round in 0..50 {
        let name = format!("s{round}");
        let request = CreateRequest { payload: payload_for(HOST, &name, "pw"), ..create_request(&name) };
        let warnings = node.create_with(request).await.unwrap().warnings;
        assert_eq!(warnings, [""; 0], "round {round}");
        let found = access_image(&node, HOST, &[]).await.unwrap();
        assert_eq!((found.username, &*found.reason), (name.clone(), "it is the only matching login"));

        set_payload(&node, &name, payload_for(HOST, &name, "new")).await;
        node.delete(&name).await;
    }
    node.stop().await.unwrap();
}

/// Returns the update's warnings.
async fn set_payload(node: &Harness, name: &str, payload: Vec<u8>) -> Vec<String> {
    let update = UpdateRequest { payload: Some(payload), ..update_request(name) };
    node.update(update).await.unwrap().warnings
}

#[tokio::test]
async fn the_number_of_secrets_does_not_limit_a_lookup() {
    let node = Harness::start().await;
    node.set_quota(200).await;
    for number in 0..130 {
        create(&node, "default", &format!("s{number}"), &format!("{HOST}/{number}")).await;
    }
    let image = format!("{HOST}/129/app");
    assert_eq!(access_image(&node, &image, &[]).await.unwrap().username, "s129");

    // The feed no longer has all changes, so the new process must build its index from the secrets.
    let node = node.restart().await;
    assert_eq!(retry("lead", || access_image(&node, &image, &[])).await.username, "s129");
    assert_eq!(access_image(&node, &format!("{HOST}/0"), &[]).await.unwrap().username, "s0");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_secret_whose_key_is_lost_affects_only_its_own_registries() {
    let node = Harness::start().await;
    create(&node, "default", "lost", HOST).await;
    let dir = tempfile::tempdir().unwrap();
    let other = dir.path().join("keys");
    pi_seal::kms::key_file::create_key_file(&other).unwrap();
    let node = node.restart_after(|config, _| config.seal = Some(pi_seal::Config::key_file(&other))).await;
    retry("rotate", || node.rotate("")).await;
    retry("write", || node.create("hub")).await;

    assert_eq!(access_image(&node, "alpine", &[]).await.unwrap().reason, "it is the only matching login");
    assert_eq!(reason(access_image(&node, "127.0.0.1:5001", &[]).await), "NO_CREDENTIAL_FOR_IMAGE");
    let own = refusal(access_image(&node, HOST, &[]).await);
    assert_eq!(own.reason.as_deref(), Some("PAYLOAD_UNREADABLE"));
    assert!(own.message.contains("secret \"lost\""), "{}", own.message);

    create(&node, "default", "new", HOST).await;
    let found = access_image(&node, HOST, &[]).await.unwrap();
    assert_eq!((&*found.username, &*found.reason), ("new", "secret \"lost\" is unreadable"));
    node.stop().await.unwrap();
}

#[tokio::test]
async fn an_annotation_with_the_password_is_dropped_by_create_and_update() {
    let node = Harness::start().await;
    let annotations = map(&[("cause", "--docker-password=made-up-password"), ("owner", "web")]);
    let kept = map(&[("owner", "web")]);
    let payload = payload_for(HOST, "bob", "made-up-password");
    let request =
        CreateRequest { payload: payload.clone(), annotations: annotations.clone(), ..create_request("db") };
    let created = node.create_with(request).await.unwrap();
    assert_eq!((&created.secret.unwrap().annotations, created.warnings.len()), (&kept, 1));

    for payload in [None, Some(payload)] {
        let annotations = Some(StringMap { entries: annotations.clone() });
        let update = UpdateRequest { payload, annotations, ..update_request("db") };
        let updated = node.update(update).await.unwrap();
        assert_eq!((&updated.secret.unwrap().annotations, updated.warnings.len()), (&kept, 1));
    }
    node.stop().await.unwrap();
}

#[tokio::test]
async fn access_image_is_audited_with_the_image_and_no_password() {
    let node = Harness::start().await;
    create(&node, "default", "db", HOST).await;
    let image = format!("{HOST}/app");
    access_image(&node, &image, &[]).await.unwrap();
    access_image(&node, "127.0.0.1:5001/app", &[]).await.unwrap_err();
    access_image(&node, &image, &["other"]).await.unwrap_err();
    node.secrets().access_image(operator(image_request(&image, &[]))).await.unwrap_err();
    access_image(&node, "no image", &[]).await.unwrap_err();
    let of_images =
        || async { Vec::from_iter(records(&node).into_iter().filter(|it| it["action"] == "access_image")) };
    let records = wait_for("write all audit records", of_images, |records| records.len() == 5).await;
    let record =
        |at: usize| (records[at]["outcome"].as_str().unwrap(), records[at]["detail"]["image"].as_str());
    assert_eq!(record(0), ("OK", Some(image.as_str())));
    assert_eq!(record(1), ("NO_CREDENTIAL_FOR_IMAGE", Some("127.0.0.1:5001/app")));
    assert_eq!(record(2), ("SECRET_NOT_FOUND", Some(image.as_str())));
    assert_eq!(record(3), ("PERMISSION_DENIED", Some(image.as_str())));
    assert_eq!(record(4).0, "INVALID_ARGUMENT");
    let secret = |at: usize| records[at]["resource"]["secret"].as_str();
    assert!(secret(0).is_some_and(|name| name.starts_with("h:")) && secret(2).is_some());
    assert_eq!((secret(1), secret(3)), (None, None));
    assert!(!format!("{records:?}").contains("password of"));
    node.stop().await.unwrap();
}

#[tokio::test]
async fn metadata_has_the_registries_and_expiry_of_the_payload() {
    let node = Harness::start().await;
    let password = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"exp":1790000000}"#));
    let payload = payload_for(HOST, "bob", &password);
    let request = CreateRequest { payload, ..create_request("db") };
    let checked = CreateRequest { validate_only: true, ..request.clone() };
    for request in [checked, request] {
        let answer = node.create_with(request).await.unwrap();
        let secret = answer.secret.unwrap();
        assert_eq!((secret.registries, secret.expire_time_ms), (vec![HOST.to_owned()], 1_790_000_000_000));
    }
    assert_eq!(access_image(&node, HOST, &[]).await.unwrap().expire_time_ms, 1_790_000_000_000);
    let got = node.get("db").await.unwrap().secret.unwrap();
    assert_eq!((got.registries.len(), got.expire_time_ms), (1, 1_790_000_000_000));
    let listed = node.list().await.unwrap().secrets;
    assert_eq!(listed, std::slice::from_ref(&got));

    let mut watch = node.watch(watch_request()).await.unwrap();
    assert_eq!(watch.message().await.unwrap().unwrap().secret, Some(got));
    let update =
        UpdateRequest { payload: Some(payload_for("127.0.0.1:5001", "bob", "pw")), ..update_request("db") };
    let updated = node.update(update).await.unwrap().secret.unwrap();
    assert_eq!(
        (updated.registries.as_slice(), updated.expire_time_ms),
        (&["127.0.0.1:5001".to_owned()][..], 0)
    );
    let watched = next_of_kind(&mut watch, Kind::Updated).await.secret;
    assert_eq!(watched.as_ref(), Some(&updated));
    let deleted = node.delete("db").await.secret;
    assert_eq!(deleted, watched);
    drop(watch);
    node.stop().await.unwrap();
}
