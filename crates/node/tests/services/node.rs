//! Health checks, reflection and shutdown.

use pi_node::config::Limits;
use pi_proto::secrets::v1::WatchRequest;
use prost::Message as _;
use prost_types::FileDescriptorProto;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::harness::*;

async fn health(node: &Harness, service: &str) -> Result<ServingStatus, Code> {
    let request = HealthCheckRequest { service: service.into() };
    let answer = HealthClient::new(node.channel.clone()).check(request).await;
    answer.map(|answer| answer.into_inner().status()).map_err(|status| status.code())
}

async fn becomes(node: &Harness, service: &str, expected: ServingStatus) {
    for _ in 0..200 {
        if health(node, service).await == Ok(expected) {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("{service:?} is {:?}, not {expected:?}", health(node, service).await);
}

#[tokio::test]
async fn health_distinguishes_liveness_from_readiness() {
    let node = Harness::pristine(Limits::default()).await;
    assert_eq!(health(&node, "").await, Ok(ServingStatus::Serving));
    assert_eq!(health(&node, "pi.secrets.v1.Secrets").await, Ok(ServingStatus::NotServing));
    assert_eq!(health(&node, "nonsense").await, Err(Code::NotFound));
    let formed = Harness::start().await;
    becomes(&formed, "pi.secrets.v1.Secrets", ServingStatus::Serving).await;
}

#[tokio::test]
async fn a_stopping_node_ends_its_watches_first() {
    let node = Harness::start().await;
    let request = WatchRequest { region: REGION.into(), ..Default::default() };
    let mut stream = node.secrets().watch(tenant("acme", request)).await.unwrap().into_inner();
    stream.message().await.unwrap().expect("synced");
    node.shutdown.trigger();
    let status = final_status(&mut stream).await;
    let details = pi_proto::status::decode(&status);
    assert_eq!((details.code, details.reason.as_deref()), (Code::Unavailable, Some("SHUTTING_DOWN")));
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
