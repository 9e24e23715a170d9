//! Reads raw samples from a backend.
//!
//! Remote read is preferred, because it preserves staleness markers and native histograms. Servers without
//! remote read are queried with a range selector.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use http::header::CONTENT_TYPE;
use serde::Deserialize;
use tricord_fragment::{LabelQuery, QueryLimits};
use tricord_model::{
    FloatHistogram, Labels, METRIC_NAME, MatchOp, Matcher, Sample, SampleValue, SeriesPoints, escape_regexp,
    is_stale, protobuf,
};
use tricord_promql::storage::set_reset_hints;
use tricord_remote_read::chunk::SampleSink;
use tricord_remote_read::{SeriesSink, encode_request, read_response};

use super::lookups::series_request;
use super::params::{MAX_TIME_MS, format_selector, format_time};
use crate::envelope::{LabelMap, ResultSeries, fetch_list, fetch_result, parse_data, to_labels};
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, check_bytes, check_samples, check_series};
use crate::transport::BackendResponse;

/// Series with their samples, sorted by labels.
pub(super) type RawSeries = Vec<(Labels, SeriesPoints)>;

/// The samples that one selector reads.
#[derive(PartialEq)]
pub(super) struct Selection {
    pub(super) matchers: Vec<Matcher>,
    pub(super) range_ms: RangeInclusive<i64>,
}

/// Reads the selections of one fragment, and enforces the fragment's limits on their total.
#[derive(Default)]
pub(super) struct SampleReader {
    /// The backend's external labels, once they have been fetched.
    external_labels: Option<LabelMap>,
    samples: u64,
    series: usize,
}

impl SampleReader {
    pub(super) async fn read(
        &mut self,
        session: &mut BackendSession<'_>,
        selection: &Selection,
    ) -> Result<RawSeries, Error> {
        let range_ms =
            (*selection.range_ms.start()).max(-MAX_TIME_MS)..=(*selection.range_ms.end()).min(MAX_TIME_MS);
        if range_ms.is_empty() {
            return Ok(vec![]);
        }
        let selection = Selection { matchers: selection.matchers.clone(), range_ms };
        let external_labels = match self.external_labels.clone() {
            Some(labels) => labels,
            None => fetch_external_labels(session).await?,
        };
        self.external_labels = Some(external_labels.clone());

        let mut series = RawSeries::new();
        for added in find_added_labels(session, &selection, &external_labels).await? {
            let part = restrict_selection(&selection, &external_labels, &added)?;
            let (found, samples) = match self.read_remote(session, &part, &external_labels, added).await? {
                Some(result) => result,
                None => self.read_range_selector(session, &part).await?,
            };
            self.samples = samples;
            self.series += found.len();
            check_series(&session.limits, self.series)?;
            series.extend(found);
        }
        series.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(series)
    }

    fn collector(&self, selection: &Selection, limits: QueryLimits) -> SeriesCollector {
        let range_ms = selection.range_ms.clone();
        SeriesCollector { range_ms, limits, samples: self.samples, bytes: 0, series: vec![], error: None }
    }

    /// Returns the series without the `added` labels and the new total of samples, or `None` if the backend has no
    /// remote read.
    async fn read_remote(
        &self,
        session: &mut BackendSession<'_>,
        selection: &Selection,
        external_labels: &LabelMap,
        added: LabelMap,
    ) -> Result<Option<(RawSeries, u64)>, Error> {
        let matchers = protect_matchers(&selection.matchers, external_labels)?;
        let body = encode_request(&[matchers], &selection.range_ms).map_err(Error::invalid_fragment)?;
        let request = ApiRequest::post_bytes("/api/v1/read", body)
            .header("content-type", "application/x-protobuf")
            .header("content-encoding", "snappy")
            .header("x-prometheus-remote-read-version", "0.1.0");
        let response = session.send(request).await?;
        if is_missing_endpoint(&response) {
            return Ok(None);
        }
        let content_type = response.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_owned();
        let body = session.accept(response)?;
        // A streamed response without series has no frames.
        if body.is_empty() {
            return Ok(Some((vec![], self.samples)));
        }
        let mut collector = self.collector(selection, session.limits);
        let decode = move || -> Result<(RawSeries, u64), Error> {
            if let Err(error) = read_response(&content_type, &body[..], &mut collector) {
                return Err(collector.error.take().unwrap_or_else(|| Error::malformed(error)));
            }
            remove_added_labels(&mut collector.series, &added);
            collector.finish()
        };
        // A few bytes of a chunk can hold thousands of samples.
        tricord_runtime::blocking(decode).await.map(Some)
    }

    async fn read_range_selector(
        &self,
        session: &mut BackendSession<'_>,
        selection: &Selection,
    ) -> Result<(RawSeries, u64), Error> {
        let (start_ms, end_ms) = ((*selection.range_ms.start()).max(0), *selection.range_ms.end());
        let query = format!("{}[{}ms]", format_selector(&selection.matchers), (end_ms - start_ms).max(0) + 1);
        let request =
            ApiRequest::post_form("/api/v1/query").param("query", query).param("time", format_time(end_ms));
        let response: Vec<ResultSeries> = fetch_result(session, request).await?;
        session
            .warn("the server has no remote read, so an ended series remains visible for the lookback delta");
        let mut collector = self.collector(selection, session.limits);
        let convert = move || -> Result<(RawSeries, u64), Error> {
            for series in response {
                if series.has_histograms() {
                    return Err(histograms_unsupported());
                }
                collector.series.push((to_labels(&series.metric), SeriesPoints::default()));
                series.points().for_each(|(t_ms, value)| collector.push_float(t_ms, 0, value));
            }
            collector.finish()
        };
        session.compute(convert).await
    }
}

/// VictoriaMetrics responds to an unknown path with status 400.
fn is_missing_endpoint(response: &BackendResponse) -> bool {
    matches!(response.status.as_u16(), 400 | 404 | 405 | 501)
}

fn histograms_unsupported() -> Error {
    Error::Unsupported("native histograms need a Prometheus member with streamed remote read".to_owned())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConfigData {
    yaml: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PrometheusConfig {
    global: GlobalConfig,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GlobalConfig {
    external_labels: LabelMap,
}

/// Returns the labels that Prometheus adds to remote read responses, but not to query results. Compatible
/// servers that do not publish a Prometheus configuration add none.
async fn fetch_external_labels(session: &mut BackendSession<'_>) -> Result<LabelMap, Error> {
    let response = session.send(ApiRequest::get("/api/v1/status/config")).await?;
    if is_missing_endpoint(&response) {
        return Ok(LabelMap::new());
    }
    let config = parse_data::<ConfigData>(session, response).await?.unwrap_or_default();
    let parse = move || tricord_yaml::from_str::<PrometheusConfig>(&config.yaml).unwrap_or_default();
    Ok(session.compute(parse).await.global.external_labels)
}

/// Prometheus' remote read replaces an equality matcher for an external label with one that requires the
/// label to be absent. It leaves regular expressions unchanged.
fn protect_matchers(matchers: &[Matcher], external_labels: &LabelMap) -> Result<Vec<Matcher>, Error> {
    // Prometheus selects nothing without a matcher.
    if matchers.is_empty() {
        return Ok(vec![Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").map_err(Error::invalid_fragment)?]);
    }
    let protect = |matcher: &Matcher| {
        if matcher.op == MatchOp::Equal && external_labels.contains_key(&matcher.name) {
            Matcher::new(&matcher.name, MatchOp::Regex, &escape_regexp(&matcher.value))
        } else {
            Ok(matcher.clone())
        }
    };
    matchers.iter().map(protect).collect::<Result<Vec<_>, _>>().map_err(Error::invalid_fragment)
}

/// Returns the distinct sets of external labels that the selected series do not store themselves. Remote read adds
/// these labels, and can thus make different series equal, so each set needs its own request.
async fn find_added_labels(
    session: &mut BackendSession<'_>,
    selection: &Selection,
    external_labels: &LabelMap,
) -> Result<BTreeSet<LabelMap>, Error> {
    if external_labels.is_empty() {
        return Ok(BTreeSet::from([LabelMap::new()]));
    }

    let (start_ms, end_ms) = (*selection.range_ms.start(), *selection.range_ms.end());
    let query = LabelQuery { matchers: vec![selection.matchers.clone()], start_ms, end_ms, limit: 0 };
    let stored: Vec<Labels> = fetch_list(session, series_request(&query)).await?;

    let mut sets = BTreeSet::new();
    for labels in stored {
        let mut added = external_labels.clone();
        added.retain(|name, value| labels.get(name) != Some(value.as_str()));
        sets.insert(added);
    }
    Ok(sets)
}

/// Restricts `selection` to the series that store all external labels except the `added` ones.
fn restrict_selection(
    selection: &Selection,
    external_labels: &LabelMap,
    added: &LabelMap,
) -> Result<Selection, Error> {
    let mut matchers = selection.matchers.clone();
    for (name, value) in external_labels {
        let op = if added.contains_key(name) { MatchOp::NotEqual } else { MatchOp::Equal };
        matchers.push(Matcher::new(name, op, value).map_err(Error::invalid_fragment)?);
    }
    Ok(Selection { matchers, range_ms: selection.range_ms.clone() })
}

fn remove_added_labels(series: &mut RawSeries, added: &LabelMap) {
    if added.is_empty() {
        return;
    }
    for (labels, _) in series {
        *labels = labels.filtered(|name| added.get(name).map(String::as_str) != labels.get(name));
    }
}

/// Collects the samples in a time range. It drops all samples after the first error, so that memory stays
/// within the limits.
struct SeriesCollector {
    range_ms: RangeInclusive<i64>,
    limits: QueryLimits,
    /// The number of samples, including those of the fragment's earlier selections.
    samples: u64,
    bytes: u64,
    /// In response order. A series can occur more than once.
    series: RawSeries,
    error: Option<Error>,
}

impl SeriesCollector {
    fn push(&mut self, sample: Sample, bytes: usize) {
        if self.error.is_some() || !self.range_ms.contains(&sample.t_ms) {
            return;
        }
        self.samples += 1;
        self.bytes += bytes as u64;
        self.error =
            check_samples(&self.limits, self.samples).and(check_bytes(&self.limits, self.bytes)).err();
        if let Some((_, points)) = self.series.last_mut() {
            points.push(sample);
        }
    }

    /// Returns the sorted series and the total number of samples.
    fn finish(self) -> Result<(RawSeries, u64), Error> {
        if let Some(error) = self.error {
            return Err(error);
        }
        let mut series = self.series;
        series.retain(|(_, points)| !points.is_empty());
        series.sort_by(|a, b| a.0.cmp(&b.0));
        series.dedup_by(|later, earlier| {
            let is_same_series = later.0 == earlier.0;
            if is_same_series {
                later.1.iter().for_each(|sample| earlier.1.push(sample));
            }
            is_same_series
        });
        for (_, points) in &mut series {
            // The chunks of replicas can overlap.
            if !points.t_ms.is_sorted_by(|a, b| a < b) {
                let by_time: BTreeMap<i64, Sample> =
                    points.iter().map(|sample| (sample.t_ms, sample)).collect();
                *points = by_time.into_values().collect();
            }
            set_reset_hints(points);
        }
        Ok((series, self.samples))
    }
}

impl SampleSink for SeriesCollector {
    fn push_float(&mut self, t_ms: i64, start_ms: i64, value: f64) {
        self.push(Sample { t_ms, start_ms, value: SampleValue::Float(value) }, size_of::<(i64, f64)>());
    }

    fn push_histogram(&mut self, t_ms: i64, start_ms: i64, histogram: &FloatHistogram) {
        if is_stale(histogram.sum) {
            return self.push_float(t_ms, start_ms, histogram.sum);
        }
        if let Err(error) = histogram.validate() {
            self.error = Some(Error::malformed(error));
        }
        let buckets = histogram.positive_buckets.len() + histogram.negative_buckets.len();
        let bytes =
            size_of::<FloatHistogram>() + (buckets + histogram.custom_values.len()) * size_of::<f64>();
        self.push(
            Sample { t_ms, start_ms, value: SampleValue::Histogram(Arc::new(histogram.clone())) },
            bytes,
        );
    }
}

impl SeriesSink for SeriesCollector {
    fn start_series(&mut self, labels: &[(&str, &str)]) -> bool {
        let labels = Labels::from_pairs(labels.iter().copied());
        if self.series.last().is_none_or(|(last, _)| *last != labels) {
            self.series.push((labels, SeriesPoints::default()));
            if let Err(error) = check_series(&self.limits, self.series.len()) {
                self.error = Some(error);
            }
        }
        self.error.is_none()
    }

    fn push_sample_message(&mut self, message: &[u8]) {
        let value = f64::from_bits(protobuf::number(message, 1));
        self.push_float(protobuf::number(message, 2) as i64, 0, value);
    }

    fn push_histogram_message(&mut self, _message: &[u8]) {
        self.error = Some(histograms_unsupported());
    }

    fn is_stopped(&self) -> bool {
        self.error.is_some()
    }
}
