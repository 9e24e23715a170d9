//! How much streams have: `index/stats`, `index/volume` and `index/volume_range`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use serde_json::json;
use tricord_fragment::log::{LogStreamSummary, LogTotals, StreamDetail};
use tricord_logql::ast::MetricExpr;
use tricord_logql::metric::{Series, Value};
use tricord_model::{Matcher, with_regex_budget};

use super::ask::LogQueryExecutor;
use super::{Failure, labels, params, render};
use crate::Proxy;
use crate::api::RequestContext;
use crate::api::turn::ApiResponse;
use crate::error::Error;
use crate::merge::{lists, logql as merge};
use crate::plan::logql::{self as plan, LogRange};
use crate::plan::tenants::TENANT_LABEL;

/// How many volumes are answered where a request does not say.
const DEFAULT_LIMIT: u64 = 100;

type Pairs = Vec<(String, String)>;

/// `GET|POST /index/stats`
pub(super) async fn stats(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let (matchers, range) = (labels::selector(&context)?, params::range(&context)?);
        let query = plan::streams(matchers, range, StreamDetail::Totals);
        let logs = proxy.logs(&context).await?;
        let LogTotals { streams, lines, bytes } = logs.streams(query, merge::totals).await?;
        let streams = streams.len();
        // Streams are not kept in chunks of their own; clients only ask whether there are any.
        let stats = json!({ "streams": streams, "chunks": streams, "entries": lines, "bytes": bytes });
        Ok(logs.object_response(stats))
    };
    proxy.observe_answer("logs", answer).await
}

/// What is summed up, and by what.
struct VolumeRequest {
    matchers: Vec<Matcher>,
    /// The labels to sum up by.
    labels: Vec<String>,
    /// Whether the labels were named in the request. Then streams must have all of them, which the matchers say too.
    is_named: bool,
    /// Whether each label has a sum of its own, whatever its values.
    by_name: bool,
    range: LogRange,
    limit: usize,
}

impl VolumeRequest {
    fn read(context: &RequestContext) -> Result<Self, Error> {
        with_regex_budget(|| Self::parse(context)).map_err(|error| Error::BadData(error.to_string()))?
    }

    fn parse(context: &RequestContext) -> Result<Self, Error> {
        let mut matchers = labels::parse_selector_or_all(context.params.get("query"))?;
        let by_name = match context.params.get("aggregateBy") {
            "" | "series" => false,
            "labels" => true,
            other => {
                let why = format!("{other:?} is none: use series or labels");
                return Err(Error::parameter("aggregateBy", why));
            }
        };
        let named = context.params.get("targetLabels").split(',').map(str::trim);
        let named: BTreeSet<String> = named.filter(|name| !name.is_empty()).map(str::to_owned).collect();
        let is_named = !named.is_empty();
        let labels: BTreeSet<String> = match is_named {
            true => named,
            false => matchers.iter().map(|matcher| matcher.name.clone()).collect(),
        };
        if is_named && !by_name {
            for name in &labels {
                matchers.push(plan::has_label(name).map_err(|why| Error::parameter("targetLabels", why))?);
            }
        }
        let (labels, range) = (labels.into_iter().collect(), params::range(context)?);
        let limit = params::count(&context.params, "limit", DEFAULT_LIMIT)? as usize;
        Ok(Self { matchers, labels, is_named, by_name, range, limit })
    }

    /// Groups by all stream labels if the selector is `{}` and the request names no labels, as Loki does.
    async fn with_default_labels(mut self, logs: &LogQueryExecutor<'_>) -> Result<Self, Error> {
        if self.labels.is_empty() && !self.by_name {
            let query = plan::streams(vec![], self.range, StreamDetail::Names);
            self.labels = logs.streams(query, |partials| lists::names(partials, 0)).await?.items;
        }
        Ok(self)
    }

    /// Whether a label has a sum of its own.
    fn includes(&self, name: &str) -> bool {
        !self.is_named || self.labels.iter().any(|label| label == name)
    }

    /// The sums to which a stream adds.
    fn groups(&self, stream: &LogStreamSummary) -> Vec<Pairs> {
        if !self.by_name {
            let of = |name: &String| Some((name.clone(), stream.labels.get(name)?.to_owned()));
            return vec![self.labels.iter().filter_map(of).collect()];
        }
        let names = stream.labels.iter().map(|(name, _)| name).filter(|name| self.includes(name));
        names.map(|name| vec![(name.to_owned(), String::new())]).collect()
    }
}

/// `GET|POST /index/volume`
pub(super) async fn volume(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let request = VolumeRequest::read(&context)?;
        let logs = proxy.logs(&context).await?;
        let request = request.with_default_labels(&logs).await?;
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
        let series = greatest(sums.into_iter().map(series).collect(), request.limit);
        let body = render::instant(Value::Series(series), time_ns);
        Ok(logs.data_response(body))
    };
    proxy.observe_answer("logs", answer).await
}

/// `GET|POST /index/volume_range`
pub(super) async fn volume_range(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let request = VolumeRequest::read(&context)?;
        let step_ns = params::step(&context, request.range)?;
        let steps = plan::volume_steps(request.range, step_ns);
        let logs = proxy.logs(&context).await?;
        let request = request.with_default_labels(&logs).await?;
        let series = if request.by_name {
            let part = plan::volume_by_names(request.matchers.clone(), step_ns);
            let expr = MetricExpr::Range(part.range.clone());
            let sets = series_of(logs.evaluate_parts(expr, vec![part], steps).await?);
            let mut series = merge::by_name(sets, |name| request.includes(name));
            if context.tenants.are_several() && request.includes(TENANT_LABEL) {
                // All streams have it, and data nodes do not know it.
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
        Ok(logs.data_response(render::range(value, steps)))
    };
    proxy.observe_answer("logs", answer).await
}

fn series_of(value: Value) -> Vec<Series> {
    match value {
        Value::Series(series) => series,
        Value::Scalar(_) => vec![],
    }
}

/// The series with most bytes, the greatest first; those of one size by their labels.
fn greatest(series: Vec<Series>, limit: usize) -> Vec<Series> {
    let total = |series: &Series| series.points.iter().map(|(_, bytes)| *bytes as u64).sum::<u64>();
    let mut series = series;
    series.sort_by_cached_key(|series| (Reverse(total(series)), series.labels.clone()));
    series.truncate(limit);
    series
}
