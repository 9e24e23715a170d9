//! Runs trace fragments on a server with the Tempo HTTP API.

mod conditions;
mod json;
mod metrics;
mod search;
mod tags;
mod trace;

use std::ops::Range;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tricord_fragment::{FragmentBody, Partial};
use tricord_model::HumanDuration;
use tricord_model::time_units::NANOS_PER_MS;

use crate::backend_limits::RangeSplitter;
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::BackendSession;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

pub(crate) async fn execute(
    session: &mut BackendSession<'_>,
    body: &FragmentBody,
    query_end_cutoff: Option<HumanDuration>,
) -> Result<Option<Partial>, Error> {
    let has_cutoff = matches!(
        body,
        FragmentBody::Traceql(_) | FragmentBody::TraceSearch(_) | FragmentBody::TraceqlSeries(_)
    );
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
    Ok(Some(partial))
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

        let response = session.send(ApiRequest::get("/api/status/buildinfo")).await?;
        let BuildInfo { version } = serde_json::from_slice(&response.body).unwrap_or_default();
        let major =
            version.trim_start_matches('v').split('.').next().and_then(|major| major.parse::<u32>().ok());
        Ok(Self(HumanDuration::from_secs(if major >= Some(3) { 30 } else { 0 })))
    }

    /// Returns how far Tempo reads a range that ends at `end_ns`. If that is less, marks the result as incomplete.
    fn clamp_end_ns(self, session: &mut BackendSession<'_>, end_ns: i64) -> i64 {
        let Self(cutoff) = self;
        let cutoff_ns =
            session.now_ms.saturating_sub_unsigned(cutoff.as_millis()).saturating_mul(NANOS_PER_MS);
        if cutoff.is_zero() || end_ns <= cutoff_ns {
            return end_ns;
        }

        session.mark_incomplete(&format!("Tempo omits the spans of the last {cutoff} (query_end_cutoff)"));
        cutoff_ns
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
        let request = move |slice: Range<i64>| match has_range {
            true => request.clone().param("start", slice.start).param("end", slice.end),
            false => request.clone(),
        };

        let Some((slice, response)) = self.splitter.send_next(session, request).await? else {
            return Ok(None);
        };
        let parsed: T = session.parse_json(response).await?;
        Ok(Some((slice.start as u64 * NANOS_PER_SECOND, parsed)))
    }
}
