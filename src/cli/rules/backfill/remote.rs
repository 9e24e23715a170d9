//! Queries and writes of a backfill, with retries after transient errors.

use std::time::{Duration, Instant};

use anyhow::{Error, Result, anyhow, bail};
use reqwest::{Response, StatusCode};
use tricord_model::{Labels, Sample, moment};
use tricord_promql::value::{Grid, QueryValue};
use tricord_runtime::Backoff;

use super::progress::Progress;
use super::remote_write;
use super::response::{self, EvaluationResult};
use crate::cli::client::Server;

/// How long one request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The longest that a server may ask for.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// How long a request is tried again.
const RETRY_TIMEOUT: Duration = Duration::from_secs(900);
/// The largest answer that is read.
const MAX_RESPONSE_BYTES: usize = 128 << 20;
/// How much of an error is shown.
const MAX_ERROR: usize = 1000;
/// Where a server tells that an answer lacks a part.
const PARTIAL_RESPONSE_HEADERS: [&str; 2] = ["x-tricord-missing-shards", "x-tricord-behind-shards"];

/// Why there is no answer.
#[derive(Debug)]
pub(super) enum RequestError {
    /// The query fails for these times. Over fewer of them it may not.
    Query(String),
    /// Nothing goes on.
    Permanent(Error),
}

impl From<RequestError> for Error {
    fn from(trouble: RequestError) -> Self {
        match trouble {
            RequestError::Query(why) => Self::msg(why),
            RequestError::Permanent(error) => error,
        }
    }
}

/// Where results are asked for, and where they are written.
pub(super) struct Remote<'a> {
    /// It answers with the data that the rules of the group read, which may be of other tenants.
    pub(super) reader: Server,
    /// It answers with the data of the group's own tenant.
    pub(super) own: Server,
    pub(super) writer: Server,
    pub(super) progress: &'a Progress,
}

/// What came back.
struct HttpResponse {
    status: StatusCode,
    wait: Option<Duration>,
    lacks: bool,
    /// Nothing where it is too large.
    body: Option<Vec<u8>>,
}

#[derive(Debug, PartialEq)]
enum RetryDecision {
    Good,
    /// The same may succeed later.
    Later,
    /// It is too much at once.
    Fewer,
    /// The query fails.
    Query,
    Never,
}

impl Remote<'_> {
    /// The value of an expression in PromQL at each time of a grid.
    pub(super) async fn metrics(
        &self,
        text: &str,
        grid: Grid,
    ) -> Result<Vec<EvaluationResult>, RequestError> {
        let (start, end, step) =
            (moment(grid.start_ms), moment(grid.end_ms), format!("{}ms", grid.step_ms.max(1)));
        let form = [
            ("query", text),
            ("start", &start),
            ("end", &end),
            ("step", &step),
            ("partial_response", "deny"),
        ];
        let body = self.ask(grid.steps() > 1, || self.reader.metrics("query_range", &form)).await?;
        response::of_range(&body, grid).map_err(|why| RequestError::Permanent(Error::msg(why)))
    }

    /// The value of a metric query in LogQL at one time. A range of them would lie at multiples of its step.
    pub(super) async fn logs(&self, text: &str, time_ms: i64) -> Result<EvaluationResult, RequestError> {
        let time = moment(time_ms);
        let form = [("query", text), ("time", &time), ("partial_response", "deny")];
        let body = self.ask(false, || self.reader.logs("query", &form)).await?;
        Ok(response::of_instant(&body))
    }

    /// The value of a metric query in TraceQL at one time, for the spans of a step that ends there.
    pub(super) async fn spans(
        &self,
        text: &str,
        time_ms: i64,
        step_ms: i64,
    ) -> Result<EvaluationResult, RequestError> {
        let nanos = |ms: i64| ms.saturating_mul(1_000_000).to_string();
        let (start, end) = (nanos(time_ms.saturating_sub(step_ms)), nanos(time_ms));
        let parameters = [("q", text), ("start", &start), ("end", &end), ("partial_response", "deny")];
        let body = self.ask(false, || self.reader.spans("metrics/query", &parameters)).await?;
        Ok(response::of_spans(&body))
    }

    /// The samples that a selector with a range finds at a time.
    pub(super) async fn samples(&self, selector: &str, time_ms: i64) -> Result<QueryValue, RequestError> {
        let time = moment(time_ms);
        let form = [("query", selector), ("time", &time), ("partial_response", "deny")];
        let body = self.ask(false, || self.own.metrics("query", &form)).await?;
        response::of_samples(&body).map_err(|why| RequestError::Permanent(Error::msg(why)))
    }

    /// Writes samples.
    pub(super) async fn write(&self, samples: &[(Labels, Sample)]) -> Result<()> {
        if samples.is_empty() {
            return Ok(());
        }
        let body = remote_write::body(samples)?;
        match self.ask(false, || self.writer.write(body.clone())).await {
            Ok(_) => {}
            Err(RequestError::Query(why)) => bail!("results are refused: {why}"),
            Err(RequestError::Permanent(error)) => return Err(error.context("results cannot be written")),
        }
        self.progress.add_samples(samples.len());
        Ok(())
    }

    /// Asks until there is an answer, or until it is clear that there will be none.
    async fn ask(
        &self,
        may_be_fewer: bool,
        send: impl AsyncFn() -> Result<Response>,
    ) -> Result<Vec<u8>, RequestError> {
        let (began, mut told) = (Instant::now(), false);
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            let received = async { receive(send().await?).await };
            let (verdict, why, wait) = match tokio::time::timeout(REQUEST_TIMEOUT, received).await {
                Err(_) => {
                    (RetryDecision::Fewer, format!("no answer in {} s", REQUEST_TIMEOUT.as_secs()), None)
                }
                Ok(Err(error)) => (RetryDecision::Later, format!("{error:#}"), None),
                Ok(Ok(received)) => match (received.verdict(), received) {
                    (RetryDecision::Good, HttpResponse { body: Some(body), .. }) => return Ok(body),
                    (verdict, received) => (verdict, received.why(), received.wait),
                },
            };
            match verdict {
                RetryDecision::Query => return Err(RequestError::Query(why)),
                RetryDecision::Fewer if may_be_fewer => return Err(RequestError::Query(why)),
                RetryDecision::Never => return Err(RequestError::Permanent(Error::msg(why))),
                RetryDecision::Good | RetryDecision::Later | RetryDecision::Fewer => {}
            }
            if began.elapsed() > RETRY_TIMEOUT {
                let minutes = RETRY_TIMEOUT.as_secs() / 60;
                return Err(RequestError::Permanent(anyhow!(
                    "{why}; that has been so for {minutes} minutes"
                )));
            }
            if !std::mem::replace(&mut told, true) {
                self.progress.say(&format!("it waits, and tries again: {why}"));
            }
            let delay = backoff.next_delay();
            tokio::time::sleep(wait.unwrap_or(delay)).await;
        }
    }
}

/// Finds out whether results could be written, before they are computed.
pub(super) async fn check_writes(writer: &Server) -> Result<()> {
    let received = receive(writer.write(remote_write::body(&[])?).await?).await?;
    match received.status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
            bail!("writing is refused: {}", received.why())
        }
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => {
            bail!("results cannot be written there: {}; --write-url names an ingester", received.why())
        }
        _ => Ok(()),
    }
}

async fn receive(mut response: Response) -> Result<HttpResponse> {
    let headers = response.headers();
    let wait = headers.get("retry-after").and_then(|wait| wait.to_str().ok()?.trim().parse().ok());
    let wait = wait.map(|seconds| Duration::from_secs(seconds).min(MAX_WAIT));
    let (status, lacks) =
        (response.status(), PARTIAL_RESPONSE_HEADERS.iter().any(|name| headers.contains_key(*name)));
    let mut body = Some(Vec::new());
    while let Some(bytes) = &mut body
        && let Some(chunk) = response.chunk().await?
    {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_RESPONSE_BYTES {
            body = None;
        }
    }
    Ok(HttpResponse { status, wait, lacks, body })
}

impl HttpResponse {
    fn error(&self) -> serde_json::Value {
        serde_json::from_slice(self.body.as_deref().unwrap_or_default()).unwrap_or_default()
    }

    fn verdict(&self) -> RetryDecision {
        match self.status.as_u16() {
            _ if self.body.is_none() => RetryDecision::Fewer,
            200..=299 if self.lacks => RetryDecision::Later,
            200..=299 => RetryDecision::Good,
            400 | 422 => RetryDecision::Query,
            503 if self.error()["errorType"] == "timeout" => RetryDecision::Fewer,
            500 | 504 => RetryDecision::Fewer,
            408 | 425 | 429 | 499 | 501.. => RetryDecision::Later,
            _ => RetryDecision::Never,
        }
    }

    /// What the server says.
    fn why(&self) -> String {
        let Some(body) = &self.body else {
            return format!("the answer has more than {} MiB", MAX_RESPONSE_BYTES >> 20);
        };
        if self.status.is_success() {
            return "the answer lacks the data of some shards".to_owned();
        }
        let (read, text) = (self.error(), String::from_utf8_lossy(body));
        let text = read["error"].as_str().unwrap_or(text.trim());
        format!("{} ({})", text.chars().take(MAX_ERROR).collect::<String>(), self.status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_told_apart_by_what_helps() {
        let timeout = r#"{"status":"error","errorType":"timeout","error":"query timed out"}"#;
        let missing = r#"{"status":"error","errorType":"unavailable","error":"shard 3 is missing"}"#;
        for (status, lacks, body, expected) in [
            (200, false, Some("{}"), RetryDecision::Good),
            (204, false, Some(""), RetryDecision::Good),
            (200, true, Some("{}"), RetryDecision::Later),
            (200, false, None, RetryDecision::Fewer),
            (422, false, Some("{}"), RetryDecision::Query),
            (503, false, Some(timeout), RetryDecision::Fewer),
            (503, false, Some(missing), RetryDecision::Later),
            (429, false, Some("slow down"), RetryDecision::Later),
            (401, false, Some(""), RetryDecision::Never),
            (404, false, Some(""), RetryDecision::Never),
        ] {
            let (status, body) = (StatusCode::from_u16(status).unwrap(), body.map(|body| body.into()));
            let received = HttpResponse { status, wait: None, lacks, body };
            assert_eq!(received.verdict(), expected, "{status} {}", received.why());
        }
    }
}
