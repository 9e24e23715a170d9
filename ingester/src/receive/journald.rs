//! The receiver for `systemd-journal-upload`: `POST /journald/upload`.
//!
//! A host's first upload contains its entire journal in one body, so the body is written in batches while it
//! arrives. After a failure, the client restarts from the end of its last successful upload. Records that are
//! rejected permanently must therefore not fail the upload.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING};
use http::{HeaderValue, StatusCode};
use http_body_util::BodyExt;
use tokio::time::Instant;
use tricord_model::Tenant;

use super::arrived::{self, Routing};
use super::{Observed, header, logs, tenant};
use crate::decode::logs::journald::{MAX_BATCH_BYTES, Reader, decode};
use crate::error::Error;
use crate::in_flight::Held;
use crate::ingester::Ingester;
use crate::outcome::Outcome;
use crate::route::RecordIdentity;

/// How long one batch may wait for the tenant's rate limit before the upload fails.
const RATE_LIMIT_TIMEOUT: Duration = Duration::from_secs(3600);
/// The body is decompressed and parsed in chunks of this size.
const STEP_BYTES: usize = 16 << 10;
const STEP_LIMIT: usize = 16 << 20;
/// Limits the zstd window to 2^23 bytes, which is more than clients use.
const ZSTD_WINDOW_LOG: u32 = 23;

pub(super) async fn upload(ingester: Arc<Ingester>, request: Request) -> Response {
    let observed = Observed::new(&ingester, "journald");
    let result = received(&observed, request).await;
    let mut response = match &result {
        Ok(outcome) if outcome.rejected.fails() => {
            (StatusCode::OK, format!("OK, but {}\n", logs::refused(&outcome.rejected))).into_response()
        }
        Ok(_) => (StatusCode::OK, "OK\n").into_response(),
        Err(_) => logs::answer(&result),
    };
    // Signals to the client that it may compress later uploads.
    response.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("zstd"));
    observed.response(response)
}

async fn received(observed: &Observed<'_>, request: Request) -> Result<Outcome, Error> {
    let (parts, mut body) = request.into_parts();
    let mut unpacker = match header(&parts.headers, &CONTENT_ENCODING) {
        "" | "identity" => None,
        "zstd" => {
            Some(Unpacker::new().map_err(|error| Error::Internal(format!("cannot unpack zstd: {error}")))?)
        }
        encoding => return Err(Error::Unsupported(format!("encoding {encoding:?}: use none or zstd"))),
    };
    let tenant = tenant(&parts.headers)?;
    let mut held = observed.ingester.in_flight.begin();
    held.grow(MAX_BATCH_BYTES)?;
    let (mut reader, mut all) = (Reader::default(), Outcome::default());
    while let Some(data) = next(observed, &mut body).await? {
        for step in data.chunks(STEP_BYTES) {
            match &mut unpacker {
                Some(unpacker) => reader.feed(unpacker.unpack(step)?)?,
                None => reader.feed(step)?,
            }
            while let Some(batch) = reader.take_batch() {
                write(observed, &tenant, batch, &mut all).await?;
            }
        }
    }
    reader.finish()?;
    write(observed, &tenant, reader.take(), &mut all).await?;
    Ok(all)
}

/// Decompresses a body incrementally. Clients compress each buffer separately, so the body is a sequence of
/// zstd frames.
struct Unpacker(zstd::stream::write::Decoder<'static, Room>);

/// A size-limited buffer for the decompressed bytes of one chunk.
#[derive(Default)]
struct Room(Vec<u8>);

impl Write for Room {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > STEP_LIMIT {
            return Err(io::Error::other("it grows too much"));
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Unpacker {
    fn new() -> io::Result<Self> {
        let mut decoder = zstd::stream::write::Decoder::new(Room::default())?;
        decoder.window_log_max(ZSTD_WINDOW_LOG)?;
        Ok(Self(decoder))
    }

    /// Feeds a chunk to the decoder and returns the output that is available so far.
    fn unpack(&mut self, step: &[u8]) -> Result<&[u8], Error> {
        self.0.get_mut().0.clear();
        let unpacked = self.0.write_all(step).and_then(|()| self.0.flush());
        unpacked.map_err(|error| Error::Invalid(format!("body is not valid zstd: {error}")))?;
        Ok(&self.0.get_ref().0)
    }
}

/// Returns the next data frame of a body, or `None` at its end. The body timeout applies to each frame.
async fn next(observed: &Observed<'_>, body: &mut Body) -> Result<Option<Bytes>, Error> {
    let timeout = observed.ingester.config().body_timeout.into();
    loop {
        let frame = tokio::time::timeout(timeout, body.frame()).await.map_err(|_| {
            Error::SlowBody(format!("nothing more of the body came within {} seconds", timeout.as_secs_f64()))
        })?;
        let Some(frame) = frame else { return Ok(None) };
        let frame = frame.map_err(|error| Error::Invalid(format!("body broke off: {error}")))?;
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
}

/// Writes a batch and adds its outcome to `total`.
///
/// If the tenant is over its rate limit, waits without reading more of the body, which applies backpressure
/// to the client. Failing would restart the upload, and every attempt would spend the rate on the same first
/// batches.
async fn write(
    observed: &Observed<'_>,
    tenant: &Tenant,
    entries: Vec<u8>,
    all: &mut Outcome,
) -> Result<(), Error> {
    if entries.is_empty() {
        return Ok(());
    }
    let (entries, deadline) = (Bytes::from(entries), Instant::now() + RATE_LIMIT_TIMEOUT);
    let Outcome { written, rejected } = loop {
        match try_write(observed, tenant, entries.clone()).await {
            Err(Error::RateLimited { retry_after, .. }) if Instant::now() < deadline => {
                tokio::time::sleep(retry_after).await;
            }
            result => break result?,
        }
    };
    all.written.records += written.records;
    all.rejected.add(rejected);
    Ok(())
}

async fn try_write(observed: &Observed<'_>, tenant: &Tenant, entries: Bytes) -> Result<Outcome, Error> {
    let (size, decoded_limit) = (entries.len(), observed.ingester.config().max_decoded_bytes.as_usize());
    let mut held = observed.ingester.in_flight.begin();
    held.grow(size)?;
    let decode = move |held: &mut Held, routing: Routing<'_>| {
        let identity = RecordIdentity::from_body(&entries);
        logs::record(identity, size, decoded_limit, held, routing, |out| decode(&entries, out))?;
        Ok(size)
    };
    arrived::write(observed, tenant, size, held, decode).await
}
