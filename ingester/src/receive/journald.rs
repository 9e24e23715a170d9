//! The receiver for `systemd-journal-upload`: `POST /journald/upload`.
//!
//! A host's first upload contains its entire journal in one body, so the body is written in batches while it
//! arrives. After a failure, the client restarts from the end of its last successful upload. Records that are
//! rejected permanently must therefore not fail the upload.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING};
use http::{HeaderValue, StatusCode};
use tokio::time::Instant;
use tricord_model::Tenant;

use super::body::next_data_frame;
use super::pipeline::{self, RoutingContext};
use super::{RequestMetricsGuard, header_value, logs, tenant_from_headers};
use crate::decode::logs::journald::{JournalReader, MAX_BATCH_BYTES, decode};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;
use crate::route::RecordIdentity;

/// How long one batch may wait for the tenant's rate limit before the upload fails.
const RATE_LIMIT_TIMEOUT: Duration = Duration::from_secs(3600);
/// The body is decompressed and parsed in chunks of this size.
const INPUT_CHUNK_BYTES: usize = 16 << 10;
const MAX_DECOMPRESSED_CHUNK_BYTES: usize = 16 << 20;
/// Limits the zstd window to 2^23 bytes, which is more than clients use.
const MAX_ZSTD_WINDOW_LOG: u32 = 23;

pub(super) async fn upload(ingester: Arc<Ingester>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "journald");
    let result = ingest(&metrics_guard, request).await;
    let mut response = match &result {
        Ok(outcome) if outcome.rejected.is_failure() => {
            (StatusCode::OK, format!("OK, but {}\n", logs::rejection_summary(&outcome.rejected)))
                .into_response()
        }
        Ok(_) => (StatusCode::OK, "OK\n").into_response(),
        Err(_) => logs::outcome_response(&result),
    };
    // Signals to the client that it may compress later uploads.
    response.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("zstd"));
    metrics_guard.record_response(response)
}

async fn ingest(metrics_guard: &RequestMetricsGuard<'_>, request: Request) -> Result<WriteOutcome, Error> {
    let (parts, mut body) = request.into_parts();
    let mut decompressor = match header_value(&parts.headers, &CONTENT_ENCODING) {
        "" | "identity" => None,
        "zstd" => Some(
            StreamingDecompressor::new()
                .map_err(|error| Error::Internal(format!("cannot create zstd decoder: {error}")))?,
        ),
        encoding => {
            return Err(Error::Unsupported(format!(
                "unsupported content encoding {encoding:?}; use none or zstd"
            )));
        }
    };

    let tenant = tenant_from_headers(&parts.headers)?;
    let mut reservation = metrics_guard.ingester.in_flight.begin();
    reservation.grow(MAX_BATCH_BYTES)?;

    let mut reader = JournalReader::default();
    let mut total = WriteOutcome::default();
    let timeout: Duration = metrics_guard.ingester.config().body_timeout.into();
    while let Some(data) = next_data_frame(&mut body, timeout).await? {
        for chunk in data.chunks(INPUT_CHUNK_BYTES) {
            match &mut decompressor {
                Some(decompressor) => reader.feed(decompressor.decompress(chunk)?)?,
                None => reader.feed(chunk)?,
            }
            while let Some(batch) = reader.take_batch() {
                write_batch(metrics_guard, &tenant, batch, &mut total).await?;
            }
        }
    }

    reader.finish()?;
    write_batch(metrics_guard, &tenant, reader.take_all(), &mut total).await?;
    Ok(total)
}

/// Decompresses a body incrementally. Clients compress each buffer separately, so the body is a sequence of
/// zstd frames.
struct StreamingDecompressor(zstd::stream::write::Decoder<'static, OutputBuffer>);

/// A size-limited buffer for the decompressed bytes of one chunk.
#[derive(Default)]
struct OutputBuffer(Vec<u8>);

impl Write for OutputBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MAX_DECOMPRESSED_CHUNK_BYTES {
            return Err(io::Error::other("compression ratio is too high"));
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl StreamingDecompressor {
    fn new() -> io::Result<Self> {
        let mut decoder = zstd::stream::write::Decoder::new(OutputBuffer::default())?;
        decoder.window_log_max(MAX_ZSTD_WINDOW_LOG)?;
        Ok(Self(decoder))
    }

    /// Feeds a chunk to the decoder and returns the output that is available so far.
    fn decompress(&mut self, chunk: &[u8]) -> Result<&[u8], Error> {
        self.0.get_mut().0.clear();
        let result = self.0.write_all(chunk).and_then(|()| self.0.flush());
        result.map_err(|error| Error::Invalid(format!("body is not valid zstd: {error}")))?;
        Ok(&self.0.get_ref().0)
    }
}

/// Writes a batch and adds its outcome to `total`.
///
/// If the tenant is over its rate limit, waits without reading more of the body, which applies backpressure
/// to the client. Failing would restart the upload, and every attempt would exhaust the rate limit on the
/// same first batches.
async fn write_batch(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    entries: Vec<u8>,
    total: &mut WriteOutcome,
) -> Result<(), Error> {
    if entries.is_empty() {
        return Ok(());
    }

    let entries = Bytes::from(entries);
    let deadline = Instant::now() + RATE_LIMIT_TIMEOUT;
    let WriteOutcome { written, rejected } = loop {
        match try_write_batch(metrics_guard, tenant, entries.clone()).await {
            Err(Error::RateLimited { retry_after, .. }) if Instant::now() < deadline => {
                tokio::time::sleep(retry_after).await;
            }
            result => break result?,
        }
    };

    total.written.records += written.records;
    total.rejected.add(rejected);
    Ok(())
}

async fn try_write_batch(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    entries: Bytes,
) -> Result<WriteOutcome, Error> {
    let size = entries.len();
    let mut reservation = metrics_guard.ingester.in_flight.begin();
    reservation.grow(size)?;
    let decode = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        let identity = RecordIdentity::from_body(&entries);
        logs::route_records(identity, size, reservation, routing, |out| decode(&entries, out))?;
        Ok(size)
    };
    pipeline::write(metrics_guard, tenant, size, reservation, decode).await
}
