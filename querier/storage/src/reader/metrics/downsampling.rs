//! Reads samples at the resolution that the query's rules require, whether or not they are stored that way.

use std::sync::Arc;

use tricord_model::downsampling::{
    DownsamplingCutoff, MAX_INTERVAL_MS, READ_MARGIN_MS, interval_end, interval_start,
};
use tricord_model::{Labels, MatchOp, Matcher, SeriesPoints};
use tricord_promql::downsampling::{BucketResets, downsample, is_classic_bucket, pending_range};

use super::samples::{SampleSelection, finish_histograms};
use crate::Error;
use crate::reader::{StoreReader, TimeRange};

impl StoreReader {
    /// Makes the reader downsample the samples before `cutoffs`.
    #[must_use]
    pub fn with_downsampling(mut self, cutoffs: Option<Arc<Vec<DownsamplingCutoff>>>) -> Self {
        self.downsampling = cutoffs;
        self
    }

    /// Returns whether a rule may apply to a read that starts at `from_ms`.
    #[must_use]
    pub fn has_downsampling_from(&self, from_ms: i64) -> bool {
        self.cutoffs().iter().any(|cutoff| cutoff.before_ms > from_ms.saturating_sub(READ_MARGIN_MS))
    }

    fn cutoffs(&self) -> &[DownsamplingCutoff] {
        self.downsampling.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns the series with samples in `range`. A downsampled series also has the samples within `margin_ms`
    /// before and after it.
    pub(crate) fn select_downsampled(
        &self,
        selection: SampleSelection<'_>,
        range: TimeRange,
        margin_ms: i64,
    ) -> Result<Vec<(Labels, SeriesPoints)>, Error> {
        if !self.has_downsampling_from(range.from_ms) {
            let finish = |_: &Labels, points: &mut SeriesPoints| finish_histograms(points, range);
            let (series, has_downsampled) = self.read_series(selection, range, &finish)?;
            // Data on disk can be downsampled by a rule that no longer exists.
            if !has_downsampled {
                return Ok(series);
            }
        }

        let from_ms = range.from_ms.saturating_sub(margin_ms).max(self.horizon_ms);
        let read_range = whole_intervals(from_ms, range.until_ms.saturating_add(margin_ms));
        // A margin extends to whole intervals, because removing the first samples would move all others.
        let with_margin = match margin_ms {
            0 => range,
            _ => TimeRange { from_ms: read_range.from_ms.max(self.horizon_ms), ..read_range },
        };

        let cutoffs = self.cutoffs();
        let no_resets = BucketResets::default();
        let finish = |labels: &Labels, points: &mut SeriesPoints| {
            if !is_classic_bucket(labels) {
                downsample(labels, points, cutoffs, &no_resets);
            }
            finish_histograms(points, read_range);
        };
        let (mut series, _) = self.read_series(selection, read_range, &finish)?;
        self.downsample_buckets(selection, &mut series)?;

        series.retain_mut(|(_, points)| {
            points.retain_range(with_margin.from_ms, with_margin.until_ms);
            if points.downsampling.is_none() {
                points.retain_range(range.from_ms, range.until_ms);
            }
            !points.is_empty()
        });
        Ok(series)
    }

    /// Downsamples the buckets of classic histograms among `series`. This needs the resets of all their
    /// buckets, including those that the query does not select.
    fn downsample_buckets(
        &self,
        selection: SampleSelection<'_>,
        series: &mut [(Labels, SeriesPoints)],
    ) -> Result<(), Error> {
        let cutoffs = self.cutoffs();
        let buckets = series.iter().filter(|(labels, _)| is_classic_bucket(labels));
        let pending = buckets.filter_map(|(labels, points)| pending_range(labels, points, cutoffs));
        let Some((first_ms, last_ms)) = pending.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else {
            return Ok(());
        };

        let mut resets = BucketResets::default();
        if selection.max_labels.is_none() && selection.matchers.iter().all(|matcher| matcher.name != "le") {
            series.iter().for_each(|(labels, points)| resets.add(labels, points));
        } else {
            let mut matchers = selection.matchers.to_vec();
            matchers.retain(|matcher| matcher.name != "le");
            let has_bound = Matcher::new("le", MatchOp::NotEqual, "");
            matchers.push(has_bound.map_err(|error| Error::Invalid(error.to_string()))?);
            let all_buckets = SampleSelection { matchers: &matchers, max_labels: None, ..selection };
            let (siblings, _) =
                self.read_series(all_buckets, whole_intervals(first_ms, last_ms), &|_, _| ())?;
            siblings.iter().for_each(|(labels, points)| resets.add(labels, points));
        }

        for (labels, points) in series.iter_mut().filter(|(labels, _)| is_classic_bucket(labels)) {
            self.check_cancel()?;
            downsample(labels, points, cutoffs, &resets);
        }
        Ok(())
    }
}

/// Widens a time range so that it splits no interval.
fn whole_intervals(from_ms: i64, until_ms: i64) -> TimeRange {
    TimeRange {
        from_ms: interval_start(from_ms, MAX_INTERVAL_MS),
        until_ms: interval_end(until_ms, MAX_INTERVAL_MS),
    }
}
