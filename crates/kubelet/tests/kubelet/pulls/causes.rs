//! Tests that the message of a failed pull gives the cause and the remedy.

use std::time::Duration;

use pi_test_support::certificates::Identity;
use pi_test_support::http::{Answer, Server};
use pi_test_support::proxy::closed_address;
use pi_types::pod::PullPolicy;
use serde_json::json;

use super::mock::{Image, digest};
use super::{LOGIN, Machine, PASSWORD, pull, secret, secret_with};

/// Advice that only some failures may give.
const CHECK_PASSWORD: &str = "password";
const CHECK_NAME: &str = "Check the image name and tag";

async fn over_tls(identity: &Identity) -> Server {
    let image = Image::new(&[b"layer"]);
    Server::start_with(Some(identity), move |_, request| image.answer(request)).await
}

#[tokio::test]
async fn a_closed_port_is_reported_without_blaming_the_login() {
    let address = closed_address().to_string();
    let message = Machine::new().fails(&address).await;
    assert!(message.starts_with(&format!("cannot connect to {address}: connection refused")), "{message}");
    assert!(!message.contains("default/hub"), "no login is to blame: {message}");
}

#[tokio::test]
async fn a_wrong_scheme_is_reported_with_the_setting_to_change() {
    let server = Server::start(|_, _| Answer::status(200)).await;
    let message = Machine::new().fails(&server.address).await;
    let setting = format!("add \"{}\" to pull.insecure_registries", server.address);
    assert!(message.contains("uses plain HTTP, not TLS") && message.contains(&setting), "{message}");

    let server = Server::start(|_, _| Answer::status(400)).await;
    let message = Machine::of(&server.address).fails(&server.address).await;
    assert!(message.contains("remove its address from pull.insecure_registries"), "{message}");
}

#[tokio::test]
async fn a_plain_registry_that_refuses_an_image_is_not_taken_for_one_with_tls() {
    let server =
        Server::start(|_, request| Answer::status(if request.path == "/v2/" { 200 } else { 400 })).await;
    let message = Machine::of(&server.address).fails(&server.address).await;
    assert_eq!(message, format!("400 Bad Request: {} refused the request for app", server.address));
}

#[tokio::test]
async fn the_advice_after_a_login_depends_on_the_registrys_status() {
    for (status, advice) in [(401, CHECK_PASSWORD), (404, CHECK_NAME)] {
        let identity = Identity::new("127.0.0.1", false);
        let server =
            Server::start_with(Some(&identity), move |_, request| match request.header("authorization") {
                "" => Answer::status(401).with("www-authenticate", "Basic realm=r"),
                _ => Answer::status(status),
            })
            .await;

        let message = Machine::trusting(&identity.pem()).fails(&server.address).await;
        assert!(message.contains(advice), "{message}");
    }
}

#[tokio::test]
async fn a_login_that_was_never_sent_is_not_blamed() {
    for (answer, expected) in [
        (Answer::status(403), "was not sent. The registry refused the request before it asked for a login"),
        (Answer::status(401), "was not sent. The registry's answer does not say how to log in"),
        (Answer::status(401).with("www-authenticate", "Bearer realm=/token"), "a valid URL as its realm"),
        (Answer::status(404), "so the pull was anonymous"),
        (Answer::status(429).with("retry-after", "3600"), "is rate-limiting anonymous pulls"),
    ] {
        let server = Server::start(move |_, _| answer.clone()).await;
        let message = Machine::of(&server.address).fails(&server.address).await;

        assert!(message.contains(expected) && message.contains("secret default/hub"), "{message}");
        assert!(!message.contains(CHECK_PASSWORD), "{message}");
        assert!(server.requests().iter().all(|it| it.header("authorization").is_empty()));
    }
}

#[tokio::test]
async fn a_400_in_answer_to_a_login_names_the_secret_and_the_next_login_is_tried() {
    let (identity, image) = (Identity::new("127.0.0.1", false), Image::new(&[b"layer"]));
    let server =
        Server::start_with(Some(&identity), move |_, request| match request.header("authorization") {
            "" => Answer::status(401).with("www-authenticate", "Basic realm=r"),
            LOGIN => image.answer(request),
            _ => Answer::status(400),
        })
        .await;
    let (machine, host) = (Machine::trusting(&identity.pem()), &server.address);
    let wrong = secret_with("ecr", host, "of-another-region");

    let message = machine.pull_with(host, vec![wrong.clone()]).await.unwrap_err().message;
    assert!(message.contains("secret default/ecr") && message.contains("AWS region"), "{message}");
    assert!(message.contains("check the image's name"), "{message}");
    machine.pull_with(host, vec![wrong, secret("hub", host)]).await.unwrap();
}

#[tokio::test]
async fn a_registry_that_answers_head_with_400_before_any_login_still_serves_the_image() {
    let (identity, image) = (Identity::new("127.0.0.1", false), Image::new(&[b"layer"]));
    let server = Server::start_with(Some(&identity), move |_, request| match request.method.as_str() {
        "HEAD" => Answer::status(400),
        _ => image.answer(request),
    })
    .await;

    Machine::trusting(&identity.pem()).pull(&server.address).await.unwrap();
    assert!(server.requests().iter().all(|it| it.header("authorization").is_empty()), "no login is offered");
}

#[tokio::test]
async fn a_token_server_that_never_answers_is_blamed_but_not_named() {
    let tokens = Server::start(|_, _| Answer::status(200).after(Duration::from_secs(3_600))).await;
    let realm = tokens.address.clone();
    let server = Server::start(move |_, _| Answer::token_from(&realm)).await;
    let mut machine = Machine::of(&server.address);
    machine.settings.progress_timeout_ms = 5_000;

    let message = machine.fails(&server.address).await;
    assert!(message.starts_with("no data received from the token server of"), "{message}");
    assert!(message.contains("pi-kubelet's log") && !message.contains(&tokens.address), "{message}");
}

#[tokio::test]
async fn a_redirect_that_drops_the_login_is_named_and_each_login_is_tried() {
    for (redirected, status, expected) in [
        ("/manifests/", 401, "redirects to another server, which gets no login"),
        ("/manifests/", 403, "redirects to another server, which gets no login"),
        ("/manifests/", 404, "which gets no login, and the result was 404 Not Found. Check the image's name"),
        ("/manifests/", 412, "the redirect target of"),
        ("/blobs/", 403, "the storage server of registry"),
    ] {
        let target = Server::start(move |_, _| Answer::status(status)).await;
        let (image, location) = (Image::new(&[]), format!("http://{}/", target.address));
        let old = Server::start(move |_, request| match request.path.contains(redirected) {
            true => Answer::status(308).with("location", location.as_str()),
            false => image.answer(request),
        })
        .await;

        let secrets = vec![secret("one", &old.address), secret_with("two", &old.address, "other")];
        let message = Machine::of(&old.address).pull_with(&old.address, secrets).await.unwrap_err().message;
        assert!(message.contains(expected) && !message.contains(&target.address), "{message}");
        assert_eq!(message.contains("tried with"), redirected == "/blobs/", "{message}");
        assert_eq!(target.seen().len(), 2, "one request for each login");
    }
}

#[tokio::test]
async fn a_broken_block_in_the_ca_file_stops_neither_the_kubelet_nor_other_certificates() {
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let identity = Identity::new("127.0.0.1", false);
    let server = over_tls(&identity).await;

    let message = Machine::trusting(broken).fails(&server.address).await;
    assert!(message.contains("is signed by an unknown CA"), "{message}");
    let pulled = Machine::trusting(&format!("{broken}{}", identity.pem())).pull(&server.address).await;
    assert!(pulled.is_ok(), "{pulled:?}");
}

#[tokio::test]
async fn only_trusted_and_valid_certificates_are_accepted() {
    let issued_to = |name| Identity::new(name, false);
    for (identity, is_listed, expected) in [
        (issued_to("127.0.0.1"), true, None),
        // Self-signed with the CA flag, as in the Docker registry's guide.
        (Identity::new("127.0.0.1", true), true, None),
        (issued_to("127.0.0.1"), false, Some("is signed by an unknown CA. Add the CA")),
        (Identity::new("127.0.0.1", true), false, Some("pull.registry_ca), and restart pi-kubelet")),
        (Identity::valid_in("127.0.0.1", false, 2000, 2001), true, Some("has expired")),
        (Identity::valid_in("127.0.0.1", true, 2000, 2001), true, Some("has expired")),
        (Identity::valid_in("127.0.0.1", false, 3000, 3001), true, Some("is not valid yet")),
        (issued_to("localhost"), true, Some("is not valid for this host name")),
        (Identity::new("localhost", true), true, Some("is not valid for this host name")),
    ] {
        let server = over_tls(&identity).await;
        // In the unlisted case, the machine trusts an unrelated certificate.
        let known = if is_listed { identity.pem() } else { issued_to("127.0.0.1").pem() };
        let result = Machine::trusting(&known).pull(&server.address).await;
        match expected {
            None => assert!(result.is_ok(), "{result:?}"),
            Some(expected) => {
                let message = result.unwrap_err().message;
                assert!(message.contains(expected) && message.contains(&server.address), "{message}");
                assert!(server.seen().is_empty());
            }
        }
    }
}

#[tokio::test]
async fn a_redirect_from_tls_to_plain_http_is_refused() {
    let identity = Identity::new("127.0.0.1", false);
    let storage = Server::start(|_, _| Answer::status(200)).await;
    let target = format!("http://{}/", storage.address);
    let server = Server::start_with(Some(&identity), move |_, _| {
        Answer::status(307).with("location", target.as_str())
    })
    .await;
    let message = Machine::trusting(&identity.pem()).fails(&server.address).await;
    assert!(message.contains("redirects to a server that uses plain HTTP"), "{message}");
    assert!(storage.seen().is_empty());
}

#[tokio::test]
async fn each_http_status_has_its_own_message() {
    for (status, expected) in [
        (
            401,
            "401 Unauthorized: HOST rejected the login in secret default/hub (generation 3, registry entry \"HOST\")",
        ),
        (403, "403 Forbidden: HOST does not allow the login in secret default/hub"),
        (404, "404 Not Found: HOST has no image app:1"),
        (418, "418 I'm a teapot: HOST refused the request for app"),
    ] {
        let server = Server::start(move |_, request| match request.header("authorization") {
            "" => Answer::status(401).with("www-authenticate", "Basic realm=r"),
            _ => Answer::status(status).with("www-authenticate", "Basic realm=r"),
        })
        .await;
        let message = Machine::of(&server.address).fails(&server.address).await;
        assert!(message.starts_with(&expected.replace("HOST", &server.address)), "{message}");
        assert_eq!(message.ends_with("check its scopes"), matches!(status, 401 | 403), "{message}");
    }
}

#[tokio::test]
async fn a_missing_part_of_an_image_is_named_and_each_login_is_tried() {
    let mut image = Image::new(&[b"layer"]);
    let child = image.add("manifests", image.files["/v2/app/manifests/1"].clone());
    image.tag(&json!({ "manifests": [child] }));
    let storage = Server::start(|_, _| Answer::status(404)).await;
    let redirect = Answer::status(307).with("location", format!("http://{}/", storage.address));

    // The parts are the index by its digest, the manifest in it, the configuration and the layer.
    for (_, lost) in image.files.keys().filter_map(|path| path.split_once("sha256:")) {
        for answer in [Answer::status(404), redirect.clone()] {
            let (image, path_end) = (image.clone(), lost.to_owned());
            let server = Server::start(move |_, request| match request.path.ends_with(&path_end) {
                true => answer.clone(),
                false => image.answer(request),
            })
            .await;

            let secrets = vec![secret("one", &server.address), secret_with("two", &server.address, "other")];
            let failure = Machine::of(&server.address).pull_with(&server.address, secrets).await.unwrap_err();
            let advice = format!("sha256:{lost} is missing. Push the image again");
            assert_eq!(failure.message.matches(&advice).count(), 2, "{failure:?}");
            assert!(!failure.message.contains(CHECK_NAME), "{failure:?}");

            let anonymous =
                Machine::of(&server.address).pull_with(&server.address, Vec::new()).await.unwrap_err();
            assert!(anonymous.message.ends_with(&advice), "no secret would help: {anonymous:?}");
        }
    }
}

#[tokio::test]
async fn a_wrong_digest_in_the_pod_is_not_taken_for_a_missing_part() {
    let server =
        Server::start(|_, request| Answer::status(if request.method == "HEAD" { 405 } else { 404 })).await;
    let name = format!("{}/app@{}", server.address, digest(b"mistyped"));
    let machine = Machine::of(&server.address);
    let failure = pull(&machine.puller(), &name, PullPolicy::Always, Vec::new()).await.unwrap_err();
    assert!(failure.message.contains("has no image app@sha256:"), "{failure:?}");
}

#[tokio::test]
async fn a_password_in_a_registry_key_is_not_shown() {
    let server = Server::start(|_, _| Answer::status(401)).await;
    let address = &server.address;
    for key in [format!("https://bob:{PASSWORD}@{address}"), format!("{address}?token={PASSWORD}")] {
        let failure = Machine::of(address).pull_with(address, vec![secret("hub", &key)]).await.unwrap_err();
        assert!(failure.message.contains(&format!("registry entry \"{address}\"")), "{failure:?}");
    }
}
