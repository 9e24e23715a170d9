//! Prometheus remote read: the client fetches raw samples and evaluates PromQL itself.
//!
//! The queries of a request run sequentially, so only one query's series are in memory at a time. The
//! protocol cannot carry warnings, so a missing shard fails the request. The HTTP handler is in `api`.

mod chunks;
mod frames;
mod samples;
mod wire;

use std::pin::pin;
use std::time::Instant;

use axum::body::Body;
use bytes::Bytes;
use futures::Stream;
use prost::Message;
use tokio::sync::mpsc;
use tricord_engine::resources::QueryResources;
use tricord_engine::series_reader::{MIN_DOWNSAMPLED_AGE_MS, SeriesReader};
use tricord_engine::{Error, TenantSet};
use tricord_model::downsampling::{RESOLUTION_NOTICE, format_interval};
use tricord_model::{Labels, SeriesPoints, with_regex_budget};

use crate::panics::guard_task;
use crate::response_body::{self, PERMIT_RELEASE_DELAY, receiver_stream};
use crate::state::Proxy;
use frames::FrameEncoder;
use wire::{ReadSelection, pb};

/// Maximum size of a request after decompression.
const MAX_REQUEST_BYTES: usize = 4 << 20;
/// Maximum number of queries per request.
const MAX_QUERIES: usize = 256;
/// Maximum number of frame batches that are buffered for a slow client.
const MAX_QUEUED_BATCHES: usize = 1;

/// The response type that was negotiated with the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseFormat {
    /// One message with all samples.
    Samples,
    /// A stream of frames with chunks.
    Chunks,
}

/// A decoded and validated request.
#[derive(Debug)]
pub(crate) struct ReadRequest {
    tenants: TenantSet,
    selections: Vec<ReadSelection>,
    /// The first supported response type that the client accepts.
    pub(crate) format: ResponseFormat,
    /// The federation members to read, separated by commas. If it is empty, all members are read.
    pub(crate) clusters: String,
}

impl ReadRequest {
    /// Decodes a request body, which is protobuf in the Snappy block format.
    ///
    /// # Errors
    /// [`Error::BadData`] if the body is malformed, exceeds a limit, or accepts no supported response type.
    pub(crate) fn decode(tenants: TenantSet, body: &[u8]) -> Result<Self, Error> {
        let invalid = |stage: &str, reason: &dyn std::fmt::Display| {
            Error::BadData(format!("invalid remote read request: {stage}: {reason}"))
        };
        let size = snap::raw::decompress_len(body).map_err(|error| invalid("snappy", &error))?;
        if size > MAX_REQUEST_BYTES {
            let text = format!("decompressed size of {size} bytes exceeds the limit of {MAX_REQUEST_BYTES}");
            return Err(invalid("snappy", &text));
        }
        let bytes = snap::raw::Decoder::new().decompress_vec(body);
        let bytes = bytes.map_err(|error| invalid("snappy", &error))?;
        let request =
            pb::ReadRequest::decode(bytes.as_slice()).map_err(|error| invalid("protobuf", &error))?;
        if request.queries.len() > MAX_QUERIES {
            let text = format!(
                "{} queries exceed the limit of {MAX_QUERIES}; split them into several requests",
                request.queries.len()
            );
            return Err(invalid("queries", &text));
        }
        let format = negotiate_format(&request.accepted_response_types)?;
        let selections = with_regex_budget(|| {
            request.queries.into_iter().map(ReadSelection::from_proto).collect::<Result<Vec<_>, _>>()
        });
        let selections = selections.map_err(|error| invalid("matchers", &error))??;
        Ok(Self { tenants, selections, format, clusters: String::new() })
    }
}

/// Returns whether `body` is a valid remote read request. For fuzzing.
#[doc(hidden)]
#[must_use]
pub fn is_read_request(body: &[u8]) -> bool {
    ReadRequest::decode(TenantSet::default(), body).is_ok()
}

/// Selects the first supported type in `accepted`. An empty list means `SAMPLES`.
fn negotiate_format(accepted: &[i32]) -> Result<ResponseFormat, Error> {
    use pb::read_request::ResponseType;
    let supported = accepted.iter().find_map(|kind| ResponseType::try_from(*kind).ok());
    match supported {
        Some(ResponseType::StreamedXorChunks) => Ok(ResponseFormat::Chunks),
        Some(ResponseType::Samples) => Ok(ResponseFormat::Samples),
        None if accepted.is_empty() => Ok(ResponseFormat::Samples),
        None => Err(Error::BadData(format!(
            "none of the accepted response types {accepted:?} is supported: accept SAMPLES (0) or \
             STREAMED_XOR_CHUNKS (1)"
        ))),
    }
}

/// A request in progress. Dropping it cancels its fragments on the data nodes.
struct RemoteReadSession {
    proxy: Proxy,
    reader: SeriesReader,
    selections: std::iter::Enumerate<std::vec::IntoIter<ReadSelection>>,
    started: Instant,
    /// The memory reserved for the current query's series.
    series_memory: QueryResources,
}

impl RemoteReadSession {
    async fn start(proxy: &Proxy, request: ReadRequest) -> Result<Self, Error> {
        let started = Instant::now();
        let reader = SeriesReader::start(proxy.engine(), request.tenants).await?;
        let reader = reader.with_federation(proxy.engine(), &request.clusters);
        Ok(Self {
            proxy: proxy.clone(),
            reader,
            selections: request.selections.into_iter().enumerate(),
            started,
            series_memory: QueryResources::default(),
        })
    }

    /// Runs the next query. Returns its index in the request and its series sorted by labels, or `None` after
    /// the last query.
    async fn read_next_query(&mut self) -> Result<Option<(usize, Vec<(Labels, SeriesPoints)>)>, Error> {
        self.series_memory = QueryResources::default();
        let Some((query_index, selection)) = self.selections.next() else { return Ok(None) };
        if selection.is_empty() {
            return Ok(Some((query_index, vec![])));
        }
        let (series, resources) =
            self.reader.read(self.proxy.engine(), selection.query, selection.series_only).await?;
        self.series_memory = resources;
        Ok(Some((query_index, series)))
    }

    /// Returns a warning if the queries so far have read downsampled data.
    fn warning(&self) -> Option<String> {
        let resolution_ms = self.reader.resolution_ms;
        (resolution_ms > 0).then(|| format!("{RESOLUTION_NOTICE} {}", format_interval(resolution_ms)))
    }

    fn record_outcome(&self, result: Result<(), &Error>) {
        let outcome = result.map_or_else(|error| error.kind().as_str(), |()| "ok");
        self.proxy.record_query("read", outcome, self.started);
    }
}

/// Runs a request with the response type `SAMPLES` and returns the body as one Snappy block, and a warning.
///
/// # Errors
/// Fails like any other query, and with [`Error::Unavailable`] if a shard has no live replica.
pub(crate) async fn samples_body(
    proxy: &Proxy,
    request: ReadRequest,
) -> Result<(Body, Option<String>), Error> {
    let mut session = RemoteReadSession::start(proxy, request).await?;
    let result = encode_all_samples(&mut session).await;
    session.record_outcome(result.as_ref().map(|_| ()));

    let warning = session.warning();
    let body = response_body::build_body(response_body::bytes_writer(result?), session.reader.resources)?;
    Ok((body, warning))
}

async fn encode_all_samples(session: &mut RemoteReadSession) -> Result<Vec<u8>, Error> {
    let memory = session.proxy.engine().memory().clone();
    let max_bytes = session.proxy.config().max_partial_bytes.as_u64();
    let mut response = Vec::new();
    while let Some((_, series)) = session.read_next_query().await? {
        let encoded = tricord_runtime::blocking(move || {
            samples::append_result(series, &mut response);
            response
        });
        response = encoded.await;
        if response.len() as u64 > max_bytes {
            return Err(Error::Execution(format!(
                "remote read response exceeds the limit of {max_bytes} bytes; request fewer series or a \
                 shorter range, accept STREAMED_XOR_CHUNKS, or raise the proxy's max_partial_bytes"
            )));
        }
        session.reader.resources.resize(response.len() as u64, &memory)?;
    }
    let compressed = tricord_runtime::blocking(move || snap::raw::Encoder::new().compress_vec(&response));
    let compressed = compressed.await.map_err(|error| Error::Internal(format!("snappy: {error}")))?;
    session.reader.resources.resize(compressed.len() as u64, &memory)?;
    Ok(compressed)
}

/// Returns the longest downsampling interval of the queries after the first, or 0. The warning header precedes their
/// results, which may not fit into memory together, so those that are old enough run an additional time.
async fn probe_later_resolution(proxy: &Proxy, request: &ReadRequest) -> Result<i64, Error> {
    let raw_from_ms = tricord_runtime::now_ms() - MIN_DOWNSAMPLED_AGE_MS;
    let mut selections: Vec<ReadSelection> = request.selections.iter().skip(1).cloned().collect();
    selections.retain(|selection| !selection.series_only && selection.query.start_ms < raw_from_ms);
    if selections.is_empty() {
        return Ok(0);
    }

    let probe = ReadRequest {
        tenants: request.tenants.clone(),
        selections,
        format: request.format,
        clusters: request.clusters.clone(),
    };
    let mut session = RemoteReadSession::start(proxy, probe).await?;
    loop {
        let result = session.read_next_query().await;
        if result.inspect_err(|error| session.record_outcome(Err(error)))?.is_none() {
            return Ok(session.reader.resolution_ms);
        }
    }
}

/// Runs a request with the response type `STREAMED_XOR_CHUNKS` and returns the body as a stream, and a warning.
///
/// # Errors
/// Fails like [`samples_body`] if a query fails before the stream starts. A later error aborts the stream.
pub(crate) async fn stream_chunks(
    proxy: &Proxy,
    request: ReadRequest,
) -> Result<(impl Stream<Item = Result<Bytes, Error>> + use<>, Option<String>), Error> {
    let later_resolution_ms = probe_later_resolution(proxy, &request).await?;
    let mut session = RemoteReadSession::start(proxy, request).await?;
    session.reader.resolution_ms = later_resolution_ms;

    let first = match session.read_next_query().await {
        Ok(first) => first,
        Err(error) => {
            session.record_outcome(Err(&error));
            return Err(error);
        }
    };
    let warning = session.warning();

    let (sender, receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
    let sending = async move {
        let result = tokio::select! {
            result = send_all(&mut session, first, &sender) => result,
            // The client disconnected. Dropping the other future cancels the running query.
            () = sender.closed() => Err(client_disconnected()),
        };
        session.record_outcome(result.as_ref().copied());
        if let Err(error) = result {
            tracing::debug!(%error, "remote read aborted");
            // Ignore a send failure, because the client may have disconnected.
            let _ = sender.try_send(Err(error));
            return;
        }
        // The empty batch marks the end of the response. Release the permit first, because sending the marker
        // waits for a slow client to read the last batch.
        let timeout = session.proxy.settings().query_timeout;
        drop(session);
        let _ = tokio::time::timeout(timeout, sender.send(Ok(Bytes::new()))).await;
    };
    tokio::spawn(guard_task(sending, proxy.metrics().panics.clone()));
    Ok((receiver_stream(receiver), warning))
}

fn client_disconnected() -> Error {
    Error::Canceled("client disconnected".to_owned())
}

async fn send_all(
    session: &mut RemoteReadSession,
    first: Option<(usize, Vec<(Labels, SeriesPoints)>)>,
    sender: &mpsc::Sender<Result<Bytes, Error>>,
) -> Result<(), Error> {
    let timeout = session.proxy.settings().query_timeout;
    let mut next = first;
    while let Some((query_index, series)) = next {
        let mut frames = FrameEncoder::new(query_index, series);
        let release_permit_at = tokio::time::Instant::now() + PERMIT_RELEASE_DELAY;
        loop {
            let encoding = tricord_runtime::blocking(move || {
                let batch = frames.next_batch();
                (frames, batch)
            });
            let (returned_encoder, batch) = encoding.await;
            frames = returned_encoder;
            let Some(batch) = batch else { break };
            let mut sending = pin!(sender.send(Ok(batch.into())));
            let mut sent = tokio::time::timeout_at(release_permit_at, &mut sending).await;
            if sent.is_err() {
                session.reader.resources.release_permit();
                sent = tokio::time::timeout(timeout, sending).await;
            }
            match sent {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(client_disconnected()),
                Err(_) => {
                    return Err(Error::Timeout(
                        "write timeout: the remote read client is reading too slowly".to_owned(),
                    ));
                }
            }
        }
        next = session.read_next_query().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http_status::HttpStatus;

    #[test]
    fn selects_first_supported_response_type() {
        assert_eq!(negotiate_format(&[]).unwrap(), ResponseFormat::Samples);
        assert_eq!(negotiate_format(&[9, 1, 0]).unwrap(), ResponseFormat::Chunks);
        assert_eq!(negotiate_format(&[0, 1]).unwrap(), ResponseFormat::Samples);
        assert!(negotiate_format(&[9]).unwrap_err().to_string().contains("[9]"));
    }

    #[test]
    fn rejects_malformed_and_oversized_requests() {
        let rejection = |body: &[u8]| {
            let error = ReadRequest::decode(TenantSet::default(), body).unwrap_err();
            assert_eq!(error.kind().status(), 400);
            error.to_string()
        };
        assert!(rejection(b"").contains("snappy"));
        // The header claims a decompressed size of 4 GiB minus one byte.
        assert!(
            rejection(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]).contains("decompressed size of 4294967295 bytes")
        );
        let snappy = |bytes: &[u8]| snap::raw::Encoder::new().compress_vec(bytes).unwrap();
        assert!(rejection(&snappy(b"\x0a\xff")).contains("protobuf"));
        let many = pb::ReadRequest { queries: vec![pb::Query::default(); 257], ..Default::default() };
        assert!(rejection(&snappy(&many.encode_to_vec())).contains("257 queries"));
        let empty = ReadRequest::decode(TenantSet::default(), &snappy(b"")).unwrap();
        assert_eq!((empty.selections.len(), empty.format), (0, ResponseFormat::Samples));
    }
}
