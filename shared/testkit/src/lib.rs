//! Runs real Tricord processes for tests, either as a single process or as a local cluster. Each instance
//! gets free loopback ports and a temporary directory, and tests can kill, pause, stop and restart its
//! processes. The crate also has small clients for the HTTP API, remote write and remote read, and builders
//! for spans, log streams and profiles.
//!
//! The caller passes the path of the binary; tests in the root package find it in `CARGO_BIN_EXE_tricord`.
//! All waits poll with a deadline. If a test fails, the process logs are printed to stderr.

mod balancer;
pub mod chunks;
mod client;
mod clock;
mod cluster;
mod collector_encoding;
pub mod decoder_fixtures;
mod environment;
mod fake_clock;
mod histogram;
pub mod jfr;
mod loki;
mod otlp;
pub mod otlp_profiles;
mod own_metrics;
pub mod pinpoint;
mod ports;
mod process;
mod profile;
pub mod prompb;
mod raw_message;
pub mod remote_read;
mod remote_write;
mod remote_write_v2;
mod single_process;
pub mod skywalking;
mod slow_link;
mod three_hosts;
mod wait;

pub use client::{HttpResponse, TestClient, gzip, http_client_builder, items};
pub use clock::now_ns;
pub use cluster::{ClusterMember, ClusterTopology, LocalCluster};
pub use collector_encoding::encode_like_collector;
pub use environment::env_number;
pub use fake_clock::FakeClock;
pub use loki::{TestStream, log_push_body};
pub use otlp::{
    OtlpId, SpanKind, TestSpan, log_record, otlp_attributes, resource_logs, resource_spans, trace_export_body,
};
pub use ports::{free_base_port, free_ports};
pub use process::{TestProcess, output_text};
pub use profile::{TestProfile, profile_push_body};
pub use raw_message::RawMessage;
pub use remote_write::{RemoteSeries, remote_write_body};
pub use remote_write_v2::remote_write_v2_body;
pub use single_process::{SingleProcess, SingleProcessBuilder};
pub use slow_link::SlowLink;
pub use three_hosts::rpc_tls_flag;
pub use tricord_otlp::schema::{METRICS_REQUEST, TRACES_REQUEST};
pub use wait::{START_TIMEOUT, eventually};
