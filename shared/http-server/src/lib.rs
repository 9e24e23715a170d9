//! The HTTP and gRPC server that every listener uses, and the parts that all roles share: health endpoints,
//! CORS, request instrumentation and requests to peers. The roles supply the routes.
//!
//! A listener serves HTTP/1 and HTTP/2 with hyper, optionally over TLS. gRPC uses the same server, because a
//! tonic service is an HTTP service. Each request is authenticated before it is routed, and a panic in a
//! handler becomes an error response.
//!
//! [`ServerLimits`] limits the number of connections and sets timeouts for clients that are slow to send or
//! to read. On shutdown, a listener stops accepting connections and gives requests in flight a limited time
//! to finish.

mod cors;
mod error;
mod health;
mod instrument;
mod peers;
mod request_line;
mod server;
mod write_sampler;
mod write_timeout;

pub use cors::CorsPolicy;
pub use error::{Error, ErrorKind};
pub use health::{HealthChecks, ReadinessReport};
pub use instrument::instrument_router;
pub use peers::{fetch_from_peer, is_peer_request, set_peer_cas};
pub use server::{
    ServerLimits, bind, grpc_only_response, grpc_unimplemented_response, is_grpc, panic_message, serve_grpc,
    serve_http, serve_internal_rpc, serve_with_dynamic_routes, serve_with_limits,
};
pub use write_sampler::should_trace_write;
