//! Selectors and time ranges in requests to the Prometheus API.

use tricord_api::time::{MAX_TIME_MS, MIN_TIME_MS};
use tricord_engine::Error;
use tricord_model::{Matcher, with_regex_budget};
use tricord_promql::parser::parse_selector;

use crate::api::context::RequestContext;

/// Parses all `match[]` selectors. Error messages are worded as in Prometheus.
pub(super) fn parse_match_selectors(context: &RequestContext) -> Result<Vec<Vec<Matcher>>, String> {
    let parse = |text: &str| -> Result<Vec<Matcher>, String> {
        let matchers = parse_selector(text).map_err(|error| error.to_string())?;
        if matchers.iter().all(Matcher::matches_empty) {
            return Err("match[] must contain at least one non-empty matcher".to_owned());
        }
        Ok(matchers)
    };
    let sets = with_regex_budget(|| context.params.all("match[]").map(parse).collect::<Result<Vec<_>, _>>());
    sets.map_err(|error| error.to_string())?
}

/// Returns `start` and `end` in milliseconds. A missing parameter leaves that side unbounded.
pub(super) fn parse_time_range(context: &RequestContext) -> Result<(i64, i64), Error> {
    let start = context.params.time("start")?.unwrap_or(MIN_TIME_MS);
    let end = context.params.time("end")?.unwrap_or(MAX_TIME_MS);
    Ok((start, end))
}
