//! Connects the ruler to the ingester that writes its results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_ingester::{DecodedRequest, Ingester};
use tricord_model::{
    ALERT_METRICS, Batch, Labels, METRIC_NAME, RULE_MARKER, RULE_MARKER_LABEL, Sample, SeriesBatch, Tenant,
};
use tricord_ruler::{BackendError, SampleWriter, Temporality};

/// The prefix of the metrics in which the ruler records its own progress. They have the labels of no resource.
const PROGRESS_PREFIX: &str = "tricord_rule_";

/// Returns the series that mark the metrics of `results` as written by rules.
fn build_markers(results: &BTreeMap<Labels, Vec<Sample>>) -> Vec<SeriesBatch> {
    let mut times_ms: BTreeMap<&str, BTreeSet<i64>> = BTreeMap::new();
    for (labels, samples) in results {
        let name = labels.name();
        if !ALERT_METRICS.contains(&name) && !name.starts_with(PROGRESS_PREFIX) {
            times_ms.entry(name).or_default().extend(samples.iter().map(|sample| sample.t_ms));
        }
    }

    let markers = times_ms.into_iter().map(|(name, times_ms)| SeriesBatch {
        labels: Labels::from_pairs([(METRIC_NAME, RULE_MARKER), (RULE_MARKER_LABEL, name)]),
        samples: times_ms.into_iter().map(|time_ms| Sample::float(time_ms, 1.0)).collect(),
        ..SeriesBatch::default()
    });
    markers.collect()
}

/// Writes the ruler's samples through the ingester.
pub(super) struct IngesterResultWriter(pub(super) Arc<Ingester>);

#[async_trait::async_trait]
impl SampleWriter for IngesterResultWriter {
    async fn write(
        &self,
        tenant: &Tenant,
        samples: Vec<(Labels, Sample)>,
        temporality: Temporality,
    ) -> Result<Option<String>, BackendError> {
        let mut series: BTreeMap<Labels, Vec<Sample>> = BTreeMap::new();
        for (labels, sample) in samples {
            series.entry(labels).or_default().push(sample);
        }

        let markers = build_markers(&series);
        let series = series.into_iter().map(|(labels, samples)| SeriesBatch {
            labels,
            samples,
            exemplars: Vec::new(),
            delta: temporality == Temporality::Delta,
        });
        let batch = Batch { series: series.chain(markers).collect(), ..Batch::default() };

        let result =
            self.0.write(tenant, DecodedRequest { batch, ..DecodedRequest::default() }, "rules").await;
        let rejected = result
            .map_err(|error| {
                if error.retryable() {
                    BackendError::Transient(error.to_string())
                } else {
                    BackendError::Permanent(error.to_string())
                }
            })?
            .rejected;

        Ok(rejected.is_failure().then(|| {
            if rejected.reasons.is_empty() {
                format!("{} samples were rejected", rejected.samples)
            } else {
                rejected.reasons.join("; ")
            }
        }))
    }
}
