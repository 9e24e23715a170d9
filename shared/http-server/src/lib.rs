//! The HTTP and gRPC server behind every listener, with the parts that all roles share: health endpoints,
//! CORS and request instrumentation. The roles supply the routes.

mod cors;
mod error;
mod health;
mod instrument;
mod request_line;
mod server;
mod write_timeout;

pub use cors::Cors;
pub use error::{Error, ErrorKind};
pub use health::{Health, Readiness};
pub use instrument::traced;
pub use server::{
    ServerLimits, bind, grpc_only, grpc_unimplemented, is_grpc, panic_text, serve_changing, serve_grpc,
    serve_http, serve_with,
};
