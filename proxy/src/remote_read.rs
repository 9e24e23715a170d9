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
use tricord_model::{Labels, Points, with_regex_budget};
use tricord_proxy_engine::resources::QueryResources;
use tricord_proxy_engine::series_reader::SeriesReader;
use tricord_proxy_engine::{Error, Tenants};

use crate::outgoing::{self, TURN_ENDS_AFTER};
use crate::panics::guard_task;
use crate::state::Proxy;
use frames::Frames;
use wire::{Selection, pb};

/// Maximum size of a request after decompression.
const MAX_REQUEST_BYTES: usize = 4 << 20;
/// Maximum number of queries per request.
const MAX_QUERIES: usize = 256;
/// Maximum number of frame batches that are buffered for a slow client.
const BATCHES_AHEAD: usize = 1;

/// The response type that was negotiated with the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// One message with all samples.
    Samples,
    /// A stream of frames with chunks.
    Chunks,
}

/// A decoded and validated request.
#[derive(Debug)]
pub(crate) struct ReadRequest {
    tenants: Tenants,
    selections: Vec<Selection>,
    /// The first supported response type that the client accepts.
    pub(crate) form: Form,
}

impl ReadRequest {
    /// Decodes a request body, which is protobuf in the Snappy block format.
    ///
    /// # Errors
    /// [`Error::BadData`] if the body is malformed, exceeds a limit, or accepts no supported response type.
    pub(crate) fn decode(tenants: Tenants, body: &[u8]) -> Result<Self, Error> {
        let bad = |what: &str, why: &dyn std::fmt::Display| {
            Error::BadData(format!("cannot read the remote read request: {what}: {why}"))
        };
        let size = snap::raw::decompress_len(body).map_err(|error| bad("snappy", &error))?;
        if size > MAX_REQUEST_BYTES {
            let text = format!("it inflates to {size} bytes, more than {MAX_REQUEST_BYTES}");
            return Err(bad("snappy", &text));
        }
        let bytes = snap::raw::Decoder::new().decompress_vec(body);
        let bytes = bytes.map_err(|error| bad("snappy", &error))?;
        let request = pb::ReadRequest::decode(bytes.as_slice()).map_err(|error| bad("protobuf", &error))?;
        if request.queries.len() > MAX_QUERIES {
            let text = format!(
                "{} queries, more than {MAX_QUERIES}: ask in several requests",
                request.queries.len()
            );
            return Err(bad("queries", &text));
        }
        let form = form(&request.accepted_response_types)?;
        let selections = with_regex_budget(|| {
            request.queries.into_iter().map(Selection::of).collect::<Result<Vec<_>, _>>()
        });
        let selections = selections.map_err(|error| bad("matchers", &error))??;
        Ok(Self { tenants, selections, form })
    }
}

/// Returns whether `body` is a valid remote read request. For fuzzing.
#[doc(hidden)]
#[must_use]
pub fn is_read_request(body: &[u8]) -> bool {
    ReadRequest::decode(Tenants::default(), body).is_ok()
}

/// Selects the first supported type in `accepted`. An empty list means `SAMPLES`.
fn form(accepted: &[i32]) -> Result<Form, Error> {
    use pb::read_request::ResponseType;
    let known = accepted.iter().find_map(|kind| ResponseType::try_from(*kind).ok());
    match known {
        Some(ResponseType::StreamedXorChunks) => Ok(Form::Chunks),
        Some(ResponseType::Samples) => Ok(Form::Samples),
        None if accepted.is_empty() => Ok(Form::Samples),
        None => Err(Error::BadData(format!(
            "none of the accepted response types {accepted:?} is supported: accept SAMPLES (0) or \
             STREAMED_XOR_CHUNKS (1)"
        ))),
    }
}

/// A request in progress. Dropping it cancels its fragments on the data nodes.
struct Reading {
    proxy: Proxy,
    reader: SeriesReader,
    selections: std::iter::Enumerate<std::vec::IntoIter<Selection>>,
    started: Instant,
    /// The memory reserved for the current query's series.
    series: QueryResources,
}

impl Reading {
    async fn start(proxy: &Proxy, request: ReadRequest) -> Result<Self, Error> {
        let started = Instant::now();
        let reader = SeriesReader::start(proxy.engine(), request.tenants).await?;
        Ok(Self {
            proxy: proxy.clone(),
            reader,
            selections: request.selections.into_iter().enumerate(),
            started,
            series: QueryResources::default(),
        })
    }

    /// Runs the next query. Returns its index in the request and its series sorted by labels, or `None` after
    /// the last query.
    async fn next(&mut self) -> Result<Option<(usize, Vec<(Labels, Points)>)>, Error> {
        self.series = QueryResources::default();
        let Some((at, selection)) = self.selections.next() else { return Ok(None) };
        if selection.is_empty() {
            return Ok(Some((at, vec![])));
        }
        let (series, held) =
            self.reader.read(self.proxy.engine(), selection.query, selection.series_only).await?;
        self.series = held;
        Ok(Some((at, series)))
    }

    fn count(&self, result: Result<(), &Error>) {
        let outcome = result.map_or_else(|error| error.kind().as_str(), |()| "ok");
        self.proxy.count("read", outcome, self.started);
    }
}

/// Runs a request with the response type `SAMPLES` and returns the body as one Snappy block.
///
/// # Errors
/// Fails like any other query, and with [`Error::Unavailable`] if a shard has no live replica.
pub(crate) async fn samples(proxy: &Proxy, request: ReadRequest) -> Result<Body, Error> {
    let mut reading = Reading::start(proxy, request).await?;
    let result = all_samples(&mut reading).await;
    reading.count(result.as_ref().map(|_| ()));
    outgoing::body(outgoing::whole(result?), reading.reader.held)
}

async fn all_samples(reading: &mut Reading) -> Result<Vec<u8>, Error> {
    let memory = reading.proxy.engine().memory().clone();
    let max_bytes = reading.proxy.config().max_partial_bytes.as_u64();
    let mut answer = Vec::new();
    while let Some((_, series)) = reading.next().await? {
        let encoded = tricord_runtime::blocking(move || {
            samples::append_result(series, &mut answer);
            answer
        });
        answer = encoded.await;
        if answer.len() as u64 > max_bytes {
            return Err(Error::Execution(format!(
                "the answer has more than {max_bytes} bytes: ask for fewer series or a shorter range, accept \
                 STREAMED_XOR_CHUNKS, or raise the proxy's max_partial_bytes"
            )));
        }
        reading.reader.held.resize(answer.len() as u64, &memory)?;
    }
    let compressed = tricord_runtime::blocking(move || snap::raw::Encoder::new().compress_vec(&answer));
    let compressed = compressed.await.map_err(|error| Error::Internal(format!("snappy: {error}")))?;
    reading.reader.held.resize(compressed.len() as u64, &memory)?;
    Ok(compressed)
}

/// Runs a request with the response type `STREAMED_XOR_CHUNKS` and returns the body as a stream.
///
/// # Errors
/// Fails like [`samples`] if the first query fails. A later error aborts the stream.
pub(crate) async fn chunks(
    proxy: &Proxy,
    request: ReadRequest,
) -> Result<impl Stream<Item = Result<Bytes, Error>> + use<>, Error> {
    let mut reading = Reading::start(proxy, request).await?;
    let first = match reading.next().await {
        Ok(first) => first,
        Err(error) => {
            reading.count(Err(&error));
            return Err(error);
        }
    };
    let (sender, receiver) = mpsc::channel(BATCHES_AHEAD);
    let sending = async move {
        let result = tokio::select! {
            result = send_all(&mut reading, first, &sender) => result,
            // The client disconnected. Dropping the other future cancels the running query.
            () = sender.closed() => Err(gone()),
        };
        reading.count(result.as_ref().copied());
        if let Err(error) = result {
            tracing::debug!(%error, "a remote read broke off");
            // The client may have disconnected.
            let _ = sender.try_send(Err(error));
            return;
        }
        // Release the permit before waiting for a slow client to read the last batch.
        let patience = reading.proxy.settings().query_timeout;
        drop(reading);
        let _ = tokio::time::timeout(patience, sender.send(Ok(Bytes::new()))).await;
    };
    tokio::spawn(guard_task(sending, proxy.metrics().panics.clone()));
    Ok(body(receiver))
}

fn gone() -> Error {
    Error::Canceled("the reader has gone".to_owned())
}

async fn send_all(
    reading: &mut Reading,
    first: Option<(usize, Vec<(Labels, Points)>)>,
    sender: &mpsc::Sender<Result<Bytes, Error>>,
) -> Result<(), Error> {
    let patience = reading.proxy.settings().query_timeout;
    let mut next = first;
    while let Some((at, series)) = next {
        let mut frames = Frames::new(at, series);
        let turn_ends = tokio::time::Instant::now() + TURN_ENDS_AFTER;
        loop {
            let encoding = tricord_runtime::blocking(move || {
                let batch = frames.next_batch();
                (frames, batch)
            });
            let (rest, batch) = encoding.await;
            frames = rest;
            let Some(batch) = batch else { break };
            let mut sending = pin!(sender.send(Ok(batch.into())));
            let mut sent = tokio::time::timeout_at(turn_ends, &mut sending).await;
            if sent.is_err() {
                reading.reader.held.release_permit();
                sent = tokio::time::timeout(patience, sending).await;
            }
            match sent {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(gone()),
                Err(_) => return Err(Error::Timeout("the reader is too slow".to_owned())),
            }
        }
        next = reading.next().await?;
    }
    Ok(())
}

/// Yields batches until the empty batch that marks the end. Without that marker, the stream ends with an
/// error, so that the client cannot mistake a truncated response for a complete one.
fn body(receiver: mpsc::Receiver<Result<Bytes, Error>>) -> impl Stream<Item = Result<Bytes, Error>> {
    futures::stream::unfold(Some(receiver), |receiver| async {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(Ok(piece)) if piece.is_empty() => None,
            Some(Ok(piece)) => Some((Ok(piece), Some(receiver))),
            Some(Err(error)) => Some((Err(error), None)),
            None => Some((Err(Error::Internal("the remote read broke off".to_owned())), None)),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http_status::HttpStatus;

    #[test]
    fn the_first_known_kind_of_answer_is_taken() {
        assert_eq!(form(&[]).unwrap(), Form::Samples);
        assert_eq!(form(&[9, 1, 0]).unwrap(), Form::Chunks);
        assert_eq!(form(&[0, 1]).unwrap(), Form::Samples);
        assert!(form(&[9]).unwrap_err().to_string().contains("[9]"));
    }

    #[test]
    fn bodies_are_checked_before_they_are_inflated() {
        let refused = |body: &[u8]| {
            let error = ReadRequest::decode(Tenants::default(), body).unwrap_err();
            assert_eq!(error.kind().status(), 400);
            error.to_string()
        };
        assert!(refused(b"").contains("snappy"));
        // The header claims a decompressed size of 4 GiB minus one byte.
        assert!(refused(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]).contains("inflates to 4294967295 bytes"));
        let snappy = |bytes: &[u8]| snap::raw::Encoder::new().compress_vec(bytes).unwrap();
        assert!(refused(&snappy(b"\x0a\xff")).contains("protobuf"));
        let many = pb::ReadRequest { queries: vec![pb::Query::default(); 257], ..Default::default() };
        assert!(refused(&snappy(&many.encode_to_vec())).contains("257 queries"));
        let none = ReadRequest::decode(Tenants::default(), &snappy(b"")).unwrap();
        assert_eq!((none.selections.len(), none.form), (0, Form::Samples));
    }
}
