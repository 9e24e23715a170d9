//! The receiver for the JSON line format of VictoriaMetrics, `POST /api/v1/import`, which `vmctl` uses.
//!
//! A body can hold an entire database, so it is written in batches while it arrives.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use http::header::CONTENT_ENCODING;
use http::request::Parts;
use tokio::time::Instant;
use tricord_model::Tenant;

use super::body::{ContentEncoding, discard, next_data_frame};
use super::{RequestMetricsGuard, header_value, tenant_from_headers, text};
use crate::decode::{DecodeBudget, json_lines};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;

/// A batch ends at the last complete line once this much text has arrived.
const BATCH_BYTES: usize = 2 << 20;
/// VictoriaMetrics limits lines to 10 MiB by default.
const MAX_LINE_BYTES: usize = 16 << 20;
/// The body is decompressed in chunks of this size, which gzip can expand to about 4 MiB.
const INPUT_CHUNK_BYTES: usize = 4 << 10;
/// Estimated memory of a decoded and routed batch, as a multiple of its text.
const DECODED_SIZE_FACTOR: usize = 4;
/// How long one batch is retried before the import fails.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);

/// Imports JSON lines. The query parameter `extra_label=name=value` adds a label to every series.
pub(super) async fn import(ingester: Arc<Ingester>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "json_lines");
    let (parts, mut body) = request.into_parts();
    let result = ingest(&metrics_guard, parts, &mut body).await;
    if result.as_ref().is_err_and(|error| !matches!(error, Error::BodyTimeout(_))) {
        discard(body, Instant::now() + Duration::from(ingester.config().body_timeout)).await;
    }
    metrics_guard.record_response(text::outcome_response(result))
}

async fn ingest(
    metrics_guard: &RequestMetricsGuard<'_>,
    parts: Parts,
    body: &mut Body,
) -> Result<WriteOutcome, Error> {
    let encoding = header_value(&parts.headers, &CONTENT_ENCODING);
    let is_gzip = match ContentEncoding::from_name(encoding) {
        Some(ContentEncoding::None) => false,
        Some(ContentEncoding::Gzip) => true,
        _ => {
            let message = format!("unsupported content encoding {encoding:?}; use none or gzip");
            return Err(Error::Unsupported(message));
        }
    };

    let mut import = ImportWriter {
        metrics_guard,
        tenant: tenant_from_headers(&parts.headers)?,
        extra_labels: text::parse_options(&parts.uri, "")?.extra_labels.into(),
        next_line: 1,
        total: WriteOutcome::default(),
    };

    let mut buffer = LineBuffer::new(metrics_guard.ingester.in_flight.begin());
    let timeout = Duration::from(metrics_guard.ingester.config().body_timeout);
    let invalid_gzip = |error: io::Error| Error::Invalid(format!("body is not valid gzip: {error}"));
    // Created with the first byte, because an empty body is valid regardless of its declared encoding.
    let mut gzip: Option<MultiGzDecoder<Vec<u8>>> = None;
    while let Some(data) = next_data_frame(body, timeout).await? {
        for chunk in data.chunks(INPUT_CHUNK_BYTES) {
            if is_gzip {
                let decoder = gzip.get_or_insert_with(|| MultiGzDecoder::new(Vec::new()));
                decoder.write_all(chunk).map_err(invalid_gzip)?;
                buffer.push(&std::mem::take(decoder.get_mut()))?;
            } else {
                buffer.push(chunk)?;
            }

            if let Some(lines) = buffer.take_batch() {
                import.write(lines).await?;
            }
        }
    }

    if let Some(decoder) = gzip {
        buffer.push(&decoder.finish().map_err(invalid_gzip)?)?;
    }
    import.write(std::mem::take(&mut buffer.text).into()).await?;
    Ok(import.total)
}

/// Decompressed text that has not been written yet.
struct LineBuffer {
    text: Vec<u8>,
    /// Length of the complete lines at the start of `text`.
    complete_bytes: usize,
    reservation: InFlightReservation,
    reserved_bytes: usize,
}

impl LineBuffer {
    fn new(reservation: InFlightReservation) -> Self {
        Self { text: Vec::new(), complete_bytes: 0, reservation, reserved_bytes: 0 }
    }

    /// Appends text. `bytes` is shorter than [`MAX_LINE_BYTES`], so only its first line can exceed the limit.
    fn push(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let line_end = memchr::memchr(b'\n', bytes).unwrap_or(bytes.len());
        if self.text.len() - self.complete_bytes + line_end > MAX_LINE_BYTES {
            return Err(Error::TooLarge(format!(
                "a line exceeds the limit of {} MiB; split the series over several lines",
                MAX_LINE_BYTES >> 20
            )));
        }
        if let Some(newline) = memchr::memrchr(b'\n', bytes) {
            self.complete_bytes = self.text.len() + newline + 1;
        }
        self.text.extend_from_slice(bytes);
        if self.text.capacity() > self.reserved_bytes {
            self.reservation.grow(self.text.capacity() - self.reserved_bytes)?;
            self.reserved_bytes = self.text.capacity();
        }
        Ok(())
    }

    /// Removes and returns the complete lines if they fill a batch.
    fn take_batch(&mut self) -> Option<Bytes> {
        if self.complete_bytes < BATCH_BYTES {
            return None;
        }
        let rest = self.text.split_off(std::mem::take(&mut self.complete_bytes));
        Some(std::mem::replace(&mut self.text, rest).into())
    }
}

/// Writes the batches of one request and sums their outcomes.
struct ImportWriter<'a> {
    metrics_guard: &'a RequestMetricsGuard<'a>,
    tenant: Tenant,
    extra_labels: Arc<[(String, String)]>,
    next_line: usize,
    total: WriteOutcome,
}

impl ImportWriter<'_> {
    /// Writes a batch. Transient errors are retried without reading more of the body, which applies
    /// backpressure to the client. Failing would make the client repeat all earlier batches.
    async fn write(&mut self, lines: Bytes) -> Result<(), Error> {
        self.metrics_guard.record_body_size(lines.len());
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let WriteOutcome { written, rejected } = loop {
            match self.try_write(lines.clone()).await {
                Ok(outcome) => break outcome,
                Err(error) => match error.retry_after() {
                    Some(wait) if Instant::now() + wait < deadline => tokio::time::sleep(wait).await,
                    _ => return Err(error),
                },
            }
        };
        self.next_line += memchr::memchr_iter(b'\n', &lines).count();
        self.total.written.samples += written.samples;
        self.total.rejected.add(rejected);
        Ok(())
    }

    async fn try_write(&self, lines: Bytes) -> Result<WriteOutcome, Error> {
        let ingester = self.metrics_guard.ingester;
        ingester.check_throttled(&self.tenant)?;
        let permit = ingester.admit(&self.tenant, lines.len()).await?;

        let estimated_bytes = lines.len() * DECODED_SIZE_FACTOR;
        let mut reservation = ingester.in_flight.begin();
        reservation.grow(estimated_bytes)?;
        let mut budget = DecodeBudget::new(ingester.config().max_decoded_bytes.as_usize());
        let first_line = self.next_line;
        let extra_labels = Arc::clone(&self.extra_labels);
        let ha = ingester.ha.clone();
        let decode = move || {
            let mut decoded = json_lines::decode(&lines, first_line, &extra_labels, &mut budget)?;
            if let Some(ha) = &ha {
                for series in &mut decoded.batch.series {
                    ha.remove_replica_label(&mut series.labels);
                }
            }
            Ok::<_, Error>((decoded, budget.used()))
        };
        let (decoded, used_bytes) = ingester.run_cpu_work(&self.tenant, estimated_bytes, decode).await?;
        reservation.grow(used_bytes.saturating_sub(estimated_bytes))?;
        permit.finish(ingester.write(&self.tenant, decoded, self.metrics_guard.protocol).await)
    }
}
