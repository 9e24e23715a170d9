//! Runs trace fragments on a server with the Tempo HTTP API.

mod json;
mod metrics;
mod search;
mod tags;
mod trace;

use std::ops::Range;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tricord_fragment::trace::{SpanField, TraceqlValues};
use tricord_fragment::{FragmentBody, Partial};
use tricord_model::HumanDuration;
use tricord_model::time_units::NANOS_PER_MS;

use crate::backend_limits::RangeSplitter;
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::{BackendSession, parse_version};

const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// Tempo's default for `max_bytes_per_tag_values_query`. A smaller response cannot have reached it.
const DEFAULT_MAX_LIST_BYTES: u64 = 1_000_000;

pub(crate) async fn execute(
    session: &mut BackendSession<'_>,
    body: &FragmentBody,
    query_end_cutoff: Option<HumanDuration>,
) -> Result<Option<Partial>, Error> {
    let has_cutoff = !matches!(body, FragmentBody::TraceById(_));
    let cutoff = match query_end_cutoff {
        None if has_cutoff => EndCutoff::detect(session).await?,
        configured => EndCutoff(configured.unwrap_or_default()),
    };

    let partial = match body {
        FragmentBody::TraceById(query) => trace::execute(session, query).await?,
        FragmentBody::Traceql(query) => search::search_traceql(session, query, cutoff).await?,
        FragmentBody::TraceSearch(query) => search::search_conditions(session, query, cutoff).await?,
        FragmentBody::TraceqlSeries(query) => metrics::execute(session, query, cutoff).await?,
        FragmentBody::TraceqlValues(query) => tags::list_tags(session, query).await?,
        FragmentBody::Operations { service, start_ns, end_ns } => {
            tags::list_operations(session, service, (*start_ns, *end_ns)).await?
        }
        _ => return Ok(None),
    };
    warn_about_differences(session, body, cutoff);
    Ok(Some(partial))
}

/// Reports how Tempo's result for `body` can differ from that of a Tricord member.
fn warn_about_differences(session: &mut BackendSession<'_>, body: &FragmentBody, cutoff: EndCutoff) {
    match body {
        FragmentBody::TraceqlValues(TraceqlValues { end_ns, .. })
        | FragmentBody::Operations { end_ns, .. } => {
            // A list is useful without the newest spans, so it does not count as incomplete.
            if cutoff.limit_ns(session.now_ms, to_end_ns(*end_ns)).is_some() {
                session.warn(&cutoff.warning());
            }
            if session.received_bytes >= DEFAULT_MAX_LIST_BYTES {
                session.warn(tags::TRUNCATION_WARNING);
            }
        }
        FragmentBody::TraceSearch(query)
            if query.conditions.iter().any(|condition| matches!(condition.field, SpanField::Anywhere(_))) =>
        {
            session.warn("Tempo does not search the attributes of events and links for tags");
        }
        FragmentBody::TraceqlSeries(series) => {
            let Ok(query) = tricord_traceql::parse(&series.query) else { return };
            if query.is_by_end() {
                session.warn("Tempo selects spans by their start, so a long span can be missed");
            }
            if query.is_precise() {
                session.warn("Tempo ignores the hint precise, and uses power-of-two buckets");
            }
        }
        _ => {}
    }
}

/// Converts the end of a search, which is unbounded if it is 0.
fn to_end_ns(end_ns: u64) -> i64 {
    i64::try_from(end_ns).ok().filter(|end_ns| *end_ns > 0).unwrap_or(i64::MAX)
}

/// Tempo's `query_end_cutoff`: the most recent period, which it removes from a request without reporting so.
#[derive(Clone, Copy)]
struct EndCutoff(HumanDuration);

impl EndCutoff {
    /// Returns the default of the server's version, or 0 if the version is unknown.
    async fn detect(session: &mut BackendSession<'_>) -> Result<Self, Error> {
        #[derive(Default, Deserialize)]
        struct BuildInfo {
            version: String,
        }

        let info: BuildInfo = session.fetch_status("/api/status/buildinfo").await?;
        Ok(Self(HumanDuration::from_secs(if parse_version(&info.version) >= Some((3, 0)) { 30 } else { 0 })))
    }

    /// Returns how far Tempo reads a range that ends at `end_ns`. If that is less, marks the result as incomplete.
    fn clamp_end_ns(self, session: &mut BackendSession<'_>, end_ns: i64) -> i64 {
        let Some(limit_ns) = self.limit_ns(session.now_ms, end_ns) else { return end_ns };
        session.mark_incomplete(&self.warning());
        limit_ns
    }

    /// Returns the time at which Tempo stops reading, if that is before `end_ns`.
    fn limit_ns(self, now_ms: i64, end_ns: i64) -> Option<i64> {
        let limit_ns = now_ms.saturating_sub_unsigned(self.0.as_millis()).saturating_mul(NANOS_PER_MS);
        (!self.0.is_zero() && end_ns > limit_ns).then_some(limit_ns)
    }

    fn warning(self) -> String {
        format!("Tempo omits the spans of the last {} (query_end_cutoff)", self.0)
    }
}

/// The requests of a search or a lookup, from the end of its time range to the start.
struct SearchRequests {
    request: ApiRequest,
    /// The range in whole seconds. It has one arbitrary second if the request has no range.
    splitter: RangeSplitter,
    has_range: bool,
}

impl SearchRequests {
    /// An end of 0 or `u64::MAX` is unbounded. Tempo needs both bounds or neither, and searches only recent spans
    /// without them.
    fn new(request: ApiRequest, (start_ns, end_ns): (u64, u64), now_ms: i64) -> Self {
        let is_open_ended = end_ns == 0 || end_ns == u64::MAX;
        let has_range = start_ns > 0 || !is_open_ended;

        let start = start_ns / NANOS_PER_SECOND;
        let end = match end_ns % NANOS_PER_SECOND {
            _ if !has_range => 1,
            _ if is_open_ended => now_ms.max(0) as u64 / 1000 + 1,
            // The client sent this second to the Tempo API, which includes all of it.
            999_999_999 => end_ns / NANOS_PER_SECOND,
            _ => end_ns.div_ceil(NANOS_PER_SECOND),
        };
        let end = end.max(start + 1).min(u32::MAX.into());
        Self { request, splitter: RangeSplitter::newest_first(start as i64..end as i64), has_range }
    }

    /// Returns the start of the next slice in nanoseconds and its response, or `None` after the last slice.
    async fn fetch_next<T: DeserializeOwned + Send + 'static>(
        &mut self,
        session: &mut BackendSession<'_>,
    ) -> Result<Option<(u64, T)>, Error> {
        let (request, has_range) = (&self.request, self.has_range);
        if !has_range {
            session.warn("without a time range, Tempo searches only recent spans");
        }

        let request = move |slice: Range<i64>| {
            if has_range {
                request.clone().param("start", slice.start).param("end", slice.end)
            } else {
                request.clone()
            }
        };

        let Some((slice, response)) = self.splitter.send_next(session, request).await? else {
            return Ok(None);
        };
        let parsed: T = session.parse_json(response).await?;
        Ok(Some((slice.start as u64 * NANOS_PER_SECOND, parsed)))
    }
}
