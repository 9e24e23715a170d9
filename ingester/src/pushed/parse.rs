//! Converts the body of a push to the series of a group.

use std::collections::BTreeSet;

use tricord_model::{Batch, Labels, MetricMetadata, Sample, SeriesBatch};
use tricord_relabel::LabelSet;

use super::group::{MAX_DECODED_BYTES, MAX_SERIES, too_large};
use crate::decode::exposition::{
    self, ExposedSample, ExpositionFormat, ExpositionOptions, ExpositionVisitor, normalize_buckets,
    parse_series,
};
use crate::decode::labels::truncate_for_message;
use crate::error::Error;

/// Returns the series of a push, with the timestamp 0 and without exemplars. The grouping labels override those of the body.
///
/// # Errors
/// Fails if any part of the body is invalid, because a partial push would end the other series.
pub(crate) fn parse_push(body: &[u8], format: ExpositionFormat, grouping: &LabelSet) -> Result<Batch, Error> {
    let options = ExpositionOptions {
        native_histograms: true,
        always_scrape_classic_histograms: true,
        ..ExpositionOptions::default()
    };
    let mut collector =
        SeriesCollector { grouping, batch: Batch::default(), seen: BTreeSet::new(), bytes: 0 };

    match exposition::scan(body, format, &options, 0, &mut collector) {
        Ok(()) => Ok(collector.batch),
        Err(_) if collector.is_too_large() => Err(too_large()),
        Err(reason) => Err(Error::Invalid(reason)),
    }
}

struct SeriesCollector<'a> {
    grouping: &'a LabelSet,
    batch: Batch,
    seen: BTreeSet<Labels>,
    /// The size of all labels, which can far exceed that of the body.
    bytes: usize,
}

impl SeriesCollector<'_> {
    fn is_too_large(&self) -> bool {
        self.seen.len() > MAX_SERIES || self.bytes > MAX_DECODED_BYTES
    }
}

impl ExpositionVisitor for SeriesCollector<'_> {
    fn sample(&mut self, exposed: ExposedSample<'_>) -> Result<(), String> {
        if exposed.timestamp_ms.is_some() {
            return Err("pushed metrics must not have timestamps".to_owned());
        }

        let pairs = parse_series(exposed.series)?.into_iter();
        let mut pairs: LabelSet = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        normalize_buckets(&mut pairs);
        pairs.extend(self.grouping.clone());
        let labels = Labels::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())));

        self.bytes += labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        if !self.seen.insert(labels.clone()) {
            return Err(format!("duplicate series {}", truncate_for_message(&labels.to_string())));
        }
        if self.is_too_large() {
            return Err(too_large().to_string());
        }

        let samples = vec![Sample { t_ms: 0, start_ms: 0, value: exposed.value }];
        self.batch.series.push(SeriesBatch { labels, samples, ..SeriesBatch::default() });
        Ok(())
    }

    fn wants_metadata(&self) -> bool {
        self.batch.metadata.len() < MAX_SERIES
    }

    fn metadata(&mut self, family: &str, metadata: MetricMetadata) {
        if self.wants_metadata() {
            self.batch.metadata.push((family.to_owned(), metadata));
        }
    }
}
