//! The ingester's settings.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_http_server::Cors;
use tricord_model::{ByteSize, HumanDuration};

use crate::error::Error;
use crate::translate::Translation;
use crate::utc_offset::UtcOffset;

/// Settings of the ingester.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Largest body of OTLP, of the text format or with logs, as sent and once decompressed.
    pub max_body_bytes: ByteSize,
    /// Largest remote-write body, as sent and once decompressed.
    pub max_remote_write_bytes: ByteSize,
    /// What one request may take in memory once decoded.
    pub max_decoded_bytes: ByteSize,
    /// What all requests in flight may take together; more are answered 503.
    pub max_in_flight_bytes: ByteSize,
    /// What may be under way to one data node; more waits.
    pub max_in_flight_bytes_per_node: ByteSize,
    /// How long a body may take to arrive.
    pub body_timeout: HumanDuration,
    /// How long a write may take, retries included.
    pub request_timeout: HumanDuration,
    /// Origins whose pages may send data here, as `https://app.example`; `*` stands for any part. None by default.
    pub cors_origins: Vec<String>,
    /// What one stream of logs may bring a shard per second; one that brings more is spread over several. 0 for never.
    pub spread_streams_above: ByteSize,
    /// The offset from UTC of times in syslog messages that have none, as `+01:00`.
    pub syslog_offset: UtcOffset,
    /// How OTLP metrics become Prometheus series.
    pub otlp: Translation,
    /// What tenants may send.
    pub limits: Limits,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_body_bytes: ByteSize::mib(64),
            max_remote_write_bytes: ByteSize::mib(32),
            max_decoded_bytes: ByteSize::mib(256),
            max_in_flight_bytes: ByteSize::mib(1024),
            max_in_flight_bytes_per_node: ByteSize::mib(64),
            body_timeout: HumanDuration::from_secs(30),
            request_timeout: HumanDuration::from_secs(10),
            cors_origins: Vec::new(),
            spread_streams_above: ByteSize::mib(3),
            syslog_offset: UtcOffset::default(),
            otlp: Translation::default(),
            limits: Limits::default(),
        }
    }
}

impl Config {
    /// Whether an ingester could work with these.
    ///
    /// # Errors
    /// [`Error::Invalid`] with the setting that makes no sense.
    pub fn check(&self) -> Result<(), Error> {
        let bounds = [
            ("max_body_bytes", self.max_body_bytes.as_u64()),
            ("max_remote_write_bytes", self.max_remote_write_bytes.as_u64()),
            ("max_decoded_bytes", self.max_decoded_bytes.as_u64()),
            ("max_in_flight_bytes", self.max_in_flight_bytes.as_u64()),
            ("max_in_flight_bytes_per_node", self.max_in_flight_bytes_per_node.as_u64()),
            ("body_timeout", self.body_timeout.as_millis()),
            ("request_timeout", self.request_timeout.as_millis()),
        ];
        if let Some((name, _)) = bounds.iter().find(|(_, value)| *value == 0) {
            return Err(Error::Invalid(format!("{name} is 0: nothing could be written")));
        }
        self.cors().check().map_err(Error::Invalid)
    }

    /// Pages that send data mostly do so with `sendBeacon`, which asks for credentials.
    pub(crate) fn cors(&self) -> Cors<'_> {
        Cors { origins: &self.cors_origins, credentials: true }
    }
}

/// What tenants may send. Nobody is limited in rate unless it is said here: memory is bounded for all requests together,
/// and a bound that ordinary senders meet costs them data.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The tenants `default` and `tricord`.
    pub unnamed: TenantLimits,
    /// Every tenant that names itself.
    pub named: TenantLimits,
    /// Tenants with limits of their own, by name.
    pub tenants: BTreeMap<String, TenantLimits>,
}

/// One tenant's limits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TenantLimits {
    /// Samples, spans and log records per second over time; 0 for no bound.
    pub rate: f64,
    /// Samples, spans and log records that may come at once on top.
    pub burst: f64,
    /// Labels of a series, its name included, or of a stream of logs; `target_info` may always have 256.
    pub max_labels: usize,
    /// Length of a label's name.
    pub max_label_name_bytes: ByteSize,
    /// Length of a label's value.
    pub max_label_value_bytes: ByteSize,
    /// Series in use, in the whole cluster; 0 for no bound. Those that are known go on when new ones are refused.
    pub max_series: u64,
    /// Spans per second over time, and ten times as many at once; 0 for no bound beside `rate`.
    pub span_rate: f64,
    /// Log records per second over time, and ten times as many at once; 0 for no bound beside `rate`.
    pub log_rate: f64,
    /// How long data is kept: one of `retention_classes`; empty for what `retention` says.
    pub retention_class: String,
}

impl Default for TenantLimits {
    fn default() -> Self {
        Self {
            rate: 0.0,
            burst: 200_000.0,
            // Wide enough for what Kubernetes makes of annotations and command lines, narrow enough that one series cannot
            // fill a block.
            max_labels: 256,
            max_label_name_bytes: ByteSize::kib(1),
            max_label_value_bytes: ByteSize::kib(64),
            max_series: 0,
            span_rate: 0.0,
            log_rate: 0.0,
            retention_class: String::new(),
        }
    }
}
