//! Accepts request lines as typed on a command line. `curl -g 'http://host/series?match[]=up{job="a"}'` sends
//! the quotes unescaped, and hyper rejects that with an empty 400 before any route runs.
//!
//! The filter sits between the socket and hyper. It percent-encodes such bytes in the request target, and
//! explains the rejection of a target that contains a space. It changes no other byte.
//!
//! To find the next request line, it parses headers with httparse, as hyper does, and skips a body with a
//! single `Content-Length`. After anything else (HTTP/2, chunked encoding, upgrades, pipelining, malformed
//! input), it passes the rest of the connection through. `differential_tests` checks it against hyper.

use std::borrow::Cow;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Bytes;
use httparse::{EMPTY_HEADER, Header, Status};
use percent_encoding::percent_encode_byte;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// An incomplete request head (the request line and headers) that exceeds this size is passed through
/// unchanged, which bounds the filter's buffer.
const MAX_HEAD_BYTES: usize = 128 << 10;
/// hyper's default limit.
const MAX_HEADERS: usize = 100;
/// Headers after which `Content-Length` does not determine where the next request starts.
const FRAMING_HEADERS: [&str; 3] = ["transfer-encoding", "upgrade", "expect"];

const SPACE_ERROR: &str =
    "the URL contains a space; encode it as %20, for example with curl --data-urlencode";

/// A connection whose request targets are escaped for hyper.
pub(crate) struct RequestLineFilter<S> {
    stream: S,
    state: ParserState,
    /// An incomplete head.
    partial: Vec<u8>,
    /// Filtered bytes that hyper has not read yet.
    output: Bytes,
    /// The unwritten part of the response that replaces hyper's empty 400.
    rejection: Option<Bytes>,
}

/// The expected next input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParserState {
    Head,
    /// The given number of body bytes, followed by a head.
    Body(u64),
    /// Arbitrary bytes, which are passed through unchanged. This state is final.
    Passthrough,
}

impl ParserState {
    /// Returns the state after `read` bytes of a body that had `remaining` bytes left.
    fn after_body_bytes(remaining: u64, read: usize) -> Self {
        match remaining.checked_sub(read as u64) {
            Some(0) => Self::Head,
            Some(remaining) => Self::Body(remaining),
            // The read includes a pipelined request. Such requests are not typed by hand, so they need no
            // escaping.
            None => Self::Passthrough,
        }
    }
}

/// The result of parsing input that starts with a request head.
#[derive(Debug, PartialEq, Eq)]
enum ParsedHead {
    Partial,
    Unchanged(ParserState),
    /// The whole input, with the target escaped.
    Escaped(Vec<u8>, ParserState),
    SpaceInTarget,
}

fn parse_head(input: &[u8]) -> ParsedHead {
    let passthrough = ParsedHead::Unchanged(ParserState::Passthrough);
    // "PRI " starts the HTTP/2 preface.
    if input.starts_with(b"PRI ") || !input.first().is_some_and(u8::is_ascii_uppercase) {
        return passthrough;
    }
    // httparse cannot split the request line, because it rejects some of the targets that need escaping.
    let line = input.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
    let rest = &input[line.len()..];
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let next = match httparse::parse_headers(rest, &mut headers) {
        Ok(Status::Partial) if input.len() <= MAX_HEAD_BYTES => return ParsedHead::Partial,
        Ok(Status::Partial) => return passthrough,
        Ok(Status::Complete((size, headers))) => match body_length(headers) {
            Some(length) if !line.starts_with(b"CONNECT ") => {
                ParserState::after_body_bytes(length, rest.len() - size)
            }
            _ => ParserState::Passthrough,
        },
        Err(_) => ParserState::Passthrough,
    };
    let mut spaces = (0..line.len()).filter(|offset| line[*offset] == b' ');
    let (Some(first), Some(last)) = (spaces.next(), spaces.next_back()) else { return passthrough };
    if !line[last..].starts_with(b" HTTP/1.") {
        return passthrough;
    }
    if spaces.next().is_some() {
        return ParsedHead::SpaceInTarget;
    }
    match escape_target(&line[first + 1..last]) {
        Some(target) => ParsedHead::Escaped([&input[..=first], &target[..], &input[last..]].concat(), next),
        None => ParsedHead::Unchanged(next),
    }
}

/// Returns the escaped target, or `None` if it needs no escaping. Valid UTF-8 is kept, as hyper accepts it.
fn escape_target(target: &[u8]) -> Option<Vec<u8>> {
    let is_utf8 = std::str::from_utf8(target).is_ok();
    let needs_escape =
        |byte: &u8| matches!(byte, b'"' | b'<' | b'>' | b'`' | 0x7f) || !(is_utf8 || byte.is_ascii());
    target.iter().any(needs_escape).then(|| {
        let escaped = target.iter().flat_map(|byte| {
            if needs_escape(byte) {
                percent_encode_byte(*byte).as_bytes()
            } else {
                std::slice::from_ref(byte)
            }
        });
        escaped.copied().collect()
    })
}

/// Returns the body length, which is 0 without a `Content-Length` header. Returns `None` if that header is
/// repeated or malformed, or one of [`FRAMING_HEADERS`] is present.
fn body_length(headers: &[Header<'_>]) -> Option<u64> {
    let mut length = None;
    for Header { name, value } in headers {
        if name.eq_ignore_ascii_case("content-length") {
            if length.is_some() || !value.iter().all(u8::is_ascii_digit) {
                return None;
            }
            length = Some(std::str::from_utf8(value).ok()?.parse().ok()?);
        } else if FRAMING_HEADERS.iter().any(|framing| name.eq_ignore_ascii_case(framing)) {
            return None;
        }
    }
    Some(length.unwrap_or(0))
}

fn space_error_response() -> Bytes {
    let body = format!(r#"{{"status":"error","errorType":"bad_data","error":"{SPACE_ERROR}"}}"#);
    let head = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\nconnection: close";
    format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}

impl<S> RequestLineFilter<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, state: ParserState::Head, partial: vec![], output: Bytes::new(), rejection: None }
    }

    /// Processes the bytes of one read. Returns `true` if they can be passed to hyper unchanged, and `false`
    /// if the filter has buffered them.
    fn filter(&mut self, bytes: &[u8]) -> bool {
        match self.state {
            ParserState::Head => return self.filter_head(bytes),
            ParserState::Body(remaining) => {
                self.state = ParserState::after_body_bytes(remaining, bytes.len())
            }
            ParserState::Passthrough => {}
        }
        true
    }

    fn filter_head(&mut self, bytes: &[u8]) -> bool {
        // A head usually arrives in one read, in which case it is not copied.
        let mut input = Cow::Borrowed(bytes);
        if !self.partial.is_empty() {
            self.partial.extend_from_slice(bytes);
            input = Cow::Owned(std::mem::take(&mut self.partial));
        }
        match parse_head(&input) {
            ParsedHead::Partial if !bytes.is_empty() => {
                self.partial = input.into_owned();
                return false;
            }
            // At the end of the stream, hyper reports the truncated head.
            ParsedHead::Partial => self.state = ParserState::Passthrough,
            ParsedHead::Unchanged(next) => self.state = next,
            ParsedHead::Escaped(escaped, next) => (input, self.state) = (Cow::Owned(escaped), next),
            ParsedHead::SpaceInTarget => {
                (self.rejection, self.state) = (Some(space_error_response()), ParserState::Passthrough);
            }
        }
        let Cow::Owned(output) = input else { return true };
        self.output = output.into();
        false
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for RequestLineFilter<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let start = buffer.filled().len();
        while this.output.is_empty() {
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            if this.filter(&buffer.filled()[start..]) {
                return Poll::Ready(Ok(()));
            }
            buffer.set_filled(start);
        }
        let size = this.output.len().min(buffer.remaining());
        buffer.put_slice(&this.output.split_to(size));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> RequestLineFilter<S> {
    /// Writes the unwritten part of the `rejection` response. Returns `true` if the request was rejected, in
    /// which case hyper's own output is discarded.
    fn poll_reject(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let Some(rejection) = &mut self.rejection else { return Poll::Ready(Ok(false)) };
        while !rejection.is_empty() {
            let size = ready!(Pin::new(&mut self.stream).poll_write(context, rejection))?;
            if size == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            drop(rejection.split_to(size));
        }
        Poll::Ready(Ok(true))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RequestLineFilter<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if ready!(this.poll_reject(context))? {
            Poll::Ready(Ok(bytes.len()))
        } else {
            Pin::new(&mut this.stream).poll_write(context, bytes)
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if ready!(this.poll_reject(context))? {
            Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
        } else {
            Pin::new(&mut this.stream).poll_write_vectored(context, slices)
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod differential_tests;
#[cfg(test)]
mod tests;
