//! Converts the messages of Jaeger, SkyWalking, Pinpoint and CAT agents to OTLP requests.
//!
//! The decoders use no clock and no I/O. Each one appends to an [`otlp_builder::OtlpBuilder`]. The ingester
//! serves the connections and writes the resulting requests.

mod agent_message;
pub mod cat;
pub mod jaeger;
pub mod otlp_builder;
pub mod pinpoint;
pub mod skywalking;
