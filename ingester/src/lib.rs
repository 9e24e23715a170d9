//! The ingester: receives metrics, traces, logs and profiles, and forwards valid data to the primaries of its
//! shards. It stores nothing and responds after every shard has acknowledged.
//!
//! A write passes through these stages:
//!
//! 1. `receive` implements the protocols.
//! 2. The crate `tricord_ingest_processing` decodes the data, applies rules and limits, and splits it by shard. `ha`
//!    deduplicates HA pairs after decoding.
//! 3. `forward` sends the batches and waits for acknowledgements.
//!
//! `receive` calls the other stages, directly or through `ingester`, which holds the shared state. No stage
//! imports `receive` or `ingester`, and each stage uses only the types of earlier stages. The crate
//! `tricord_ingest_types` defines the results of all stages.
//!
//! `scrape` pulls metrics from targets, and passes them to the same stages. `receive::kafka` does the same with
//! the batches of the crate `tricord_kafka`. `pushed` keeps the Pushgateway's groups and the schedules of jobs in the
//! configuration store, and repeats their samples.
//!
//! The shard's primary, not the ingester, decides whether a sample is too old, too new or a duplicate.
//!
//! `decode::profiles` reads pprof, folded stacks, JFR and OTLP profiles. `receive::agents` serves the
//! tracing agents, and `agent_dictionary` stores Pinpoint's method and SQL names in an archive.

mod admission;
mod agent_dictionary;
mod config;
mod forward;
mod ha;
mod in_flight;
mod ingester;
mod metrics;
mod pushed;
pub mod receive;
mod request_route;
mod scrape;
mod series_quota;
mod server;
#[cfg(test)]
mod testing;
mod usage;

use tricord_ingest_processing::{label_cache, limits, log_rules, route, write_rules};
use tricord_ingest_types::{error, outcome};

pub use config::Config;
pub use decode::DecodedRequest;
pub use ingester::{Ingester, IngesterDeps};
pub use log_rules::{DryRunRecord, KeySource, LogRules};
pub use pushed::publish_pushed_groups;
#[doc(hidden)]
pub use receive::split_messages;
pub use receive::{
    ImportTarget, ListenAddress, ListenerProtocol, ProtocolListener, grpc_routes, is_write_path,
    kafka_writer, not_found, router,
};
pub use scrape::Scraper;
pub use server::{IngesterListeners, run};
pub use tricord_ingest_processing::{LimitsConfig, TenantLimits, UtcOffset, decode, translate};
pub use tricord_ingest_types::{Error, Rejections, WriteOutcome, WrittenCounts};
pub use tricord_scrape_targets::{ScrapeConfig, ScrapeJob, TargetRegistry};
