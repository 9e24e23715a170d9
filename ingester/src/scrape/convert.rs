//! Converts a scrape into samples: the exposed series, staleness markers, and `up` with the `scrape_` series.

use std::time::Duration;

use tricord_model::{Labels, MetricMetadata, STALE_NAN, Sample, SeriesData};
use tricord_relabel::{LabelSet, RelabeledSeries, WriteRules};

use super::fetch::ScrapeBody;
use super::labeler::SeriesLabeler;
use super::series_cache::{AppliedRules, CacheCursor, SeriesCache, SeriesState};
use crate::decode::SeriesSink;
use crate::decode::exposition::{self, ExposedSample, ExpositionVisitor};
use crate::in_flight::InFlightReservation;
use crate::route::ShardRouter;

/// Interval for writing a target's metric metadata. It is also written after a scrape with new series.
const METADATA_INTERVAL_MS: i64 = 10 * 60 * 1000;
/// Approximate memory that a series uses while it is cached and routed for the first time.
const NEW_SERIES_BYTES: usize = 512;
/// The number of new series after which their memory is reserved.
const RESERVATION_STEP_SERIES: usize = 1024;

/// The outcome of a scheduled scrape.
#[derive(Debug)]
pub(super) enum ScrapeResult {
    Response(ScrapeBody),
    Failed(String),
    /// The scrape did not happen because the target has left discovery.
    TargetRemoved {
        /// The inclusive time range in which a sample of the target's series must come from another sender.
        continuation: (i64, i64),
    },
}

/// The counts that a scrape reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ScrapeSummary {
    pub(super) scraped: usize,
    post_relabeling: usize,
    series_added: usize,
    body_bytes: usize,
    /// The newest time of the exposed samples whose series get a staleness marker.
    newest_ms: i64,
    pub(super) error: Option<String>,
}

/// A scrape that can be routed repeatedly, with the same samples each time.
#[derive(Debug)]
pub(super) struct Scrape {
    labeler: SeriesLabeler,
    time_ms: i64,
    duration: Duration,
    result: ScrapeResult,
    writes_metadata: bool,
    stale: Vec<Labels>,
    /// The stored labels of the series that a change of the write relabeling rules has ended.
    superseded: Vec<Labels>,
    pub(super) summary: ScrapeSummary,
}

impl Scrape {
    pub(super) fn new(
        labeler: SeriesLabeler,
        time_ms: i64,
        duration: Duration,
        result: ScrapeResult,
    ) -> Self {
        let (stale, superseded, summary) = Default::default();
        Self { labeler, time_ms, duration, result, writes_metadata: false, stale, superseded, summary }
    }

    /// Returns the labels of the target.
    pub(super) fn target_labels(&self) -> &LabelSet {
        &self.labeler.target.target.labels
    }

    /// Returns the time range in which a sample cancels a staleness marker, if the target was removed.
    pub(super) fn continuation(&self) -> Option<(i64, i64)> {
        if let ScrapeResult::TargetRemoved { continuation } = self.result { Some(continuation) } else { None }
    }

    /// Returns the approximate size of the input in bytes, which estimates the cost of routing.
    pub(super) fn input_bytes(&self) -> usize {
        if let ScrapeResult::Response(body) = &self.result { body.estimated_size() } else { 0 }
    }

    /// Returns the approximate memory that the scrape uses while it waits for a retry.
    pub(super) fn memory_bytes(&self) -> usize {
        let body = if let ScrapeResult::Response(body) = &self.result { body.bytes.len() } else { 0 };
        let labels = self.stale.iter().chain(&self.superseded).flat_map(Labels::iter);
        size_of::<Self>() + body + labels.map(|(name, value)| name.len() + value.len() + 8).sum::<usize>()
    }

    /// Returns the number of exposed samples and staleness markers to write, plus one for `up`.
    pub(super) fn sample_count(&self) -> usize {
        let exposed = if self.summary.error.is_none() { self.summary.post_relabeling } else { 0 };
        exposed + self.stale.len() + self.superseded.len() + 1
    }

    /// Validates the response, updates the target's cache and routes all samples. Cached series are routed
    /// without their labels. If `router` is `None`, the scrape is only prepared for [`Self::route_again`].
    pub(super) fn route_first(
        &mut self,
        cache: &mut SeriesCache,
        mut router: Option<&mut ShardRouter>,
        reservation: &mut InFlightReservation,
    ) {
        if let Some(router) = &router {
            cache.set_rules_revision(router.rules_revision());
            self.superseded = self.superseded_series(cache, router);
        }

        self.writes_metadata = self.time_ms >= cache.metadata_due_ms;
        let mut cursor = cache.cursor(&self.labeler);
        self.summary = self.route_response(Some(&mut cursor), router.as_deref_mut(), reservation);

        if matches!(self.result, ScrapeResult::Response(_)) && self.summary.error.is_none() {
            self.summary.series_added = cursor.added;
            self.stale = cursor.commit();
            if self.writes_metadata {
                cache.metadata_due_ms = self.time_ms + METADATA_INTERVAL_MS;
            } else if self.summary.series_added > 0 {
                cache.metadata_due_ms = 0;
            }
        } else {
            // A failed scrape stores none of its samples.
            self.stale = cache.mark_all_stale();
            if let Some(error) = &self.summary.error {
                self.result = ScrapeResult::Failed(error.clone());
            }
            router.as_deref_mut().into_iter().for_each(ShardRouter::clear);
        }

        cache.newest_ms = self.time_ms.max(self.summary.newest_ms);
        if let Some(router) = router {
            cache.applied_rules =
                Some(AppliedRules { revision: router.rules_revision(), rules: router.write_rules() });
            self.route_generated(router);
        }
    }

    /// Returns the stored labels of the target's series that the rules of `router` drop or label differently
    /// than the rules of the previous scrape.
    fn superseded_series(&self, cache: &SeriesCache, router: &ShardRouter) -> Vec<Labels> {
        let old = cache.applied_rules.as_ref().filter(|old| old.revision != router.rules_revision());
        let Some(old) = old else { return Vec::new() };
        let new_rules = router.write_rules();

        let reports =
            self.report_values().map(|(name, _)| Labels::from_pairs(self.labeler.report_labels(name)));
        let superseded = |labels: Labels| {
            let before = stored_labels(&labels, old.rules.as_deref())?;
            let after = stored_labels(&labels, new_rules.as_deref());
            (after.as_ref() != Some(&before)).then_some(before)
        };
        cache.live_series().into_iter().chain(reports).filter_map(superseded).collect()
    }

    /// Routes the samples of [`Self::route_first`] again, with all labels.
    ///
    /// # Errors
    /// Fails if the ingester is out of memory.
    pub(super) fn route_again(
        &self,
        router: &mut ShardRouter,
        reservation: &mut InFlightReservation,
    ) -> Result<(), String> {
        if let ScrapeResult::Response(_) = self.result {
            self.route_response(None, Some(router), reservation).error.map_or(Ok(()), Err)?;
        }
        self.route_generated(router);
        Ok(())
    }

    fn route_response(
        &self,
        cursor: Option<&mut CacheCursor<'_>>,
        router: Option<&mut ShardRouter>,
        reservation: &mut InFlightReservation,
    ) -> ScrapeSummary {
        let failed = |error| ScrapeSummary { error, ..ScrapeSummary::default() };
        let (text, format) = match &self.result {
            ScrapeResult::Response(body) => match body.decompress(reservation) {
                Ok(text) => (text, body.format),
                Err(error) => return failed(Some(error)),
            },
            ScrapeResult::Failed(error) => return failed(Some(error.clone())),
            ScrapeResult::TargetRemoved { .. } => return failed(None),
        };

        let settings = &self.labeler.settings;
        let summary = ScrapeSummary { body_bytes: text.len(), ..ScrapeSummary::default() };
        let mut visitor = SampleRouter { scrape: self, cursor, router, reservation, summary, labeled: 0 };
        let scanned = exposition::scan(&text, format, &settings.exposition, self.time_ms, &mut visitor);

        let count = visitor.summary.post_relabeling;
        let limit = settings.sample_limit;
        let over_limit = (limit > 0 && count > limit)
            .then(|| format!("sample limit exceeded (number of samples: {count}, limit: {limit})"));
        ScrapeSummary { error: scanned.err().or(over_limit), ..visitor.summary }
    }

    /// Routes the staleness markers and the series that describe the scrape.
    fn route_generated(&self, router: &mut ShardRouter) {
        let markers = [Sample::float(self.time_ms, STALE_NAN)];
        let marker = SeriesData { samples: &markers, ..SeriesData::default() };
        for labels in &self.stale {
            router.add_series(&labels.iter().collect::<Vec<_>>(), &marker);
        }

        let is_removed = matches!(self.result, ScrapeResult::TargetRemoved { .. });
        for (name, value) in self.report_values() {
            let samples = [Sample::float(self.time_ms, if is_removed { STALE_NAN } else { value })];
            let data = SeriesData { samples: &samples, ..SeriesData::default() };
            router.add_series(&self.labeler.report_labels(name), &data);
        }

        // These come last, so that the sample wins if the new rules give another series the same labels.
        for labels in &self.superseded {
            router.add_stored_series(&labels.iter().collect::<Vec<_>>(), &marker);
        }
    }

    /// Returns the names and values of the series that describe the scrape.
    fn report_values(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let summary = &self.summary;
        let settings = &self.labeler.settings;
        let standard = [
            ("up", f64::from(summary.error.is_none())),
            ("scrape_duration_seconds", self.duration.as_secs_f64()),
            ("scrape_samples_scraped", summary.scraped as f64),
            ("scrape_samples_post_metric_relabeling", summary.post_relabeling as f64),
            ("scrape_series_added", summary.series_added as f64),
        ];
        let extra = [
            ("scrape_timeout_seconds", self.labeler.target.target.timeout.as_secs_f64()),
            ("scrape_sample_limit", settings.sample_limit as f64),
            ("scrape_body_size_bytes", summary.body_bytes as f64),
        ];

        let extra_count = if settings.extra_scrape_metrics { extra.len() } else { 0 };
        standard.into_iter().chain(extra.into_iter().take(extra_count))
    }
}

/// Returns the labels of a series after write relabeling, or `None` if the series is not stored.
fn stored_labels(labels: &Labels, rules: Option<&WriteRules>) -> Option<Labels> {
    match rules.map(|rules| rules.apply(&labels.iter().collect::<Vec<_>>())) {
        None | Some(RelabeledSeries::Unchanged) => Some(labels.clone()),
        Some(RelabeledSeries::Changed(changed)) => {
            Some(Labels::from_pairs(changed.iter().map(|(name, value)| (name.as_str(), value.as_str()))))
        }
        Some(RelabeledSeries::Dropped | RelabeledSeries::Invalid(_)) => None,
    }
}

/// Passes the samples of a response to the router.
struct SampleRouter<'a, 'c> {
    scrape: &'a Scrape,
    cursor: Option<&'a mut CacheCursor<'c>>,
    router: Option<&'a mut ShardRouter>,
    reservation: &'a mut InFlightReservation,
    summary: ScrapeSummary,
    /// The number of series whose labels were built.
    labeled: usize,
}

impl ExpositionVisitor for SampleRouter<'_, '_> {
    #[inline]
    fn sample(&mut self, exposed: ExposedSample<'_>) -> Result<(), String> {
        let Self { scrape, cursor, router, reservation, summary, labeled } = self;
        summary.scraped += 1;

        let settings = &*scrape.labeler.settings;
        let timestamp_ms = exposed.timestamp_ms.filter(|_| settings.honor_timestamps);
        let t_ms = timestamp_ms.unwrap_or(scrape.time_ms);
        let samples = [Sample { t_ms, start_ms: 0, value: exposed.value }];
        let data = SeriesData { samples: &samples, exemplars: exposed.exemplars, delta: false };

        let mut route = |state| {
            let is_done = match (state, router.as_deref_mut()) {
                (SeriesState::Routed(route), Some(router)) => router.add_cached_series(route, None, &data),
                (state, _) => state != SeriesState::Unrouted,
            };
            if is_done {
                return Ok(state);
            }

            *labeled += 1;
            if *labeled % RESERVATION_STEP_SERIES == 0 {
                reservation
                    .grow(RESERVATION_STEP_SERIES * NEW_SERIES_BYTES)
                    .map_err(|error| error.to_string())?;
            }

            let Some(labels) = scrape.labeler.series_labels(exposed.series)? else {
                return Ok(SeriesState::Dropped);
            };
            let pairs: Vec<_> = labels.iter().collect();
            let route = router.as_deref_mut().and_then(|router| router.add_series(&pairs, &data));
            Ok(route.map_or(SeriesState::Unrouted, SeriesState::Routed))
        };

        let needs_marker = timestamp_ms.is_none() || settings.track_timestamps_staleness;
        let state = match cursor {
            Some(cursor) => cursor.visit(exposed.series, needs_marker, route)?,
            None => route(SeriesState::Unrouted)?,
        };
        if state != SeriesState::Dropped {
            summary.post_relabeling += 1;
            if needs_marker {
                summary.newest_ms = summary.newest_ms.max(t_ms);
            }
        }
        Ok(())
    }

    fn wants_metadata(&self) -> bool {
        self.scrape.writes_metadata
    }

    fn metadata(&mut self, family: &str, metadata: MetricMetadata) {
        if let Some(router) = &mut self.router {
            router.push_metadata(family.to_owned(), metadata);
        }
    }
}
