//! Writes the batches of the Kafka consumer. A repeated batch must produce the same writes, so nothing here depends on
//! the clock or on this ingester's state.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use tricord_kafka::{
    Batch, BatchOutcome, BatchWriter, FieldNames, Message, MessageFormat, MessageGroup, TopicConfig,
};
use tricord_model::protobuf::ProtoFields;
use tricord_runtime::LogLimiter;

use super::RequestMetricsGuard;
use super::body::{self, ContentEncoding};
use super::otlp::{self, OtlpRequest};
use super::pipeline::{self, RoutingContext};
use super::status::OtlpEncoding;
use crate::decode::logs::bulk::FieldMapping;
use crate::decode::logs::{self, LogStream, RecordCollector, RecordFields, json_documents};
use crate::decode::otlp::{OtlpSignal, to_protobuf};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::route::RecordIdentity;

/// Minimum interval between warnings about invalid messages.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the function with which the Kafka consumer writes to `ingester`.
#[must_use]
pub fn kafka_writer(ingester: Arc<Ingester>) -> BatchWriter {
    let log_limiter = Arc::new(LogLimiter::new(LOG_INTERVAL));
    Arc::new(move |batch| write_batch(ingester.clone(), Arc::new(batch), log_limiter.clone()).boxed())
}

/// A message that is skipped, completely or in part.
struct InvalidMessage {
    offset: i64,
    reason: String,
}

/// Writes all groups of a batch at once. If they are rejected permanently, halves them until the invalid groups are
/// isolated.
async fn write_batch(
    ingester: Arc<Ingester>,
    batch: Arc<Batch>,
    log_limiter: Arc<LogLimiter>,
) -> BatchOutcome {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "kafka");
    let mut outcome = BatchOutcome::default();
    let mut invalid = Vec::new();
    let mut pending = Vec::new();
    pending.push(0..batch.groups.len());

    while let Some(range) = pending.pop() {
        let groups = &batch.groups[range.clone()];
        let mut result = write_groups(&metrics_guard, &batch, range.clone()).await;

        if let Some(error) = result.as_ref().err().filter(|error| is_caused_by_data(error)) {
            let [group] = groups else {
                let middle = range.start + range.len() / 2;
                pending.extend([middle..range.end, range.start..middle]);
                continue;
            };
            result = write_rejected_group(&metrics_guard, &batch, group, error).await;
        }

        match result {
            Ok(skipped) => invalid.extend(skipped),
            Err(error) => {
                outcome.failure = groups.iter().flatten().next().map(|message| (message.offset, error));
                break;
            }
        }
        outcome.messages += groups.iter().map(|group| group.len() as u64).sum::<u64>();
    }

    outcome.invalid_messages = invalid.len() as u64;
    report_invalid_messages(&ingester, &batch, &invalid, &log_limiter);
    metrics_guard.record_code(if outcome.failure.is_none() { "ok" } else { "error" }.to_owned());
    outcome
}

/// Adds skipped messages to the tenant's rejected data, and logs the last one.
fn report_invalid_messages(
    ingester: &Ingester,
    batch: &Batch,
    invalid: &[InvalidMessage],
    log_limiter: &LogLimiter,
) {
    let Some(InvalidMessage { offset, reason }) = invalid.last() else { return };
    let TopicConfig { name: topic, tenant, .. } = &*batch.topic;
    let partition = batch.partition;
    let count = invalid.len() as u64;

    let message = format!("topic {topic}, partition {partition}, offset {offset}: {reason}");
    ingester.record_invalid_kafka_messages(tenant, count, &message);
    if let Some(suppressed) = log_limiter.should_log() {
        tracing::warn!(%tenant, topic, partition, offset, reason, count, suppressed, "skipped invalid Kafka messages");
    }
}

/// Writes the messages of a rejected group that can be repaired, and returns the others.
async fn write_rejected_group(
    metrics_guard: &RequestMetricsGuard<'_>,
    batch: &Batch,
    group: &[Message],
    rejection: &Error,
) -> Result<Vec<InvalidMessage>, Error> {
    let mut invalid = Vec::new();
    for message in group {
        let reason = match write_repaired(metrics_guard, batch, message, rejection).await {
            Err(error) if is_caused_by_data(&error) => Some(error.to_string()),
            result => result?,
        };
        invalid.extend(reason.map(|reason| InvalidMessage { offset: message.offset, reason }));
    }
    Ok(invalid)
}

/// Returns whether a write would fail again in the same way. After any other error, the consumer retries.
fn is_caused_by_data(error: &Error) -> bool {
    !error.retryable() && !matches!(error, Error::Internal(_))
}

/// Replaces the invalid UTF-8 of a rejected OTLP message and writes it. Returns the reason if it cannot be repaired.
async fn write_repaired(
    metrics_guard: &RequestMetricsGuard<'_>,
    batch: &Batch,
    message: &Message,
    rejection: &Error,
) -> Result<Option<String>, Error> {
    let topic = &batch.topic;
    let is_malformed = matches!(rejection, Error::Invalid(_));
    let (signal, encoding) = match topic.format {
        MessageFormat::OtlpProtobuf(_) if message.payload.starts_with(b"{") => {
            return Ok(Some("the message is JSON; set the topic's encoding to otlp_json or json".to_owned()));
        }
        MessageFormat::OtlpProtobuf(signal) if is_malformed => (signal, OtlpEncoding::Protobuf),
        MessageFormat::OtlpJson(signal) if is_malformed => (signal, OtlpEncoding::Json),
        _ => return Ok(Some(rejection.to_string())),
    };

    let request =
        OtlpRequest { signal, encoding, compression: ContentEncoding::None, body: message.payload.clone() };
    let repaired = otlp::repair_utf8(metrics_guard.ingester, &topic.tenant, request).await?;
    let Some((payload, reservation)) = repaired else { return Ok(Some(rejection.to_string())) };
    // The write reserves the payload again.
    drop(reservation);

    let groups = vec![vec![Message { payload, ..*message }]];
    let batch = Arc::new(Batch { topic: topic.clone(), partition: batch.partition, groups });
    write_groups(metrics_guard, &batch, 0..1).await.map(|_| None)
}

/// Writes some of a batch's groups in one request. Returns the messages with invalid JSON documents, which do not
/// fail the request.
async fn write_groups(
    metrics_guard: &RequestMetricsGuard<'_>,
    batch: &Arc<Batch>,
    groups: Range<usize>,
) -> Result<Vec<InvalidMessage>, Error> {
    let ingester = metrics_guard.ingester;
    let body_limit = ingester.config.max_body_bytes.as_usize();

    let sizes = batch.groups[groups.clone()].iter().flatten().map(|message| message.payload.len());
    if sizes.clone().any(|size| size > body_limit) {
        return Err(body::too_large(body_limit));
    }
    let size = sizes.sum();
    let mut reservation = ingester.in_flight.begin();
    reservation.grow(size)?;

    let invalid = Arc::new(Mutex::new(Vec::new()));
    let decode = {
        let batch = batch.clone();
        let invalid = invalid.clone();
        move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
            let groups = &batch.groups[groups.clone()];
            match batch.topic.format {
                MessageFormat::OtlpProtobuf(signal) | MessageFormat::OtlpJson(signal)
                    if signal != OtlpSignal::Logs =>
                {
                    let request = concatenate_requests(&batch.topic, groups, size)?;
                    otlp::decode_protobuf(signal, &request, reservation, routing)?;
                }
                _ => {
                    reservation.grow(size)?;
                    *invalid.lock() = route_logs(&batch, groups, routing)?;
                }
            }
            Ok(size)
        }
    };

    pipeline::write(metrics_guard, &batch.topic.tenant, size, reservation, decode).await?;
    Ok(std::mem::take(&mut *invalid.lock()))
}

/// Returns an OTLP message in protobuf.
fn protobuf_request(topic: &TopicConfig, message: &Message) -> Result<Bytes, Error> {
    match topic.format {
        MessageFormat::OtlpJson(signal) if !message.payload.is_empty() => {
            to_protobuf(signal, &message.payload).map(Bytes::from)
        }
        _ => Ok(message.payload.clone()),
    }
}

/// Combines OTLP messages into one protobuf request. `size` is their total size in bytes.
fn concatenate_requests(topic: &TopicConfig, groups: &[MessageGroup], size: usize) -> Result<Bytes, Error> {
    let mut combined = Vec::with_capacity(size);
    for message in groups.iter().flatten() {
        let request = protobuf_request(topic, message)?;

        // A truncated field would extend into the next message.
        let mut fields = ProtoFields(&request);
        while fields.try_next()?.is_some() {}

        combined.extend_from_slice(&request);
    }
    Ok(combined.into())
}

/// Routes the log records of each group under the group's own identity. Returns the messages with invalid documents.
fn route_logs(
    batch: &Batch,
    groups: &[MessageGroup],
    routing: RoutingContext<'_>,
) -> Result<Vec<InvalidMessage>, Error> {
    let topic = &*batch.topic;
    let decoder = LogDecoder::new(topic)?;
    let mut invalid = Vec::new();

    for group in groups {
        let Some(first) = group.first() else { continue };
        let identity = match decoder {
            // This also detects a producer's retry, which has another offset.
            LogDecoder::Otlp => RecordIdentity::from_body(&first.payload),
            _ => RecordIdentity::from_position(&topic.name, batch.partition, first.offset),
        };

        routing.router.add_record_group(identity, routing.decoded_limit, |collector| {
            let arrival_ns = collector.now_ns;
            for message in group {
                collector.now_ns = message.timestamp_ms.map_or(arrival_ns, |ms| ms.saturating_mul(1_000_000));
                let reason = decoder.decode(topic, message, collector)?;
                invalid.extend(reason.map(|reason| InvalidMessage { offset: message.offset, reason }));
            }
            Ok(())
        })?;
    }
    Ok(invalid)
}

/// Returns the documents of a message in the form `{"records": […]}`, in which Azure exports logs to Event Hubs.
fn unwrap_records(text: &str) -> Option<Vec<&RawValue>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct RecordEnvelope<'a> {
        #[serde(borrow)]
        records: Vec<&'a RawValue>,
    }

    // This spares all other messages the cost of an error.
    text.trim_start().strip_prefix('{')?.trim_start().strip_prefix(r#""records""#)?;

    let RecordEnvelope { records } = serde_json::from_str(text).ok()?;
    records.iter().all(|record| record.get().starts_with('{')).then_some(records)
}

/// Decodes the messages of a log topic.
enum LogDecoder<'a> {
    Otlp,
    Json(FieldMapping),
    Text(LogStream<'a>),
}

impl<'a> LogDecoder<'a> {
    fn new(topic: &'a TopicConfig) -> Result<Self, Error> {
        match &topic.format {
            MessageFormat::OtlpProtobuf(_) | MessageFormat::OtlpJson(_) => Ok(Self::Otlp),
            MessageFormat::JsonLogs(FieldNames { message, time, stream, ignore }) => {
                let mut mapping = FieldMapping::with_date_field().with_labels(topic.labels.clone());
                mapping.set_parameter("_msg_field", &message.join(","));
                mapping.set_parameter("_time_field", &time.join(","));
                mapping.set_parameter("_stream_fields", &stream.join(","));
                mapping.set_parameter("ignore_fields", &ignore.join(","));
                Ok(Self::Json(mapping))
            }
            MessageFormat::TextLogs | MessageFormat::RawLogs => {
                let labels = topic.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
                let mut stream = LogStream::new(labels.collect()).map_err(Error::Internal)?;
                stream.set_default_service_name(&topic.name);
                Ok(Self::Text(stream))
            }
        }
    }

    /// Passes a message's records to the collector. Returns the reason if a JSON document is invalid.
    fn decode(
        &self,
        topic: &TopicConfig,
        message: &Message,
        collector: &mut RecordCollector<'_>,
    ) -> Result<Option<String>, Error> {
        match self {
            _ if message.payload.is_empty() => {}
            Self::Otlp => logs::otlp::decode(&protobuf_request(topic, message)?, collector)?,
            Self::Json(mapping) => {
                let text = String::from_utf8_lossy(&message.payload);
                match unwrap_records(&text) {
                    Some(records) => records.iter().try_for_each(|record| {
                        json_documents::decode_lines(record.get(), mapping, collector)
                    })?,
                    None => json_documents::decode_lines(&text, mapping, collector)?,
                }
                return Ok(std::mem::take(&mut collector.rejected).reasons.into_iter().next());
            }
            Self::Text(stream) => {
                let text = String::from_utf8_lossy(&message.payload);
                let is_quoted = topic.format == MessageFormat::RawLogs && text.starts_with('"');
                let unquoted: Option<String> = is_quoted.then(|| serde_json::from_str(&text).ok()).flatten();

                let line = unquoted.as_deref().unwrap_or(&text).trim_end_matches(['\r', '\n']);
                collector.push_record(stream, collector.now_ns, line, &[], &RecordFields::default())?;
            }
        }
        Ok(None)
    }
}
