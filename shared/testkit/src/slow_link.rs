//! A TCP proxy that simulates network latency by delaying data in both directions, and a wrong MTU.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Maximum number of chunks in flight in one direction of a connection. Reading pauses when the buffer is
/// full.
const MAX_BUFFERED_CHUNKS: usize = 1024;
const MAX_CHUNK_BYTES: usize = 16 << 10;
/// The largest chunk that passes a link with a wrong MTU.
const MTU_BYTES: usize = 1400;
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
struct LinkFaults {
    delay_ms: AtomicU64,
    drops_large_packets: AtomicBool,
}

/// A TCP proxy with an adjustable delay.
#[derive(Debug)]
pub struct SlowLink {
    address: String,
    faults: Arc<LinkFaults>,
    task: JoinHandle<()>,
}

impl SlowLink {
    /// Starts a proxy to `target` (`host:port`), initially without a delay.
    ///
    /// # Errors
    /// Fails if no port can be bound.
    pub async fn start(target: &str) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.context("cannot bind the proxy's port")?;
        let address = listener.local_addr()?.to_string();
        let faults = Arc::new(LinkFaults::default());
        let (target, shared_faults) = (target.to_owned(), Arc::clone(&faults));
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(proxy_connection(client, target.clone(), Arc::clone(&shared_faults)));
            }
        });
        Ok(Self { address, faults, task })
    }

    /// Returns the proxy's listen address.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sets the delay that is added in each direction.
    pub fn set_delay(&self, delay: Duration) {
        self.faults.delay_ms.store(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Sets whether a connection stalls at the first data that would need a full packet.
    pub fn set_drops_large_packets(&self, drops: bool) {
        self.faults.drops_large_packets.store(drops, Ordering::Relaxed);
    }
}

impl Drop for SlowLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Connects to `target` and forwards data in both directions until either side closes.
async fn proxy_connection(client: TcpStream, target: String, faults: Arc<LinkFaults>) {
    let Ok(server) = TcpStream::connect(&target).await else { return };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let ((client_reader, client_writer), (server_reader, server_writer)) =
        (client.into_split(), server.into_split());
    tokio::select! {
        () = forward(client_reader, server_writer, Arc::clone(&faults)) => {}
        () = forward(server_reader, client_writer, faults) => {}
    }
}

async fn forward(
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    faults: Arc<LinkFaults>,
) {
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_BUFFERED_CHUNKS);
    let read = async move {
        loop {
            let mut chunk = vec![0; MAX_CHUNK_BYTES];
            match reader.read(&mut chunk).await {
                Ok(0) | Err(_) => return,
                Ok(count) => chunk.truncate(count),
            }
            while chunk.len() > MTU_BYTES && faults.drops_large_packets.load(Ordering::Relaxed) {
                tokio::time::sleep(RETRANSMIT_INTERVAL).await;
            }

            let due = Instant::now() + Duration::from_millis(faults.delay_ms.load(Ordering::Relaxed));
            if sender.send((due, chunk)).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, chunk)) = chunks.recv().await {
            tokio::time::sleep_until(due).await;
            if writer.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}
