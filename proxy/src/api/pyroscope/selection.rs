//! Builds profile selectors from the parts of a request, and checks their limits.

use std::collections::BTreeSet;

use tricord_api::time::{MAX_TIME_MS, MIN_TIME_MS};
use tricord_engine::Error;
use tricord_engine::profiles::{parse_matchers, parse_span_id, parse_trace_id};
use tricord_model::{Matcher, with_regex_budget};
use tricord_profile::{ProfileId, ProfileSelector, ProfileType};

use super::messages::{StackTraceSelector, StacktracesRequest};

const DEFAULT_RANGE_MS: i64 = 3_600_000;
/// The number of steps in a time series whose request has no step.
const DEFAULT_STEPS: i64 = 120;
/// The shortest default step. Shorter steps would leave gaps between uploads.
const MIN_DEFAULT_STEP_MS: i64 = 15_000;
/// Maximum length of a request's lists of IDs, selectors and label names.
const MAX_LIST_ITEMS: usize = 1000;

/// Returns the start and end in milliseconds. The end defaults to now, and the start to one hour earlier.
pub(super) fn time_range(
    start_ms: Option<i64>,
    end_ms: Option<i64>,
    now_ms: i64,
) -> Result<(i64, i64), Error> {
    let end_ms = end_ms.unwrap_or(now_ms).clamp(MIN_TIME_MS, MAX_TIME_MS);
    let start_ms = start_ms.unwrap_or(end_ms - DEFAULT_RANGE_MS).clamp(MIN_TIME_MS, MAX_TIME_MS);
    if end_ms < start_ms {
        return Err(Error::BadData("end timestamp must not be before start time".to_owned()));
    }
    Ok((start_ms, end_ms))
}

pub(super) fn default_step_ms(selector: &ProfileSelector) -> i64 {
    (selector.end_ms.saturating_sub(selector.start_ms) / DEFAULT_STEPS).max(MIN_DEFAULT_STEP_MS)
}

/// Fails if the list in the parameter `name` has more than [`MAX_LIST_ITEMS`] items.
pub(super) fn check_list_length(name: &str, items: &[String]) -> Result<(), Error> {
    if items.len() > MAX_LIST_ITEMS {
        let reason = format!("{} values exceed the limit of {MAX_LIST_ITEMS}", items.len());
        return Err(Error::invalid_parameter(name, reason));
    }
    Ok(())
}

/// Parses the IDs in the parameter `name`.
pub(super) fn parse_ids<T: Ord>(
    name: &str,
    texts: &[String],
    parse: fn(&str) -> Result<T, Error>,
) -> Result<BTreeSet<T>, Error> {
    check_list_length(name, texts)?;
    texts.iter().map(|text| parse(text)).collect()
}

pub(super) fn parse_profile_id(text: &str) -> Result<ProfileId, Error> {
    ProfileId::parse(text).ok_or_else(|| Error::BadData(format!("invalid profile ID {text:?}: use a UUID")))
}

pub(super) fn required_type(selector: &ProfileSelector) -> Result<ProfileType, Error> {
    selector.profile_type.clone().ok_or_else(|| {
        Error::BadData(format!(
            "the query has no profile type; start it with one, such as {}",
            ProfileType::CPU
        ))
    })
}

/// Selects the profiles that match any of a Connect request's label selectors. Protobuf does not distinguish 0
/// from a missing field, so a start of 0 means the Unix epoch only if the request has an end.
pub(super) fn from_matchers(
    matchers: &[String],
    start_ms: i64,
    end_ms: i64,
    now_ms: i64,
) -> Result<ProfileSelector, Error> {
    check_list_length("matchers", matchers)?;
    let start = (start_ms != 0 || end_ms != 0).then_some(start_ms);
    let (start_ms, end_ms) = time_range(start, (end_ms != 0).then_some(end_ms), now_ms)?;
    let lists = with_regex_budget(|| {
        matchers.iter().map(|text| parse_matchers(text)).collect::<Result<Vec<Vec<Matcher>>, Error>>()
    });
    let matchers = lists.map_err(|error| Error::BadData(error.to_string()))??;
    Ok(ProfileSelector { matchers, ..ProfileSelector::new(start_ms, end_ms) })
}

/// Parses the profile type of a Connect request.
pub(super) fn parse_type(id: &str) -> Result<ProfileType, Error> {
    ProfileType::parse(id).ok_or_else(|| {
        Error::BadData(format!("invalid profile type {id:?}: use an ID such as {}", ProfileType::CPU))
    })
}

/// Returns the function names that the selected stacks start with.
pub(super) fn parse_call_site(selector: Option<&StackTraceSelector>) -> Result<Vec<String>, Error> {
    let Some(selector) = selector else { return Ok(Vec::new()) };
    if selector.go_pgo.is_some() || selector.frame_filter.is_some() {
        return Err(Error::invalid_parameter("stack_trace_selector", "only call_site is supported"));
    }
    Ok(selector.call_site.iter().map(|frame| frame.name.clone()).collect())
}

/// The profiles and stacks of one side of a flame graph.
pub(super) struct StackSelection {
    pub(super) selector: ProfileSelector,
    /// The function names that the stacks start with; empty for all stacks.
    pub(super) call_site: Vec<String>,
}

impl From<ProfileSelector> for StackSelection {
    fn from(selector: ProfileSelector) -> Self {
        Self { selector, call_site: Vec::new() }
    }
}

pub(super) fn from_stacktraces_request(
    request: &StacktracesRequest,
    now_ms: i64,
) -> Result<StackSelection, Error> {
    let selector = ProfileSelector {
        profile_type: Some(parse_type(&request.profile_type_id)?),
        profile_ids: parse_ids("profile_id_selector", &request.profile_id_selector, parse_profile_id)?,
        span_ids: parse_ids("span_selector", &request.span_selector, parse_span_id)?,
        trace_ids: parse_ids("trace_id_selector", &request.trace_id_selector, parse_trace_id)?,
        ..from_matchers(std::slice::from_ref(&request.label_selector), request.start, request.end, now_ms)?
    };
    Ok(StackSelection { selector, call_site: parse_call_site(request.stack_trace_selector.as_ref())? })
}
