//! Tails logs by polling for new lines.
//!
//! Lines can arrive late, so each poll starts at a watermark a few seconds in the past and drops lines that
//! were already printed. The watermark does not advance while the server is unreachable or returns partial
//! results, so lines from that period are printed after it recovers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::dedup::LineDeduplicator;
use super::lines::{self, Line};
use crate::cli::client::{HttpResponse, Server};

const PAUSE: Duration = Duration::from_secs(1);
/// Lines that arrive later than this after their timestamp may not be printed.
const LATE: Duration = Duration::from_secs(15);
/// Lines per request, which is Loki's default limit. The page grows if a single timestamp has more lines.
const PAGE: usize = 5_000;
/// The maximum number of lines that Tricord returns for one query.
const MAX_PAGE: usize = 50_000;
const PATIENCE: Duration = Duration::from_secs(60);

/// A failed request for log lines.
pub(super) enum Failure {
    /// A retry may succeed.
    Passing(anyhow::Error),
    /// A retry cannot succeed.
    Lasting(anyhow::Error),
}

impl Failure {
    /// Classifies an error response: 5xx and 429 are transient.
    pub(super) fn of(status: reqwest::StatusCode, why: anyhow::Error) -> Self {
        match status.is_server_error() || status.as_u16() == 429 {
            true => Self::Passing(why),
            false => Self::Lasting(why),
        }
    }
}

/// Polls a query and yields each matching line once.
pub(super) struct Follow<'a> {
    server: &'a Server,
    query: &'a str,
    /// The start of the next poll. Older lines are assumed to have arrived.
    from_ns: i64,
    seen: LineDeduplicator,
    /// Whether no warning has been logged since the last complete poll.
    is_well: bool,
}

impl<'a> Follow<'a> {
    /// Creates a follower that starts [`MAX_LATENESS`] before the server time in `response`.
    pub(super) fn after(answer: &HttpResponse, server: &'a Server, query: &'a str) -> Self {
        Self { server, query, from_ns: late_ns(answer), seen: LineDeduplicator::default(), is_well: true }
    }

    /// Returns the timestamp at which the next poll starts.
    pub(super) fn start_ns(&self) -> i64 {
        self.from_ns
    }

    /// Polls once and returns the lines that already exist.
    pub(super) async fn present(&mut self) -> Result<Vec<Line>> {
        let mut present = Vec::new();
        let mut take = |lines| {
            present.extend(lines);
            Ok(true)
        };
        match self.round(&mut take).await {
            Ok(_) => Ok(present),
            Err(Failure::Passing(error) | Failure::Lasting(error)) => Err(error),
        }
    }

    /// Passes new lines to `print` until it returns false.
    pub(super) async fn run(mut self, mut show: impl FnMut(Vec<Line>) -> Result<bool>) -> Result<()> {
        loop {
            let began = Instant::now();
            match self.round(&mut show).await {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(Failure::Lasting(error)) => return Err(error),
                Err(Failure::Passing(error)) => self.complain(&format!("{error:#}; asking again")),
            }
            // Poll a slow server less often, so that it is busy at most half of the time.
            tokio::time::sleep(PAUSE.max(began.elapsed())).await;
        }
    }

    /// Logs a warning once per outage instead of on every poll.
    fn complain(&mut self, why: &str) {
        if std::mem::take(&mut self.is_well) {
            tracing::warn!("{why}");
        }
    }

    /// Fetches all pages from the watermark onward and passes new lines to `print`. Advances the watermark
    /// unless a response was partial. Returns false if `print` does.
    async fn round(&mut self, show: &mut impl FnMut(Vec<Line>) -> Result<bool>) -> Result<bool, Failure> {
        let (mut start_ns, mut page, mut lacks) = (self.from_ns, PAGE, String::new());
        let mut next_ns = None;
        loop {
            let answer = self.ask(start_ns, page).await?;
            // Derive the next watermark from the first page, because lines can arrive in its range while
            // later pages are read.
            next_ns = next_ns.or_else(|| Some(late_ns(&answer)));
            lacks = if lacks.is_empty() { answer.lacks } else { lacks };
            let lines = lines::read(&answer.body, true).map_err(Failure::Lasting)?;
            let (count, last_ns) = (lines.len(), lines.last().map(|line| line.time_ns));
            let fresh = self.seen.fresh(lines);
            if !fresh.is_empty() && !show(fresh).map_err(Failure::Lasting)? {
                return Ok(false);
            }
            match last_ns {
                Some(last_ns) if count >= page && last_ns > start_ns => (start_ns, page) = (last_ns, PAGE),
                // The whole page has one timestamp, so the same request would return it again. Use a larger
                // page.
                Some(_) if count >= page && page < MAX_PAGE => page = (page * 2).min(MAX_PAGE),
                Some(last_ns) if count >= page => (start_ns, page) = (last_ns + 1, PAGE),
                _ => break,
            }
        }
        if lacks.is_empty() {
            self.from_ns = self.from_ns.max(next_ns.unwrap_or_default());
            self.seen.forget_before(self.from_ns);
            self.is_well = true;
        } else {
            self.complain(&format!("{lacks} cannot be read now; lines that are there come later"));
        }
        Ok(true)
    }

    async fn ask(&self, start_ns: i64, page: usize) -> Result<HttpResponse, Failure> {
        let (start, limit) = (start_ns.to_string(), page.to_string());
        let form = [("query", self.query), ("start", &start), ("limit", &limit), ("direction", "forward")];
        let asking = tokio::time::timeout(PATIENCE, self.server.loki("query_range", &form, &lines::HEADERS));
        let answer = asking.await.context("no answer in time").flatten().map_err(Failure::Passing)?;
        match answer.status {
            status if status.is_success() => Ok(answer),
            status => Err(Failure::of(status, refusal(&answer))),
        }
    }
}

/// Returns the oldest timestamp that a line can still arrive with after `response`. Uses the server's clock,
/// because the local clock may differ.
fn late_ns(answer: &HttpResponse) -> i64 {
    let now = answer.date.unwrap_or_else(jiff::Timestamp::now);
    i64::try_from(now.as_nanosecond() - LATE.as_nanos() as i128).unwrap_or_default()
}

/// Converts an error response to an error with the server's message.
pub(super) fn refusal(answer: &HttpResponse) -> anyhow::Error {
    match answer.body.trim_end() {
        "" => anyhow!("{} answered {}", answer.url, answer.status),
        text => anyhow!("{text}"),
    }
}
