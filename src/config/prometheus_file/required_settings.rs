//! The keys of a `prometheus.yml` that determine which data is kept, and for how long.
//!
//! Tricord's counterparts are settings, which also apply to other tenants and signals, and to processes that do not read
//! the file. The file therefore cannot set them. Instead, a process starts only if its settings agree with the file.

use anyhow::{Result, bail};
use serde::Deserialize;
use serde_json::{Map, Value};
use tricord_model::HumanDuration;

use crate::config::settings::Settings;

/// The keys of `otlp` that have no setting, because Tricord always behaves as if they were true.
const FIXED_OTLP_KEYS: [&str; 2] =
    ["label_name_underscore_sanitization", "label_name_preserve_multiple_underscores"];

/// The sections of the file that have such keys.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ServerSections {
    storage: StorageSection,
    otlp: Map<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct StorageSection {
    tsdb: TsdbSection,
    exemplars: ExemplarsSection,
}

/// The other keys tune Prometheus' storage. Tricord accepts samples in any order.
#[derive(Default, Deserialize)]
#[serde(default)]
struct TsdbSection {
    retention: RetentionSection,
}

/// A value of 0 is the same as a missing key.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RetentionSection {
    time: Option<HumanDuration>,
    size: Value,
    percentage: Value,
}

/// Tricord keeps exemplars as long as samples, which satisfies any positive size of Prometheus' buffer.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ExemplarsSection {
    max_exemplars: Option<i64>,
}

/// A setting that a key of the file requires.
#[derive(Debug, PartialEq)]
pub(super) enum RequiredSetting {
    /// An explicit `retention` of at least this period.
    Retention(HumanDuration),
    /// Any `retention_size`.
    RetentionSize,
    /// A field of `ingester.otlp`, with its value.
    Otlp(String, Value),
}

impl ServerSections {
    pub(super) fn required_settings(self) -> Result<Vec<RequiredSetting>> {
        if self.storage.exemplars.max_exemplars.is_some_and(|count| count <= 0) {
            bail!("storage.exemplars.max_exemplars: exemplars cannot be disabled; remove the key");
        }

        let retention = self.storage.tsdb.retention;
        let time = retention.time.filter(|time| !time.is_zero());
        let is_nonzero = |value: &Value| value.to_string().contains(|digit: char| matches!(digit, '1'..='9'));
        let has_size = is_nonzero(&retention.size) || is_nonzero(&retention.percentage);

        let mut required = Vec::new();
        if time.is_some() || has_size {
            // With only a size, Prometheus keeps samples of any age, which Tricord's default would not.
            required.push(RequiredSetting::Retention(time.unwrap_or_default()));
        }
        if has_size {
            required.push(RequiredSetting::RetentionSize);
        }

        let otlp_settings = serde_json::to_value(Settings::default().ingester.otlp)?;
        for (key, value) in self.otlp.into_iter().filter(|(_, value)| !value.is_null()) {
            let name = if key == "translation_strategy" { "strategy" } else { key.as_str() };
            let is_default = FIXED_OTLP_KEYS.contains(&name) && value.as_bool() == Some(true);
            if otlp_settings.get(name).is_some() {
                required.push(RequiredSetting::Otlp(name.to_owned(), value));
            } else if !is_default {
                bail!("otlp.{key}: {value} is not supported; remove the key");
            }
        }
        Ok(required)
    }
}

impl RequiredSetting {
    pub(super) fn is_met_by(&self, settings: &Settings) -> bool {
        match self {
            Self::Retention(period) => {
                settings.has_explicit_retention
                    && (settings.retention.is_zero() || settings.retention >= *period)
            }
            Self::RetentionSize => settings.retention_size.as_u64() > 0,
            Self::Otlp(name, value) => {
                serde_json::to_value(&settings.ingester.otlp).is_ok_and(|otlp| otlp.get(name) == Some(value))
            }
        }
    }

    /// Names the key and the setting that it requires.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Retention(period) if period.is_zero() => {
                "storage.tsdb.retention requires --retention; 0 keeps data of any age".to_owned()
            }
            Self::Retention(period) => {
                format!("storage.tsdb.retention.time requires --retention={period} or longer")
            }
            Self::RetentionSize => "the size in storage.tsdb.retention requires --retention-size".to_owned(),
            Self::Otlp(name, value) => format!("otlp requires the setting ingester.otlp.{name}: {value}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<RequiredSetting>> {
        let sections = tricord_yaml::from_prometheus_str::<ServerSections, _>(text, Ok);
        sections.map_err(|errors| anyhow::anyhow!("{errors:?}"))?.required_settings()
    }

    #[test]
    fn keys_without_a_counterpart_are_refused() {
        for text in [
            "storage: {tsdb: {retention: 1y}}",
            "storage: {tsdb: {retention: {period: 1y}}}",
            "storage: {exemplars: {max_exemplars: 0}}",
            "otlp: {label_name_underscore_sanitization: false}",
            "otlp: {promote_attributes: [a]}",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn settings_must_agree_with_the_file() {
        let days = |days| Settings {
            retention: HumanDuration::from_days(days),
            has_explicit_retention: true,
            ..Settings::default()
        };
        let one_year = "storage: {tsdb: {retention: {time: 1y}}}";

        for (text, settings, expected_unmet) in [
            (
                "storage: {tsdb: {out_of_order_time_window: 1h, retention: {time: 0s}}}",
                Settings::default(),
                0,
            ),
            ("storage: {tsdb: {retention: {time: 15d}}}", Settings::default(), 1),
            ("storage: {tsdb: {retention: {size: 1GB}}}", Settings::default(), 2),
            (one_year, days(30), 1),
            (one_year, days(400), 0),
            (one_year, days(0), 0),
            ("otlp: {translation_strategy: UnderscoreEscapingWithSuffixes}", Settings::default(), 0),
            ("otlp: {translation_strategy: NoTranslation, promote_resource_attributes: [a]}", days(1), 2),
        ] {
            let required = parse(text).unwrap();
            let unmet = required.iter().filter(|setting| !setting.is_met_by(&settings));
            assert_eq!(unmet.count(), expected_unmet, "{text}");
        }
    }
}
