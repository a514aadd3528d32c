//! Tests which image of an index is chosen, and how many requests a pull makes.

use pi_test_support::http::{Answer, Server};
use serde_json::{Value, json};

use super::Machine;
use super::mock::Image;

async fn serve(image: Image) -> Server {
    Server::start(move |_, request| image.answer(request)).await
}

#[tokio::test]
async fn a_tag_that_has_not_changed_costs_one_head_request() {
    let mut image = Image::new(&[b"layer"]);
    let single = image.files["/v2/app/manifests/1"].clone();
    for is_index in [false, true] {
        if is_index {
            let entry = image.add("manifests", single.clone());
            image.tag(&json!({ "manifests": [entry] }));
        }
        let server = serve(image.clone()).await;
        let machine = Machine::of(&server.address);
        let first = machine.pull(&server.address).await.unwrap();
        assert_eq!(server.seen()[0], "HEAD /v2/app/manifests/1");
        assert_eq!(server.seen()[1], format!("GET /v2/app/manifests/{}", image.digest));
        let before = server.seen().len();
        let again = machine.pull(&server.address).await.unwrap();
        assert_eq!(again.image_id, first.image_id);
        assert_eq!(server.seen()[before..], ["HEAD /v2/app/manifests/1"]);
    }
}

#[tokio::test]
async fn without_a_digest_header_the_manifest_is_fetched_by_tag() {
    for status in [200, 405] {
        let image = Image::new(&[b"layer"]);
        let digest = image.digest.clone();
        let server = Server::start(move |_, request| match request.method.as_str() {
            "HEAD" => Answer::status(status),
            _ => Answer { headers: Vec::new(), ..image.answer(request) },
        })
        .await;
        let pulled = Machine::of(&server.address).pull(&server.address).await.unwrap();
        assert_eq!(pulled.image_id, digest);
        assert_eq!(server.seen()[..2], ["HEAD /v2/app/manifests/1", "GET /v2/app/manifests/1"]);
    }
}

/// Adds a single-layer image, and returns its index entry, with `platform` unless that is null.
fn indexed(image: &mut Image, os: &str, layer: &str, platform: &Value) -> Value {
    let one = Image::of(os, &[layer.as_bytes()]);
    let manifest = one.files["/v2/app/manifests/1"].clone();
    image.files.extend(one.files);
    let mut entry = image.add("manifests", manifest);
    if !platform.is_null() {
        entry["platform"] = platform.clone();
    }
    entry
}

#[tokio::test]
async fn the_image_for_this_machine_is_found_wherever_an_index_has_it() {
    let architecture = if cfg!(target_arch = "x86_64") { "amd64" } else { "arm64" };
    let ours = json!({ "os": "linux", "architecture": architecture });
    let attestation = json!({ "os": "unknown", "architecture": "unknown" });
    for kind in ["stated", "not stated", "nested", "too deep", "absent"] {
        let mut image = Image::default();
        let other = indexed(&mut image, "linux", "other", &json!({ "os": "linux", "architecture": "s390x" }));
        let signed = indexed(&mut image, "unknown", "attestation", &attestation);
        let mut entries = vec![signed, other];
        match kind {
            // An entry with a platform is preferred to one without.
            "stated" => {
                entries.push(indexed(&mut image, "linux", "also", &Value::Null));
                entries.push(indexed(&mut image, "linux", "right", &ours));
            }
            "not stated" => {
                entries.push(indexed(&mut image, "windows", "windows", &Value::Null));
                entries.push(indexed(&mut image, "linux", "right", &Value::Null));
            }
            "nested" | "too deep" => {
                let mut entry = indexed(&mut image, "linux", "right", &ours);
                for _ in 0..if kind == "nested" { 2 } else { 9 } {
                    entry = image.add("manifests", json!({ "manifests": [entry] }).to_string());
                }
                entries.push(entry);
            }
            _ => {}
        }
        let right = indexed(&mut image, "linux", "right", &ours)["digest"].clone();
        image.tag(&json!({ "manifests": entries }));
        let server = serve(image).await;
        let result = Machine::of(&server.address).pull(&server.address).await;
        match kind {
            "too deep" => {
                assert!(result.unwrap_err().message.contains("more than 4 levels of nested"), "{kind}")
            }
            "absent" => assert!(
                result.unwrap_err().message.contains("not available for this machine's platform"),
                "{kind}"
            ),
            _ => assert_eq!(result.unwrap().image_id, right, "{kind}"),
        }
    }
}

#[tokio::test]
async fn an_index_with_too_many_candidates_is_refused() {
    let mut image = Image::default();
    let entries = (0..100).map(|number| indexed(&mut image, "windows", &number.to_string(), &Value::Null));
    let entries: Vec<Value> = entries.collect();
    image.tag(&json!({ "manifests": entries }));
    let server = serve(image).await;
    let message = Machine::of(&server.address).fails(&server.address).await;
    assert!(message.contains("more than 32 candidate manifests"), "{message}");
}

#[tokio::test]
async fn a_foreign_layer_is_fetched_from_its_url_without_the_login() {
    let elsewhere = Server::start(|_, _| Answer::body("layer")).await;
    let mut image = Image::new(&[b"layer"]);
    let mut manifest: Value = serde_json::from_slice(&image.files["/v2/app/manifests/1"]).unwrap();
    let digest = manifest["layers"][0]["digest"].as_str().unwrap().to_owned();
    manifest["layers"][0]["urls"] = json!([format!("http://{}/layer", elsewhere.address)]);
    image.files.remove(&format!("/v2/app/blobs/{digest}"));
    image.tag(&manifest);
    let server = Server::start(move |_, request| match request.header("authorization") {
        "" => Answer::status(401).with("www-authenticate", "Basic realm=r"),
        _ => image.answer(request),
    })
    .await;
    Machine::of(&server.address).pull(&server.address).await.unwrap();
    assert_eq!(elsewhere.seen(), ["GET /layer"]);
    assert_eq!(elsewhere.requests()[0].header("authorization"), "");
}
