//! The CAT receiver. A connection carries either one router request or a stream of message trees.

use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use super::{AgentContext, RETRY_TIMEOUT};
use crate::decode::cat::{decode_tree, router_response};
use crate::error::Error;
use crate::receive::retry::WriteBackoff;
use crate::receive::socket_queue::{self, ClientConnection, QueueSender};

/// With this limit, a tree's big-endian length prefix cannot start with a letter, as an HTTP request does.
const MAX_TREE_BYTES: usize = 16 << 20;
const MAX_ROUTER_REQUEST_BYTES: usize = 8 << 10;

/// Serves CAT clients until shutdown.
pub(in crate::receive) async fn serve(context: AgentContext, listener: TcpListener) {
    let (queue, receiver) = socket_queue::channel();
    let serve_one = |connection, queue| serve_connection(context.clone(), connection, queue);
    tokio::join!(
        socket_queue::accept_connections(&listener, queue, &context.shutdown, serve_one),
        context.write_queue(receiver, decode_tree),
    );
}

async fn serve_connection(context: AgentContext, mut connection: ClientConnection, queue: QueueSender) {
    while let Some(buffer) = connection.read().await.map(<[u8]>::to_vec) {
        let is_http = buffer.first().is_some_and(u8::is_ascii_alphabetic);
        let result = if is_http {
            respond_to_router_request(&context, &mut connection, buffer).await
        } else {
            enqueue_trees(&context, &mut connection, buffer, &queue).await
        };
        // After an error, the start of the next tree is unknown.
        if result.inspect_err(|error| context.record_dropped(1, error)).is_err() || is_http {
            return;
        }
    }
}

async fn respond_to_router_request(
    context: &AgentContext,
    connection: &mut ClientConnection,
    mut request: Vec<u8>,
) -> Result<(), Error> {
    while memchr::memmem::find(&request, b"\r\n\r\n").is_none() {
        if request.len() > MAX_ROUTER_REQUEST_BYTES {
            return Err(Error::TooLarge(format!(
                "CAT router request exceeds {MAX_ROUTER_REQUEST_BYTES} bytes"
            )));
        }
        request.extend_from_slice(read_more(context, connection).await?);
    }
    // These calls fail only if the client has disconnected.
    if let Ok(address) = connection.stream.local_addr() {
        let _ = connection.stream.write_all(router_response(&request, address).as_bytes()).await;
    }
    Ok(())
}

/// Enqueues the trees that start in `buffer`, and keeps reading until a read ends between two trees.
async fn enqueue_trees(
    context: &AgentContext,
    connection: &mut ClientConnection,
    mut buffer: Vec<u8>,
    queue: &QueueSender,
) -> Result<(), Error> {
    let mut reservation = context.ingester.in_flight.begin_buffering();
    loop {
        let mut unread = buffer.as_slice();
        while let Some(tree) = take_tree(&mut unread)? {
            queue.push(tree.to_vec(), false, connection.peer).await;
        }
        if unread.is_empty() {
            return Ok(());
        }

        if unread.len() < buffer.len() {
            (buffer, reservation) = (unread.to_vec(), context.ingester.in_flight.begin_buffering());
        }

        let bytes = read_more(context, connection).await?;
        let backoff = WriteBackoff::new(RETRY_TIMEOUT, &context.shutdown);
        while let Err(error) = reservation.grow(bytes.len()) {
            backoff.wait(error).await?;
        }
        buffer.extend_from_slice(bytes);
    }
}

/// Removes the first tree from `input` if it is complete.
fn take_tree<'a>(input: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Error> {
    let Some((prefix, rest)) = input.split_first_chunk() else { return Ok(None) };
    let length = u32::from_be_bytes(*prefix) as usize;
    if length > MAX_TREE_BYTES {
        let limit = MAX_TREE_BYTES >> 20;
        return Err(Error::TooLarge(format!(
            "CAT message tree of {length} bytes exceeds the limit of {limit} MiB"
        )));
    }
    let Some((tree, rest)) = rest.split_at_checked(length) else { return Ok(None) };
    *input = rest;
    Ok(Some(tree))
}

/// Returns the next bytes of an incomplete message. A client may be idle between messages, but not within one.
async fn read_more<'a>(
    context: &AgentContext,
    connection: &'a mut ClientConnection,
) -> Result<&'a [u8], Error> {
    let timeout: Duration = context.ingester.config.body_timeout.into();
    match tokio::time::timeout(timeout, connection.read()).await {
        Ok(Some(bytes)) => Ok(bytes),
        Ok(None) => Err(Error::Invalid("connection ends within a CAT message".to_owned())),
        Err(_) => Err(Error::BodyTimeout(format!("CAT message timeout: no data received for {timeout:?}"))),
    }
}
