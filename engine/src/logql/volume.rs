//! Volume queries: the bytes of log streams, summed by labels.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_fragment::log::{LogStreamSummary, StreamDetail};
use tricord_logql::ast::MetricExpr;
use tricord_logql::metric::{MetricSeries, MetricValue};
use tricord_model::{MatchOp, Matcher};
use tricord_series::StepGrid;

use super::executor::LogQueryExecutor;
use crate::error::Error;
use crate::merge::logql as merge;
use crate::plan::logql::{self as plan, LogRange};

type LabelPairs = Vec<(String, String)>;

/// The streams to sum and the labels to group them by.
#[derive(Clone, Debug)]
pub struct VolumeRequest {
    /// Selects the streams.
    pub matchers: Vec<Matcher>,
    /// The labels to group by.
    pub labels: Vec<String>,
    /// Whether the client named `labels` explicitly. With `by_name`, only those labels are then reported.
    pub has_explicit_labels: bool,
    /// Whether to return one sum per label name instead of one per combination of values.
    pub by_name: bool,
    /// The time range.
    pub range: LogRange,
    /// Maximum number of series.
    pub limit: usize,
}

impl VolumeRequest {
    /// Returns the largest volumes over the entire range, each as one point at the end of the range.
    #[tricord_runtime::boxed_future]
    pub async fn query_total(self, executor: &LogQueryExecutor<'_>) -> Result<MetricValue, Error> {
        let request = self.with_default_labels(executor).await?;
        let mut sums: BTreeMap<LabelPairs, u64> = BTreeMap::new();
        let detail =
            if request.by_name { StreamDetail::Counts } else { StreamDetail::Sums(request.labels.clone()) };
        let query = plan::build_streams_query(vec![request.matchers.clone()], request.range, detail);
        for stream in executor.query_streams(query, merge::merge_streams).await? {
            for group in request.groups(&stream) {
                *sums.entry(group).or_default() += stream.bytes;
            }
        }
        let time_ns = request.range.end_ns;
        let series = |(labels, bytes)| MetricSeries { labels, points: vec![(time_ns, bytes as f64)] };
        Ok(MetricValue::Series(top_by_bytes(sums.into_iter().map(series).collect(), request.limit)))
    }

    /// Returns the largest volumes with one point per step, together with the step grid.
    #[tricord_runtime::boxed_future]
    pub async fn query_by_step(
        self,
        executor: &LogQueryExecutor<'_>,
        step_ns: i64,
    ) -> Result<(MetricValue, StepGrid), Error> {
        let steps = plan::volume_steps(self.range, step_ns);
        let request = self.with_default_labels(executor).await?;

        let series = if request.by_name {
            let aggregation = plan::build_volume_by_names(request.matchers.clone(), step_ns);
            let expr = MetricExpr::Range(aggregation.range.clone());
            let series_by_name_set =
                into_series(executor.evaluate_subplans(expr, vec![aggregation], steps).await?);
            let mut series = merge::sum_by_label_name(series_by_name_set, |name| request.includes(name));

            // Data nodes do not store the virtual labels.
            for label in executor.virtual_labels().into_iter().filter(|label| request.includes(label.name)) {
                let mut matchers = request.matchers.clone();
                matchers.extend(Matcher::new(label.name, MatchOp::NotEqual, "").ok());
                let total_expr = plan::build_volume_expr(matchers, vec![], step_ns);
                let labels = vec![(label.name.to_owned(), String::new())];
                let total_series = into_series(executor.evaluate(total_expr, steps).await?).into_iter();
                series.extend(
                    total_series
                        .map(|MetricSeries { points, .. }| MetricSeries { labels: labels.clone(), points }),
                );
            }
            series
        } else {
            let expr = plan::build_volume_expr(request.matchers.clone(), request.labels.clone(), step_ns);
            into_series(executor.evaluate(expr, steps).await?)
        };

        let value = MetricValue::Series(top_by_bytes(series, request.limit));
        executor.reserve_for_result(&value)?;
        Ok((value, steps))
    }

    /// Groups by all stream labels if the selector is `{}` and the request names no labels, as Loki does.
    async fn with_default_labels(mut self, executor: &LogQueryExecutor<'_>) -> Result<Self, Error> {
        if self.labels.is_empty() && !self.by_name {
            self.labels = executor.query_labels(vec![], self.range, None).await?;
        }
        Ok(self)
    }

    /// Returns whether a `by_name` request reports the label `name`.
    fn includes(&self, name: &str) -> bool {
        !self.has_explicit_labels || self.labels.iter().any(|label| label == name)
    }

    /// Returns the groups to which the bytes of `stream` are added.
    fn groups(&self, stream: &LogStreamSummary) -> Vec<LabelPairs> {
        if !self.by_name {
            let label_pair = |name: &String| Some((name.clone(), stream.labels.get(name)?.to_owned()));
            return vec![self.labels.iter().filter_map(label_pair).collect()];
        }
        let names = stream.labels.iter().map(|(name, _)| name).filter(|name| self.includes(name));
        names.map(|name| vec![(name.to_owned(), String::new())]).collect()
    }
}

fn into_series(value: MetricValue) -> Vec<MetricSeries> {
    match value {
        MetricValue::Series(series) => series,
        MetricValue::Scalar(_) => vec![],
    }
}

/// Returns the `limit` series with the most bytes, largest first. Labels break ties.
fn top_by_bytes(series: Vec<MetricSeries>, limit: usize) -> Vec<MetricSeries> {
    let total = |series: &MetricSeries| series.points.iter().map(|(_, bytes)| *bytes as u64).sum::<u64>();
    let mut series = series;
    series.sort_by_cached_key(|series| (Reverse(total(series)), series.labels.clone()));
    series.truncate(limit);
    series
}
