//! Translates an OTLP resource to a Prometheus target: `job`, `instance`, promoted labels and the
//! `target_info` series.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::resource::v1::Resource;
use tricord_model::{Sample, SeriesData};

use super::instance::derive_instance;
use super::labels::{Pairs, text, unusable_key};
use super::{Translation, label_name};
use crate::decode::Sink;
use crate::decode::sent::push_label;

/// The resource attributes from which `job` and `instance` are derived.
const IDENTIFYING: [&str; 3] = ["service.namespace", "service.name", "service.instance.id"];
/// Interval between `target_info` samples. It is half of the five-minute query lookback, so that the series
/// has no gaps.
const INFO_INTERVAL_MS: i64 = 150_000;
/// Maximum number of intervals that one request writes `target_info` samples for. Older points rely on
/// samples from earlier requests.
const MAX_INFO: i64 = 48;
/// Name of the series whose labels are the resource attributes.
pub(super) const INFO: &str = "target_info";

/// The labels that an OTLP resource contributes to its series and to `target_info`.
#[derive(Default)]
pub(super) struct Target<'a> {
    job: String,
    instance: String,
    /// The `instance` for series that would otherwise have neither `job` nor `instance`. Empty if the
    /// resource supplies one of these labels or has no identifying attribute.
    derived_instance: String,
    promoted: Pairs<'a>,
    info: Pairs<'a>,
    /// Whether the resource has attributes other than the identifying attributes.
    is_described: bool,
    /// The warning for an attribute that is omitted from `target_info` because its key is invalid.
    unusable: Option<String>,
    /// Timestamps of the oldest and newest data points so far.
    range_ms: Option<(i64, i64)>,
}

impl<'a> Target<'a> {
    pub(super) fn new(resource: Option<&'a Resource>, translation: &Translation) -> Result<Self, String> {
        let attributes: &'a [KeyValue] = resource.map_or(&[], |resource| &resource.attributes);
        let find = |key: &str| {
            attributes.iter().find(|attribute| attribute.key == key).map(|a| text(a.value.as_ref()))
        };
        let job = match (find(IDENTIFYING[0]), find(IDENTIFYING[1])) {
            (Some(namespace), Some(name)) => format!("{namespace}/{name}"),
            (_, name) => name.unwrap_or_default().into_owned(),
        };
        let promoted =
            attributes.iter().filter(|attribute| match translation.promote_all_resource_attributes {
                true => !translation.ignore_resource_attributes.contains(&attribute.key),
                false => translation.promote_resource_attributes.contains(&attribute.key),
            });
        let identifying = |attribute: &&KeyValue| IDENTIFYING.contains(&attribute.key.as_str());
        // An attribute with an invalid key is omitted from `target_info`, and causes no rejection unless it
        // is promoted.
        let is_usable = |attribute: &&KeyValue| !label_name(&attribute.key, translation.strategy).is_empty();
        let unusable = attributes.iter().find(|attribute| !is_usable(attribute));
        let told = attributes
            .iter()
            .filter(is_usable)
            .filter(|a| translation.keep_identifying_resource_attributes || !identifying(a));
        let instance = find(IDENTIFYING[2]).unwrap_or_default().into_owned();
        let promoted = Pairs::promoted(promoted, translation.strategy)?;
        let is_anonymous = job.is_empty() && instance.is_empty() && !has_identity(&promoted);
        Ok(Self {
            job,
            instance,
            derived_instance: if is_anonymous { derive_instance(attributes) } else { String::new() },
            promoted,
            info: Pairs::from_attributes(told, translation.strategy)?,
            is_described: attributes.iter().any(|attribute| !identifying(&attribute)),
            unusable: unusable.map(|attribute| format!("{INFO}: {}", unusable_key(&attribute.key))),
            range_ms: None,
        })
    }

    /// Adds the resource and scope labels to a data point's labels.
    ///
    /// The point's attributes take precedence over promoted resource attributes. `job`, `instance` and the
    /// scope labels override both.
    pub(super) fn lend<'p>(&'p self, pairs: &mut Pairs<'p>, scope: &'p Pairs<'_>) {
        pairs.fill(&self.promoted);
        if !self.job.is_empty() {
            pairs.set("job", &*self.job);
        }
        if !self.instance.is_empty() {
            pairs.set("instance", &*self.instance);
        }
        if !self.derived_instance.is_empty() && !has_identity(pairs) {
            pairs.set("instance", &*self.derived_instance);
        }
        pairs.overlay(scope);
    }

    /// Appends the resource labels to a label cache key, without applying the precedence rules of
    /// [`Self::merge_resource_labels`]. Returns `false` if a label is too long to cache.
    pub(super) fn push_lent(&self, labels: &mut Vec<u8>) -> bool {
        if !self.derived_instance.is_empty() {
            // A point with its own `job` does not get the derived instance. The empty `job` makes the name
            // appear twice for such a point, and a label set with a repeated name is never cached.
            return push_label("job", "", labels)
                && push_label("instance", &self.derived_instance, labels)
                && self.promoted.push_to(labels);
        }
        let own = [("job", &self.job), ("instance", &self.instance)];
        let mut own = own.iter().filter(|(_, value)| !value.is_empty());
        own.all(|(name, value)| push_label(name, value, labels)) && self.promoted.push_to(labels)
    }

    /// Extends the time range that `target_info` must cover.
    pub(super) fn seen(&mut self, t_ms: i64) {
        let (oldest, newest) = self.range_ms.unwrap_or((t_ms, t_ms));
        self.range_ms = Some((oldest.min(t_ms), newest.max(t_ms)));
    }

    /// Returns the number of samples that [`Self::write_info`] will write.
    pub(super) fn info_samples(&self) -> usize {
        self.info_times().count()
    }

    fn info_times(&self) -> impl Iterator<Item = i64> + use<> {
        let is_known =
            [&self.job, &self.instance, &self.derived_instance].iter().any(|name| !name.is_empty())
                || has_identity(&self.info);
        let range = self.range_ms.filter(|_| self.is_described && is_known);
        // One sample per interval, starting at the oldest point, and a final sample at the newest point.
        range.into_iter().flat_map(|(oldest, newest)| {
            let steps = newest.saturating_sub(oldest).saturating_add(INFO_INTERVAL_MS - 1) / INFO_INTERVAL_MS;
            let before = (steps - MAX_INFO).max(0)..steps;
            before.map(move |step| oldest + step * INFO_INTERVAL_MS).chain([newest])
        })
    }

    /// Writes the `target_info` series, if the resource has an identity, additional attributes and at least
    /// one data point.
    pub(super) fn write_info(mut self, sink: &mut impl Sink) {
        let samples: Vec<Sample> = self.info_times().map(|t_ms| Sample::float(t_ms, 1.0)).collect();
        if samples.is_empty() {
            return;
        }
        if let Some(reason) = self.unusable.take() {
            sink.rejected().reason(reason);
        }
        let mut info = std::mem::take(&mut self.info);
        self.promoted = Pairs::default();
        let no_scope = Pairs::default();
        self.lend(&mut info, &no_scope);
        if let Ok(labels) = info.series(INFO, None) {
            // The series is auxiliary: if it is rejected, no data point counts as rejected.
            sink.sides(true);
            sink.series(&labels, None, &SeriesData { samples: &samples, ..SeriesData::default() });
            sink.sides(false);
        }
    }
}

/// Returns whether the labels include `job` or `instance`.
fn has_identity(pairs: &Pairs<'_>) -> bool {
    pairs.has("job") || pairs.has("instance")
}
