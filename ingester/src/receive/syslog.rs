//! The syslog receiver for TCP and UDP. Each listen address belongs to one tenant.

mod frames;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, UdpSocket};
use tricord_model::Tenant;
use tricord_runtime::{LogLimiter, Shutdown, now_ms};

use super::pipeline::{self, RoutingContext};
use super::retry::WriteBackoff;
use super::socket_queue::{self, ClientConnection, QueueReceiver, QueueSender, QueuedMessage};
use super::{RequestMetricsGuard, logs};
use crate::decode::logs::syslog::{MessageContext, SyslogDecoder};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::{Rejections, WriteOutcome};
use crate::route::RecordIdentity;

const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Messages that are written together.
#[derive(Clone)]
struct MessageBatch {
    messages: Arc<Vec<QueuedMessage>>,
    /// Total length of the messages in bytes.
    size: usize,
    /// Timestamp for messages without a usable one. It is fixed so that a retry writes the same records.
    arrival_ns: i64,
    /// Unique for each batch, so that shards deduplicate a retry but still store a later batch with identical
    /// content.
    identity: RecordIdentity,
    /// Set when the batch is rewritten after data nodes rejected some timestamps. Only messages with a
    /// timestamp outside this accepted range are then written.
    accepted_ms: Option<RangeInclusive<i64>>,
}

/// Receives syslog until shutdown, and then writes the messages that are still queued.
pub(super) async fn run_syslog(
    ingester: &Ingester,
    tenant: &Tenant,
    tcp: &TcpListener,
    udp: &UdpSocket,
    shutdown: &Shutdown,
) {
    let (queue, receiver) = socket_queue::channel();
    let log_limiter = LogLimiter::new(LOG_INTERVAL);
    let on_full = || {
        ingester.metrics.record_rejected("overloaded", &Rejections { records: 1, ..Rejections::default() });
        if let Some(suppressed) = log_limiter.should_log() {
            tracing::warn!(suppressed, "syslog queue is full; dropping UDP messages");
        }
    };

    // The writer finishes after all readers have dropped their queue senders.
    tokio::join!(
        socket_queue::accept_connections(tcp, queue.clone(), shutdown, read_connection),
        socket_queue::read_datagrams(udp, queue, shutdown, on_full),
        write_batches(ingester, tenant, receiver, shutdown),
    );
}

/// Enqueues the messages from a TCP connection until it closes.
async fn read_connection(mut connection: ClientConnection, queue: QueueSender) {
    let mut frames = frames::FrameDecoder::default();
    while let Some(bytes) = connection.read().await {
        frames.feed(bytes);
        while let Some(frame) = frames.next() {
            queue.push(frame.bytes, frame.is_truncated, connection.peer).await;
        }
    }
    if let Some(frame) = frames.finish() {
        queue.push(frame.bytes, frame.is_truncated, connection.peer).await;
    }
}

/// Splits a TCP stream into messages, feeding it to the decoder in chunks of `chunk_len` bytes. Exported for
/// fuzzing.
#[doc(hidden)]
#[must_use]
pub fn split_messages(stream: &[u8], chunk_len: usize) -> Vec<Vec<u8>> {
    let mut frames = frames::FrameDecoder::default();
    let mut messages = Vec::new();
    for chunk in stream.chunks(chunk_len) {
        frames.feed(chunk);
        messages.extend(std::iter::from_fn(|| frames.next()));
    }
    messages.extend(frames.finish());
    messages.into_iter().map(|frame| frame.bytes).collect()
}

/// Writes queued messages in batches until the queue is closed and empty.
async fn write_batches(
    ingester: &Ingester,
    tenant: &Tenant,
    mut receiver: QueueReceiver,
    shutdown: &Shutdown,
) {
    let log_limiter = LogLimiter::new(LOG_INTERVAL);
    while let Some(messages) = receiver.next_batch().await {
        let mut batch = MessageBatch {
            size: messages.iter().map(|message| message.bytes.len()).sum(),
            messages: Arc::new(messages),
            arrival_ns: now_ms().saturating_mul(1_000_000),
            identity: RecordIdentity::unique(),
            accepted_ms: None,
        };

        match write_with_retries(ingester, tenant, &batch, &log_limiter, shutdown).await {
            // Only data nodes know the tenant's retention. Messages that they reject as too old, typically
            // from a device whose clock was never set, are written again with the arrival time.
            Ok(WriteOutcome { rejected, .. }) if rejected.records > 0 && rejected.accepted_logs.is_some() => {
                batch.accepted_ms = rejected.accepted_logs;
                // A failure is logged, and the first write has already counted these messages as rejected.
                let _ = write_with_retries(ingester, tenant, &batch, &log_limiter, shutdown).await;
            }
            Ok(_) => {}
            Err(error) => {
                let records = batch.messages.len() as u64;
                ingester
                    .metrics
                    .record_rejected(error.reason(), &Rejections { records, ..Rejections::default() });
            }
        }
    }
}

/// Writes a batch, and retries transient failures until shutdown.
async fn write_with_retries(
    ingester: &Ingester,
    tenant: &Tenant,
    batch: &MessageBatch,
    log_limiter: &LogLimiter,
    shutdown: &Shutdown,
) -> Result<WriteOutcome, Error> {
    let backoff = WriteBackoff::new(Duration::MAX, shutdown);
    loop {
        let error = match write_batch(ingester, tenant, batch.clone()).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };

        if let Some(suppressed) = log_limiter.should_log() {
            tracing::warn!(%error, suppressed, "cannot write syslog batch");
        }
        // New messages wait in the bounded queue during the backoff.
        backoff.wait(error).await?;
    }
}

async fn write_batch(
    ingester: &Ingester,
    tenant: &Tenant,
    batch: MessageBatch,
) -> Result<WriteOutcome, Error> {
    let MessageBatch { messages, size, arrival_ns, identity, accepted_ms } = batch;
    let metrics_guard = RequestMetricsGuard::new(ingester, "syslog");
    let offset_seconds = ingester.config.syslog_offset.seconds();

    let mut reservation = ingester.in_flight.begin();
    reservation.grow(size)?;

    let decode = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        logs::route_records(identity, size, reservation, routing, |out| {
            out.now_ns = arrival_ns;
            let mut decoder =
                accepted_ms.clone().map_or_else(SyslogDecoder::default, SyslogDecoder::for_rejected);
            messages.iter().try_for_each(|QueuedMessage { bytes, is_truncated, peer, .. }| {
                let address = peer.to_string();
                let context =
                    MessageContext { address: &address, offset_seconds, is_truncated: *is_truncated };
                decoder.decode(&String::from_utf8_lossy(bytes), context, out)
            })
        })?;
        Ok(size)
    };

    let result = pipeline::write(&metrics_guard, tenant, size, reservation, decode).await;
    metrics_guard.record_result(result)
}

#[cfg(test)]
mod tests;
