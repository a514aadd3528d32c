//! Calls the unary methods of the public services directly with an encoded message.
//!
//! Gateways send many requests over one stream (`pi.raft.v1.Routing/Relay`). A node runs them this
//! way, because tonic's HTTP bodies cost more than most requests. `build.rs` lists the methods.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use tonic::{Request, Response, Status};

use crate::frame;

/// An encoded message with its metadata and extensions.
pub type Encoded = Request<Bytes>;
/// The future of a complete gRPC response body.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Result<Bytes, Status>> + Send>>;
/// A method of a trait that tonic generated.
type Handler<T, Q, A> =
    for<'a> fn(&'a T, Request<Q>) -> Pin<Box<dyn Future<Output = Result<Response<A>, Status>> + Send + 'a>>;

/// A unary method bound to a service instance.
#[derive(Clone)]
pub struct Method {
    /// `/package.Service/Method`.
    pub path: &'static str,
    call: Arc<dyn Fn(Encoded) -> ResponseFuture + Send + Sync>,
}

impl std::fmt::Debug for Method {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Method").field(&self.path).finish()
    }
}

impl Method {
    fn new<T, Q, A>(path: &'static str, service: &Arc<T>, handler: Handler<T, Q, A>) -> Self
    where
        T: Send + Sync + 'static,
        Q: Message + Default + 'static,
        A: Message + 'static,
    {
        let service = Arc::clone(service);
        let call = move |request: Encoded| -> ResponseFuture {
            let service = Arc::clone(&service);
            Box::pin(async move {
                let (metadata, extensions, message) = request.into_parts();
                // Matches tonic's decode error. The server adds the details.
                let message = Q::decode(message).map_err(|error| Status::internal(error.to_string()))?;
                let request = Request::from_parts(metadata, extensions, message);
                Ok(frame::encode(handler(&service, request).await?.get_ref()))
            })
        };
        Self { path, call: Arc::new(call) }
    }

    /// `package.Service`.
    pub fn service(&self) -> &'static str {
        self.path.trim_start_matches('/').split('/').next().unwrap_or_default()
    }

    /// The method's name without its service.
    pub fn name(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// Answers a request. A message that does not decode is INTERNAL, without details.
    pub fn call(&self, request: Encoded) -> ResponseFuture {
        (self.call)(request)
    }
}

include!(concat!(env!("OUT_DIR"), "/unary.rs"));

#[cfg(test)]
mod tests {
    use super::*;
    use crate::regions::v1::regions_server::Regions;
    use crate::regions::v1::{GetRegionRequest, GetRegionResponse, ListRegionsRequest, ListRegionsResponse};

    struct Echo;

    #[tonic::async_trait]
    impl Regions for Echo {
        async fn get_region(
            &self,
            request: Request<GetRegionRequest>,
        ) -> Result<Response<GetRegionResponse>, Status> {
            let region = request.into_inner().region;
            Ok(Response::new(GetRegionResponse { region, ..GetRegionResponse::default() }))
        }

        async fn list_regions(
            &self,
            _: Request<ListRegionsRequest>,
        ) -> Result<Response<ListRegionsResponse>, Status> {
            Err(Status::unimplemented("not here"))
        }
    }

    #[tokio::test]
    async fn a_method_takes_an_encoded_message_and_answers_with_a_body() {
        let methods = regions(&Arc::new(Echo));
        let names: Vec<_> = methods.iter().map(|method| (method.service(), method.name())).collect();
        assert_eq!(names, [("pi.regions.v1.Regions", "ListRegions"), ("pi.regions.v1.Regions", "GetRegion")]);
        let request = GetRegionRequest { region: "eu".to_owned(), ..GetRegionRequest::default() };
        let body = methods[1].call(Request::new(request.encode_to_vec().into())).await.unwrap();
        let answer = GetRegionResponse::decode(frame::message_of(&body).unwrap()).unwrap();
        assert_eq!(answer.region, "eu");
        let code = |answer: Result<Bytes, Status>| answer.unwrap_err().code();
        let garbage = methods[1].call(Request::new(Bytes::from_static(&[0xff])));
        assert_eq!(code(garbage.await), tonic::Code::Internal);
        assert_eq!(code(methods[0].call(Request::new(Bytes::new())).await), tonic::Code::Unimplemented);
    }
}
