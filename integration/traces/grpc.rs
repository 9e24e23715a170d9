//! Tests of the gRPC trace services that Jaeger and Grafana call.

mod jaeger;
mod tempo;

use std::time::Duration;

use anyhow::Result;
use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Endpoint;
use tonic::{Request, Status};

use crate::BINARY;

/// The default message size limit of most gRPC clients.
const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// A gRPC client for one address and one tenant.
struct GrpcClient {
    client: Grpc<tonic::transport::Channel>,
    tenant: &'static str,
}

impl GrpcClient {
    async fn new(address: &str, tenant: &'static str) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.timeout(Duration::from_secs(60));
        let client = Grpc::new(endpoint.connect().await?).max_decoding_message_size(MAX_MESSAGE_BYTES);
        Ok(Self { client, tenant })
    }

    /// Calls a method and returns all response messages. A unary method returns one.
    async fn call<Req, Resp>(&self, path: &'static str, body: Req) -> Result<Vec<Resp>, Status>
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        let mut client = self.client.clone();
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut request = Request::new(body);
        request
            .metadata_mut()
            .insert("x-scope-orgid", self.tenant.parse().expect("the tenant is a valid header value"));
        let codec = tonic_prost::ProstCodec::<Req, Resp>::default();
        let path = PathAndQuery::from_static(path);
        let mut stream = client.server_streaming(request, path, codec).await?.into_inner();
        let mut messages = Vec::new();
        while let Some(message) = stream.message().await? {
            messages.push(message);
        }
        Ok(messages)
    }
}
