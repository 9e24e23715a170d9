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

use self::frames::Frame;
use super::arrived::{self, Routing};
use super::{Observed, logs, writable};
use crate::decode::logs::syslog::{Decoder, Origin};
use crate::error::Error;
use crate::in_flight::Held;
use crate::ingester::Ingester;
use crate::outcome::{Outcome, Rejected};
use crate::route::RecordIdentity;

/// Capacity of the queue, including the per-message overhead. A burst of this size is accepted even if writes
/// are stalled.
const QUEUE_BYTES: u32 = 32 << 20;
const MESSAGE_BYTES: usize = 64;
/// A batch is written when it reaches this size.
const BATCH_BYTES: usize = 4 << 20;
/// Maximum time that the first message of a batch waits for more messages.
const GATHER: Duration = Duration::from_millis(200);
/// Maximum number of concurrent TCP connections. Each has its own read buffer.
const MAX_CONNECTIONS: usize = 1024;
const READ_BYTES: usize = 16 << 10;
const MAX_DATAGRAM_BYTES: usize = 64 << 10;
/// A connection that is idle for this long is closed if at most [`MIN_FREE_CONNECTIONS`] connection slots are
/// free.
const SILENCE: Duration = Duration::from_secs(10);
const FREE_CONNECTIONS: usize = MAX_CONNECTIONS / 8;
/// Delay before retrying after a socket error.
const AFTER_ERROR: Duration = Duration::from_millis(100);
const TELL_EVERY: Duration = Duration::from_secs(10);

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
    pub fn read_all(text: &str) -> Result<Vec<Self>, Error> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let read = |part: &str| {
            let (tenant, address) = match part.rsplit_once('@') {
                Some((name, address)) => (writable(name, "name before the @")?, address),
                None => (Tenant::default(), part),
            };
            Ok(Self { tenant, address: address.to_owned() })
        };
        parts.map(read).collect()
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
    pub async fn bind(of: SyslogAddress) -> Result<Self, tricord_http_server::Error> {
        const FLAG: &str = "--syslog-listen";
        let SyslogAddress { tenant, address } = of;
        let tcp = tricord_http_server::bind(&address, FLAG).await?;
        // Use the bound TCP address, so that both sockets get the same port if port 0 was requested.
        let udp = async { UdpSocket::bind(tcp.local_addr()?).await }.await;
        let refused = |source| tricord_http_server::Error::Listen { flag: FLAG, address, source };
        Ok(Self { tenant, udp: udp.map_err(refused)?, tcp })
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
struct Waiting {
    frame: Frame,
    from: IpAddr,
    _place: OwnedSemaphorePermit,
}

/// Messages that are written together.
#[derive(Clone)]
struct MessageBatch {
    messages: Arc<Vec<Waiting>>,
    /// Total length of the messages in bytes.
    size: usize,
    /// Timestamp for messages without a usable one. It is fixed so that a retry writes the same records.
    arrival_ns: i64,
    /// Unique for each batch, so that shards drop a retry but not an equal later batch.
    identity: RecordIdentity,
    /// Set for the second write, which stores only the messages with a timestamp outside this range.
    accepted_ms: Option<RangeInclusive<i64>>,
}

/// The sending side of the message queue.
#[derive(Clone)]
struct Queue {
    room: Arc<Semaphore>,
    to: UnboundedSender<Waiting>,
}

impl Queue {
    fn new() -> (Self, UnboundedReceiver<Waiting>) {
        // The semaphore bounds the queue in bytes, so the channel can be unbounded.
        let (to, from) = unbounded_channel();
        (Self { room: Arc::new(Semaphore::new(QUEUE_BYTES as usize)), to }, from)
    }

    fn size(text: &[u8]) -> u32 {
        u32::try_from(text.len() + MESSAGE_BYTES).unwrap_or(QUEUE_BYTES).min(QUEUE_BYTES)
    }

    /// Enqueues a message, waiting for capacity if necessary.
    async fn push(&self, frame: Frame, from: IpAddr) {
        if let Ok(place) = Arc::clone(&self.room).acquire_many_owned(Self::size(&frame.bytes)).await {
            // Sending fails only during shutdown, after the receiver has been dropped.
            let _ = self.to.send(Waiting { frame, from, _place: place });
        }
    }

    /// Enqueues a message if there is capacity, and returns whether it was enqueued.
    fn try_push(&self, text: &[u8], from: IpAddr) -> bool {
        let place = Arc::clone(&self.room).try_acquire_many_owned(Self::size(text));
        place.is_ok_and(|place| {
            let frame = Frame { bytes: text.to_vec(), is_truncated: false };
            self.to.send(Waiting { frame, from, _place: place }).is_ok()
        })
    }
}

/// Receives syslog until shutdown, and then writes the messages that are still queued.
pub(crate) async fn run_syslog(ingester: Arc<Ingester>, listener: SyslogListener, shutdown: Shutdown) {
    let (queue, waiting) = Queue::new();
    let writing = write_all(Arc::clone(&ingester), listener.tenant, waiting, shutdown.clone());
    let reading = async move {
        tokio::select! {
            () = accept(&listener.tcp, &queue, &shutdown) => {}
            () = datagrams(&ingester, &listener.udp, &queue) => {}
            () = shutdown.cancelled() => {}
        }
    };
    // The writer finishes after all readers have dropped their queue senders.
    tokio::join!(reading, writing);
}

async fn accept(listener: &TcpListener, queue: &Queue, shutdown: &Shutdown) {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(place) = Arc::clone(&connections).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, address)) => {
                let (queue, shutdown) = (queue.clone(), shutdown.clone());
                let connections = Arc::clone(&connections);
                tokio::spawn(async move {
                    let _place = place;
                    let is_full = || connections.available_permits() <= FREE_CONNECTIONS;
                    tokio::select! {
                        () = messages(stream, address.ip(), &queue, is_full) => {}
                        () = shutdown.cancelled() => {}
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot take a syslog connection");
                // The usual cause is the open file limit, so an immediate retry would fail too.
                tokio::time::sleep(AFTER_ERROR).await;
            }
        }
    }
}

/// Enqueues the messages from a TCP connection until it closes.
async fn messages(mut stream: TcpStream, from: IpAddr, queue: &Queue, is_full: impl Fn() -> bool) {
    let (mut frames, mut buffer) = (frames::Frames::default(), vec![0; READ_BYTES]);
    loop {
        let read = match tokio::time::timeout(SILENCE, stream.read(&mut buffer)).await {
            Ok(Ok(read @ 1..)) => read,
            // Clients can be idle for days, so keep the connection unless slots are running out.
            Err(_) if !is_full() => continue,
            _ => break,
        };
        frames.feed(&buffer[..read]);
        while let Some(message) = frames.next() {
            queue.push(message, from).await;
        }
    }
    if let Some(message) = frames.rest() {
        queue.push(message, from).await;
    }
}

/// Splits a TCP stream into messages, feeding it to the decoder in chunks of `chunk_len` bytes. Exported for
/// fuzzing.
#[doc(hidden)]
#[must_use]
pub fn split_messages(stream: &[u8], part: usize) -> Vec<Vec<u8>> {
    let (mut frames, mut all) = (frames::Frames::default(), Vec::new());
    for part in stream.chunks(part) {
        frames.feed(part);
        all.extend(std::iter::from_fn(|| frames.next()));
    }
    all.extend(frames.rest());
    all.into_iter().map(|frame| frame.bytes).collect()
}

async fn datagrams(ingester: &Ingester, socket: &UdpSocket, queue: &Queue) {
    let (mut buffer, dropped) = (vec![0; MAX_DATAGRAM_BYTES], LogLimiter::new(TELL_EVERY));
    loop {
        let Ok((read, from)) = socket.recv_from(&mut buffer).await else {
            tokio::time::sleep(AFTER_ERROR).await;
            continue;
        };
        if read > 0 && !queue.try_push(&buffer[..read], from.ip()) {
            ingester.metrics.rejected("overloaded", &Rejected { records: 1, ..Rejected::default() });
            if let Some(others) = dropped.should_log() {
                tracing::warn!(others, "syslog over UDP comes faster than it is written, and is dropped");
            }
        }
    }
}

/// Writes queued messages in batches until the queue is closed and empty.
async fn write_all(
    ingester: Arc<Ingester>,
    tenant: Tenant,
    mut waiting: UnboundedReceiver<Waiting>,
    shutdown: Shutdown,
) {
    let failed = LogLimiter::new(TELL_EVERY);
    while let Some(first) = waiting.recv().await {
        let arrival_ns = now_ms().saturating_mul(1_000_000);
        let (mut size, mut batch) = (first.frame.bytes.len(), vec![first]);
        let until = tokio::time::Instant::now() + GATHER;
        while size < BATCH_BYTES {
            let Ok(Some(next)) = tokio::time::timeout_at(until, waiting.recv()).await else { break };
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
        match write_with_retries(&ingester, &tenant, &batch, &failed, &shutdown).await {
            // Only data nodes know the tenant's retention. Messages that they reject as too old, typically
            // from a device whose clock was never set, are written again with the arrival time.
            Ok(Outcome { rejected, .. }) if rejected.records > 0 && rejected.accepted_logs.is_some() => {
                batch.accepted_ms = rejected.accepted_logs;
                // A failure is logged, and the first write has already counted these messages as rejected.
                let _ = write_with_retries(&ingester, &tenant, &batch, &failed, &shutdown).await;
            }
            Ok(_) => {}
            Err(error) => {
                let records = batch.messages.len() as u64;
                ingester.metrics.rejected(error.reason(), &Rejected { records, ..Rejected::default() });
            }
        }
    }
}

/// Writes a batch, and retries transient failures until shutdown.
async fn write_with_retries(
    ingester: &Ingester,
    tenant: &Tenant,
    batch: &MessageBatch,
    failed: &LogLimiter,
    shutdown: &Shutdown,
) -> Result<Outcome, Error> {
    loop {
        let error = match write(ingester, tenant, batch.clone()).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        if let Some(others) = failed.should_log() {
            tracing::warn!(%error, others, "syslog is not written");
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

async fn write(ingester: &Ingester, tenant: &Tenant, batch: MessageBatch) -> Result<Outcome, Error> {
    let MessageBatch { messages, size, arrival_ns, identity, accepted_ms } = batch;
    let observed = Observed::new(ingester, "syslog");
    let config = ingester.config();
    let (decoded_limit, offset_seconds) =
        (config.max_decoded_bytes.as_usize(), config.syslog_offset.seconds());
    let mut held = ingester.in_flight.begin();
    held.grow(size)?;
    let decode = move |held: &mut Held, routing: Routing<'_>| {
        logs::record(identity, size, decoded_limit, held, routing, |out| {
            out.now_ns = arrival_ns;
            let mut decoder = accepted_ms.clone().map_or_else(Decoder::default, Decoder::for_rejected);
            messages.iter().try_for_each(|Waiting { frame, from, .. }| {
                let address = from.to_string();
                let origin = Origin { address: &address, offset_seconds, is_truncated: frame.is_truncated };
                decoder.decode(&String::from_utf8_lossy(&frame.bytes), origin, out)
            })
        })?;
        Ok(size)
    };
    let result = arrived::write(&observed, tenant, size, held, decode).await;
    observed.answered(if result.is_ok() { "ok" } else { "error" }.to_owned());
    result
}

#[cfg(test)]
mod tests;
