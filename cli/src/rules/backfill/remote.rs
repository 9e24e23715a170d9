//! Queries and writes of a backfill, with retries after transient errors.

use std::time::Duration;

use anyhow::{Error, Result, bail};
use reqwest::{Response, StatusCode};
use tricord_api::client::{MissingData, ResponseOutcome};
use tricord_api::routes::{loki, prometheus, tempo};
use tricord_model::{Labels, Sample, format_timestamp};
use tricord_promql::value::{EvalGrid, QueryValue};

use super::progress::BackfillProgress;
use super::response::{self, EvaluationResult};
use crate::client::ApiClient;
use crate::remote_write;
use crate::retry::{self, REQUEST_TIMEOUT, RetrySchedule};

const MAX_RESPONSE_BYTES: usize = 128 << 20;

/// A request that failed and will not be retried unchanged.
#[derive(Debug)]
pub(super) enum RequestError {
    /// The query failed for this time range, but may succeed for a smaller one.
    Query(String),
    /// The backfill cannot continue.
    Permanent(Error),
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Query(message) => Self::msg(message),
            RequestError::Permanent(error) => error,
        }
    }
}

/// The clients that a backfill uses to query and write one group.
pub(super) struct BackfillClient<'a> {
    /// Queries the group's source tenants, which may differ from the tenant that owns the group.
    pub(super) reader: ApiClient,
    /// Queries the tenant that owns the group.
    pub(super) tenant_reader: ApiClient,
    pub(super) writer: ApiClient,
    pub(super) progress: &'a BackfillProgress,
}

/// The parts of an HTTP response that determine whether to retry.
struct HttpResponse {
    status: StatusCode,
    retry_after: Option<Duration>,
    is_partial: bool,
    /// `None` if the body exceeds [`MAX_RESPONSE_BYTES`].
    body: Option<Vec<u8>>,
}

#[derive(Debug, PartialEq)]
enum RetryDecision {
    Success,
    /// The same request may succeed later.
    RetryLater,
    /// The request may be too expensive. Split its time range if possible, and otherwise retry.
    SplitRange,
    /// The server rejected the query or could not evaluate it.
    QueryFailed,
    Abort,
}

impl BackfillClient<'_> {
    /// Evaluates a PromQL expression at each step of `grid`.
    pub(super) async fn query_promql_range(
        &self,
        text: &str,
        grid: EvalGrid,
    ) -> Result<Vec<EvaluationResult>, RequestError> {
        let (start, end, step) = (
            format_timestamp(grid.start_ms),
            format_timestamp(grid.end_ms),
            format!("{}ms", grid.step_ms.max(1)),
        );
        let params = [
            ("query", text),
            ("start", &start),
            ("end", &end),
            ("step", &step),
            ("partial_response", "deny"),
        ];

        let request = || prometheus::QUERY_RANGE.request(&()).params(&params).into_form();
        let body = self.send_with_retries(grid.steps() > 1, || self.reader.send(request())).await?;
        response::parse_range_response(&body, grid)
            .map_err(|message| RequestError::Permanent(Error::msg(message)))
    }

    /// Evaluates a LogQL metric query at `time_ms`. A range query would align its timestamps to multiples of
    /// the step.
    pub(super) async fn query_logql(
        &self,
        text: &str,
        time_ms: i64,
    ) -> Result<EvaluationResult, RequestError> {
        let time = format_timestamp(time_ms);
        let params = [("query", text), ("time", &time), ("partial_response", "deny")];

        let request = || loki::QUERY.request(&()).params(&params).into_form();
        let body = self.send_with_retries(false, || self.reader.send(request())).await?;
        Ok(response::parse_instant_response(&body))
    }

    /// Evaluates a TraceQL metric query over the step that ends at `time_ms`.
    pub(super) async fn query_traceql(
        &self,
        text: &str,
        time_ms: i64,
        step_ms: i64,
    ) -> Result<EvaluationResult, RequestError> {
        let nanos = |ms: i64| ms.saturating_mul(1_000_000).to_string();
        let (start, end) = (nanos(time_ms.saturating_sub(step_ms)), nanos(time_ms));
        let parameters = [("q", text), ("start", &start), ("end", &end), ("partial_response", "deny")];

        let request = || tempo::QUERY.request(&()).params(&parameters);
        let body = self.send_with_retries(false, || self.reader.send(request())).await?;
        Ok(response::parse_traceql_response(&body))
    }

    /// Returns the raw samples of a range selector at `time_ms`.
    pub(super) async fn query_samples(
        &self,
        selector: &str,
        time_ms: i64,
    ) -> Result<QueryValue, RequestError> {
        let time = format_timestamp(time_ms);
        let params = [("query", selector), ("time", &time), ("partial_response", "deny")];

        let request = || prometheus::QUERY.request(&()).params(&params).into_form();
        let body = self.send_with_retries(false, || self.tenant_reader.send(request())).await?;
        response::parse_samples_response(&body)
            .map_err(|message| RequestError::Permanent(Error::msg(message)))
    }

    /// Sends samples with remote write.
    pub(super) async fn write(&self, samples: &[(Labels, Sample)]) -> Result<()> {
        if samples.is_empty() {
            return Ok(());
        }
        let body = remote_write::encode_request(samples)?;
        match self.send_with_retries(false, || self.writer.remote_write(body.clone())).await {
            Ok(_) => {}
            Err(RequestError::Query(message)) => bail!("the server rejected the results: {message}"),
            Err(RequestError::Permanent(error)) => return Err(error.context("cannot write the results")),
        }
        self.progress.add_samples(samples.len());
        Ok(())
    }

    /// Sends a request and retries transient failures. If `can_split` is set, a request that may be too
    /// expensive fails immediately, so that the caller can split its range.
    async fn send_with_retries(
        &self,
        can_split: bool,
        send: impl AsyncFn() -> Result<Response>,
    ) -> Result<Vec<u8>, RequestError> {
        let mut retries = RetrySchedule::new();
        loop {
            let attempt = async { receive(send().await?).await };
            let (decision, message, retry_after) = match tokio::time::timeout(REQUEST_TIMEOUT, attempt).await
            {
                Err(_) => (
                    RetryDecision::SplitRange,
                    format!("request timed out after {} s", REQUEST_TIMEOUT.as_secs()),
                    None,
                ),
                Ok(Err(error)) => (RetryDecision::RetryLater, format!("{error:#}"), None),
                Ok(Ok(response)) => match (response.retry_decision(), response) {
                    (RetryDecision::Success, HttpResponse { body: Some(body), .. }) => return Ok(body),
                    (decision, response) => (decision, response.error_message(), response.retry_after),
                },
            };
            match decision {
                RetryDecision::QueryFailed => return Err(RequestError::Query(message)),
                RetryDecision::SplitRange if can_split => return Err(RequestError::Query(message)),
                RetryDecision::Abort => return Err(RequestError::Permanent(Error::msg(message))),
                RetryDecision::Success | RetryDecision::RetryLater | RetryDecision::SplitRange => {}
            }
            retries.wait(&message, retry_after).await.map_err(RequestError::Permanent)?;
        }
    }
}

async fn receive(mut response: Response) -> Result<HttpResponse> {
    let headers = response.headers();
    let retry_after = retry::retry_after(headers);
    let status = response.status();
    let is_partial = !MissingData::from_headers(headers).describe().is_empty();

    let mut body = Some(Vec::new());
    while let Some(bytes) = &mut body
        && let Some(chunk) = response.chunk().await?
    {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_RESPONSE_BYTES {
            body = None;
        }
    }
    Ok(HttpResponse { status, retry_after, is_partial, body })
}

impl HttpResponse {
    fn is_timeout(&self) -> bool {
        let outcome = ResponseOutcome::from_body(self.body.as_deref().unwrap_or_default());
        outcome.error_type.as_deref() == Some("timeout")
    }

    fn retry_decision(&self) -> RetryDecision {
        match self.status.as_u16() {
            _ if self.body.is_none() => RetryDecision::SplitRange,
            200..=299 if self.is_partial => RetryDecision::RetryLater,
            200..=299 => RetryDecision::Success,
            400 | 422 => RetryDecision::QueryFailed,
            503 if self.is_timeout() => RetryDecision::SplitRange,
            500 | 504 => RetryDecision::SplitRange,
            408 | 425 | 429 | 499 | 501.. => RetryDecision::RetryLater,
            _ => RetryDecision::Abort,
        }
    }

    /// Describes why the response is unusable.
    fn error_message(&self) -> String {
        let Some(body) = &self.body else {
            return format!("the response exceeds the limit of {} MiB", MAX_RESPONSE_BYTES >> 20);
        };
        if self.status.is_success() {
            return "the response is missing data from some shards".to_owned();
        }
        retry::describe_error(self.status, body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_responses_for_retry() {
        let timeout = r#"{"status":"error","errorType":"timeout","error":"query timed out"}"#;
        let missing = r#"{"status":"error","errorType":"unavailable","error":"shard 3 is missing"}"#;
        for (status, is_partial, body, expected) in [
            (200, false, Some("{}"), RetryDecision::Success),
            (204, false, Some(""), RetryDecision::Success),
            (200, true, Some("{}"), RetryDecision::RetryLater),
            (200, false, None, RetryDecision::SplitRange),
            (422, false, Some("{}"), RetryDecision::QueryFailed),
            (503, false, Some(timeout), RetryDecision::SplitRange),
            (503, false, Some(missing), RetryDecision::RetryLater),
            (429, false, Some("slow down"), RetryDecision::RetryLater),
            (401, false, Some(""), RetryDecision::Abort),
            (404, false, Some(""), RetryDecision::Abort),
        ] {
            let (status, body) = (StatusCode::from_u16(status).unwrap(), body.map(|body| body.into()));
            let response = HttpResponse { status, retry_after: None, is_partial, body };
            assert_eq!(response.retry_decision(), expected, "{status} {}", response.error_message());
        }
    }
}
