//! Health checks, reflection and shutdown.

use prost::Message as _;
use prost_types::FileDescriptorProto;
use tonic::Code;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::harness::*;

#[tokio::test]
async fn health_distinguishes_liveness_from_readiness() {
    let node = Harness::pristine(1).await;
    assert_eq!(node.health("").await.unwrap(), ServingStatus::Serving);
    assert_eq!(node.health("pi.secrets.v1.Secrets").await.unwrap(), ServingStatus::NotServing);
    assert_eq!(node.health("nonsense").await.unwrap_err().code(), Code::NotFound);
    let formed = Harness::start().await;
    formed.wait_for_health("pi.secrets.v1.Secrets", ServingStatus::Serving).await;
}

#[tokio::test]
async fn a_stopping_node_ends_its_watches_first() {
    let node = Harness::start().await;
    let mut stream = node.watch(watch_request()).await.unwrap();
    stream.message().await.unwrap().expect("synced");
    node.shutdown.trigger();
    let details = pi_proto::status::decode(&final_status(&mut stream).await);
    assert_reason(&details, Code::Unavailable, "SHUTTING_DOWN");
    drop(stream);
    node.stop().await.expect("an orderly stop is no error");
}

#[tokio::test]
async fn a_bind_error_names_the_address_and_its_setting() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let error = pi_node::server::bind(address).await.unwrap_err().to_string();
    assert!(error.contains(&address.to_string()) && error.contains("client_listen"), "{error}");
}

/// Sends one reflection request, as grpcurl does.
async fn reflect(node: &Harness, question: MessageRequest) -> Result<MessageResponse, Code> {
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
    let mut client = ServerReflectionClient::new(node.channel.clone());
    let answer = client.server_reflection_info(tokio_stream::once(request)).await;
    let answer = answer.map_err(|status| status.code())?.into_inner().message().await;
    Ok(answer.map_err(|status| status.code())?.expect("an answer").message_response.expect("with a content"))
}

#[tokio::test]
async fn reflection_lists_services_and_methods_unless_disabled() {
    let node = Harness::start().await;
    let listed = reflect(&node, MessageRequest::ListServices(String::new())).await.unwrap();
    let MessageResponse::ListServicesResponse(listed) = listed else { panic!("{listed:?}") };
    let names: Vec<_> = listed.service.iter().map(|service| service.name.as_str()).collect();
    assert!(
        names.contains(&"pi.secrets.v1.Secrets") && names.contains(&"grpc.health.v1.Health"),
        "{names:?}"
    );

    let question = MessageRequest::FileContainingSymbol("pi.secrets.v1.Secrets".to_owned());
    let found = reflect(&node, question).await.unwrap();
    let MessageResponse::FileDescriptorResponse(found) = found else { panic!("{found:?}") };
    let file = FileDescriptorProto::decode(&found.file_descriptor_proto[0][..]).unwrap();
    let methods: Vec<_> = file.service[0].method.iter().map(|method| method.name()).collect();
    assert_eq!(methods, ["Create", "Get", "Access", "AccessImage", "List", "Update", "Delete", "Watch"]);

    let node = node.restart_after(|config, _| config.reflection = false).await;
    let refused = reflect(&node, MessageRequest::ListServices(String::new())).await;
    assert_eq!(refused.unwrap_err(), Code::Unimplemented);
}
