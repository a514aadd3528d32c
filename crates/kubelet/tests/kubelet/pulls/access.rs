//! Tests which servers receive logins and tokens, and when tokens are renewed.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use pi_test_support::certificates::Identity;
use pi_test_support::http::{Answer, Request, Server};

use super::mock::Image;
use super::{LOGIN, Machine, secret};

/// An image with this many distinct layers.
fn image(layers: u8) -> Image {
    let layers: Vec<Vec<u8>> = (0..layers).map(|number| vec![number; 100]).collect();
    Image::new(&layers.iter().map(Vec::as_slice).collect::<Vec<_>>())
}

fn tokens(server: &Server) -> usize {
    server.seen().iter().filter(|it| it.starts_with("GET /token")).count()
}

fn refused(server: &Server, is_valid: impl Fn(&Request) -> bool) -> usize {
    server.requests().iter().filter(|it| !it.path.starts_with("/token") && !is_valid(it)).count()
}

#[tokio::test]
async fn a_token_is_shared_and_renewed_before_it_expires() {
    let (image, given) = (image(8), AtomicUsize::new(0));
    let server = Server::start(move |address, request| {
        if request.path.starts_with("/token") {
            assert_eq!(request.header("authorization"), LOGIN);
            let number = given.fetch_add(1, Ordering::Relaxed);
            return Answer::body(format!(r#"{{"token":"t{number}","expires_in":1}}"#));
        }
        if !request.header("authorization").starts_with("Bearer t") {
            return Answer::token_from(address);
        }
        image.answer(request).after(Duration::from_millis(300))
    })
    .await;
    let started = std::time::Instant::now();
    Machine::of(&server.address).pull(&server.address).await.unwrap();
    // The pull takes at least 1.5 s, and each token is renewed after 0.75 s.
    let tokens_max = 2 + started.elapsed().as_millis() as usize / 750;
    assert!((2..=tokens_max).contains(&tokens(&server)), "{:?}", server.seen());
    let unauthorized = refused(&server, |it| it.header("authorization").starts_with("Bearer"));
    assert_eq!(unauthorized, 1, "only the first request has no token");
}

#[tokio::test]
async fn concurrent_401s_renew_the_token_once() {
    let (image, valid) = (image(6), Mutex::new(0));
    let server = Server::start(move |address, request| {
        let mut valid = valid.lock().unwrap();
        if request.path.starts_with("/token") {
            *valid += 1;
            return Answer::body(format!(r#"{{"token":"t{valid}","expires_in":300}}"#));
        }
        // The registry rejects the first token before it expires.
        if *valid == 1 && request.path.contains("/blobs/") {
            return Answer::token_from(address);
        }
        match request.header("authorization") == format!("Bearer t{valid}") {
            true => image.answer(request),
            false => Answer::token_from(address),
        }
    })
    .await;
    Machine::of(&server.address).pull(&server.address).await.unwrap();
    assert_eq!(tokens(&server), 2, "{:?}", server.seen());
}

#[tokio::test]
async fn a_rejected_token_is_reported_as_a_rejected_login() {
    let server = Server::start(|address, request| match request.path.starts_with("/token") {
        true => Answer::body(r#"{"token":"","access_token":"t"}"#),
        false => Answer::token_from(address),
    })
    .await;
    let message = Machine::of(&server.address).fails(&server.address).await;
    let expected = format!(
        "401 Unauthorized: {} rejected the login in secret default/hub (generation 3",
        server.address
    );
    assert!(message.starts_with(&expected), "{message}");
    assert_eq!(server.requests().last().unwrap().header("authorization"), "Bearer t");
    assert_eq!(server.seen().len(), 3, "request, token request, retry");
}

#[tokio::test]
async fn a_401_from_the_token_server_is_reported_as_a_rejected_login() {
    let server = Server::start(|address, request| match request.path.starts_with("/token") {
        true => Answer::status(401),
        false => Answer::token_from(address),
    })
    .await;
    let message = Machine::of(&server.address).fails(&server.address).await;
    assert!(message.contains("rejected the login in secret default/hub"), "{message}");
}

#[tokio::test]
async fn a_token_request_includes_the_challenges_scopes() {
    let server = Server::start(|address, request| match request.path.starts_with("/token") {
        true => Answer::status(403),
        false => Answer::status(401).with(
            "www-authenticate",
            format!(
                r#"Bearer  realm="http://{address}/token?a=b";scope="repository:app:pull aws" ; service=s"#
            ),
        ),
    })
    .await;
    Machine::of(&server.address).fails(&server.address).await;
    assert_eq!(server.seen()[1], "GET /token?a=b&scope=repository%3Aapp%3Apull&scope=aws&service=s");
}

/// Some registries do this to hide the names of private images.
#[tokio::test]
async fn an_image_that_is_hidden_from_anonymous_requests_is_pulled_with_the_login() {
    for status in [401, 403, 404] {
        let image = image(1);
        let server =
            Server::start(move |_, request| match (request.header("authorization"), request.path.as_str()) {
                (LOGIN, _) => image.answer(request),
                (_, "/v2/") => Answer::status(401).with("www-authenticate", "Basic realm=r"),
                _ => Answer::status(status),
            })
            .await;
        Machine::of(&server.address).pull(&server.address).await.unwrap();
        let expected = ["HEAD /v2/app/manifests/1", "GET /v2/", "HEAD /v2/app/manifests/1"];
        assert_eq!(server.seen()[..3], expected, "{status}");
    }
}

#[tokio::test]
async fn the_message_says_which_secrets_have_no_login_for_the_registry() {
    let server = Server::start(|_, _| Answer::status(401).with("www-authenticate", "Basic realm=r")).await;
    let host = &server.address;
    let machine = Machine::of(host);
    for (secrets, expected) in [
        (vec![], "the pod has no imagePullSecrets, so the pull was anonymous".to_owned()),
        (
            vec![secret("hub", "elsewhere")],
            format!("secret default/hub has no login for {host}, so the pull was anonymous"),
        ),
        (
            vec![secret("a", "elsewhere"), secret("b", "elsewhere")],
            format!("secrets default/a, default/b have no login for {host}, so the pull was anonymous"),
        ),
        (
            vec![secret("hub", &format!("{host}/team"))],
            format!("secret default/hub has no login for {host}/app, so the pull was anonymous"),
        ),
    ] {
        let failure = machine.pull_with(host, secrets).await.unwrap_err();
        assert_eq!(failure.message, format!("401 Unauthorized: {expected}"));
    }
    assert!(server.requests().iter().all(|it| it.header("authorization").is_empty()));
}

/// This holds even if plain HTTP is allowed for other servers.
#[tokio::test]
async fn a_login_never_goes_to_a_token_server_in_plain_http() {
    let tokens = Server::start(|_, _| Answer::body(r#"{"token":"t"}"#)).await;
    let realm = tokens.address.clone();
    let identity = Identity::new("127.0.0.1", false);
    let server = Server::start_with(Some(&identity), move |_, _| Answer::token_from(&realm)).await;
    let mut machine = Machine::trusting(&identity.pem());
    machine.settings.insecure_registries.push("127.0.0.1:1".to_owned());
    let message = machine.fails(&server.address).await;
    let expected = format!(
        "refusing to send the registry login to the token server of {}, which uses plain HTTP",
        server.address
    );
    assert!(message.starts_with(&expected) && message.contains("pull.insecure_registries"), "{message}");
    assert!(tokens.seen().is_empty());
    // Listing the token server itself allows it.
    machine.settings.insecure_registries.push(tokens.address.clone());
    machine.fails(&server.address).await;
    assert_eq!(tokens.seen().len(), 1);
}

#[tokio::test]
async fn a_redirect_to_storage_drops_the_login() {
    let image = Image::new(&[b"layer"]);
    let files = image.clone();
    let storage = Server::start(move |_, request| match request.header("authorization") {
        "" => files.answer(request),
        _ => Answer::status(400),
    })
    .await;
    let target = storage.address.clone();
    let server = Server::start(move |_, request| match request.header("authorization") {
        "" => Answer::status(401).with("www-authenticate", "BASIC realm=\"Sonatype Nexus\""),
        _ if request.path.contains("/blobs/") => {
            Answer::status(307).with("location", format!("http://{target}{}", request.path))
        }
        _ => image.answer(request),
    })
    .await;
    Machine::of(&server.address).pull(&server.address).await.unwrap();
    assert_eq!(storage.seen().len(), 2);
}

#[tokio::test]
async fn a_redirect_target_cannot_choose_the_token_server() {
    let other = Server::start(|address, _| Answer::token_from(address)).await;
    let target = format!("http://{}/", other.address);
    for redirected in ["/v2/", "/v2/app/manifests/1"] {
        let target = target.clone();
        let server = Server::start(move |_, request| match request.path == redirected {
            true => Answer::status(307).with("location", target.as_str()),
            false => Answer::status(404),
        })
        .await;
        Machine::of(&server.address).fails(&server.address).await;
    }
    assert!(other.requests().iter().all(|it| it.header("authorization").is_empty()));
    assert_eq!(tokens(&other), 1, "only the image's redirect leads to an anonymous token");
}

#[tokio::test]
async fn a_public_image_behind_a_redirecting_name_is_pulled_with_an_anonymous_token() {
    let image = image(1);
    let real = Server::start(move |address, request| match request.header("authorization") {
        "" if request.path.starts_with("/token") => Answer::body(r#"{"token":"public"}"#),
        "Bearer public" => image.answer(request),
        _ => Answer::token_from(address),
    })
    .await;
    let target = real.address.clone();
    let vanity = Server::start(move |_, request| {
        Answer::status(307).with("location", format!("http://{target}{}", request.path))
    })
    .await;

    Machine::of(&vanity.address).pull(&vanity.address).await.unwrap();
    assert!(real.requests().iter().all(|it| !it.header("authorization").starts_with("Basic")));
    assert!(vanity.requests().iter().all(|it| it.header("authorization").is_empty()));
}
