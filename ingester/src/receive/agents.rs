//! The receivers for Jaeger, SkyWalking, Pinpoint and CAT agents, and the write path that they share.
//!
//! A decoder converts each message to OTLP. Most messages arrive in streams or datagrams and get no
//! acknowledgement of their own, and the agents do not resend them. The ingester therefore retries such
//! writes itself, reads more slowly in the meantime, and counts the messages that it has to drop.

pub(super) mod cat;
mod grpc;
pub(super) mod jaeger;
pub(super) mod pinpoint;
pub(super) mod skywalking;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use tricord_model::Tenant;
use tricord_runtime::{LogLimiter, Shutdown};

use super::retry::WriteBackoff;
use super::socket_queue::QueueReceiver;
use super::{RequestMetricsGuard, otlp, tenant_from_headers};
use crate::decode::DecodedRequest;
use crate::decode::otlp_builder::OtlpBuilder;
use crate::error::Error;
use crate::ingester::Ingester;
use crate::metrics::DroppedMessageLabels;
use crate::outcome::WriteOutcome;

/// How long the ingester retries a write for an agent. It covers a failover, and limits the time for which a
/// rate-limited tenant holds memory.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Decoding a message costs about this many times as much as decoding the same size of OTLP.
const DECODE_COST_FACTOR: usize = 8;

/// Converts one message to OTLP. It may keep state between the messages of a stream. Each attempt of a write
/// decodes the messages again with a clone, and must produce the same result.
trait MessageDecoder:
    FnMut(&[u8], &mut OtlpBuilder) -> Result<(), Error> + Clone + Send + Sync + 'static
{
}

impl<F> MessageDecoder for F where
    F: FnMut(&[u8], &mut OtlpBuilder) -> Result<(), Error> + Clone + Send + Sync + 'static
{
}

/// Writes the messages of one protocol to one tenant.
#[derive(Clone)]
pub(super) struct AgentContext {
    ingester: Arc<Ingester>,
    tenant: Tenant,
    /// The value of the `protocol` label in metrics.
    protocol: &'static str,
    shutdown: Shutdown,
    log_limiter: Arc<LogLimiter>,
}

impl AgentContext {
    pub(super) fn new(
        ingester: Arc<Ingester>,
        tenant: Tenant,
        protocol: &'static str,
        shutdown: Shutdown,
    ) -> Self {
        Self { ingester, tenant, protocol, shutdown, log_limiter: Arc::new(LogLimiter::new(LOG_INTERVAL)) }
    }

    /// Returns the context for an HTTP or gRPC request. If the listener has a tenant, the authenticator has
    /// already put it in the headers.
    fn for_request(&self, headers: &HeaderMap) -> Result<Self, Error> {
        Ok(Self { tenant: tenant_from_headers(headers)?, ..self.clone() })
    }

    /// Decodes and writes a request whose client receives the result. `Ok` means that the data is durable.
    async fn write(&self, message: Bytes, decoder: impl MessageDecoder) -> Result<WriteOutcome, Error> {
        let metrics_guard = RequestMetricsGuard::new(&self.ingester, self.protocol);
        let (builder, _, mut errors) = self.decode(vec![message], decoder).await;
        let result = match errors.pop() {
            Some(error) => Err(error),
            None => self.write_decoded(&metrics_guard, builder).await,
        };
        metrics_guard.record_result(result)
    }

    /// Like [`AgentContext::write`], but retries transient failures, for a request that the agent will not resend.
    async fn write_unary_with_retries(
        &self,
        message: &Bytes,
        decoder: impl MessageDecoder,
    ) -> Result<WriteOutcome, Error> {
        let backoff = WriteBackoff::new(RETRY_TIMEOUT, &self.shutdown);
        loop {
            match self.write(message.clone(), decoder.clone()).await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => backoff.wait(error).await?,
            }
        }
    }

    /// Decodes and writes messages that the agent will not resend, and retries transient failures. It counts
    /// and skips malformed messages. An error means that all messages were counted as dropped.
    async fn write_with_retries(
        &self,
        messages: &[Bytes],
        decoder: &mut impl MessageDecoder,
    ) -> Result<(), Error> {
        let backoff = WriteBackoff::new(RETRY_TIMEOUT, &self.shutdown);
        loop {
            let metrics_guard = RequestMetricsGuard::new(&self.ingester, self.protocol);
            let (builder, advanced_decoder, errors) = self.decode(messages.to_vec(), decoder.clone()).await;
            let result = self.write_decoded(&metrics_guard, builder).await;
            let result = match metrics_guard.record_result(result) {
                Ok(_) => Ok(()),
                Err(error) => match backoff.wait(error).await {
                    Ok(()) => continue,
                    Err(error) => Err(error),
                },
            };

            *decoder = advanced_decoder;
            errors.iter().for_each(|error| self.record_dropped(1, error));
            return result.inspect_err(|error| self.record_dropped(messages.len() - errors.len(), error));
        }
    }

    /// Writes the messages of a socket queue in batches, until the queue is closed and empty.
    async fn write_queue(&self, mut queue: QueueReceiver, mut decoder: impl MessageDecoder) {
        while let Some(batch) = queue.next_batch().await {
            let messages: Vec<Bytes> = batch.iter().map(|message| message.bytes.clone()).collect();
            // A failure has been counted and logged, and there is no client to report it to.
            let _ = self.write_with_retries(&messages, &mut decoder).await;
        }
    }

    /// Counts and logs lost messages that the agent will not resend.
    fn record_dropped(&self, messages: usize, error: &Error) {
        let labels = DroppedMessageLabels { protocol: self.protocol, reason: error.reason() };
        self.ingester.metrics.dropped_messages.get_or_create(&labels).inc_by(messages as u64);
        if let Some(suppressed) = self.log_limiter.should_log() {
            let protocol = self.protocol;
            let tenant = self.tenant.as_str();
            tracing::warn!(protocol, tenant, messages, %error, suppressed, "dropping messages of an agent");
        }
    }

    /// Returns the decoded data, the decoder's new state, and an error for each malformed message.
    async fn decode<D: MessageDecoder>(
        &self,
        messages: Vec<Bytes>,
        mut decoder: D,
    ) -> (OtlpBuilder, D, Vec<Error>) {
        let cost = messages.iter().map(Bytes::len).sum::<usize>().saturating_mul(DECODE_COST_FACTOR);
        let mut builder = OtlpBuilder::new(self.ingester.config.max_decoded_bytes.as_usize());
        let work = move || {
            let results = messages.iter().map(|message| builder.add_message(|out| decoder(message, out)));
            let errors = results.filter_map(Result::err).collect();
            (builder, decoder, errors)
        };
        self.ingester.run_cpu_work(&self.tenant, cost, work).await
    }

    async fn write_decoded(
        &self,
        metrics_guard: &RequestMetricsGuard<'_>,
        mut builder: OtlpBuilder,
    ) -> Result<WriteOutcome, Error> {
        let skipped =
            DecodedRequest { rejected: std::mem::take(&mut builder.rejected), ..DecodedRequest::default() };
        let mut outcome = WriteOutcome::default();
        for (signal, request) in builder.into_requests().collect::<Vec<_>>() {
            outcome.add(otlp::write_converted(metrics_guard, &self.tenant, signal, request).await?);
        }
        if !skipped.rejected.is_empty() {
            // This only counts the rejections. It comes last, so that a retry does not count them again.
            outcome.add(self.ingester.write(&self.tenant, skipped, self.protocol).await?);
        }
        Ok(outcome)
    }
}
