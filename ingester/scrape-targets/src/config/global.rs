//! The `global` section, which holds the defaults of all jobs.

use serde::Deserialize;
use serde::de::IgnoredAny;
use tricord_model::HumanDuration;

use super::ValidationError;
use super::protocol::{NameEscaping, NameValidation, ScrapeProtocol, validate_protocols};
use super::values::{BinarySize, YamlBool};

const DEFAULT_INTERVAL: HumanDuration = HumanDuration::from_secs(60);
const DEFAULT_TIMEOUT: HumanDuration = HumanDuration::from_secs(10);

/// The `global` section as written. A duration or limit of 0 is the same as a missing key.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct GlobalConfig {
    scrape_interval: Option<HumanDuration>,
    scrape_timeout: Option<HumanDuration>,
    pub(super) scrape_protocols: Option<Vec<ScrapeProtocol>>,
    pub(super) metric_name_validation_scheme: Option<NameValidation>,
    pub(super) metric_name_escaping_scheme: Option<NameEscaping>,
    pub(super) scrape_native_histograms: Option<YamlBool>,
    pub(super) always_scrape_classic_histograms: Option<YamlBool>,
    pub(super) convert_classic_histograms_to_nhcb: Option<YamlBool>,
    pub(super) extra_scrape_metrics: Option<YamlBool>,
    pub(super) body_size_limit: Option<BinarySize>,
    pub(super) sample_limit: Option<usize>,
    pub(super) target_limit: Option<usize>,
    pub(super) label_limit: Option<usize>,
    pub(super) label_name_length_limit: Option<usize>,
    pub(super) label_value_length_limit: Option<usize>,
    pub(super) keep_dropped_targets: Option<usize>,
    pub(super) query_log_file: Option<IgnoredAny>,
    pub(super) scrape_failure_log_file: Option<IgnoredAny>,
    #[serde(rename = "evaluation_interval")]
    _evaluation_interval: IgnoredAny,
    #[serde(rename = "rule_query_offset")]
    _rule_query_offset: IgnoredAny,
    #[serde(rename = "external_labels")]
    _external_labels: IgnoredAny,
}

/// The interval and timeout of scrapes. Neither is 0, and the timeout does not exceed the interval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScrapeTiming {
    pub(crate) interval: HumanDuration,
    pub(crate) timeout: HumanDuration,
}

impl ScrapeTiming {
    /// Applies the values that a section sets. An inherited timeout is capped at the interval.
    pub(super) fn with_overrides(
        self,
        interval: Option<HumanDuration>,
        timeout: Option<HumanDuration>,
    ) -> Result<Self, ValidationError> {
        let interval = interval.filter(|interval| !interval.is_zero()).unwrap_or(self.interval);
        let timeout = timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(self.timeout.min(interval));
        if timeout > interval {
            let problem = format!("{timeout} is greater than scrape_interval {interval}");
            return Err(ValidationError::new("scrape_timeout", &problem));
        }
        Ok(Self { interval, timeout })
    }
}

impl GlobalConfig {
    pub(super) fn validate(&self) -> Result<(), ValidationError> {
        self.timing()?;
        if let Some(protocols) = &self.scrape_protocols {
            validate_protocols(protocols)?;
        }
        NameEscaping::resolve(self.metric_name_escaping_scheme, self.metric_name_validation_scheme)?;
        Ok(())
    }

    pub(super) fn timing(&self) -> Result<ScrapeTiming, ValidationError> {
        ScrapeTiming { interval: DEFAULT_INTERVAL, timeout: DEFAULT_TIMEOUT }
            .with_overrides(self.scrape_interval, self.scrape_timeout)
    }
}
