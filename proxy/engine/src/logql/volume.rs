//! Volume queries: the bytes of log streams, summed by labels.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_fragment::log::{LogStreamSummary, StreamDetail};
use tricord_logql::ast::MetricExpr;
use tricord_logql::metric::{Series, Value};
use tricord_model::Matcher;
use tricord_series::StepGrid;

use super::executor::LogQueryExecutor;
use crate::error::Error;
use crate::merge::logql as merge;
use crate::plan::logql::{self as plan, LogRange};
use crate::plan::tenants::TENANT_LABEL;

type Pairs = Vec<(String, String)>;

/// The streams to sum and the labels to group them by.
#[derive(Clone, Debug)]
pub struct VolumeRequest {
    /// Selects the streams.
    pub matchers: Vec<Matcher>,
    /// The labels to group by.
    pub labels: Vec<String>,
    /// Whether the client named `labels` explicitly. With `by_name`, only those labels are then reported.
    pub is_named: bool,
    /// Whether to return one sum per label name instead of one per combination of values.
    pub by_name: bool,
    /// The time range.
    pub range: LogRange,
    /// Maximum number of series.
    pub limit: usize,
}

impl VolumeRequest {
    /// Returns the largest volumes over the entire range, each as one point at the end of the range.
    pub async fn total(self, logs: &LogQueryExecutor<'_>) -> Result<Value, Error> {
        let request = self.with_default_labels(logs).await?;
        let mut sums: BTreeMap<Pairs, u64> = BTreeMap::new();
        let detail = match request.by_name {
            true => StreamDetail::Counts,
            false => StreamDetail::Sums(request.labels.clone()),
        };
        let query = plan::streams(vec![request.matchers.clone()], request.range, detail);
        for stream in logs.streams(query, merge::streams).await? {
            for group in request.groups(&stream) {
                *sums.entry(group).or_default() += stream.bytes;
            }
        }
        let time_ns = request.range.end_ns;
        let series = |(labels, bytes)| Series { labels, points: vec![(time_ns, bytes as f64)] };
        Ok(Value::Series(greatest(sums.into_iter().map(series).collect(), request.limit)))
    }

    /// Returns the largest volumes with one point per step, together with the step grid.
    pub async fn by_step(
        self,
        logs: &LogQueryExecutor<'_>,
        step_ns: i64,
    ) -> Result<(Value, StepGrid), Error> {
        let steps = plan::volume_steps(self.range, step_ns);
        let request = self.with_default_labels(logs).await?;
        let series = if request.by_name {
            let part = plan::volume_by_names(request.matchers.clone(), step_ns);
            let expr = MetricExpr::Range(part.range.clone());
            let sets = series_of(logs.evaluate_parts(expr, vec![part], steps).await?);
            let mut series = merge::by_name(sets, |name| request.includes(name));
            if logs.is_multi_tenant() && request.includes(TENANT_LABEL) {
                // Every stream has the tenant label, but data nodes do not store it.
                let all = plan::volume(request.matchers.clone(), vec![], step_ns);
                let labels = vec![(TENANT_LABEL.to_owned(), String::new())];
                let all = series_of(logs.evaluate(all, steps).await?).into_iter();
                series.extend(all.map(|Series { points, .. }| Series { labels: labels.clone(), points }));
            }
            series
        } else {
            let expr = plan::volume(request.matchers.clone(), request.labels.clone(), step_ns);
            series_of(logs.evaluate(expr, steps).await?)
        };
        let value = Value::Series(greatest(series, request.limit));
        logs.settle(&value)?;
        Ok((value, steps))
    }

    /// Groups by all stream labels if the selector is `{}` and the request names no labels, as Loki does.
    async fn with_default_labels(mut self, logs: &LogQueryExecutor<'_>) -> Result<Self, Error> {
        if self.labels.is_empty() && !self.by_name {
            self.labels = logs.labels(vec![], self.range, None).await?;
        }
        Ok(self)
    }

    /// Returns whether a `by_name` request reports the label `name`.
    fn includes(&self, name: &str) -> bool {
        !self.is_named || self.labels.iter().any(|label| label == name)
    }

    /// Returns the groups to which the bytes of `stream` are added.
    fn groups(&self, stream: &LogStreamSummary) -> Vec<Pairs> {
        if !self.by_name {
            let of = |name: &String| Some((name.clone(), stream.labels.get(name)?.to_owned()));
            return vec![self.labels.iter().filter_map(of).collect()];
        }
        let names = stream.labels.iter().map(|(name, _)| name).filter(|name| self.includes(name));
        names.map(|name| vec![(name.to_owned(), String::new())]).collect()
    }
}

fn series_of(value: Value) -> Vec<Series> {
    match value {
        Value::Series(series) => series,
        Value::Scalar(_) => vec![],
    }
}

/// Returns the `limit` series with the most bytes, largest first. Labels break ties.
fn greatest(series: Vec<Series>, limit: usize) -> Vec<Series> {
    let total = |series: &Series| series.points.iter().map(|(_, bytes)| *bytes as u64).sum::<u64>();
    let mut series = series;
    series.sort_by_cached_key(|series| (Reverse(total(series)), series.labels.clone()));
    series.truncate(limit);
    series
}
