//! The receivers of a Jaeger collector (Thrift over HTTP, and gRPC) and of a Jaeger agent (Thrift over UDP).

use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::post;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use tokio::net::UdpSocket;

use super::{AgentContext, DECODE_COST_FACTOR, grpc};
use crate::decode::jaeger::{decode_datagram, decode_http_body, decode_post_spans};
use crate::error::Error;
use crate::outcome::WriteOutcome;
use crate::receive::otlp::parse_content_encoding;
use crate::receive::zipkin::span_write_response;
use crate::receive::{body, header_value, socket_queue};

pub(in crate::receive) fn routes() -> Router<AgentContext> {
    Router::new()
        .route("/api/traces", post(post_traces))
        .route("/jaeger.api_v2.CollectorService/PostSpans", post(post_spans))
}

/// Writes the batches that arrive on a socket until shutdown.
pub(in crate::receive) async fn serve_udp(context: AgentContext, socket: UdpSocket) {
    let (queue, receiver) = socket_queue::channel();
    let overloaded =
        Error::Overloaded { message: "the UDP queue is full".to_owned(), retry_after: Duration::ZERO };
    tokio::join!(
        socket_queue::read_datagrams(&socket, queue, &context.shutdown, || context
            .record_dropped(1, &overloaded)),
        context.write_queue(receiver, decode_datagram),
    );
}

async fn post_spans(State(context): State<AgentContext>, request: Request) -> Response {
    grpc::handle(context, request, |call| call.write_unary(decode_post_spans)).await
}

async fn post_traces(State(context): State<AgentContext>, request: Request) -> Response {
    span_write_response(write_http_batch(&context, request).await)
}

async fn write_http_batch(context: &AgentContext, request: Request) -> Result<WriteOutcome, Error> {
    let (parts, body) = request.into_parts();
    let content_type = header_value(&parts.headers, &CONTENT_TYPE);
    if !content_type.to_ascii_lowercase().contains("thrift") {
        return Err(Error::Unsupported(format!(
            "unsupported content type {content_type:?}; use application/x-thrift"
        )));
    }
    let compression = parse_content_encoding(header_value(&parts.headers, &CONTENT_ENCODING))?;
    let context = context.for_request(&parts.headers)?;
    let ingester = &context.ingester;
    let limit = ingester.config.max_body_bytes.as_usize();
    let (body, mut reservation) = body::receive(ingester, body).await?;
    let cost = body.len().saturating_mul(DECODE_COST_FACTOR);
    let decompress = move || (body::decompress(compression, body, limit, &mut reservation), reservation);
    let (batch, _reservation) = ingester.run_cpu_work(&context.tenant, cost, decompress).await;
    context.write(batch?, decode_http_body).await
}
