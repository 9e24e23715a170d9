//! Following lines live: the newest ones are asked for again and again.
//!
//! Lines come late, so each round begins some seconds in the past and shows what was not there before. As long as the
//! server is away or lacks shards, the beginning stays where it is: what came meanwhile is shown afterwards.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::dedup::LineDeduplicator;
use super::lines::{self, Line};
use crate::cli::client::{HttpResponse, Server};

/// The least time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// How late a line may come and still be shown.
const LATE: Duration = Duration::from_secs(15);
/// The lines of one answer, but where one moment has more. Loki gives no more.
const PAGE: usize = 5_000;
/// The most lines that Tricord answers at once.
const MAX_PAGE: usize = 50_000;
/// An answer that takes longer will not come.
const PATIENCE: Duration = Duration::from_secs(60);

/// Why a request has failed.
pub(super) enum Failure {
    /// The next one may succeed.
    Passing(anyhow::Error),
    /// None will.
    Lasting(anyhow::Error),
}

impl Failure {
    /// That of an answer which is none.
    pub(super) fn of(status: reqwest::StatusCode, why: anyhow::Error) -> Self {
        match status.is_server_error() || status.as_u16() == 429 {
            true => Self::Passing(why),
            false => Self::Lasting(why),
        }
    }
}

/// What is followed.
pub(super) struct Follow<'a> {
    server: &'a Server,
    query: &'a str,
    /// From here on lines may still be new.
    from_ns: i64,
    seen: LineDeduplicator,
    /// Whether the last round had nothing to complain of.
    is_well: bool,
}

impl<'a> Follow<'a> {
    /// Begins a little before the time of an answer of the server.
    pub(super) fn after(answer: &HttpResponse, server: &'a Server, query: &'a str) -> Self {
        Self { server, query, from_ns: late_ns(answer), seen: LineDeduplicator::default(), is_well: true }
    }

    /// The first moment that is followed.
    pub(super) fn start_ns(&self) -> i64 {
        self.from_ns
    }

    /// The lines that are there already.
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

    /// Hands over new lines as they come, until nobody takes them any more.
    pub(super) async fn run(mut self, mut show: impl FnMut(Vec<Line>) -> Result<bool>) -> Result<()> {
        loop {
            let began = Instant::now();
            match self.round(&mut show).await {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(Failure::Lasting(error)) => return Err(error),
                Err(Failure::Passing(error)) => self.complain(&format!("{error:#}; asking again")),
            }
            // A server that takes long is not asked all the time.
            tokio::time::sleep(PAUSE.max(began.elapsed())).await;
        }
    }

    /// Tells what is wrong once, and not in every round.
    fn complain(&mut self, why: &str) {
        if std::mem::take(&mut self.is_well) {
            tracing::warn!("{why}");
        }
    }

    /// Hands over what is new in all answers from the beginning on, and moves the beginning if none lacked anything.
    /// Answers whether the lines are still taken.
    async fn round(&mut self, show: &mut impl FnMut(Vec<Line>) -> Result<bool>) -> Result<bool, Failure> {
        let (mut start_ns, mut page, mut lacks) = (self.from_ns, PAGE, String::new());
        let mut next_ns = None;
        loop {
            let answer = self.ask(start_ns, page).await?;
            // What comes while later pages are read is late by then.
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
                // A page full of one moment would come again and again.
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

/// The time of the oldest line that may still come after an answer. The server's clock counts: this machine's may be
/// another.
fn late_ns(answer: &HttpResponse) -> i64 {
    let now = answer.date.unwrap_or_else(jiff::Timestamp::now);
    i64::try_from(now.as_nanosecond() - LATE.as_nanos() as i128).unwrap_or_default()
}

/// What the server says instead of an answer.
pub(super) fn refusal(answer: &HttpResponse) -> anyhow::Error {
    match answer.body.trim_end() {
        "" => anyhow!("{} answered {}", answer.url, answer.status),
        text => anyhow!("{text}"),
    }
}
