//! The `cardinality/…` endpoints: the number of values per label name and of series per label value, and the
//! change over time. Paths, parameters and response fields follow Mimir, without an envelope. Only the series
//! that are active at the requested time are counted.

use std::collections::HashMap;

use axum::extract::State;
use serde_json::{Value, json};
use tricord_fragment::LabelQuery;
use tricord_model::{Labels, METRIC_NAME, Matcher};
use tricord_promql::format::quote;
use tricord_promql::parser::{parse, parse_selector};
use tricord_promql::value::{Column, Grid, QueryValue};
use tricord_proxy_engine::promql::{self, QueryRequest};
use tricord_proxy_engine::resources::QueryResources;
use tricord_proxy_engine::scatter::MissingShard;
use tricord_proxy_engine::{Error, lookup};

use super::query::{context_with_timeout, lookback};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, Reply};
use crate::outgoing::{chain, list, whole};
use crate::render::write_labels;
use crate::state::Proxy;

/// Default number of items per response.
const DEFAULT_LIMIT: u64 = 20;
const MAX_LIMIT: u64 = 500;
/// Maximum number of `label_names[]` per request.
const MAX_LABELS: usize = 20;
/// Maximum number of label names whose values `label_names` counts.
const MAX_NAMES: u64 = 500;

/// The parameters that all cardinality endpoints share.
struct Counted {
    /// The selector as sent by the client, or a selector for all series.
    selector: String,
    matchers: Vec<Matcher>,
    limit: usize,
    t_ms: i64,
    lookback_ms: i64,
    /// If set, the response also has the counts from this long before `time_ms`.
    since_ms: Option<i64>,
}

impl Counted {
    fn read(proxy: &Proxy, context: &RequestContext) -> Result<Self, Error> {
        let selector = match context.params.get("selector") {
            "" => format!("{{{METRIC_NAME}!=\"\"}}"),
            text => text.to_owned(),
        };
        let matchers = parse_selector(&selector).map_err(|error| Error::parameter("selector", error))?;
        let limit = match context.params.count("limit")? {
            0 => DEFAULT_LIMIT,
            limit if limit <= MAX_LIMIT => limit,
            _ => return Err(Error::parameter("limit", format!("limit must be at most {MAX_LIMIT}"))),
        };
        let since_ms = context.params.duration("since")?;
        if since_ms.is_some_and(|ms| ms <= 0) {
            return Err(Error::parameter("since", "since must be a positive duration"));
        }
        Ok(Self {
            selector,
            matchers,
            limit: limit as usize,
            t_ms: context.params.time("time")?.unwrap_or(context.now_ms),
            lookback_ms: lookback(context)?.unwrap_or(proxy.settings().lookback_ms),
            since_ms,
        })
    }

    fn labels(&self, limit: u64) -> LabelQuery {
        let start_ms = self.t_ms.saturating_sub(self.lookback_ms);
        LabelQuery { matchers: vec![self.matchers.clone()], start_ms, end_ms: self.t_ms, limit }
    }

    /// Runs an instant query and returns its vector. The caller must drop the returned resources before the
    /// next query, because they include a query permit.
    async fn ask(
        &self,
        proxy: &Proxy,
        context: &RequestContext,
        (text, t_ms): (&str, i64),
        missing: &mut Vec<MissingShard>,
    ) -> Result<(Vec<Column>, QueryResources), Error> {
        let expr = parse(text, &proxy.settings().parser_options())
            .map_err(|error| Error::Internal(format!("a query of cardinality does not read: {error}")))?;
        let request = QueryRequest {
            context: context_with_timeout(proxy, context)?,
            expr,
            text: text.into(),
            grid: Grid::instant(t_ms),
            lookback_ms: Some(self.lookback_ms),
            count_steps: false,
            limit: 0,
        };
        let answer = promql::execute(proxy.engine(), &request).await?;
        missing.extend(answer.missing);
        match answer.value {
            QueryValue::Vector(columns) => Ok((columns, answer.held)),
            _ => Err(Error::Internal("a query of cardinality does not answer a vector".to_owned())),
        }
    }
}

/// `GET|POST /cardinality/label_names`: the label names with the most values.
pub(super) async fn label_names(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Reply, ErrorReply> {
    let answer = async {
        let counted = Counted::read(&proxy, &context)?;
        let found =
            lookup::label_names(proxy.engine(), &proxy.query_context(&context), counted.labels(MAX_NAMES))
                .await?;
        let (names, mut missing) = (found.value, found.missing);
        // Release the permit, because each of the following lookups acquires its own.
        drop(found.held);
        let mut counts = Vec::with_capacity(names.items.len());
        for name in names.items {
            let query = proxy.query_context(&context);
            let values =
                lookup::label_values(proxy.engine(), &query, name.clone(), counted.labels(0)).await?;
            missing.extend(values.missing);
            counts.push((name, values.value.items.len()));
        }
        counts.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        let total: usize = counts.iter().map(|(_, values)| values).sum();
        let list = counts.iter().take(counted.limit);
        let list: Vec<Value> =
            list.map(|(name, values)| json!({ "label_name": name, "label_values_count": values })).collect();
        let fields = json!({
            "label_values_count_total": total,
            "label_names_count": counts.len(),
            "cardinality": list,
        });
        let reply = Reply::fields(&fields).truncated(names.truncated);
        reply.missing(missing, context.denies_partial())
    };
    Ok(proxy.observe("cardinality", answer).await?)
}

/// `GET|POST /cardinality/label_values`: for each requested label, the values with the most series.
pub(super) async fn label_values(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Reply, ErrorReply> {
    let answer = async {
        let counted = Counted::read(&proxy, &context)?;
        let names: Vec<&str> = context.params.all("label_names[]").collect();
        if names.is_empty() || names.len() > MAX_LABELS || names.contains(&"") {
            let why = format!("give label_names[] once for each label, for 1 to {MAX_LABELS} labels");
            return Err(Error::BadData(why));
        }
        let mut missing = Vec::new();
        let total = counted.total(&proxy, &context, &mut missing).await?;
        let mut labels = Vec::with_capacity(names.len());
        for name in names {
            labels.push(counted.label(&proxy, &context, name, &mut missing).await?);
        }
        let fields = json!({ "series_count_total": total, "labels": labels });
        Reply::fields(&fields).missing(missing, context.denies_partial())
    };
    Ok(proxy.observe("cardinality", answer).await?)
}

/// `GET|POST /cardinality/active_series`: the label sets of the active series.
pub(super) async fn active_series(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Reply, ErrorReply> {
    let answer = async {
        if context.params.get("selector").is_empty() {
            return Err(Error::BadData("no selector parameter provided".to_owned()));
        }
        let counted = Counted::read(&proxy, &context)?;
        let mut missing = Vec::new();
        let (columns, held) =
            counted.ask(&proxy, &context, (&counted.selector, counted.t_ms), &mut missing).await?;
        let cut = columns.len() > counted.limit && !context.params.get("limit").is_empty();
        let keep = if cut { counted.limit } else { columns.len() };
        let sets: Vec<Labels> = columns.into_iter().take(keep).map(|column| column.labels).collect();
        let sets = list(sets, |out, labels| write_labels(out, &labels));
        let reply = Reply::parts(chain(whole(b"{\"data\":".to_vec()), sets), held);
        Reply { is_bare: true, ..reply }.truncated(cut).missing(missing, context.denies_partial())
    };
    Ok(proxy.observe("cardinality", answer).await?)
}

impl Counted {
    /// Returns the number of series that match the selector.
    async fn total(
        &self,
        proxy: &Proxy,
        context: &RequestContext,
        missing: &mut Vec<MissingShard>,
    ) -> Result<u64, Error> {
        let text = format!("count({})", self.selector);
        let (columns, _) = self.ask(proxy, context, (&text, self.t_ms), missing).await?;
        Ok(columns.first().map_or(0, count))
    }

    /// Returns the response entry for the label `name`: the number of series per value, highest first.
    async fn label(
        &self,
        proxy: &Proxy,
        context: &RequestContext,
        name: &str,
        missing: &mut Vec<MissingShard>,
    ) -> Result<Value, Error> {
        let text = format!("count by ({}) ({})", quote(name), self.selector);
        let of = |columns: Vec<Column>| {
            let value = |column: &Column| column.labels.get(name).map(str::to_owned);
            columns.iter().filter_map(|column| Some((value(column)?, count(column)))).collect::<Vec<_>>()
        };
        let mut counts = of(self.ask(proxy, context, (&text, self.t_ms), missing).await?.0);
        counts.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        let before: Option<HashMap<String, u64>> = match self.since_ms {
            None => None,
            Some(ms) => {
                let then = (text.as_str(), self.t_ms.saturating_sub(ms));
                Some(of(self.ask(proxy, context, then, missing).await?.0).into_iter().collect())
            }
        };
        let list = counts.iter().take(self.limit).map(|(value, series)| {
            let mut entry = json!({ "label_value": value, "series_count": series });
            if let Some(before) = &before {
                entry["series_count_before"] = json!(before.get(value).copied().unwrap_or(0));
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
fn count(column: &Column) -> u64 {
    column.floats.first().map_or(0, |count| *count as u64)
}

#[cfg(test)]
mod tests {
    use tricord_promql::parser::ParserOptions;

    use super::*;

    #[test]
    fn any_name_can_be_grouped_by() {
        for name in ["job", "http.status", "with \"quotes\"", "back\\slash", "new\nline"] {
            let text = format!("count by ({}) (up)", quote(name));
            let expr = parse(&text, &ParserOptions::default()).unwrap();
            let tricord_promql::ast::ExprKind::Aggregate(aggregate) = &expr.kind else { panic!("{expr}") };
            assert_eq!(aggregate.grouping.labels, [name]);
        }
    }
}
