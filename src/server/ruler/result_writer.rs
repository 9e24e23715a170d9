//! Connects the ruler to the ingester that writes its results.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_ingester::{DecodedRequest, Ingester};
use tricord_model::{Batch, Labels, Sample, SeriesBatch, Tenant};
use tricord_ruler::{BackendError, SampleWriter, Temporality};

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

        let series = series.into_iter().map(|(labels, samples)| SeriesBatch {
            labels,
            samples,
            exemplars: Vec::new(),
            delta: temporality == Temporality::Delta,
        });
        let batch = Batch { series: series.collect(), ..Batch::default() };

        let result =
            self.0.write(tenant, DecodedRequest { batch, ..DecodedRequest::default() }, "rules").await;
        let rejected = result
            .map_err(|error| match error.retryable() {
                true => BackendError::Transient(error.to_string()),
                false => BackendError::Permanent(error.to_string()),
            })?
            .rejected;

        Ok(rejected.is_failure().then(|| match rejected.reasons.is_empty() {
            true => format!("{} samples were rejected", rejected.samples),
            false => rejected.reasons.join("; "),
        }))
    }
}
