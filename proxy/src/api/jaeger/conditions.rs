//! Converts the search parameters of all Jaeger API versions to trace searches.

use std::collections::BTreeMap;

use serde_json::Value;
use tricord_fragment::trace::{Comparison, Condition, Field, Operand, SearchQuery, TraceqlSearch};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::traceql::Search;
use tricord_traceql::value::read_duration;

use super::filter;
use super::pb::Call;
use super::service_name::asked_service;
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
pub(super) struct Wanted<'a> {
    pub(super) service: &'a str,
    pub(super) operation: &'a str,
    pub(super) tags: BTreeMap<String, String>,
    /// In nanoseconds.
    pub(super) min_duration: Option<i64>,
    /// In nanoseconds.
    pub(super) max_duration: Option<i64>,
}

impl Wanted<'_> {
    /// Returns the conditions that a single span must satisfy.
    pub(super) fn conditions(self) -> Result<Vec<Condition>, Error> {
        let mut conditions = match (self.service, asked_service(self.service)) {
            ("", _) => vec![],
            (_, "") => {
                vec![Condition::new(service_field(), Comparison::NotExists, Operand::Nil)]
            }
            (_, name) => vec![equal(service_field(), name)],
        };
        match self.operation {
            "" | "all" => {}
            operation => conditions.push(equal(Field::Name, operation)),
        }
        if self.tags.len() > MAX_TAGS {
            return Err(Error::parameter("tags", format!("at most {MAX_TAGS} are allowed")));
        }
        conditions.extend(self.tags.into_iter().map(|(key, value)| match key.as_str() {
            // The stored values are lowercase, but users also write them in uppercase.
            "span.kind" | "span.status" => equal(Field::Anywhere(key), &value.to_ascii_lowercase()),
            _ => equal(Field::Anywhere(key), &value),
        }));
        if self.min_duration.zip(self.max_duration).is_some_and(|(min, max)| min > max) {
            return Err(Error::BadData(
                "the maximum duration must not be less than the minimum duration".to_owned(),
            ));
        }
        let bound = |nanos: Option<i64>, op| {
            nanos.map(|nanos| Condition::new(Field::Duration, op, Operand::Int(nanos)))
        };
        conditions.extend(bound(self.min_duration, Comparison::GreaterOrEqual));
        conditions.extend(bound(self.max_duration, Comparison::LessOrEqual));
        Ok(conditions)
    }
}

/// Parses `text`, the value of the parameter `name`, as a duration in nanoseconds. Returns `None` if it is
/// empty.
pub(super) fn duration(name: &str, text: &str) -> Result<Option<i64>, Error> {
    let wrong = || Error::parameter(name, "give a duration such as 1.2s, 100ms or 500us");
    if text.is_empty() { Ok(None) } else { read_duration(text).ok_or_else(wrong).map(Some) }
}

fn equal(field: Field, text: &str) -> Condition {
    Condition::new(field, Comparison::Equal, Operand::Text(text.to_owned()))
}

/// Parses a JSON object of tags. Other values, such as numbers and booleans, are converted to strings.
pub(super) fn tags(name: &str, text: &str) -> Result<BTreeMap<String, String>, Error> {
    let map: BTreeMap<String, Value> = serde_json::from_str(text)
        .map_err(|error| Error::parameter(name, format!("give a JSON object of texts: {error}")))?;
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Ok(map.into_iter().map(|(key, value)| (key, text(value))).collect())
}

/// Validates the requested number of traces. Zero selects the default.
pub(super) fn limit(name: &str, given: u64) -> Result<u32, Error> {
    match given {
        0 => Ok(DEFAULT_LIMIT as u32),
        limit if limit > MAX_TRACES => {
            Err(Error::parameter(name, format!("at most {MAX_TRACES} are allowed")))
        }
        limit => Ok(limit as u32),
    }
}

/// Builds a search for traces with a span that satisfies a structured filter. Fails unless `criteria` is
/// empty.
pub(super) fn filtered(
    filter: &Call,
    beside: &Wanted<'_>,
    (start_ns, end_ns): (u64, u64),
    limit: u32,
) -> Result<Search, Error> {
    let Wanted { service, operation, tags, min_duration, max_duration } = beside;
    let is_alone = service.is_empty() && operation.is_empty() && tags.is_empty();
    if !is_alone || min_duration.or(*max_duration).is_some() {
        let why = "it stands alone: ask for service, operation, attributes and durations within it";
        return Err(Error::parameter("filter", why));
    }
    let query = filter::query(filter)?;
    Ok(Search::Traceql(TraceqlSearch { query, start_ns, end_ns, limit, spans_per_set: 0 }))
}

/// Builds a search for traces with a span that satisfies all `conditions` and starts in the time range.
pub(super) fn all_of(conditions: Vec<Condition>, (start_ns, end_ns): (u64, u64), limit: u32) -> SearchQuery {
    SearchQuery {
        conditions,
        start_ns,
        end_ns,
        min_trace_ns: 0,
        max_trace_ns: 0,
        limit,
        spans_per_trace: 0,
        select: vec![],
    }
}
