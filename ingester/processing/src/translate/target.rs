//! Translates an OTLP resource to a Prometheus target: `job`, `instance`, promoted labels and the
//! `target_info` series.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::resource::v1::Resource;
use tricord_model::{Sample, SeriesData};

use super::instance::derive_instance;
use super::labels::{LabelPairs, attribute_to_string, invalid_key_reason};
use super::origin::hash_attributes;
use super::{InstanceDerivation, TranslationConfig, label_name};
use crate::decode::SeriesSink;
use crate::decode::wire_labels::push_label;

/// The resource attributes from which `job` and `instance` are derived.
const IDENTIFYING_ATTRIBUTES: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];
/// Interval between `target_info` samples. It is half of the five-minute query lookback, so that the series
/// has no gaps.
const INFO_INTERVAL_MS: i64 = 150_000;
/// Maximum number of intervals that one request writes `target_info` samples for. Older points rely on
/// samples from earlier requests.
const MAX_INFO_STEPS: i64 = 48;
/// Name of the series whose labels are the resource attributes.
pub(super) const TARGET_INFO: &str = "target_info";

/// The labels that an OTLP resource contributes to its series and to `target_info`.
#[derive(Default)]
pub(super) struct ResourceTarget<'a> {
    /// The hash of all resource attributes.
    pub(super) origin: u64,
    job: String,
    instance: String,
    /// The `instance` for series that have no identity of their own, or empty if none is derived.
    derived_instance: String,
    promoted: LabelPairs<'a>,
    info: LabelPairs<'a>,
    /// Whether the resource has attributes other than the identifying attributes.
    has_extra_attributes: bool,
    /// The warning for an attribute that is omitted from `target_info` because its key is invalid.
    invalid_key_warning: Option<String>,
    /// Timestamps of the oldest and newest data points so far.
    range_ms: Option<(i64, i64)>,
}

impl<'a> ResourceTarget<'a> {
    pub(super) fn new(
        resource: Option<&'a Resource>,
        translation: &TranslationConfig,
    ) -> Result<Self, String> {
        let attributes: &'a [KeyValue] = resource.map_or(&[], |resource| &resource.attributes);
        let find = |key: &str| {
            attributes
                .iter()
                .find(|attribute| attribute.key == key)
                .map(|a| attribute_to_string(a.value.as_ref()))
        };

        let job = match (find(IDENTIFYING_ATTRIBUTES[0]), find(IDENTIFYING_ATTRIBUTES[1])) {
            (Some(namespace), Some(name)) => format!("{namespace}/{name}"),
            (_, name) => name.unwrap_or_default().into_owned(),
        };

        let instance = find(IDENTIFYING_ATTRIBUTES[2]).unwrap_or_default().into_owned();
        let promoted = attributes.iter().filter(|attribute| {
            translation.is_promoted(&attribute.key)
                || (!instance.is_empty() && is_server_object(&attribute.key))
        });

        let is_identifying = |attribute: &&KeyValue| IDENTIFYING_ATTRIBUTES.contains(&attribute.key.as_str());
        // An attribute with an invalid key is omitted from `target_info`, and causes no rejection unless it
        // is promoted.
        let is_usable = |attribute: &&KeyValue| !label_name(&attribute.key, translation.strategy).is_empty();
        let invalid_attribute = attributes.iter().find(|attribute| !is_usable(attribute));
        let info_attributes = attributes
            .iter()
            .filter(is_usable)
            .filter(|a| translation.keep_identifying_resource_attributes || !is_identifying(a));

        let promoted = LabelPairs::from_promoted(promoted, translation.strategy)?;
        let is_service = !job.is_empty();
        let is_enabled = !is_service || translation.derive_instance == InstanceDerivation::Always;
        let is_derived = is_enabled && instance.is_empty() && needs_instance(is_service, &promoted);
        Ok(Self {
            origin: hash_attributes(0, attributes),
            job,
            instance,
            derived_instance: if is_derived {
                derive_instance(attributes, is_service)
            } else {
                String::new()
            },
            promoted,
            info: LabelPairs::from_attributes(info_attributes, translation.strategy)?,
            has_extra_attributes: attributes.iter().any(|attribute| !is_identifying(&attribute)),
            invalid_key_warning: invalid_attribute
                .map(|attribute| format!("{TARGET_INFO}: {}", invalid_key_reason(&attribute.key))),
            range_ms: None,
        })
    }

    /// Adds the resource and scope labels to a data point's labels.
    ///
    /// The point's attributes take precedence over promoted resource attributes. `job`, `instance` and the
    /// scope labels override both.
    pub(super) fn merge_resource_labels<'p>(&'p self, pairs: &mut LabelPairs<'p>, scope: &'p LabelPairs<'_>) {
        pairs.insert_missing(&self.promoted);
        if !self.job.is_empty() {
            pairs.set("job", &*self.job);
        }
        if !self.instance.is_empty() {
            pairs.set("instance", &*self.instance);
        }
        if !self.derived_instance.is_empty() && needs_instance(!self.job.is_empty(), pairs) {
            pairs.set("instance", &*self.derived_instance);
        }
        pairs.overlay(scope);
    }

    /// Appends the resource labels to a label cache key, without applying the precedence rules of
    /// [`Self::merge_resource_labels`]. Returns `false` if a label is too long to cache.
    pub(super) fn append_cache_key(&self, key: &mut Vec<u8>) -> bool {
        if !self.derived_instance.is_empty() {
            // A point with its own `job` or `instance` may not get the derived instance, so it must not use this
            // key. Adding both here, even an empty `job`, repeats a name in that point's key, which is then never cached.
            return push_label("job", &self.job, key)
                && push_label("instance", &self.derived_instance, key)
                && self.promoted.append_cache_key(key);
        }
        let identity = [("job", &self.job), ("instance", &self.instance)];
        let mut identity = identity.iter().filter(|(_, value)| !value.is_empty());
        identity.all(|(name, value)| push_label(name, value, key)) && self.promoted.append_cache_key(key)
    }

    /// Extends the time range that `target_info` must cover.
    pub(super) fn observe_timestamp(&mut self, t_ms: i64) {
        let (oldest, newest) = self.range_ms.unwrap_or((t_ms, t_ms));
        self.range_ms = Some((oldest.min(t_ms), newest.max(t_ms)));
    }

    /// Returns the number of samples that [`Self::write_info`] will write.
    pub(super) fn info_sample_count(&self) -> usize {
        self.info_times().count()
    }

    fn info_times(&self) -> impl Iterator<Item = i64> + use<> {
        let is_identified =
            [&self.job, &self.instance, &self.derived_instance].iter().any(|name| !name.is_empty())
                || has_identity(&self.info);
        let range = self.range_ms.filter(|_| self.has_extra_attributes && is_identified);
        // One sample per interval, starting at the oldest point, and a final sample at the newest point.
        range.into_iter().flat_map(|(oldest, newest)| {
            let steps = newest.saturating_sub(oldest).saturating_add(INFO_INTERVAL_MS - 1) / INFO_INTERVAL_MS;
            let step_range = (steps - MAX_INFO_STEPS).max(0)..steps;
            step_range.map(move |step| oldest + step * INFO_INTERVAL_MS).chain([newest])
        })
    }

    /// Writes the `target_info` series, if the resource has an identity, additional attributes and at least
    /// one data point.
    pub(super) fn write_info(mut self, sink: &mut dyn SeriesSink) {
        let samples: Vec<Sample> = self.info_times().map(|t_ms| Sample::float(t_ms, 1.0)).collect();
        if samples.is_empty() {
            return;
        }
        if let Some(reason) = self.invalid_key_warning.take() {
            sink.rejected().add_reason(reason);
        }
        let mut info = std::mem::take(&mut self.info);
        self.promoted = LabelPairs::default();
        let no_scope = LabelPairs::default();
        self.merge_resource_labels(&mut info, &no_scope);
        if let Ok(labels) = info.series_labels(TARGET_INFO, None) {
            // The series is auxiliary: if it is rejected, no data point counts as rejected.
            sink.set_auxiliary(true);
            sink.push_series(&labels, None, &SeriesData { samples: &samples, ..SeriesData::default() });
            sink.set_auxiliary(false);
        }
    }
}

/// Returns whether an attribute names a database, table or index. The Collector's PostgreSQL receiver sends a resource
/// for each of them, all with the `service.instance.id` of the server.
fn is_server_object(key: &str) -> bool {
    key.starts_with("postgresql.") && key.rsplit('.').next() == Some("name")
}

/// Returns whether labels lack the identity that a derived `instance` would supply.
fn needs_instance(is_service: bool, pairs: &LabelPairs<'_>) -> bool {
    if is_service { !pairs.contains("instance") } else { !has_identity(pairs) }
}

/// Returns whether the labels include `job` or `instance`.
fn has_identity(pairs: &LabelPairs<'_>) -> bool {
    pairs.contains("job") || pairs.contains("instance")
}
