//! Converts the search parameters of all Jaeger API versions to trace searches.

use std::collections::BTreeMap;

use serde_json::Value;
use tricord_engine::Error;
use tricord_engine::traceql::TraceSearchRequest;
use tricord_fragment::trace::{
    ComparisonOp, ConditionValue, SearchQuery, SpanCondition, SpanField, TraceqlSearch,
};
use tricord_traceql::value::parse_duration_literal;

use super::filter;
use super::pb::Call;
use super::service_name::from_jaeger_service;
use crate::api::traces::service_field;

/// Jaeger's default number of traces per search.
const DEFAULT_LIMIT: u64 = 100;
/// Maximum number of traces per response.
pub(super) const MAX_TRACES: u64 = 1500;
/// Maximum number of traces that one request loads concurrently.
pub(super) const MAX_CONCURRENT_LOADS: usize = 16;
/// Maximum number of tags per search.
const MAX_TAGS: usize = 64;

/// The criteria of a Jaeger search. An empty field matches all spans.
#[derive(Clone, Debug, Default)]
pub(super) struct SearchCriteria<'a> {
    pub(super) service: &'a str,
    pub(super) operation: &'a str,
    pub(super) tags: BTreeMap<String, String>,
    /// In nanoseconds.
    pub(super) min_duration: Option<i64>,
    /// In nanoseconds.
    pub(super) max_duration: Option<i64>,
}

impl SearchCriteria<'_> {
    /// Returns the conditions that a single span must satisfy.
    pub(super) fn into_conditions(self) -> Result<Vec<SpanCondition>, Error> {
        let mut conditions = match (self.service, from_jaeger_service(self.service)) {
            ("", _) => vec![],
            (_, "") => {
                vec![SpanCondition::new(service_field(), ComparisonOp::NotExists, ConditionValue::Nil)]
            }
            (_, name) => vec![equals_condition(service_field(), name)],
        };
        match self.operation {
            "" | "all" => {}
            operation => conditions.push(equals_condition(SpanField::Name, operation)),
        }
        if self.tags.len() > MAX_TAGS {
            return Err(Error::invalid_parameter("tags", format!("at most {MAX_TAGS} tags are allowed")));
        }
        conditions.extend(self.tags.into_iter().map(|(key, value)| match key.as_str() {
            // The stored values are lowercase, but users also write them in uppercase.
            "span.kind" | "span.status" => {
                equals_condition(SpanField::Anywhere(key), &value.to_ascii_lowercase())
            }
            _ => equals_condition(SpanField::Anywhere(key), &value),
        }));
        if self.min_duration.zip(self.max_duration).is_some_and(|(min, max)| min > max) {
            return Err(Error::BadData(
                "the maximum duration must not be less than the minimum duration".to_owned(),
            ));
        }
        let duration_condition = |nanos: Option<i64>, op| {
            nanos.map(|nanos| SpanCondition::new(SpanField::Duration, op, ConditionValue::Int(nanos)))
        };
        conditions.extend(duration_condition(self.min_duration, ComparisonOp::GreaterOrEqual));
        conditions.extend(duration_condition(self.max_duration, ComparisonOp::LessOrEqual));
        Ok(conditions)
    }
}

/// Parses `text`, the value of the parameter `name`, as a duration in nanoseconds. Returns `None` if it is
/// empty.
pub(super) fn parse_duration(name: &str, text: &str) -> Result<Option<i64>, Error> {
    let invalid = || Error::invalid_parameter(name, "expected a duration such as 1.2s, 100ms or 500us");
    if text.is_empty() { Ok(None) } else { parse_duration_literal(text).ok_or_else(invalid).map(Some) }
}

fn equals_condition(field: SpanField, text: &str) -> SpanCondition {
    SpanCondition::new(field, ComparisonOp::Equal, ConditionValue::Text(text.to_owned()))
}

/// Parses a JSON object of tags. Other values, such as numbers and booleans, are converted to strings.
pub(super) fn parse_tags(name: &str, text: &str) -> Result<BTreeMap<String, String>, Error> {
    let map: BTreeMap<String, Value> = serde_json::from_str(text).map_err(|error| {
        Error::invalid_parameter(name, format!("expected a JSON object of strings: {error}"))
    })?;
    let to_text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(map.into_iter().map(|(key, value)| (key, to_text(value))).collect())
}

/// Validates the requested number of traces. Zero selects the default.
pub(super) fn resolve_limit(name: &str, requested: u64) -> Result<u32, Error> {
    match requested {
        0 => Ok(DEFAULT_LIMIT as u32),
        limit if limit > MAX_TRACES => {
            Err(Error::invalid_parameter(name, format!("must be at most {MAX_TRACES}")))
        }
        limit => Ok(limit as u32),
    }
}

/// Builds a search for traces with a span that satisfies a structured filter. Fails unless `criteria` is
/// empty.
pub(super) fn build_filter_search(
    filter: &Call,
    criteria: &SearchCriteria<'_>,
    (start_ns, end_ns): (u64, u64),
    limit: u32,
) -> Result<TraceSearchRequest, Error> {
    let SearchCriteria { service, operation, tags, min_duration, max_duration } = criteria;
    let has_no_criteria = service.is_empty() && operation.is_empty() && tags.is_empty();
    if !has_no_criteria || min_duration.or(*max_duration).is_some() {
        let reason = "cannot be combined with service, operation, attribute or duration parameters; move them \
             into the filter";
        return Err(Error::invalid_parameter("filter", reason));
    }
    let query = filter::to_traceql(filter)?;
    Ok(TraceSearchRequest::Traceql(TraceqlSearch { query, start_ns, end_ns, limit, spans_per_set: 0 }))
}

/// Builds a search for traces with a span that satisfies all `conditions` and starts in the time range.
pub(super) fn build_search_query(
    conditions: Vec<SpanCondition>,
    (start_ns, end_ns): (u64, u64),
    limit: u32,
) -> SearchQuery {
    SearchQuery {
        conditions,
        start_ns,
        end_ns,
        min_trace_ns: 0,
        max_trace_ns: 0,
        limit,
        spans_per_trace: 0,
        ids_only: false,
    }
}
