//! Reads the messages of an agent's gRPC call. A unary call is read like a stream with one message.
//!
//! A stream can stay open for days, so its messages are written in batches while it is read. HTTP/2 flow
//! control slows the agent down while a batch is being written.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::{Buf, Bytes, BytesMut};
use http::HeaderMap;
use tokio::time::Instant;

use super::{AgentContext, MessageDecoder, RETRY_TIMEOUT};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::unavailable;
use crate::receive::body::{self, ContentEncoding};
use crate::receive::grpc_framing::{self, FRAME_HEADER_BYTES};
use crate::receive::retry::WriteBackoff;

/// A batch is written when it reaches this size, including the per-message overhead.
const TARGET_BATCH_BYTES: usize = 256 << 10;
const MESSAGE_OVERHEAD_BYTES: usize = 64;
/// Maximum time that the first message of a batch waits for more messages.
const BATCH_LINGER: Duration = Duration::from_millis(200);

/// Runs the handler of a call, and responds with the message that it returns. The handler runs in its own
/// task, so that the messages it has read are still written if the agent disconnects or its deadline expires.
pub(super) async fn handle<F>(
    context: AgentContext,
    request: Request,
    handler: impl FnOnce(GrpcCall) -> F,
) -> Response
where
    F: Future<Output = Result<Vec<u8>, Error>> + Send + 'static,
{
    if !tricord_http_server::is_grpc(request.headers()) {
        return tricord_http_server::grpc_only_response();
    }

    let result = match GrpcCall::new(&context, request) {
        Ok(call) => tokio::spawn(handler(call))
            .await
            .unwrap_or_else(|error| Err(Error::Internal(format!("gRPC handler failed: {error}")))),
        Err(error) => Err(error),
    };

    match result {
        Ok(message) => grpc_framing::success_response(&message),
        Err(error) => grpc_framing::error_response(&error),
    }
}

/// Decompressed messages. Their memory is reserved until the batch is dropped.
pub(super) struct MessageBatch {
    pub(super) messages: Vec<Bytes>,
    reservation: InFlightReservation,
}

/// The request side of a gRPC call.
pub(super) struct GrpcCall {
    /// The context for the call's tenant.
    pub(super) context: AgentContext,
    /// The call's metadata.
    pub(super) headers: HeaderMap,
    body: Body,
    compression: ContentEncoding,
    /// Received bytes that are not part of a batch yet.
    buffer: BytesMut,
    /// How the request ended, once it has.
    end: Option<Result<(), Error>>,
}

impl GrpcCall {
    pub(super) fn new(context: &AgentContext, request: Request) -> Result<Self, Error> {
        let (parts, body) = request.into_parts();
        Ok(Self {
            context: context.for_request(&parts.headers)?,
            compression: grpc_framing::parse_request_headers(&parts.headers)?,
            headers: parts.headers,
            body,
            buffer: BytesMut::new(),
            end: None,
        })
    }

    /// Writes the request of a unary call, and returns an empty response message once it is durable.
    pub(super) async fn write_unary(mut self, decoder: impl MessageDecoder) -> Result<Vec<u8>, Error> {
        while let Some(batch) = self.next_batch().await? {
            for message in &batch.messages {
                self.context.write(message.clone(), decoder.clone()).await?;
            }
        }
        Ok(Vec::new())
    }

    /// Writes the messages of a client stream until it ends, and returns an empty response message. If a batch
    /// cannot be written, the stream continues and ends with that error.
    pub(super) async fn write_stream(mut self, mut decoder: impl MessageDecoder) -> Result<Vec<u8>, Error> {
        let mut result = Ok(());
        while let Some(batch) = self.next_batch().await? {
            result = result.and(self.context.write_with_retries(&batch.messages, &mut decoder).await);
        }
        result.map(|()| Vec::new())
    }

    /// Discards all messages, and returns an empty response message.
    pub(super) async fn discard(mut self) -> Result<Vec<u8>, Error> {
        while self.next_batch().await?.is_some() {}
        Ok(Vec::new())
    }

    /// Returns the next one or more messages, or `None` at the end of the request. If the request fails, the
    /// messages before the failure are returned first.
    pub(super) async fn next_batch(&mut self) -> Result<Option<MessageBatch>, Error> {
        let reservation = self.context.ingester.in_flight.begin_buffering();
        let mut batch = MessageBatch { messages: Vec::new(), reservation };
        if self.end.is_none()
            && let Err(error) = self.fill(&mut batch).await
        {
            if !self.buffer.is_empty() {
                self.context.record_dropped(1, &error);
            }
            self.end = Some(Err(error));
        }
        // Copy the remainder, so that an idle stream does not keep the batch's allocation.
        self.buffer = BytesMut::from(&self.buffer[..]);
        match &self.end {
            Some(end) if batch.messages.is_empty() => end.clone().map(|()| None),
            _ => Ok(Some(batch)),
        }
    }

    /// Reads messages until the batch is full, its linger time has passed, or the request ends.
    async fn fill(&mut self, batch: &mut MessageBatch) -> Result<(), Error> {
        let mut size = 0;
        let mut linger_end = None;
        let mut unreserved_bytes = self.buffer.len();
        let shutdown = self.context.shutdown.clone();
        let body_timeout = self.context.ingester.config.body_timeout.into();

        while size < TARGET_BATCH_BYTES {
            let backoff = WriteBackoff::new(RETRY_TIMEOUT, &shutdown);
            let message = loop {
                match self.take_message(&mut unreserved_bytes, &mut batch.reservation) {
                    Ok(message) => break message,
                    Err(error) if error.retryable() && !batch.messages.is_empty() => return Ok(()),
                    Err(error) => backoff.wait(error).await?,
                }
            };

            if let Some(message) = message {
                size += message.len() + MESSAGE_OVERHEAD_BYTES;
                batch.messages.push(message);
                linger_end.get_or_insert_with(|| Instant::now() + BATCH_LINGER);
                continue;
            }

            let timeout =
                linger_end.map_or(body_timeout, |end| end.saturating_duration_since(Instant::now()));
            let frame = tokio::select! {
                biased;
                frame = body::next_data_frame(&mut self.body, timeout) => frame,
                () = shutdown.cancelled() => Err(unavailable("the ingester is shutting down".to_owned())),
            };

            match frame {
                Ok(Some(data)) => {
                    unreserved_bytes = data.len();
                    self.buffer.extend_from_slice(&data);
                }
                Ok(None) if self.buffer.is_empty() => {
                    self.end = Some(Ok(()));
                    break;
                }
                Ok(None) => return Err(Error::Invalid("request ends within a gRPC message".to_owned())),
                Err(Error::BodyTimeout(_)) if linger_end.is_some() => break,
                // A stream may be idle between messages, but not within one.
                Err(Error::BodyTimeout(_)) if self.buffer.is_empty() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reserves the buffer's new bytes, and then removes and decompresses its first message, if it is complete.
    /// After an error, the message is still in the buffer.
    fn take_message(
        &mut self,
        unreserved_bytes: &mut usize,
        reservation: &mut InFlightReservation,
    ) -> Result<Option<Bytes>, Error> {
        if *unreserved_bytes > 0 {
            reservation.grow(*unreserved_bytes)?;
            *unreserved_bytes = 0;
        }

        let Some(header) = self.buffer.first_chunk() else { return Ok(None) };
        let (compression, length) = grpc_framing::parse_frame_header(*header, self.compression)?;
        let limit = self.context.ingester.config.max_body_bytes.as_usize();
        if length > limit {
            return Err(body::too_large(limit));
        }

        let frame_bytes = FRAME_HEADER_BYTES + length;
        let Some(payload) = self.buffer.get(FRAME_HEADER_BYTES..frame_bytes) else { return Ok(None) };
        if compression == ContentEncoding::None {
            return Ok(Some(self.buffer.split_to(frame_bytes).freeze().slice(FRAME_HEADER_BYTES..)));
        }

        // Decompression reserves and allocates in steps that are far larger than a typical message, so the batch
        // keeps only the message's actual size.
        let payload = Bytes::copy_from_slice(payload);
        let in_flight = &self.context.ingester.in_flight;
        let message = body::decompress(compression, payload, limit, &mut in_flight.begin())?;
        reservation.grow(message.len())?;
        self.buffer.advance(frame_bytes);
        Ok(Some(Bytes::from(Vec::<u8>::from(message).into_boxed_slice())))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tricord_model::{ByteSize, Tenant};
    use tricord_runtime::Shutdown;

    use super::*;
    use crate::config::Config;
    use crate::testing::setup;

    #[tokio::test]
    async fn small_compressed_messages_reserve_only_their_size() {
        let fixture = setup(Config { max_in_flight_bytes: ByteSize::mib(1), ..Config::default() });
        let context =
            AgentContext::new(Arc::clone(&fixture.ingester), Tenant::default(), "test", Shutdown::new());
        let payload = zstd::encode_all(&b"message"[..], 1).unwrap();
        let frame = [vec![1, 0, 0, 0, payload.len() as u8], payload].concat();
        let request = http::Request::builder()
            .header("content-type", "application/grpc")
            .header("grpc-encoding", "zstd");
        let mut call = GrpcCall::new(&context, request.body(Body::from(frame.repeat(100))).unwrap()).unwrap();
        let batch = call.next_batch().await.unwrap().unwrap();
        assert_eq!(batch.messages, vec![Bytes::from_static(b"message"); 100]);
    }
}
