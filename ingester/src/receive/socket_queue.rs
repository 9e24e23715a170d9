//! Receives messages on raw TCP and UDP sockets, for protocols without responses.
//!
//! The messages for an address go through one bounded queue and are written in batches. When the queue is
//! full, TCP clients get backpressure, and UDP messages are dropped and counted.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tricord_runtime::Shutdown;

/// Capacity of the queue, including the per-message overhead. A burst of this size is accepted even if writes
/// are stalled.
const QUEUE_CAPACITY_BYTES: u32 = 32 << 20;
const MESSAGE_OVERHEAD_BYTES: usize = 64;
/// A batch is written when it reaches this size, including the per-message overhead.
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

/// A queued message. Dropping it releases its queue capacity.
pub(super) struct QueuedMessage {
    pub(super) bytes: Bytes,
    /// Whether the end of the message is missing.
    pub(super) is_truncated: bool,
    pub(super) peer: IpAddr,
    _permit: OwnedSemaphorePermit,
}

/// Creates a message queue. It is closed when all senders have been dropped.
pub(super) fn channel() -> (QueueSender, QueueReceiver) {
    // The semaphore bounds the queue in bytes, so the channel can be unbounded.
    let (sender, receiver) = unbounded_channel();
    let capacity = Arc::new(Semaphore::new(QUEUE_CAPACITY_BYTES as usize));
    (QueueSender { capacity, sender }, QueueReceiver(receiver))
}

/// The sending side of the message queue.
#[derive(Clone)]
pub(super) struct QueueSender {
    capacity: Arc<Semaphore>,
    sender: UnboundedSender<QueuedMessage>,
}

impl QueueSender {
    fn queued_bytes(message: &[u8]) -> u32 {
        u32::try_from(message.len() + MESSAGE_OVERHEAD_BYTES)
            .unwrap_or(QUEUE_CAPACITY_BYTES)
            .min(QUEUE_CAPACITY_BYTES)
    }

    /// Enqueues a message, waiting for capacity if necessary.
    pub(super) async fn push(&self, message: Vec<u8>, is_truncated: bool, peer: IpAddr) {
        if let Ok(permit) = Arc::clone(&self.capacity).acquire_many_owned(Self::queued_bytes(&message)).await
        {
            // Sending fails only during shutdown, after the receiver has been dropped.
            let _ = self.sender.send(QueuedMessage {
                bytes: message.into(),
                is_truncated,
                peer,
                _permit: permit,
            });
        }
    }

    /// Enqueues a message if there is capacity, and returns whether it was enqueued.
    fn try_push(&self, message: &[u8], peer: IpAddr) -> bool {
        let permit = Arc::clone(&self.capacity).try_acquire_many_owned(Self::queued_bytes(message));
        permit.is_ok_and(|permit| {
            let bytes = Bytes::copy_from_slice(message);
            self.sender.send(QueuedMessage { bytes, is_truncated: false, peer, _permit: permit }).is_ok()
        })
    }
}

/// The receiving side of the message queue.
pub(super) struct QueueReceiver(UnboundedReceiver<QueuedMessage>);

impl QueueReceiver {
    /// Returns the next messages to write together, or `None` if the queue is closed and empty.
    pub(super) async fn next_batch(&mut self) -> Option<Vec<QueuedMessage>> {
        let first = self.0.recv().await?;
        let mut size = first.bytes.len();
        let mut batch = vec![first];
        let deadline = tokio::time::Instant::now() + BATCH_LINGER;
        while size + batch.len() * MESSAGE_OVERHEAD_BYTES < TARGET_BATCH_BYTES {
            let Ok(Some(next)) = tokio::time::timeout_at(deadline, self.0.recv()).await else { break };
            size += next.bytes.len();
            batch.push(next);
        }
        Some(batch)
    }
}

/// An accepted TCP connection, which occupies one of the listener's connection slots.
pub(super) struct ClientConnection {
    pub(super) stream: TcpStream,
    pub(super) peer: IpAddr,
    buffer: Vec<u8>,
    slot: OwnedSemaphorePermit,
}

impl ClientConnection {
    /// Returns the next bytes, or `None` if the connection has ended or must be closed.
    pub(super) async fn read(&mut self) -> Option<&[u8]> {
        loop {
            match tokio::time::timeout(IDLE_TIMEOUT, self.stream.read(&mut self.buffer)).await {
                Ok(Ok(len @ 1..)) => return Some(&self.buffer[..len]),
                // Clients can be idle for days, so keep the connection unless slots are running out.
                Err(_) if self.slot.semaphore().available_permits() > MIN_FREE_CONNECTIONS => {}
                _ => return None,
            }
        }
    }
}

/// Runs `serve` in a new task for each connection. Shutdown ends this function and the tasks.
pub(super) async fn accept_connections<F: Future<Output = ()> + Send + 'static>(
    listener: &TcpListener,
    queue: QueueSender,
    shutdown: &Shutdown,
    serve: impl Fn(ClientConnection, QueueSender) -> F,
) {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let accepting = async move {
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            match listener.accept().await {
                Ok((stream, address)) => {
                    let connection = ClientConnection {
                        stream,
                        peer: address.ip(),
                        buffer: vec![0; READ_BUFFER_BYTES],
                        slot,
                    };
                    tokio::spawn(until_shutdown(shutdown.clone(), serve(connection, queue.clone())));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    // The usual cause is the open file limit, so an immediate retry would fail too.
                    tokio::time::sleep(ERROR_BACKOFF).await;
                }
            }
        }
    };

    until_shutdown(shutdown.clone(), accepting).await;
}

/// Enqueues datagrams until shutdown. Calls `on_full` for each datagram that does not fit in the queue.
pub(super) async fn read_datagrams(
    socket: &UdpSocket,
    queue: QueueSender,
    shutdown: &Shutdown,
    on_full: impl Fn(),
) {
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    let reading = async move {
        loop {
            match socket.recv_from(&mut buffer).await {
                Ok((len, peer)) if len > 0 && !queue.try_push(&buffer[..len], peer.ip()) => on_full(),
                Ok(_) => {}
                Err(_) => tokio::time::sleep(ERROR_BACKOFF).await,
            }
        }
    };
    until_shutdown(shutdown.clone(), reading).await;
}

async fn until_shutdown(shutdown: Shutdown, work: impl Future<Output = ()>) {
    tokio::select! {
        () = work => {}
        () = shutdown.cancelled() => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn queue_is_bounded_in_bytes() {
        let (queue, mut receiver) = channel();
        let (text, peer) = (vec![b'x'; 1 << 20], IpAddr::from([127, 0, 0, 1]));
        let accepted = (0..100).filter(|_| queue.try_push(&text, peer)).count();
        assert_eq!(accepted, 31);
        // A TCP client waits for free capacity.
        let mut pushing = std::pin::pin!(queue.push(text, false, peer));
        assert!(futures::poll!(&mut pushing).is_pending());
        drop(receiver.0.recv().await);
        pushing.await;
        // A message of any size fits into an empty queue.
        assert!(
            QueueSender::queued_bytes(&vec![0; QUEUE_CAPACITY_BYTES as usize + 1]) <= QUEUE_CAPACITY_BYTES
        );
    }

    #[tokio::test]
    async fn empty_messages_fill_a_batch() {
        let ((queue, mut receiver), limit) = (channel(), TARGET_BATCH_BYTES / MESSAGE_OVERHEAD_BYTES);
        assert!((0..=limit).all(|_| queue.try_push(&[], IpAddr::from([127, 0, 0, 1]))));
        assert!(receiver.next_batch().await.unwrap().len() <= limit);
    }
}
