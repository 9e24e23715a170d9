//! The syslog receiver for TCP and UDP. Each listen address belongs to one tenant.
//!
//! The messages for an address go through one bounded queue and are written in batches. When the queue is
//! full, TCP clients get backpressure, and UDP messages are dropped and counted.

mod frames;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tricord_model::Tenant;
use tricord_runtime::{LogLimiter, Shutdown, now_ms};

use self::frames::SyslogFrame;
use super::pipeline::{self, RoutingContext};
use super::{RequestMetricsGuard, logs, writable_tenant};
use crate::decode::logs::syslog::{MessageContext, SyslogDecoder};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::{Rejections, WriteOutcome};
use crate::route::RecordIdentity;

/// Capacity of the queue, including the per-message overhead. A burst of this size is accepted even if writes
/// are stalled.
const QUEUE_CAPACITY_BYTES: u32 = 32 << 20;
const MESSAGE_OVERHEAD_BYTES: usize = 64;
/// A batch is written when it reaches this size.
const TARGET_BATCH_BYTES: usize = 4 << 20;
/// Maximum time that the first message of a batch waits for more messages.
const BATCH_LINGER: Duration = Duration::from_millis(200);
/// Maximum number of concurrent TCP connections. Each has its own read buffer.
const MAX_CONNECTIONS: usize = 1024;
const READ_BUFFER_BYTES: usize = 16 << 10;
const MAX_DATAGRAM_BYTES: usize = 64 << 10;
/// A connection that is idle for this long is closed if at most [`MIN_FREE_CONNECTIONS`] connection slots are
/// free.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_FREE_CONNECTIONS: usize = MAX_CONNECTIONS / 8;
/// Delay before retrying after a socket error.
const ERROR_BACKOFF: Duration = Duration::from_millis(100);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A syslog listen address and its tenant, configured as `HOST:PORT` or `TENANT@HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyslogAddress {
    /// The tenant for all messages on this address, because syslog messages cannot specify a tenant.
    pub tenant: Tenant,
    /// `HOST:PORT`.
    pub address: String,
}

impl SyslogAddress {
    /// Parses a comma-separated list of addresses.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a tenant name is invalid or reserved.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, Error> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let parse = |part: &str| {
            let (tenant, address) = match part.rsplit_once('@') {
                Some((name, address)) => (writable_tenant(name, "tenant name before the @")?, address),
                None => (Tenant::default(), part),
            };
            Ok(Self { tenant, address: address.to_owned() })
        };
        parts.map(parse).collect()
    }
}

/// The TCP and UDP sockets that receive syslog for one tenant.
pub struct SyslogListener {
    tenant: Tenant,
    tcp: TcpListener,
    udp: UdpSocket,
}

impl SyslogListener {
    /// Binds a TCP and a UDP socket to the same address.
    ///
    /// # Errors
    /// Returns an error if either socket cannot be bound.
    pub async fn bind(config: SyslogAddress) -> Result<Self, tricord_http_server::Error> {
        const FLAG: &str = "--syslog-listen";
        let SyslogAddress { tenant, address } = config;
        let tcp = tricord_http_server::bind(&address, FLAG).await?;
        // Use the bound TCP address, so that both sockets get the same port if port 0 was requested.
        let udp = async { UdpSocket::bind(tcp.local_addr()?).await }.await;
        let listen_error = |source| tricord_http_server::Error::Listen { flag: FLAG, address, source };
        Ok(Self { tenant, udp: udp.map_err(listen_error)?, tcp })
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// Returns an error if the operating system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }
}

/// A queued message. Dropping it releases its queue capacity.
struct QueuedMessage {
    frame: SyslogFrame,
    peer: IpAddr,
    _permit: OwnedSemaphorePermit,
}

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

/// The sending side of the message queue.
#[derive(Clone)]
struct QueueSender {
    capacity: Arc<Semaphore>,
    sender: UnboundedSender<QueuedMessage>,
}

impl QueueSender {
    fn new() -> (Self, UnboundedReceiver<QueuedMessage>) {
        // The semaphore bounds the queue in bytes, so the channel can be unbounded.
        let (sender, receiver) = unbounded_channel();
        (Self { capacity: Arc::new(Semaphore::new(QUEUE_CAPACITY_BYTES as usize)), sender }, receiver)
    }

    fn queued_bytes(message: &[u8]) -> u32 {
        u32::try_from(message.len() + MESSAGE_OVERHEAD_BYTES)
            .unwrap_or(QUEUE_CAPACITY_BYTES)
            .min(QUEUE_CAPACITY_BYTES)
    }

    /// Enqueues a message, waiting for capacity if necessary.
    async fn push(&self, frame: SyslogFrame, peer: IpAddr) {
        if let Ok(permit) =
            Arc::clone(&self.capacity).acquire_many_owned(Self::queued_bytes(&frame.bytes)).await
        {
            // Sending fails only during shutdown, after the receiver has been dropped.
            let _ = self.sender.send(QueuedMessage { frame, peer, _permit: permit });
        }
    }

    /// Enqueues a message if there is capacity, and returns whether it was enqueued.
    fn try_push(&self, message: &[u8], peer: IpAddr) -> bool {
        let permit = Arc::clone(&self.capacity).try_acquire_many_owned(Self::queued_bytes(message));
        permit.is_ok_and(|permit| {
            let frame = SyslogFrame { bytes: message.to_vec(), is_truncated: false };
            self.sender.send(QueuedMessage { frame, peer, _permit: permit }).is_ok()
        })
    }
}

/// Receives syslog until shutdown, and then writes the messages that are still queued.
pub(crate) async fn run_syslog(ingester: Arc<Ingester>, listener: SyslogListener, shutdown: Shutdown) {
    let (queue, receiver) = QueueSender::new();
    let writing = write_batches(Arc::clone(&ingester), listener.tenant, receiver, shutdown.clone());
    let reading = async move {
        tokio::select! {
            () = accept_connections(&listener.tcp, &queue, &shutdown) => {}
            () = read_datagrams(&ingester, &listener.udp, &queue) => {}
            () = shutdown.cancelled() => {}
        }
    };
    // The writer finishes after all readers have dropped their queue senders.
    tokio::join!(reading, writing);
}

async fn accept_connections(listener: &TcpListener, queue: &QueueSender, shutdown: &Shutdown) {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = Arc::clone(&connections).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, address)) => {
                let (queue, shutdown) = (queue.clone(), shutdown.clone());
                let connections = Arc::clone(&connections);
                tokio::spawn(async move {
                    let _permit = permit;
                    let is_near_connection_limit = || connections.available_permits() <= MIN_FREE_CONNECTIONS;
                    tokio::select! {
                        () = read_connection(stream, address.ip(), &queue, is_near_connection_limit) => {}
                        () = shutdown.cancelled() => {}
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept syslog connection");
                // The usual cause is the open file limit, so an immediate retry would fail too.
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
    }
}

/// Enqueues the messages from a TCP connection until it closes.
async fn read_connection(
    mut stream: TcpStream,
    peer: IpAddr,
    queue: &QueueSender,
    is_near_connection_limit: impl Fn() -> bool,
) {
    let (mut frames, mut buffer) = (frames::FrameDecoder::default(), vec![0; READ_BUFFER_BYTES]);
    loop {
        let len = match tokio::time::timeout(IDLE_TIMEOUT, stream.read(&mut buffer)).await {
            Ok(Ok(len @ 1..)) => len,
            // Clients can be idle for days, so keep the connection unless slots are running out.
            Err(_) if !is_near_connection_limit() => continue,
            _ => break,
        };
        frames.feed(&buffer[..len]);
        while let Some(message) = frames.next() {
            queue.push(message, peer).await;
        }
    }
    if let Some(message) = frames.finish() {
        queue.push(message, peer).await;
    }
}

/// Splits a TCP stream into messages, feeding it to the decoder in chunks of `chunk_len` bytes. Exported for
/// fuzzing.
#[doc(hidden)]
#[must_use]
pub fn split_messages(stream: &[u8], chunk_len: usize) -> Vec<Vec<u8>> {
    let (mut frames, mut messages) = (frames::FrameDecoder::default(), Vec::new());
    for chunk in stream.chunks(chunk_len) {
        frames.feed(chunk);
        messages.extend(std::iter::from_fn(|| frames.next()));
    }
    messages.extend(frames.finish());
    messages.into_iter().map(|frame| frame.bytes).collect()
}

async fn read_datagrams(ingester: &Ingester, socket: &UdpSocket, queue: &QueueSender) {
    let (mut buffer, log_limiter) = (vec![0; MAX_DATAGRAM_BYTES], LogLimiter::new(LOG_INTERVAL));
    loop {
        let Ok((len, peer)) = socket.recv_from(&mut buffer).await else {
            tokio::time::sleep(ERROR_BACKOFF).await;
            continue;
        };
        if len > 0 && !queue.try_push(&buffer[..len], peer.ip()) {
            ingester
                .metrics
                .record_rejected("overloaded", &Rejections { records: 1, ..Rejections::default() });
            if let Some(suppressed) = log_limiter.should_log() {
                tracing::warn!(suppressed, "syslog queue is full; dropping UDP messages");
            }
        }
    }
}

/// Writes queued messages in batches until the queue is closed and empty.
async fn write_batches(
    ingester: Arc<Ingester>,
    tenant: Tenant,
    mut receiver: UnboundedReceiver<QueuedMessage>,
    shutdown: Shutdown,
) {
    let log_limiter = LogLimiter::new(LOG_INTERVAL);
    while let Some(first) = receiver.recv().await {
        let arrival_ns = now_ms().saturating_mul(1_000_000);
        let (mut size, mut batch) = (first.frame.bytes.len(), vec![first]);
        let deadline = tokio::time::Instant::now() + BATCH_LINGER;
        while size < TARGET_BATCH_BYTES {
            let Ok(Some(next)) = tokio::time::timeout_at(deadline, receiver.recv()).await else { break };
            size += next.frame.bytes.len();
            batch.push(next);
        }
        let mut batch = MessageBatch {
            messages: Arc::new(batch),
            size,
            arrival_ns,
            identity: RecordIdentity::unique(),
            accepted_ms: None,
        };
        match write_with_retries(&ingester, &tenant, &batch, &log_limiter, &shutdown).await {
            // Only data nodes know the tenant's retention. Messages that they reject as too old, typically
            // from a device whose clock was never set, are written again with the arrival time.
            Ok(WriteOutcome { rejected, .. }) if rejected.records > 0 && rejected.accepted_logs.is_some() => {
                batch.accepted_ms = rejected.accepted_logs;
                // A failure is logged, and the first write has already counted these messages as rejected.
                let _ = write_with_retries(&ingester, &tenant, &batch, &log_limiter, &shutdown).await;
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
    loop {
        let error = match write_batch(ingester, tenant, batch.clone()).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        if let Some(suppressed) = log_limiter.should_log() {
            tracing::warn!(%error, suppressed, "cannot write syslog batch");
        }
        // During shutdown, each batch gets one attempt.
        if !error.retryable() || shutdown.is_triggered() {
            return Err(error);
        }
        // New messages wait in the bounded queue during the backoff.
        let wait = error.retry_after().unwrap_or(Duration::from_secs(1));
        let _ = tokio::time::timeout(wait, shutdown.cancelled()).await;
    }
}

async fn write_batch(
    ingester: &Ingester,
    tenant: &Tenant,
    batch: MessageBatch,
) -> Result<WriteOutcome, Error> {
    let MessageBatch { messages, size, arrival_ns, identity, accepted_ms } = batch;
    let metrics_guard = RequestMetricsGuard::new(ingester, "syslog");
    let config = ingester.config();
    let (decoded_limit, offset_seconds) =
        (config.max_decoded_bytes.as_usize(), config.syslog_offset.seconds());
    let mut reservation = ingester.in_flight.begin();
    reservation.grow(size)?;
    let decode = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        logs::route_records(identity, size, decoded_limit, reservation, routing, |out| {
            out.now_ns = arrival_ns;
            let mut decoder =
                accepted_ms.clone().map_or_else(SyslogDecoder::default, SyslogDecoder::for_rejected);
            messages.iter().try_for_each(|QueuedMessage { frame, peer, .. }| {
                let address = peer.to_string();
                let context =
                    MessageContext { address: &address, offset_seconds, is_truncated: frame.is_truncated };
                decoder.decode(&String::from_utf8_lossy(&frame.bytes), context, out)
            })
        })?;
        Ok(size)
    };
    let result = pipeline::write(&metrics_guard, tenant, size, reservation, decode).await;
    metrics_guard.record_code(if result.is_ok() { "ok" } else { "error" }.to_owned());
    result
}

#[cfg(test)]
mod tests;
