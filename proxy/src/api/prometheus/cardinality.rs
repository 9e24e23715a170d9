//! The `cardinality/…` endpoints: the number of values per label name and of series per label value, and the
//! change over time. Paths, parameters and response fields follow Mimir, without an envelope. Only the series
//! that are active at the requested time are counted.

use std::collections::HashMap;

use axum::extract::State;
use serde_json::{Value, json};
use tricord_engine::promql::{self, QueryRequest};
use tricord_engine::resources::QueryResources;
use tricord_engine::scatter::MissingShard;
use tricord_engine::{Error, lookup};
use tricord_fragment::LabelQuery;
use tricord_model::text::quote;
use tricord_model::{Labels, METRIC_NAME, Matcher};
use tricord_promql::parser::{parse, parse_selector};
use tricord_promql::value::{EvalGrid, QueryValue, SeriesColumn};

use super::query::parse_lookback_delta;
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::api::session::context_with_timeout;
use crate::render::write_labels;
use crate::response_body::{array_writer, bytes_writer, chain};
use crate::state::Proxy;

/// Default number of items per response.
const DEFAULT_LIMIT: u64 = 20;
const MAX_LIMIT: u64 = 500;
/// Maximum number of `label_names[]` per request.
const MAX_REQUESTED_LABELS: usize = 20;
/// Maximum number of label names for which the `label_names` endpoint counts values.
const MAX_SCANNED_LABEL_NAMES: u64 = 500;

/// The parameters that all cardinality endpoints share.
struct CardinalityRequest {
    /// The selector as sent by the client, or a selector for all series.
    selector: String,
    matchers: Vec<Matcher>,
    limit: usize,
    time_ms: i64,
    lookback_ms: i64,
    /// If set, the response also has the counts from this long before `time_ms`.
    since_ms: Option<i64>,
}

impl CardinalityRequest {
    fn from_request(proxy: &Proxy, context: &RequestContext) -> Result<Self, Error> {
        let selector = match context.params.get("selector") {
            "" => format!("{{{METRIC_NAME}!=\"\"}}"),
            query => query.to_owned(),
        };
        let matchers =
            parse_selector(&selector).map_err(|error| Error::invalid_parameter("selector", error))?;
        let limit = match context.params.count("limit")? {
            0 => DEFAULT_LIMIT,
            limit if limit <= MAX_LIMIT => limit,
            _ => return Err(Error::invalid_parameter("limit", format!("limit must be at most {MAX_LIMIT}"))),
        };
        let since_ms = context.params.duration("since")?;
        if since_ms.is_some_and(|ms| ms <= 0) {
            return Err(Error::invalid_parameter("since", "since must be a positive duration"));
        }
        Ok(Self {
            selector,
            matchers,
            limit: limit as usize,
            time_ms: context.params.time("time")?.unwrap_or(context.now_ms),
            lookback_ms: parse_lookback_delta(context)?.unwrap_or(proxy.settings().lookback_ms),
            since_ms,
        })
    }

    fn label_query(&self, limit: u64) -> LabelQuery {
        let start_ms = self.time_ms.saturating_sub(self.lookback_ms);
        LabelQuery { matchers: vec![self.matchers.clone()], start_ms, end_ms: self.time_ms, limit }
    }

    /// Runs an instant query and returns its vector. The caller must drop the returned resources before the
    /// next query, because they include a query permit.
    async fn query_vector(
        &self,
        proxy: &Proxy,
        context: &RequestContext,
        (query, time_ms): (&str, i64),
        missing: &mut Vec<MissingShard>,
    ) -> Result<(Vec<SeriesColumn>, QueryResources), Error> {
        let expr = parse(query, &proxy.settings().parser_options()).map_err(|error| {
            Error::Internal(format!("cannot parse the generated cardinality query: {error}"))
        })?;
        let request = QueryRequest {
            context: context_with_timeout(proxy, context)?,
            expr,
            text: query.into(),
            grid: EvalGrid::instant(time_ms),
            lookback_ms: Some(self.lookback_ms),
            count_steps: false,
            limit: 0,
        };
        let result = promql::execute(proxy.engine(), &request).await?;
        missing.extend(result.missing);
        match result.value {
            QueryValue::Vector(columns) => Ok((columns, result.resources)),
            _ => Err(Error::Internal("the cardinality query did not return a vector".to_owned())),
        }
    }
}

/// `GET|POST /cardinality/label_names`: the label names with the most values.
pub(super) async fn label_names(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        let request = CardinalityRequest::from_request(&proxy, &context)?;
        let result = lookup::list_label_names(
            proxy.engine(),
            &proxy.query_context(&context),
            request.label_query(MAX_SCANNED_LABEL_NAMES),
        )
        .await?;
        let (names, mut missing) = (result.value, result.missing);
        // Release the permit, because each of the following lookups acquires its own.
        drop(result.resources);
        let mut counts = Vec::with_capacity(names.items.len());
        for name in names.items {
            let query_context = proxy.query_context(&context);
            let values = lookup::list_label_values(
                proxy.engine(),
                &query_context,
                name.clone(),
                request.label_query(0),
            )
            .await?;
            missing.extend(values.missing);
            counts.push((name, values.value.items.len()));
        }
        counts.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        let total: usize = counts.iter().map(|(_, values)| values).sum();
        let list = counts.iter().take(request.limit);
        let list: Vec<Value> =
            list.map(|(name, values)| json!({ "label_name": name, "label_values_count": values })).collect();
        let fields = json!({
            "label_values_count_total": total,
            "label_names_count": counts.len(),
            "cardinality": list,
        });
        let reply = JsonReply::without_envelope(&fields).with_truncation(names.truncated);
        reply.with_missing_shards(missing, context.allows_partial)
    };
    Ok(proxy.observe("cardinality", execute).await?)
}

/// `GET|POST /cardinality/label_values`: for each requested label, the values with the most series.
pub(super) async fn label_values(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        let request = CardinalityRequest::from_request(&proxy, &context)?;
        let names: Vec<&str> = context.params.all("label_names[]").collect();
        if names.is_empty() || names.len() > MAX_REQUESTED_LABELS || names.contains(&"") {
            let message = format!(
                "set label_names[] once per label, for 1 to {MAX_REQUESTED_LABELS} non-empty label names"
            );
            return Err(Error::BadData(message));
        }
        let mut missing = Vec::new();
        let total = request.count_series(&proxy, &context, &mut missing).await?;
        let mut labels = Vec::with_capacity(names.len());
        for name in names {
            labels.push(request.count_series_by_value(&proxy, &context, name, &mut missing).await?);
        }
        let fields = json!({ "series_count_total": total, "labels": labels });
        JsonReply::without_envelope(&fields).with_missing_shards(missing, context.allows_partial)
    };
    Ok(proxy.observe("cardinality", execute).await?)
}

/// `GET|POST /cardinality/active_series`: the label sets of the active series.
pub(super) async fn active_series(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        if context.params.get("selector").is_empty() {
            return Err(Error::BadData("no selector parameter provided".to_owned()));
        }
        let request = CardinalityRequest::from_request(&proxy, &context)?;
        let mut missing = Vec::new();
        let (columns, resources) = request
            .query_vector(&proxy, &context, (&request.selector, request.time_ms), &mut missing)
            .await?;
        let is_truncated = columns.len() > request.limit && !context.params.get("limit").is_empty();
        let max_series = if is_truncated { request.limit } else { columns.len() };
        let sets: Vec<Labels> = columns.into_iter().take(max_series).map(|column| column.labels).collect();
        let sets = array_writer(sets, |out, labels| write_labels(out, &labels));
        let reply = JsonReply::streamed(chain(bytes_writer(b"{\"data\":".to_vec()), sets), resources);
        JsonReply { is_bare: true, ..reply }
            .with_truncation(is_truncated)
            .with_missing_shards(missing, context.allows_partial)
    };
    Ok(proxy.observe("cardinality", execute).await?)
}

impl CardinalityRequest {
    /// Returns the number of series that match the selector.
    async fn count_series(
        &self,
        proxy: &Proxy,
        context: &RequestContext,
        missing: &mut Vec<MissingShard>,
    ) -> Result<u64, Error> {
        let query = format!("count({})", self.selector);
        let (columns, _) = self.query_vector(proxy, context, (&query, self.time_ms), missing).await?;
        Ok(columns.first().map_or(0, count_value))
    }

    /// Returns the response entry for the label `name`: the number of series per value, highest first.
    async fn count_series_by_value(
        &self,
        proxy: &Proxy,
        context: &RequestContext,
        name: &str,
        missing: &mut Vec<MissingShard>,
    ) -> Result<Value, Error> {
        let query = format!("count by ({}) ({})", quote(name), self.selector);
        let to_counts = |columns: Vec<SeriesColumn>| {
            let value = |column: &SeriesColumn| column.labels.get(name).map(str::to_owned);
            columns
                .iter()
                .filter_map(|column| Some((value(column)?, count_value(column))))
                .collect::<Vec<_>>()
        };
        let mut counts =
            to_counts(self.query_vector(proxy, context, (&query, self.time_ms), missing).await?.0);
        counts.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        let earlier_counts: Option<HashMap<String, u64>> = match self.since_ms {
            None => None,
            Some(ms) => {
                let earlier_query = (query.as_str(), self.time_ms.saturating_sub(ms));
                Some(
                    to_counts(self.query_vector(proxy, context, earlier_query, missing).await?.0)
                        .into_iter()
                        .collect(),
                )
            }
        };
        let list = counts.iter().take(self.limit).map(|(value, series)| {
            let mut entry = json!({ "label_value": value, "series_count": series });
            if let Some(earlier_counts) = &earlier_counts {
                entry["series_count_before"] = json!(earlier_counts.get(value).copied().unwrap_or(0));
            }
            entry
        });
        Ok(json!({
            "label_name": name,
            "label_values_count": counts.len(),
            "series_count": counts.iter().map(|(_, series)| series).sum::<u64>(),
            "cardinality": list.collect::<Vec<_>>(),
        }))
    }
}

/// Returns the value of a series in the result of a `count` aggregation.
fn count_value(column: &SeriesColumn) -> u64 {
    column.floats.first().map_or(0, |count| *count as u64)
}

#[cfg(test)]
mod tests {
    use tricord_promql::parser::ParserOptions;

    use super::*;

    #[test]
    fn quoted_label_names_parse_in_grouping() {
        for name in ["job", "http.status", "with \"quotes\"", "back\\slash", "new\nline"] {
            let query = format!("count by ({}) (up)", quote(name));
            let expr = parse(&query, &ParserOptions::default()).unwrap();
            let tricord_promql::ast::ExprKind::Aggregate(aggregate) = &expr.kind else { panic!("{expr}") };
            assert_eq!(aggregate.grouping.labels, [name]);
        }
    }
}
