//! An entry of `scrape_configs`, and the validated job that results from it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use http::HeaderValue;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tricord_discovery::{DiscoverySources, with_discovery_fields};
use tricord_http_client::HttpSettings;
use tricord_ingest_types::{ExpositionFormat, ExpositionOptions};
use tricord_model::HumanDuration;
use tricord_relabel::RelabelRule;
use tricord_runtime::redact_url;

use super::ValidationError;
use super::global::{GlobalConfig, ScrapeTiming};
use super::protocol::{NameEscaping, NameValidation, ScrapeProtocol, accept_header};
use super::values::{BinarySize, YamlBool};
use crate::probe::ProbeSettings;

/// The lowest and highest schema of exponential native histograms.
const MIN_SCHEMA: f64 = -4.0;
const MAX_SCHEMA: f64 = 8.0;

/// A validated scrape job, with the defaults from `global` applied.
#[derive(Debug)]
pub struct ScrapeJob {
    /// The unique `job_name`.
    pub name: String,
    /// The static targets and service discovery settings.
    pub sources: DiscoverySources,
    /// The settings of the HTTP client.
    pub http: HttpSettings,
    /// The settings of each scrape.
    pub settings: Arc<ScrapeSettings>,
    pub(crate) relabel: Vec<RelabelRule>,
    // Target labels can override the remaining fields.
    pub(crate) timing: ScrapeTiming,
    pub(crate) scheme: String,
    pub(crate) metrics_path: String,
    pub(crate) params: BTreeMap<String, Vec<String>>,
}

/// The settings that the scrapes of a job share. A limit of 0 means no limit.
#[derive(Debug, PartialEq)]
pub struct ScrapeSettings {
    /// Whether exposed labels take precedence over target labels.
    pub honor_labels: bool,
    /// Whether samples keep their exposed timestamps.
    pub honor_timestamps: bool,
    /// Whether series with exposed timestamps get staleness markers.
    pub track_timestamps_staleness: bool,
    /// Whether to request a compressed response.
    pub enable_compression: bool,
    /// The `Accept` header.
    pub accept: HeaderValue,
    /// The format of responses with a missing or unknown content type.
    pub fallback_format: Option<ExpositionFormat>,
    /// The options for native histograms.
    pub exposition: ExpositionOptions,
    /// Whether to also record the timeout, sample limit and body size of each scrape.
    pub extra_scrape_metrics: bool,
    /// The rules of `metric_relabel_configs`.
    pub metric_relabel: Vec<RelabelRule>,
    /// Maximum size of a decompressed response, in bytes.
    pub body_size_limit: usize,
    /// Maximum number of samples per scrape, after relabeling.
    pub sample_limit: usize,
    /// Maximum number of targets, after relabeling.
    pub target_limit: usize,
    /// Maximum number of dropped targets that the targets API lists.
    pub keep_dropped_targets: usize,
    /// Maximum number of labels per series.
    pub label_limit: usize,
    /// Maximum length of a label name, in bytes.
    pub label_name_length_limit: usize,
    /// Maximum length of a label value, in bytes.
    pub label_value_length_limit: usize,
    /// If it is set, the targets are probed instead of scraped.
    pub probe: Option<ProbeSettings>,
}

with_discovery_fields! {
    /// An entry of `scrape_configs` as written.
    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub(super) struct JobConfig {
        job_name: Option<String>,
        scrape_interval: Option<HumanDuration>,
        scrape_timeout: Option<HumanDuration>,
        scheme: Option<String>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        metrics_path: Option<String>,
        params: BTreeMap<String, Vec<String>>,
        relabel_configs: Vec<RelabelRule>,
        metric_relabel_configs: Vec<RelabelRule>,
        honor_labels: Option<YamlBool>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        honor_timestamps: Option<YamlBool>,
        track_timestamps_staleness: Option<YamlBool>,
        #[serde(deserialize_with = "tricord_yaml::null_as_zero")]
        enable_compression: Option<YamlBool>,
        extra_scrape_metrics: Option<YamlBool>,
        scrape_protocols: Option<Vec<ScrapeProtocol>>,
        fallback_scrape_protocol: Option<ScrapeProtocol>,
        metric_name_validation_scheme: Option<NameValidation>,
        metric_name_escaping_scheme: Option<NameEscaping>,
        scrape_native_histograms: Option<YamlBool>,
        // The alias is the name in Prometheus 2.
        #[serde(alias = "scrape_classic_histograms")]
        always_scrape_classic_histograms: Option<YamlBool>,
        convert_classic_histograms_to_nhcb: Option<YamlBool>,
        native_histogram_bucket_limit: Option<usize>,
        native_histogram_min_bucket_factor: Option<f64>,
        body_size_limit: Option<BinarySize>,
        sample_limit: Option<usize>,
        target_limit: Option<usize>,
        label_limit: Option<usize>,
        label_name_length_limit: Option<usize>,
        label_value_length_limit: Option<usize>,
        keep_dropped_targets: Option<usize>,
        scrape_failure_log_file: Option<IgnoredAny>,
        probe: Option<ProbeSettings>,
    }
}

impl JobConfig {
    pub(super) fn name(&self) -> &str {
        self.job_name.as_deref().unwrap_or_default()
    }

    pub(super) fn has_failure_log(&self) -> bool {
        self.scrape_failure_log_file.is_some()
    }

    /// Validates the entry, applies the defaults and resolves paths against `dir`.
    pub(super) fn into_job(
        mut self,
        global: &GlobalConfig,
        dir: &Path,
    ) -> Result<ScrapeJob, ValidationError> {
        let scheme = self.scheme.take().filter(|scheme| !scheme.is_empty());
        let scheme = scheme.map_or_else(|| "http".to_owned(), |scheme| scheme.to_ascii_lowercase());
        if !matches!(scheme.as_str(), "http" | "https") {
            return Err(ValidationError::new("scheme", "must be http or https"));
        }

        self.validate_static_targets()?;
        let timing = global.timing()?.with_overrides(self.scrape_interval, self.scrape_timeout)?;
        let sources =
            self.take_discovery_config().into_sources(dir).map_err(ValidationError::from_message)?;
        let settings = Arc::new(self.take_settings(global)?);

        // These checks come last, because an error that belongs to no key of the job ends its validation.
        let converts = self.convert_classic_histograms_to_nhcb.or(global.convert_classic_histograms_to_nhcb);
        if converts.is_some_and(|value| value.0) {
            return Err(ValidationError::new(
                "convert_classic_histograms_to_nhcb",
                "is not supported; set it to false and query the _bucket, _sum and _count series",
            ));
        }
        let http = self.take_http_config().into_settings(dir).map_err(ValidationError::from_message)?;
        let http = if settings.probe.is_some() { http.for_probes() } else { http };
        if self.name().is_empty() {
            return Err(ValidationError::new("job_name", "is required"));
        }

        Ok(ScrapeJob {
            name: self.name().to_owned(),
            sources,
            http,
            settings,
            timing,
            relabel: self.relabel_configs,
            scheme,
            metrics_path: self.metrics_path.unwrap_or_else(|| "/metrics".to_owned()),
            params: self.params,
        })
    }

    /// Rejects static targets of the wrong form, unless relabeling can change them.
    fn validate_static_targets(&self) -> Result<(), ValidationError> {
        if !self.relabel_configs.is_empty() {
            return Ok(());
        }

        let mut targets = self.static_configs.iter().flat_map(|group| &group.targets);
        if let Some(probe) = &self.probe {
            return targets
                .try_for_each(|target| probe.parse_target(target).map(drop).map_err(ValidationError));
        }
        match targets.find(|target| target.contains('/')) {
            Some(target) => {
                // Both the user information and the query can hold credentials.
                let redacted = redact_url(target);
                let url = redacted.split('?').next().unwrap_or_default();
                let problem = format!("contains {url:?}; write HOST:PORT, and set scheme and metrics_path");
                Err(ValidationError::new("static_configs", &problem))
            }
            None => Ok(()),
        }
    }

    fn take_settings(&mut self, global: &GlobalConfig) -> Result<ScrapeSettings, ValidationError> {
        let is_enabled = |value: Option<YamlBool>| value.is_some_and(|value| value.0);
        let limit = |job: Option<usize>, global: Option<usize>| {
            job.filter(|limit| *limit > 0).or(global).unwrap_or_default()
        };
        let bytes = |size: Option<BinarySize>| size.map(|size| size.0);

        let native_histograms = is_enabled(self.scrape_native_histograms.or(global.scrape_native_histograms));
        let protocols = self.scrape_protocols.as_deref().or(global.scrape_protocols.as_deref());
        let protocols = protocols.unwrap_or(ScrapeProtocol::defaults(native_histograms));

        // A job with its own validation scheme does not inherit the escaping scheme.
        let escaping = match self.metric_name_validation_scheme {
            Some(validation) => NameEscaping::resolve(self.metric_name_escaping_scheme, Some(validation))?,
            None => NameEscaping::resolve(
                self.metric_name_escaping_scheme.or(global.metric_name_escaping_scheme),
                global.metric_name_validation_scheme,
            )?,
        };
        let accept = accept_header(protocols, escaping)?;

        Ok(ScrapeSettings {
            honor_labels: is_enabled(self.honor_labels),
            honor_timestamps: self.honor_timestamps.is_none_or(|value| value.0),
            track_timestamps_staleness: is_enabled(self.track_timestamps_staleness),
            enable_compression: self.enable_compression.is_none_or(|value| value.0),
            accept,
            fallback_format: self.fallback_scrape_protocol.map(ScrapeProtocol::format),
            exposition: ExpositionOptions {
                native_histograms,
                always_scrape_classic_histograms: is_enabled(
                    self.always_scrape_classic_histograms.or(global.always_scrape_classic_histograms),
                ),
                native_histogram_bucket_limit: self.native_histogram_bucket_limit.unwrap_or_default(),
                native_histogram_max_schema: self.native_histogram_min_bucket_factor.and_then(max_schema),
            },
            extra_scrape_metrics: is_enabled(self.extra_scrape_metrics.or(global.extra_scrape_metrics)),
            metric_relabel: std::mem::take(&mut self.metric_relabel_configs),
            body_size_limit: limit(bytes(self.body_size_limit), bytes(global.body_size_limit)),
            sample_limit: limit(self.sample_limit, global.sample_limit),
            target_limit: limit(self.target_limit, global.target_limit),
            keep_dropped_targets: limit(self.keep_dropped_targets, global.keep_dropped_targets),
            label_limit: limit(self.label_limit, global.label_limit),
            label_name_length_limit: limit(self.label_name_length_limit, global.label_name_length_limit),
            label_value_length_limit: limit(self.label_value_length_limit, global.label_value_length_limit),
            probe: self.probe.take(),
        })
    }
}

/// Returns the highest schema whose buckets grow by at least `min_bucket_factor`. The buckets of schema `n`
/// grow by `2^(2^-n)`, so a factor of 1 or less allows every schema.
fn max_schema(min_bucket_factor: f64) -> Option<i32> {
    (min_bucket_factor > 1.0)
        .then(|| (-min_bucket_factor.log2().log2()).floor().clamp(MIN_SCHEMA, MAX_SCHEMA) as i32)
}
