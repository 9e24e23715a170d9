//! Content negotiation: the `Accept` header that results from `scrape_protocols` and the metric name schemes.

use http::HeaderValue;
use serde::Deserialize;
use tricord_ingest_types::ExpositionFormat;
use tricord_model::named_enum;

use super::ValidationError;

/// An entry of `scrape_protocols`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub(super) enum ScrapeProtocol {
    #[serde(rename = "PrometheusProto")]
    Protobuf,
    #[serde(rename = "OpenMetricsText1.0.0")]
    OpenMetricsV1,
    #[serde(rename = "OpenMetricsText0.0.1")]
    OpenMetricsV0,
    #[serde(rename = "PrometheusText1.0.0")]
    TextV1,
    #[serde(rename = "PrometheusText0.0.4")]
    TextV0,
}

/// All protocols, most preferred first.
const PROTOCOLS: &[ScrapeProtocol] = &[
    ScrapeProtocol::Protobuf,
    ScrapeProtocol::OpenMetricsV1,
    ScrapeProtocol::OpenMetricsV0,
    ScrapeProtocol::TextV1,
    ScrapeProtocol::TextV0,
];

impl ScrapeProtocol {
    /// Returns the default of `scrape_protocols`. Only protobuf carries native histograms.
    pub(super) fn defaults(has_native_histograms: bool) -> &'static [Self] {
        if has_native_histograms { PROTOCOLS } else { &PROTOCOLS[1..] }
    }

    pub(super) fn format(self) -> ExpositionFormat {
        match self {
            Self::Protobuf => ExpositionFormat::Protobuf,
            Self::OpenMetricsV1 | Self::OpenMetricsV0 => ExpositionFormat::OpenMetrics,
            Self::TextV1 | Self::TextV0 => ExpositionFormat::Text,
        }
    }

    fn media_type(self, escaping: NameEscaping) -> String {
        let escaping = escaping.as_str();
        match self {
            Self::Protobuf => {
                "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
                    .to_owned()
            }
            Self::OpenMetricsV1 => format!("application/openmetrics-text;version=1.0.0;escaping={escaping}"),
            Self::OpenMetricsV0 => "application/openmetrics-text;version=0.0.1".to_owned(),
            Self::TextV1 => format!("text/plain;version=1.0.0;escaping={escaping}"),
            Self::TextV0 => "text/plain;version=0.0.4".to_owned(),
        }
    }
}

/// The value of `metric_name_validation_scheme`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum NameValidation {
    Utf8,
    Legacy,
}

named_enum! {
    /// The value of `metric_name_escaping_scheme`: how a target should write names outside the legacy
    /// character set.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub(super) enum NameEscaping {
        #[serde(rename = "allow-utf-8")]
        AllowUtf8 = "allow-utf-8",
        Underscores = "underscores",
        Dots = "dots",
        Values = "values",
    }
}

impl NameEscaping {
    /// Returns the configured escaping scheme, or the default for the validation scheme.
    pub(super) fn resolve(
        configured: Option<Self>,
        validation: Option<NameValidation>,
    ) -> Result<Self, ValidationError> {
        match (configured, validation == Some(NameValidation::Legacy)) {
            (Some(Self::AllowUtf8), true) => Err(ValidationError::new(
                "metric_name_escaping_scheme",
                "allow-utf-8 requires metric_name_validation_scheme utf8",
            )),
            (Some(escaping), _) => Ok(escaping),
            (None, true) => Ok(Self::Underscores),
            (None, false) => Ok(Self::AllowUtf8),
        }
    }
}

pub(super) fn validate_protocols(protocols: &[ScrapeProtocol]) -> Result<(), ValidationError> {
    if protocols.is_empty() {
        return Err(ValidationError::new("scrape_protocols", "must not be empty"));
    }
    if protocols.iter().enumerate().any(|(index, protocol)| protocols[..index].contains(protocol)) {
        return Err(ValidationError::new("scrape_protocols", "contains a duplicate protocol"));
    }
    Ok(())
}

/// Returns an `Accept` header that lists `protocols` with descending weights, followed by a wildcard.
pub(super) fn accept_header(
    protocols: &[ScrapeProtocol],
    escaping: NameEscaping,
) -> Result<HeaderValue, ValidationError> {
    validate_protocols(protocols)?;
    let media_types =
        protocols.iter().map(|protocol| protocol.media_type(escaping)).chain(["*/*".to_owned()]);
    let weights = (1..=PROTOCOLS.len() + 1).rev();
    let entries: Vec<String> =
        media_types.zip(weights).map(|(media_type, weight)| format!("{media_type};q=0.{weight}")).collect();
    HeaderValue::from_str(&entries.join(",")).map_err(ValidationError::from_message)
}
