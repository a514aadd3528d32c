//! Tests which namespaces of a tenant can use an image that is on the machine.

use pi_test_support::http::{Answer, Server};
use pi_types::pod::PullPolicy::{Always, IfNotPresent, Never};

use super::mock::Image;
use super::{LOGIN, Machine, pull_in, secret, secret_with};

async fn private_registry(image: Image) -> Server {
    Server::start(move |_, request| match request.header("authorization") {
        LOGIN => image.answer(request),
        _ => Answer::status(401).with("www-authenticate", "Basic realm=\"r\""),
    })
    .await
}

#[tokio::test]
async fn a_private_image_serves_only_the_namespaces_that_have_shown_a_login() {
    let server = private_registry(Image::new(&[b"layer"])).await;
    let machine = Machine::of(&server.address);
    let image = &format!("{}/app:1", server.address);
    let login = || vec![secret("hub", &server.address)];
    let pulled = pull_in("prod", &machine.puller(), image, IfNotPresent, login()).await.unwrap();

    // A new puller, as after a restart.
    let puller = &machine.puller();
    let wrong = vec![secret_with("hub", &server.address, "wrong")];
    for (name, policy, secrets) in [
        (image, IfNotPresent, Vec::new()),
        (image, IfNotPresent, wrong),
        (image, Never, login()),
        (&pulled.image_id, Never, Vec::new()),
    ] {
        assert!(pull_in("dev", puller, name, policy, secrets).await.is_err(), "{name}, {policy:?}");
    }

    pull_in("dev", puller, image, IfNotPresent, login()).await.unwrap();
    for namespace in ["dev", "prod"] {
        let present = pull_in(namespace, puller, image, Never, Vec::new()).await.unwrap();
        assert_eq!(present.image_id, pulled.image_id);
    }
}

#[tokio::test]
async fn a_registry_that_only_names_the_digests_of_a_private_image_does_not_get_it() {
    let image = Image::new(&[b"layer"]);
    let private = private_registry(image.clone()).await;
    let manifests_only = Server::start(move |_, request| match request.path.contains("/manifests/") {
        true => image.answer(request),
        false => Answer::status(404),
    })
    .await;
    let mut machine = Machine::of(&private.address);
    machine.settings.insecure_registries.push(manifests_only.address.clone());
    let puller = &machine.puller();

    let login = vec![secret("hub", &private.address)];
    pull_in("prod", puller, &format!("{}/app:1", private.address), Always, login).await.unwrap();
    let name = format!("{}/app:1", manifests_only.address);
    let failure = pull_in("dev", puller, &name, Always, Vec::new()).await.unwrap_err();
    assert!(failure.message.starts_with("404"), "{failure:?}");
}

#[tokio::test]
async fn an_image_that_was_pulled_without_a_login_serves_every_namespace() {
    let image = Image::new(&[b"layer"]);
    let server = Server::start(move |_, request| image.answer(request)).await;
    let machine = Machine::of(&server.address);
    let (puller, name) = (&machine.puller(), &format!("{}/app:1", server.address));

    pull_in("prod", puller, name, IfNotPresent, Vec::new()).await.unwrap();
    pull_in("dev", puller, name, Never, Vec::new()).await.unwrap();
}

#[tokio::test]
async fn an_image_without_receipts_stays_for_its_pods_and_is_pulled_for_new_ones() {
    let server = private_registry(Image::new(&[b"layer"])).await;
    let machine = Machine::of(&server.address);
    let (puller, name) = (&machine.puller(), &format!("{}/app:1", server.address));
    let pulled = machine.pull(&server.address).await.unwrap();
    // The layout of 0.3.0.
    std::fs::remove_dir_all(machine.images().join("acme/receipts")).unwrap();

    assert!(puller.find(&"acme".parse().unwrap(), &pulled.image_id).await.is_some());
    pull_in("default", puller, name, IfNotPresent, Vec::new()).await.unwrap_err();
    pull_in("default", puller, name, IfNotPresent, vec![secret("hub", &server.address)]).await.unwrap();
}
