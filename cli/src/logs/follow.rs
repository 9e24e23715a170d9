//! Tails logs by polling for new lines.
//!
//! Lines can arrive late, so each poll starts at a watermark a few seconds in the past and drops lines that
//! were already printed. The watermark does not advance while the server is unreachable or returns partial
//! results, so lines from that period are printed after it recovers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::dedup::LineDeduplicator;
use super::lines::{self, LogLine};
use crate::client::{ApiClient, HttpResponse};

const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Lines that arrive later than this after their timestamp may not be printed.
const MAX_LATENESS: Duration = Duration::from_secs(15);
/// Lines per request, which is Loki's default limit. The page grows if a single timestamp has more lines.
const PAGE_SIZE: usize = 5_000;
/// The maximum number of lines that Tricord returns for one query.
const MAX_PAGE_SIZE: usize = 50_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A failed request for log lines.
pub(super) enum FetchError {
    /// A retry may succeed.
    Transient(anyhow::Error),
    /// A retry cannot succeed.
    Permanent(anyhow::Error),
}

impl FetchError {
    /// Classifies an error response: 5xx and 429 are transient.
    pub(super) fn from_status(status: reqwest::StatusCode, error: anyhow::Error) -> Self {
        match status.is_server_error() || status.as_u16() == 429 {
            true => Self::Transient(error),
            false => Self::Permanent(error),
        }
    }
}

/// Polls a query and yields each matching line once.
pub(super) struct LogFollower<'a> {
    server: &'a ApiClient,
    query: &'a str,
    /// The start of the next poll. Older lines are assumed to have arrived.
    watermark_ns: i64,
    deduplicator: LineDeduplicator,
    /// Whether no warning has been logged since the last complete poll.
    is_healthy: bool,
}

impl<'a> LogFollower<'a> {
    /// Creates a follower that starts [`MAX_LATENESS`] before the server time in `response`.
    pub(super) fn new(response: &HttpResponse, server: &'a ApiClient, query: &'a str) -> Self {
        Self {
            server,
            query,
            watermark_ns: watermark_from_response(response),
            deduplicator: LineDeduplicator::default(),
            is_healthy: true,
        }
    }

    /// Returns the timestamp at which the next poll starts.
    pub(super) fn start_ns(&self) -> i64 {
        self.watermark_ns
    }

    /// Polls once and returns the lines that already exist.
    pub(super) async fn fetch_existing(&mut self) -> Result<Vec<LogLine>> {
        let mut existing = Vec::new();
        let mut collect = |lines| {
            existing.extend(lines);
            Ok(true)
        };
        match self.poll(&mut collect).await {
            Ok(_) => Ok(existing),
            Err(FetchError::Transient(error) | FetchError::Permanent(error)) => Err(error),
        }
    }

    /// Passes new lines to `print` until it returns false.
    pub(super) async fn run(mut self, mut print: impl FnMut(Vec<LogLine>) -> Result<bool>) -> Result<()> {
        loop {
            let started = Instant::now();
            match self.poll(&mut print).await {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(FetchError::Permanent(error)) => return Err(error),
                Err(FetchError::Transient(error)) => self.warn_once(&format!("{error:#}; retrying")),
            }
            // Poll a slow server less often, so that it is busy at most half of the time.
            tokio::time::sleep(MIN_POLL_INTERVAL.max(started.elapsed())).await;
        }
    }

    /// Logs a warning once per outage instead of on every poll.
    fn warn_once(&mut self, message: &str) {
        if std::mem::take(&mut self.is_healthy) {
            tracing::warn!("{message}");
        }
    }

    /// Fetches all pages from the watermark onward and passes new lines to `print`. Advances the watermark
    /// unless a response was partial. Returns false if `print` does.
    async fn poll(
        &mut self,
        print: &mut impl FnMut(Vec<LogLine>) -> Result<bool>,
    ) -> Result<bool, FetchError> {
        let (mut start_ns, mut page_size, mut missing_data) = (self.watermark_ns, PAGE_SIZE, String::new());
        let mut next_watermark_ns = None;
        loop {
            let response = self.fetch_page(start_ns, page_size).await?;
            // Derive the next watermark from the first page, because lines can arrive in its range while
            // later pages are read.
            next_watermark_ns = next_watermark_ns.or_else(|| Some(watermark_from_response(&response)));
            missing_data = if missing_data.is_empty() { response.missing_data } else { missing_data };
            let lines = lines::parse_response(&response.body, true).map_err(FetchError::Permanent)?;
            let (count, last_ns) = (lines.len(), lines.last().map(|line| line.time_ns));
            let new_lines = self.deduplicator.retain_new(lines);
            if !new_lines.is_empty() && !print(new_lines).map_err(FetchError::Permanent)? {
                return Ok(false);
            }
            match last_ns {
                Some(last_ns) if count >= page_size && last_ns > start_ns => {
                    (start_ns, page_size) = (last_ns, PAGE_SIZE)
                }
                // The whole page has one timestamp, so the same request would return it again. Use a larger
                // page.
                Some(_) if count >= page_size && page_size < MAX_PAGE_SIZE => {
                    page_size = (page_size * 2).min(MAX_PAGE_SIZE)
                }
                Some(last_ns) if count >= page_size => (start_ns, page_size) = (last_ns + 1, PAGE_SIZE),
                _ => break,
            }
        }
        if missing_data.is_empty() {
            self.watermark_ns = self.watermark_ns.max(next_watermark_ns.unwrap_or_default());
            self.deduplicator.evict_before(self.watermark_ns);
            self.is_healthy = true;
        } else {
            self.warn_once(&format!(
                "cannot read {missing_data}; affected lines will be printed after recovery"
            ));
        }
        Ok(true)
    }

    async fn fetch_page(&self, start_ns: i64, page_size: usize) -> Result<HttpResponse, FetchError> {
        let (start, limit) = (start_ns.to_string(), page_size.to_string());
        let params = [("query", self.query), ("start", &start), ("limit", &limit), ("direction", "forward")];
        let request = tokio::time::timeout(REQUEST_TIMEOUT, self.server.fetch(lines::range_request(&params)));
        let response = request.await.context("request timed out").flatten().map_err(FetchError::Transient)?;
        match response.status {
            status if status.is_success() => Ok(response),
            status => Err(FetchError::from_status(status, response_error(&response))),
        }
    }
}

/// Returns the server time of `response` minus [`MAX_LATENESS`]. Uses the server's clock, because the local
/// clock may differ.
fn watermark_from_response(response: &HttpResponse) -> i64 {
    let now = response.date.unwrap_or_else(jiff::Timestamp::now);
    i64::try_from(now.as_nanosecond() - MAX_LATENESS.as_nanos() as i128).unwrap_or_default()
}

/// Converts an error response to an error with the server's message.
pub(super) fn response_error(response: &HttpResponse) -> anyhow::Error {
    match response.body.trim_end() {
        "" => anyhow!("{} responded with {}", response.url, response.status),
        text => anyhow!("{text}"),
    }
}
