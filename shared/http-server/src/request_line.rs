//! Requests as people write them on a command line: `curl -g 'http://…/series?match[]=up{job="a"}'` sends its quotes as they
//! are. The HTTP library refuses such a request before any route is reached, and without a word.
//!
//! Between the socket and the library, this escapes what the library would refuse, and says what to do where a space makes
//! the request ambiguous. Nothing else is touched: of HTTP/1 connections it follows where heads begin, and it steps aside
//! for good where that takes more than a length (HTTP/2, chunked bodies, upgrades, requests sent ahead).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Longer heads are left to the library, which refuses them.
const MAX_HEAD_BYTES: usize = 128 << 10;

/// What a request gets whose line cannot be read.
const REFUSAL: &str = "the URL has a space: write it as %20, for instance with curl --data-urlencode";

/// A connection whose request lines are readable to the library.
pub(crate) struct RequestLines<S> {
    stream: S,
    at: Place,
    /// The beginning of a head, until all of it is there.
    held: Vec<u8>,
    /// A head that was changed or held, with what came behind it.
    changed: Bytes,
    /// What is written instead of the library's own refusal.
    refusal: Option<Bytes>,
}

/// What comes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Head,
    /// This many bytes, then a head.
    Body(u64),
    /// Nothing that is looked at.
    Anything,
}

impl Place {
    /// What comes after some bytes of a body.
    fn after(left: u64, bytes: usize) -> Self {
        match left.checked_sub(bytes as u64) {
            Some(0) => Self::Head,
            Some(left) => Self::Body(left),
            // Requests sent ahead: nobody who writes by hand does that.
            None => Self::Anything,
        }
    }
}

/// What the first bytes of a request are.
#[derive(Debug, PartialEq, Eq)]
enum Head {
    /// Not all there yet.
    Part,
    /// Readable as it is.
    Fine(Place),
    /// Readable like this.
    Changed(Vec<u8>, Place),
    /// Not readable.
    Refused,
}

impl<S> RequestLines<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, at: Place::Head, held: vec![], changed: Bytes::new(), refusal: None }
    }

    /// Looks at bytes where a head begins. Returns whether they go on as they are.
    fn take_head(&mut self, bytes: &[u8]) -> bool {
        let head = match self.held.is_empty() {
            true => read_head(bytes),
            false => {
                self.held.extend_from_slice(bytes);
                read_head(&self.held)
            }
        };
        match head {
            Head::Part => {
                if self.held.is_empty() {
                    self.held.extend_from_slice(bytes);
                }
                return false;
            }
            Head::Changed(changed, next) => {
                self.held.clear();
                (self.changed, self.at) = (changed.into(), next);
                return false;
            }
            Head::Fine(next) => self.at = next,
            Head::Refused => (self.refusal, self.at) = (Some(refusal()), Place::Anything),
        }
        self.changed = std::mem::take(&mut self.held).into();
        self.changed.is_empty()
    }
}

fn refusal() -> Bytes {
    let body = format!(r#"{{"status":"error","errorType":"bad_data","error":"{REFUSAL}"}}"#);
    let head = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\nconnection: close";
    format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}

/// Reads what begins a request, or more than one.
fn read_head(bytes: &[u8]) -> Head {
    // HTTP/2 begins so; other first bytes are no method and for the library to refuse.
    if bytes.starts_with(b"PRI ") || !bytes.first().is_some_and(u8::is_ascii_uppercase) {
        return Head::Fine(Place::Anything);
    }
    let Some(end) = end_of_head(bytes) else {
        return if bytes.len() > MAX_HEAD_BYTES { Head::Fine(Place::Anything) } else { Head::Part };
    };
    let (head, behind) = bytes.split_at(end);
    let mut lines = head.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    let line = lines.next().unwrap_or_default();
    let next = body_length(lines).map_or(Place::Anything, |length| Place::after(length, behind.len()));
    let mut spaces = line.iter().enumerate().filter(|(_, byte)| **byte == b' ').map(|(at, _)| at);
    let (Some(first), Some(last)) = (spaces.next(), spaces.next_back()) else {
        return Head::Fine(Place::Anything);
    };
    if !line[last + 1..].starts_with(b"HTTP/1.") {
        return Head::Fine(Place::Anything);
    }
    let target = &line[first + 1..last];
    if target.contains(&b' ') {
        return Head::Refused;
    }
    let is_text = std::str::from_utf8(target).is_ok();
    let is_refused = |byte: u8| matches!(byte, b'"' | b'<' | b'>' | b'`' | 0x7f) || (!is_text && byte > 0x7f);
    if !target.iter().any(|byte| is_refused(*byte)) {
        return Head::Fine(next);
    }
    let mut changed = Vec::with_capacity(bytes.len() + 64);
    changed.extend_from_slice(&line[..=first]);
    for byte in target {
        match is_refused(*byte) {
            true => changed.extend_from_slice(format!("%{byte:02X}").as_bytes()),
            false => changed.push(*byte),
        }
    }
    changed.extend_from_slice(&bytes[last..]);
    Head::Changed(changed, next)
}

/// Where the first empty line ends. As the library has it, a line feed alone ends a line too: scripts write so.
fn end_of_head(bytes: &[u8]) -> Option<usize> {
    let mut lines = bytes.iter().enumerate().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at + 1);
    lines.find_map(|line| match &bytes[line..] {
        [b'\n', ..] => Some(line + 1),
        [b'\r', b'\n', ..] => Some(line + 2),
        _ => None,
    })
}

/// The length of the body behind a head's lines; `None` where more than a length says where it ends.
fn body_length<'a>(lines: impl Iterator<Item = &'a [u8]>) -> Option<u64> {
    let mut length = None;
    for line in lines.filter(|line| !line.is_empty()) {
        let colon = line.iter().position(|byte| *byte == b':')?;
        let (name, value) = (&line[..colon], line[colon + 1..].trim_ascii());
        if name.eq_ignore_ascii_case(b"content-length") {
            if length.is_some() || !value.iter().all(u8::is_ascii_digit) {
                return None;
            }
            length = Some(std::str::from_utf8(value).ok()?.parse().ok()?);
        } else if ["transfer-encoding", "upgrade", "expect"]
            .iter()
            .any(|other| name.eq_ignore_ascii_case(other.as_bytes()))
        {
            return None;
        }
    }
    Some(length.unwrap_or(0))
}

impl<S: AsyncRead + Unpin> AsyncRead for RequestLines<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if !this.changed.is_empty() {
                let size = this.changed.len().min(into.remaining());
                into.put_slice(&this.changed.split_to(size));
                return Poll::Ready(Ok(()));
            }
            let before = into.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(context, into))?;
            let size = into.filled().len() - before;
            match this.at {
                // The end: what there is of a head is for the library to refuse.
                _ if size == 0 => {
                    this.changed = std::mem::take(&mut this.held).into();
                    if this.changed.is_empty() {
                        return Poll::Ready(Ok(()));
                    }
                }
                Place::Head => {
                    if this.take_head(&into.filled()[before..]) {
                        return Poll::Ready(Ok(()));
                    }
                    into.set_filled(before);
                }
                Place::Body(left) => {
                    this.at = Place::after(left, size);
                    return Poll::Ready(Ok(()));
                }
                Place::Anything => return Poll::Ready(Ok(())),
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> RequestLines<S> {
    /// Writes the refusal, where there is one, and then takes what the library says for written.
    fn poll_refuse(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let Some(refusal) = &mut self.refusal else { return Poll::Ready(Ok(false)) };
        while !refusal.is_empty() {
            let size = ready!(Pin::new(&mut self.stream).poll_write(context, refusal))?;
            if size == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            drop(refusal.split_to(size));
        }
        Poll::Ready(Ok(true))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RequestLines<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        match ready!(this.poll_refuse(context))? {
            true => Poll::Ready(Ok(bytes.len())),
            false => Pin::new(&mut this.stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        match ready!(this.poll_refuse(context))? {
            true => Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum())),
            false => Pin::new(&mut this.stream).poll_write_vectored(context, slices),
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
mod tests {
    use axum::Router;
    use axum::extract::RawQuery;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tricord_auth::Authenticator;
    use tricord_runtime::Shutdown;

    use super::*;
    use crate::{bind, serve_http};

    /// Sends pieces over one connection, each when all answers to those before have come, and returns what came.
    async fn talk(pieces: &[(&[u8], &str)]) -> String {
        let listener = bind("127.0.0.1:0", "--http-listen").await.unwrap();
        let address = listener.local_addr().unwrap();
        let echo =
            async |RawQuery(query): RawQuery, body: String| format!("<{}|{body}>", query.unwrap_or_default());
        tokio::spawn(serve_http(
            listener,
            Router::new().fallback(echo),
            Shutdown::new(),
            Authenticator::default(),
        ));
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut came = String::new();
        for (piece, until) in pieces {
            stream.write_all(piece).await.unwrap();
            while !came.ends_with(until) {
                let mut bytes = [0; 1024];
                let size = stream.read(&mut bytes).await.unwrap();
                assert!(size > 0, "closed after {came}");
                came.push_str(&String::from_utf8_lossy(&bytes[..size]));
            }
        }
        came
    }

    #[tokio::test]
    async fn quotes_in_a_url_are_read_on_every_request_of_a_connection() {
        let body =
            b"POST /?a<b> HTTP/1.1\r\nHost: x\r\nContent-Length: 24\r\n\r\nGET /?\"c\" HTTP/1.1\r\n\r\n..";
        let came = talk(&[
            (b"GET /?match[]=up{job=\"old\"} HTTP/1.1\r\nHost: x\r\n\r\n", "=up{job=%22old%22}|>"),
            (body, "<a%3Cb%3E|GET /?\"c\" HTTP/1.1\r\n\r\n..>"),
            (b"GET /?\"d", ""),
            (b"\" HTTP/1.1\r\nHost", ""),
            (b": x\r\n\r\n", "<%22d%22|>"),
            (b"GET /?plain HTTP/1.1\r\nHost: x\r\n\r\n", "<plain|>"),
            (b"GET /?\xff` HTTP/1.1\r\nHost: x\r\n\r\n", "<%FF%60|>"),
            (
                b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n\"\"\r\n0\r\n\r\n",
                "<|\"\">",
            ),
            (b"GET /?after HTTP/1.1\r\nHost: x\r\n\r\n", "<after|>"),
        ])
        .await;
        assert_eq!(came.matches("HTTP/1.1 200 OK").count(), 7, "{came}");
    }

    #[tokio::test]
    async fn lines_may_end_with_a_line_feed_alone() {
        let came = talk(&[
            (b"GET /?a HTTP/1.1\nHost: x\n\n", "<a|>"),
            (b"POST /?\"b\" HTTP/1.1\nHost: x\nContent-Length: 2\n\n\n\n", "<%22b%22|\n\n>"),
            (b"GET /?c HTTP/1.1\nHost: x\n\r\n", "<c|>"),
        ])
        .await;
        assert_eq!(came.matches("HTTP/1.1 200 OK").count(), 3, "{came}");
    }

    #[tokio::test]
    async fn a_space_in_a_url_is_refused_with_words() {
        let came = talk(&[(b"GET /?query=a b HTTP/1.1\r\nHost: x\r\n\r\n", "}")]).await;
        assert!(came.starts_with("HTTP/1.1 400") && came.contains("%20"), "{came}");
        assert_eq!(came.matches("HTTP/1.1").count(), 1, "{came}");
    }

    #[test]
    fn where_a_length_does_not_tell_nothing_is_touched() {
        let untouched = Head::Fine(Place::Anything);
        assert_eq!(read_head(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), untouched);
        assert_eq!(read_head(b"\x16\x03\x01"), untouched);
        assert_eq!(read_head(&vec![b'A'; MAX_HEAD_BYTES + 1]), untouched);
        assert_eq!(read_head(b"GET / HTTP/1.1\r\nHost"), Head::Part);
        let head = |lines: &str| read_head(format!("POST / HTTP/1.1\r\n{lines}\r\n\r\nab").as_bytes());
        assert_eq!(head("content-length: 5"), Head::Fine(Place::Body(3)));
        assert_eq!(head("Content-Length: 2"), Head::Fine(Place::Head));
        for lines in [
            "a: b",
            "Content-Length: 1",
            "Content-Length: 2\r\nContent-Length: 2",
            "Expect: 100-continue",
            "Content-Length: +2",
        ] {
            assert_eq!(head(lines), untouched, "{lines}");
        }
    }
}
