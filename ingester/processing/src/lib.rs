//! The stages of the ingester that process each series, span, log record and profile.
//!
//! `decode` parses bodies, and `translate` converts OTLP metrics to Prometheus series. `log_rules` drops or changes log
//! records, `write_rules` relabels series, `limits` enforces tenant limits, and `route` splits the data by shard.
//! `label_cache` lets known series skip most of this work.
//!
//! The development build optimizes this crate, but not `tricord_ingester`, which receives and forwards the requests.
//! Generic code has the level of its caller, so the decoders take their sinks as trait objects.

mod config;
pub mod decode;
pub mod label_cache;
pub mod limits;
pub mod log_rules;
pub mod route;
pub mod translate;
mod utc_offset;
pub mod write_rules;

use tricord_ingest_types::{error, outcome};

pub use config::{LimitsConfig, TenantLimits};
pub use utc_offset::UtcOffset;
