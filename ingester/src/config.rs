//! The ingester's settings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_http_server::CorsPolicy;
use tricord_ingest_processing::{LimitsConfig, UtcOffset};
use tricord_model::{ByteSize, HumanDuration, METRIC_NAME};
use tricord_profile::MAX_STACK_DEPTH;

use crate::decode::profiles::ProfileLimits;
use crate::error::Error;
use crate::translate::TranslationConfig;

/// Ingester settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Maximum size of an OTLP, text format, log or profile request body, both before and after decompression.
    pub max_body_bytes: ByteSize,
    /// Maximum size of a remote write request body, both before and after decompression.
    pub max_remote_write_bytes: ByteSize,
    /// Maximum memory that one write request may use after decoding.
    pub max_decoded_bytes: ByteSize,
    /// Maximum total memory of all in-flight write requests. Further requests get status 503.
    pub max_in_flight_bytes: ByteSize,
    /// Maximum bytes in flight from this ingester to one data node. Further writes wait.
    pub max_in_flight_bytes_per_node: ByteSize,
    /// Timeout for receiving the body of a write request.
    pub body_timeout: HumanDuration,
    /// Timeout for a write request, including retries.
    pub request_timeout: HumanDuration,
    /// Origins from which browsers may send writes (CORS), such as `https://app.example`. `*` is a wildcard.
    /// None by default.
    pub cors_origins: Vec<String>,
    /// Bytes per second above which a log stream is spread over several shards. 0 disables spreading.
    pub spread_streams_above: ByteSize,
    /// UTC offset for syslog timestamps that have no time zone, such as `+01:00`.
    pub syslog_offset: UtcOffset,
    /// Maximum size of a scrape response, both before and after decompression.
    pub max_scrape_bytes: ByteSize,
    /// Maximum size of the scrapes that wait in memory while their shards are unavailable. Further scrapes are
    /// dropped. An eighth of the memory limit applies if that is less.
    pub scrape_buffer_bytes: ByteSize,
    /// Whether scraped `le` and `quantile` labels are stored as Prometheus 3 stores them, `1.0` instead of `1`.
    pub scrape_normalize_buckets: bool,
    /// Label that distinguishes the replicas of a Prometheus HA pair, such as `__replica__`. If set, remote
    /// write stores the samples of one replica at a time, without this label. Disabled by default.
    pub ha_replica_label: String,
    /// Label that has the same value on all replicas of a Prometheus HA pair, and identifies the pair.
    pub ha_cluster_label: String,
    /// How long the standby of an HA pair waits for the elected replica before it takes over. Set it higher
    /// than the scrape interval.
    pub ha_failover_timeout: HumanDuration,
    /// Maximum number of HA clusters per tenant on each ingester. Samples of further clusters are rejected.
    pub ha_max_clusters: usize,
    /// Maximum size of an uploaded profile after decompression.
    pub max_profile_bytes: ByteSize,
    /// Maximum number of samples in an uploaded profile that differ in type, stack, span or labels.
    pub max_profile_samples: usize,
    /// Maximum number of frames in a stack of an uploaded profile. It cannot exceed 4096.
    pub max_profile_stack_depth: usize,
    /// Maximum number of distinct sets of sample labels in an uploaded profile. Span and trace IDs do not count.
    pub max_profile_label_sets: usize,
    /// Timeout for a write request with profiles, including retries. It should outlast a failover, because
    /// profiling SDKs do not retry.
    pub profile_timeout: HumanDuration,
    /// Translation of OTLP metrics to Prometheus series.
    pub otlp: TranslationConfig,
    /// Per-tenant ingestion limits.
    pub limits: LimitsConfig,
}

impl Default for Config {
    fn default() -> Self {
        let profiles = ProfileLimits::default();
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
            max_scrape_bytes: ByteSize::mib(128),
            scrape_buffer_bytes: ByteSize::mib(256),
            scrape_normalize_buckets: false,
            ha_replica_label: String::new(),
            ha_cluster_label: "cluster".to_owned(),
            ha_failover_timeout: HumanDuration::from_secs(30),
            ha_max_clusters: 1000,
            max_profile_bytes: ByteSize::new(profiles.max_bytes as u64),
            max_profile_samples: profiles.max_samples,
            max_profile_stack_depth: profiles.max_stack_depth,
            max_profile_label_sets: profiles.max_label_sets,
            profile_timeout: HumanDuration::from_secs(30),
            otlp: TranslationConfig::default(),
            limits: LimitsConfig::default(),
        }
    }
}

impl Config {
    /// Validates the settings.
    ///
    /// # Errors
    /// [`Error::Invalid`], naming the invalid setting.
    pub fn validate(&self) -> Result<(), Error> {
        let required = [
            ("max_body_bytes", self.max_body_bytes.as_u64()),
            ("max_remote_write_bytes", self.max_remote_write_bytes.as_u64()),
            ("max_decoded_bytes", self.max_decoded_bytes.as_u64()),
            ("max_in_flight_bytes", self.max_in_flight_bytes.as_u64()),
            ("max_in_flight_bytes_per_node", self.max_in_flight_bytes_per_node.as_u64()),
            ("max_scrape_bytes", self.max_scrape_bytes.as_u64()),
            ("body_timeout", self.body_timeout.as_millis()),
            ("request_timeout", self.request_timeout.as_millis()),
            ("max_profile_bytes", self.max_profile_bytes.as_u64()),
            ("max_profile_samples", self.max_profile_samples as u64),
            ("max_profile_stack_depth", self.max_profile_stack_depth as u64),
            ("max_profile_label_sets", self.max_profile_label_sets as u64),
            ("profile_timeout", self.profile_timeout.as_millis()),
        ];
        if let Some((name, _)) = required.iter().find(|(_, value)| *value == 0) {
            return Err(Error::Invalid(format!(
                "{name} is 0, which would reject every write; set a positive value"
            )));
        }

        if self.max_profile_stack_depth > MAX_STACK_DEPTH {
            return Err(Error::Invalid(format!("max_profile_stack_depth must be at most {MAX_STACK_DEPTH}")));
        }

        self.validate_ha().map_err(|message| Error::Invalid(message.to_owned()))?;
        self.cors().validate().map_err(|error| Error::Invalid(error.to_string()))
    }

    fn validate_ha(&self) -> Result<(), &'static str> {
        let replica = self.ha_replica_label.as_str();
        let cluster = self.ha_cluster_label.as_str();
        if replica.is_empty() {
            Ok(())
        } else if cluster.is_empty() || cluster == replica || [replica, cluster].contains(&METRIC_NAME) {
            Err("ha_replica_label and ha_cluster_label must be two different labels other than __name__")
        } else if self.ha_failover_timeout.as_millis() < 1000 {
            Err("ha_failover_timeout must be at least 1s")
        } else if self.ha_max_clusters == 0 {
            Err("ha_max_clusters is 0, which would reject every HA pair; set a positive value")
        } else {
            Ok(())
        }
    }

    /// Returns the limits for an uploaded profile.
    #[must_use]
    pub fn profile_limits(&self) -> ProfileLimits {
        ProfileLimits {
            max_bytes: self.max_profile_bytes.as_usize(),
            max_samples: self.max_profile_samples,
            max_stack_depth: self.max_profile_stack_depth,
            max_label_sets: self.max_profile_label_sets,
        }
    }

    /// Returns the CORS policy. It allows credentials because most web pages send data with `sendBeacon`,
    /// which requires them.
    pub(crate) fn cors(&self) -> CorsPolicy<'_> {
        CorsPolicy { origins: &self.cors_origins, credentials: true }
    }
}
