//! Sends the demo's requests to a server, and retries them while it is unavailable.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use reqwest::StatusCode;
use tricord_api::Endpoint;
use tricord_api::client::ApiRequest;
use tricord_api::client::prometheus::QueryResult;
use tricord_api::routes::{ingestion, prometheus};
use tricord_cli::client::{ApiClient, ClientOptions};
use tricord_demo::{Exemplar, MetricFamily, MetricType, Series, ShowcaseBatch};
use tricord_remote_write::{
    Exemplar as ProtoExemplar, Label, MetricMetadata, Sample, TimeSeries, WriteRequest,
};
use tricord_runtime::{Backoff, LogLimiter};

use super::pprof::encode_push_request;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Retries are logged from this delay on, so that a brief overload stays quiet.
const MIN_LOGGED_BACKOFF: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(30);
const MAX_ERROR_CHARS: usize = 500;

/// The request bodies of a [`ShowcaseBatch`]. A body without data is empty.
pub(super) struct EncodedBatch {
    otlp: [(&'static Endpoint, Vec<u8>); 3],
    remote_write: Vec<u8>,
    profiles: Vec<u8>,
}

impl EncodedBatch {
    pub(super) fn new(batch: ShowcaseBatch) -> Result<Self> {
        let ShowcaseBatch { telemetry, series, profiles } = batch;
        let [traces, logs, metrics] = telemetry.encode();
        let otlp = [
            (&ingestion::OTLP_TRACES, traces),
            (&ingestion::OTLP_LOGS, logs),
            (&ingestion::OTLP_METRICS, metrics),
        ];
        let remote_write = if series.is_empty() { Vec::new() } else { encode_series(series)? };
        Ok(Self { otlp, remote_write, profiles: encode_push_request(&profiles) })
    }
}

/// Encodes a remote write request with metadata and exemplars.
fn encode_series(series: Vec<Series>) -> Result<Vec<u8>> {
    let families: BTreeMap<&str, &MetricFamily> =
        series.iter().map(|series| (series.family.name, series.family)).collect();
    let metadata = families.into_values().map(to_metadata).collect();

    let request = WriteRequest { timeseries: series.into_iter().map(to_time_series).collect(), metadata };
    request.to_body().context("cannot compress the remote write request")
}

fn to_metadata(family: &MetricFamily) -> MetricMetadata {
    let (metric_type, unit) = match family.metric_type {
        MetricType::Counter => (1, ""),
        MetricType::Gauge => (2, ""),
        MetricType::Histogram => (3, "seconds"),
    };
    MetricMetadata {
        metric_type,
        family: family.name.to_owned(),
        help: family.help.to_owned(),
        unit: unit.to_owned(),
    }
}

fn to_time_series(series: Series) -> TimeSeries {
    let Series { family, labels, samples, exemplars } = series;
    let to_exemplar = |exemplar: Exemplar| ProtoExemplar {
        labels: vec![Label {
            name: family.trace_id_label.to_owned(),
            value: format!("{:032x}", exemplar.trace_id),
        }],
        value: exemplar.seconds,
        timestamp: exemplar.time_ms,
    };
    TimeSeries {
        labels: labels.into_iter().map(|(name, value)| Label { name: name.to_owned(), value }).collect(),
        samples: samples.into_iter().map(|(t_ms, value)| Sample::new(t_ms, value)).collect(),
        exemplars: exemplars.into_iter().map(to_exemplar).collect(),
        histograms: Vec::new(),
    }
}

/// A response with an error status that a retry cannot change.
pub(super) struct Rejection {
    status: StatusCode,
    /// The status and the start of the body.
    pub(super) reason: String,
}

/// The server that receives the demo.
pub(super) struct Target {
    /// The client for queries, changes, tag tables and rules.
    pub(super) api: ApiClient,
    ingester: ApiClient,
    retry_log_limiter: LogLimiter,
    rejection_log_limiter: LogLimiter,
}

impl Target {
    pub(super) fn new(options: &ClientOptions, url: &str, write_url: Option<&str>) -> Result<Self> {
        Ok(Self {
            api: options.api_client_for_url(url)?,
            ingester: options.api_client_for_url(write_url.unwrap_or(url))?,
            retry_log_limiter: LogLimiter::new(LOG_INTERVAL),
            rejection_log_limiter: LogLimiter::new(LOG_INTERVAL),
        })
    }

    /// Fails if the server is unreachable, or if an earlier run left data that the new history would overlap.
    pub(super) async fn ensure_no_demo_data(&self) -> Result<()> {
        if self.has_results("last_over_time(tricord_demo_info[8d])").await? {
            bail!("the tenant already has the data of a demo; choose another one with --tenant");
        }
        Ok(())
    }

    /// Returns whether an instant query succeeds with at least one series. Fails only without a response.
    pub(super) async fn has_results(&self, query: &str) -> Result<bool> {
        let request = prometheus::QUERY.request(&()).param("query", query).into_form();
        let Ok(response) = tokio::time::timeout(REQUEST_TIMEOUT, self.api.send(request)).await else {
            bail!("query timeout after {REQUEST_TIMEOUT:?}");
        };

        let body = response?.bytes().await.unwrap_or_default();
        Ok(QueryResult::from_body(&body).is_ok_and(|result| !result.is_empty()))
    }

    /// Writes all signals of a batch.
    pub(super) async fn write(&self, batch: &EncodedBatch) -> Result<()> {
        let requests = batch.otlp.iter().filter(|(_, body)| !body.is_empty());
        let otlp =
            futures::future::try_join_all(requests.map(|(endpoint, body)| self.write_otlp(endpoint, body)));
        tokio::try_join!(otlp, self.remote_write(&batch.remote_write), self.push_profiles(&batch.profiles))?;
        Ok(())
    }

    async fn write_otlp(&self, endpoint: &'static Endpoint, body: &[u8]) -> Result<()> {
        let send =
            || self.ingester.send(endpoint.request(&()).with_body("application/x-protobuf", body.to_vec()));
        self.check_write(endpoint, self.send_with_retries(send).await)
    }

    /// Sends a `push.v1` request, unless `body` is empty.
    async fn push_profiles(&self, body: &[u8]) -> Result<()> {
        if body.is_empty() {
            return Ok(());
        }

        let endpoint = &ingestion::PYROSCOPE_PUSH;
        let send = || self.ingester.send(endpoint.request(&()).with_body("application/proto", body.to_vec()));
        match self.send_with_retries(send).await {
            Err(Rejection { status: StatusCode::NOT_FOUND, reason }) => {
                if self.rejection_log_limiter.should_log().is_some() {
                    tracing::warn!(reason, "the server does not accept profiles; continuing without them");
                }
                Ok(())
            }
            result => self.check_write(endpoint, result),
        }
    }

    /// Sends a remote write request, unless `body` is empty.
    pub(super) async fn remote_write(&self, body: &[u8]) -> Result<()> {
        if body.is_empty() {
            return Ok(());
        }
        let send = || self.ingester.remote_write(body.to_vec());
        self.check_write(&ingestion::REMOTE_WRITE, self.send_with_retries(send).await)
    }

    /// Sends a request to the query proxy.
    pub(super) async fn call_api(&self, request: ApiRequest) -> Result<(), Rejection> {
        self.send_with_retries(|| self.api.send(request.clone())).await
    }

    fn check_write(&self, endpoint: &'static Endpoint, result: Result<(), Rejection>) -> Result<()> {
        let Err(Rejection { status, reason }) = result else { return Ok(()) };
        let target = endpoint.request(&()).target;
        let path = target.path();

        match status {
            // The demo is still useful without some of its data, for example with a short retention period.
            StatusCode::BAD_REQUEST => {
                if self.rejection_log_limiter.should_log().is_some() {
                    tracing::warn!(path, reason, "the server rejected some of the demo's data");
                }
                Ok(())
            }
            StatusCode::NOT_FOUND => {
                bail!("{path} responded with {reason}; in a cluster, set --write-url to an ingester")
            }
            _ => bail!("{path} responded with {reason}"),
        }
    }

    /// Repeats a request until it succeeds or is rejected.
    async fn send_with_retries<F>(&self, send: impl Fn() -> F) -> Result<(), Rejection>
    where
        F: Future<Output = Result<reqwest::Response>>,
    {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            let attempt = async {
                let response = send().await?;
                let status = response.status();
                anyhow::Ok((status, response.text().await?))
            };
            let reason = match tokio::time::timeout(REQUEST_TIMEOUT, attempt).await {
                Ok(Ok((status, _))) if status.is_success() => return Ok(()),
                Ok(Ok((status, body))) => {
                    // The error of an OTLP request is a protobuf message.
                    let text: String =
                        body.chars().filter(|c| !c.is_control()).take(MAX_ERROR_CHARS).collect();
                    let reason = format!("{status}: {text}");
                    if !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS {
                        return Err(Rejection { status, reason });
                    }
                    reason
                }
                Ok(Err(error)) => format!("{error:#}"),
                Err(_) => format!("timeout after {REQUEST_TIMEOUT:?}"),
            };
            let delay = backoff.next_delay();
            if delay >= MIN_LOGGED_BACKOFF && self.retry_log_limiter.should_log().is_some() {
                tracing::warn!(reason, "request failed; retrying");
            }
            tokio::time::sleep(delay).await;
        }
    }
}
