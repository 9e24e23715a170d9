//! Reads and writes the messages of one connection, with limits on their size and on stalled writes.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};
use pgwire::messages::{
    DecodeContext, Message, PgWireFrontendMessage, ProtocolVersion, SslNegotiationMetaMessage,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::cancel::CancelReceiver;
use crate::error::{Error, Result, sqlstate};

/// How long a client may leave a result unread, in the socket or in a suspended portal.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for sending the last messages before the connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_UNAUTHENTICATED_MESSAGE_BYTES: usize = 10_000;
const MAX_MESSAGE_BYTES: usize = 1 << 20;
/// Errors and notices can quote their input, so they are truncated to this length.
const MAX_DIAGNOSTIC_CHARS: usize = 4_000;
const READ_BUFFER_BYTES: usize = 8 << 10;
const WRITE_BUFFER_BYTES: usize = 64 << 10;

/// A TCP or TLS stream.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// A buffered connection to a client.
pub(crate) struct Transport {
    socket: Box<dyn Socket>,
    input: BytesMut,
    output: BytesMut,
    context: DecodeContext,
    max_message_bytes: usize,
    is_encrypted: bool,
}

impl Transport {
    pub(crate) fn new(socket: Box<dyn Socket>) -> Self {
        Self {
            socket,
            input: BytesMut::new(),
            output: BytesMut::new(),
            context: DecodeContext::new(ProtocolVersion::PROTOCOL3_0),
            max_message_bytes: MAX_UNAUTHENTICATED_MESSAGE_BYTES,
            is_encrypted: false,
        }
    }

    /// Performs the TLS handshake. Discards buffered input, which anyone on the network could have sent.
    pub(crate) async fn encrypt(self, acceptor: TlsAcceptor) -> Result<Self> {
        let socket = acceptor.accept(self.socket).await?;
        Ok(Self { is_encrypted: true, ..Self::new(Box::new(socket)) })
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Raises the message size limit to that of an authenticated client.
    pub(crate) fn allow_large_messages(&mut self) {
        self.max_message_bytes = MAX_MESSAGE_BYTES;
    }

    /// Returns the next message. This method is cancel-safe.
    pub(crate) async fn read(&mut self) -> Result<PgWireFrontendMessage> {
        loop {
            self.check_message_size()?;
            match PgWireFrontendMessage::decode(&mut self.input, &self.context)? {
                Some(PgWireFrontendMessage::SslNegotiation(SslNegotiationMetaMessage::None)) => {
                    self.context.awaiting_frontend_ssl = false;
                }
                Some(message) => {
                    if matches!(message, PgWireFrontendMessage::Startup(_)) {
                        self.context.awaiting_frontend_startup = false;
                    }
                    return Ok(message);
                }
                None => self.fill_input().await?,
            }
        }
    }

    /// Checks the announced length of the next message. `pgwire` checks startup messages itself.
    fn check_message_size(&self) -> Result<()> {
        let header = self.input.first_chunk::<5>().filter(|_| !self.context.awaiting_frontend_startup);
        let size = header.map_or(0, |[_, length @ ..]| u32::from_be_bytes(*length) as usize);
        if size > self.max_message_bytes {
            let message =
                format!("a message of {size} bytes exceeds the limit of {}", self.max_message_bytes);
            return Err(Error::fatal(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(())
    }

    async fn fill_input(&mut self) -> Result<()> {
        self.input.reserve(READ_BUFFER_BYTES);
        match self.socket.read_buf(&mut self.input).await? {
            0 => Err(Error::fatal(sqlstate::CONNECTION_FAILURE, "the client closed the connection")),
            _ => Ok(()),
        }
    }

    /// Runs `work`, and drops it if the client cancels it or disconnects.
    pub(crate) async fn run_interruptibly<T>(
        &mut self,
        cancel: &mut CancelReceiver,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut work = Box::pin(work);
        loop {
            let has_room = self.input.len() < self.max_message_bytes;
            tokio::select! {
                biased;
                () = cancel.requested() => {
                    return Err(Error::new(sqlstate::QUERY_CANCELED, "canceling statement due to user request"));
                }
                result = &mut work => return result,
                filled = self.fill_input(), if has_room => filled?,
            }
        }
    }

    /// Buffers a message until the next flush.
    pub(crate) fn send(&mut self, message: impl Message) -> Result<()> {
        Ok(message.encode(&mut self.output)?)
    }

    pub(crate) fn send_error(&mut self, error: &Error) -> Result<()> {
        let severity = if error.is_fatal { "FATAL" } else { "ERROR" };
        self.send(ErrorResponse::new(diagnostic_fields(severity, error.code, &error.message)))
    }

    pub(crate) fn send_warning(&mut self, message: &str) -> Result<()> {
        self.send(NoticeResponse::new(diagnostic_fields("WARNING", sqlstate::WARNING, message)))
    }

    pub(crate) fn send_notice(&mut self, message: &str) -> Result<()> {
        self.send(NoticeResponse::new(diagnostic_fields("NOTICE", sqlstate::SUCCESSFUL_COMPLETION, message)))
    }

    pub(crate) async fn flush_if_full(&mut self) -> Result<()> {
        if self.output.len() >= WRITE_BUFFER_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Writes all buffered messages. Fails if the client reads nothing for [`STALL_TIMEOUT`].
    pub(crate) async fn flush(&mut self) -> Result<()> {
        while !self.output.is_empty() {
            let written = timeout(STALL_TIMEOUT, self.socket.write_buf(&mut self.output)).await;
            if written.map_err(io::Error::from)?? == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
        }
        timeout(STALL_TIMEOUT, self.socket.flush()).await.map_err(io::Error::from)??;
        Ok(())
    }

    /// Sends the error that ended the connection, if there is one, and closes the connection.
    pub(crate) async fn close(mut self, error: Option<Error>) {
        if let Some(error) = error {
            tracing::debug!(%error, "closing a PostgreSQL connection");
            let _ = self.send_error(&Error { is_fatal: true, ..error });
        }
        let _ = timeout(CLOSE_TIMEOUT, self.flush()).await;
        let _ = timeout(CLOSE_TIMEOUT, self.socket.shutdown()).await;
    }
}

fn diagnostic_fields(severity: &str, code: &str, message: &str) -> Vec<(u8, String)> {
    let message: String = message.chars().filter(|c| *c != '\0').take(MAX_DIAGNOSTIC_CHARS).collect();
    vec![(b'S', severity.to_owned()), (b'V', severity.to_owned()), (b'C', code.to_owned()), (b'M', message)]
}
