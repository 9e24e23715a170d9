//! Writes data that the proxy itself produces, usually to an [archive](Tenant::archive).
//!
//! Data is routed as the ingester routes it, but no ingest limits or log rules apply, so callers must bound
//! what they write. All functions return after the data is durable. A write that fails may have been applied
//! on some shards, and can be repeated. Data is encoded on the calling thread, so write a few megabytes at a
//! time.
//!
//! Writes are internal by default: they do not prevent a restore, which replaces them. Only
//! [`write_logs_in_context`] stores client data, and only with the context of a client's request. A background
//! task has no such context, so it cannot prevent a restore.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use tricord_metadata_client::WriteCommand;
use tricord_model::{
    BatchWriter, Labels, LogRow, LogsWriter, Sample, SampleValue, SeriesBatch, SeriesData, ShardId,
    SpanRecord, Tenant,
};
use tricord_profile::{ChunkBuilder, MAX_CHUNK_BYTES, Profile, ProfileChunk};
use tricord_routing::{profile_shard, series_shard, trace_shard};
use tricord_wire::proto::datanode as pb;

use crate::context::QueryContext;
use crate::delete_command::combine_shard_errors;
use crate::engine::Engine;
use crate::error::Error;
use crate::resources::QueryResources;

/// Upper limit on the timeout of one round of batches.
const MAX_WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Approximate maximum size of a batch before compression. A larger item gets a batch of its own.
const TARGET_BATCH_BYTES: usize = 4 << 20;
/// A series is split into parts of this many samples, so that it can span batches.
const MAX_PART_SAMPLES: usize = 2048;
/// Estimated encoded size of a float sample, and of the fixed fields of any other item.
const ITEM_BYTES: usize = 32;

/// A log record with its stream labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogRecord {
    /// The labels of the stream.
    pub labels: Labels,
    /// Timestamp in nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// The log line.
    pub line: String,
    /// Structured metadata, in any order. If a name repeats, the last value wins.
    pub metadata: Vec<(String, String)>,
}

/// Encoded batches, in rounds with at most one batch per shard. Rounds are sent in order.
type BatchRounds = Vec<Vec<(ShardId, Bytes)>>;

/// Writes log records. Equal records in one call are all stored. A shard drops a stream's records as a retry
/// if a recent call wrote exactly the same records to the tenant, even if they have since been deleted.
///
/// # Errors
/// [`Error::Unavailable`] if a shard does not acknowledge the write. [`Error::BadData`] if some data is rejected,
/// for example because it is in the future.
#[tricord_runtime::boxed_future]
pub async fn write_logs(engine: &Engine, tenant: &Tenant, records: &[LogRecord]) -> Result<(), Error> {
    send_logs(engine, WriteCommand { tenant, is_internal: true }, records).await
}

/// Like [`write_logs`], for the tenant of `context`. The records are client data if the context belongs to a
/// [client's request](QueryContext::with_client_origin).
///
/// # Errors
/// Same as [`write_logs`]. [`Error::BadData`] if the context has several tenants.
#[tricord_runtime::boxed_future]
pub async fn write_logs_in_context(
    engine: &Engine,
    context: &QueryContext,
    records: &[LogRecord],
) -> Result<(), Error> {
    let command = WriteCommand { tenant: context.single_tenant()?, is_internal: context.is_internal };
    send_logs(engine, command, records).await
}

async fn send_logs(engine: &Engine, command: WriteCommand<'_>, records: &[LogRecord]) -> Result<(), Error> {
    let tenant = command.tenant;
    let shards = wait_for_shards(engine).await?;
    let place = |record: &LogRecord| {
        let metadata: usize = record.metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
        let bytes = label_bytes(&record.labels) + record.line.len() + metadata;
        (series_shard(tenant, &record.labels, shards), bytes)
    };
    let rounds = build_rounds(records, place, encode_logs);
    send_command(engine, command, rounds).await
}

/// Writes samples and exemplars.
///
/// # Errors
/// Same as [`write_logs`].
#[tricord_runtime::boxed_future]
pub async fn write_series(engine: &Engine, tenant: &Tenant, series: &[SeriesBatch]) -> Result<(), Error> {
    let shards = wait_for_shards(engine).await?;
    send_rounds(engine, tenant, build_series_rounds(tenant, shards, series)).await
}

/// Writes spans.
///
/// # Errors
/// Same as [`write_logs`].
#[tricord_runtime::boxed_future]
pub async fn write_spans(engine: &Engine, tenant: &Tenant, spans: &[SpanRecord]) -> Result<(), Error> {
    let shards = wait_for_shards(engine).await?;
    let place = |span: &SpanRecord| {
        (
            trace_shard(tenant, &span.trace_id, shards),
            span.span.len() + span.resource.len() + span.scope.len(),
        )
    };
    let rounds = build_rounds(spans, place, |spans, _, batch| batch.push_spans(spans));
    send_rounds(engine, tenant, rounds).await
}

/// Writes profiles. A shard drops a profile as a retry if it recently stored one with the same ID and labels.
///
/// # Errors
/// Same as [`write_logs`]. [`Error::BadData`] if a single profile exceeds [`MAX_CHUNK_BYTES`].
#[tricord_runtime::boxed_future]
pub async fn write_profiles(engine: &Engine, tenant: &Tenant, chunks: &[ProfileChunk]) -> Result<(), Error> {
    if chunks.iter().all(|chunk| chunk.profiles.is_empty()) {
        return Ok(());
    }
    let shards = wait_for_shards(engine).await?;
    let mut parts: Vec<(ShardId, Vec<u8>)> = Vec::new();
    for chunk in chunks {
        parts.extend(split_profile_chunk(tenant, shards, chunk)?);
        tokio::task::yield_now().await;
    }
    let rounds = build_rounds(
        &parts,
        |(shard, encoded)| (*shard, encoded.len()),
        |parts, _, batch| parts.iter().for_each(|(_, encoded)| batch.push_profile_chunk(encoded)),
    );
    drop(parts);
    send_rounds(engine, tenant, rounds).await
}

/// Waits until the cluster has shards, and returns their number.
async fn wait_for_shards(engine: &Engine) -> Result<u32, Error> {
    Ok(engine.scatter().cluster().map_with_shards(write_deadline(engine)).await?.shard_count())
}

fn write_deadline(engine: &Engine) -> Instant {
    Instant::now() + engine.settings().query_timeout.min(MAX_WRITE_TIMEOUT)
}

/// Splits `items` into batches, preserving their order within a shard. `place` returns an item's shard and
/// size. `encode` receives the items of one batch and the number of its round.
fn build_rounds<T>(
    items: &[T],
    place: impl Fn(&T) -> (ShardId, usize),
    encode: impl Fn(&[&T], usize, &mut BatchWriter),
) -> BatchRounds {
    let mut by_shard: BTreeMap<ShardId, Vec<(usize, Vec<&T>)>> = BTreeMap::new();
    for item in items {
        let (shard, bytes) = place(item);
        let batches = by_shard.entry(shard).or_default();
        let bytes = bytes + ITEM_BYTES;
        match batches.last_mut() {
            Some((size, batch)) if *size + bytes <= TARGET_BATCH_BYTES => {
                *size += bytes;
                batch.push(item);
            }
            _ => batches.push((bytes, vec![item])),
        }
    }

    let mut rounds: BatchRounds = vec![Vec::new(); by_shard.values().map(Vec::len).max().unwrap_or(0)];
    for (shard, batches) in by_shard {
        for (round, (_, batch)) in batches.iter().enumerate() {
            let mut writer = BatchWriter::default();
            encode(batch, round, &mut writer);
            rounds[round].push((shard, writer.finish().into()));
        }
    }
    rounds
}

fn encode_logs(records: &[&LogRecord], round: usize, batch: &mut BatchWriter) {
    let mut chunk = LogsWriter::new();
    for record in records {
        let stream: Vec<(&str, &str)> = record.labels.iter().collect();
        let metadata: BTreeMap<&str, &str> =
            record.metadata.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let metadata: Vec<(&str, &str)> = metadata.into_iter().collect();
        chunk.push(&stream, &LogRow { time_ns: record.time_ns, line: &record.line, metadata: &metadata });
    }
    // Equal chunks of one write must not be mistaken for retries of each other.
    chunk.salt_hashes(round as u64);
    batch.push_log_chunk(&chunk.finish());
}

fn build_series_rounds(tenant: &Tenant, shards: u32, series: &[SeriesBatch]) -> BatchRounds {
    let mut parts: Vec<(&Labels, SeriesData<'_>)> = Vec::new();
    for SeriesBatch { labels, samples, exemplars, delta } in series {
        let empty = SeriesData { delta: *delta, ..SeriesData::default() };
        parts.extend(
            samples.chunks(MAX_PART_SAMPLES).map(|samples| (labels, SeriesData { samples, ..empty })),
        );
        parts.extend(
            exemplars.chunks(MAX_PART_SAMPLES).map(|exemplars| (labels, SeriesData { exemplars, ..empty })),
        );
    }

    build_rounds(
        &parts,
        |(labels, data)| {
            let samples: usize = data.samples.iter().map(sample_bytes).sum();
            let exemplars: usize =
                data.exemplars.iter().map(|exemplar| ITEM_BYTES + label_bytes(&exemplar.labels)).sum();
            (series_shard(tenant, labels, shards), label_bytes(labels) + samples + exemplars)
        },
        |parts, _, batch| {
            for (labels, data) in parts {
                batch.push_series(labels.iter(), data);
            }
        },
    )
}

/// Splits a chunk into encoded chunks that each belong to one shard and have only the symbols that they use.
/// Only a chunk with a single profile can exceed [`TARGET_BATCH_BYTES`].
fn split_profile_chunk(
    tenant: &Tenant,
    shards: u32,
    chunk: &ProfileChunk,
) -> Result<Vec<(ShardId, Vec<u8>)>, Error> {
    let mut by_shard: BTreeMap<ShardId, Vec<&Profile>> = BTreeMap::new();
    for profile in &chunk.profiles {
        by_shard.entry(profile_shard(tenant, &profile.header.labels, shards)).or_default().push(profile);
    }

    let mut pending: Vec<(ShardId, &[&Profile])> =
        by_shard.iter().map(|(shard, profiles)| (*shard, profiles.as_slice())).collect();
    let mut parts = Vec::new();
    while let Some((shard, profiles)) = pending.pop() {
        // Profiles share symbols, so their size is known only after they are encoded.
        let mut builder = ChunkBuilder::default();
        builder.add(&chunk.symbols, profiles.iter().copied().cloned());
        let encoded = builder.finish().encode();

        if encoded.len() > TARGET_BATCH_BYTES && profiles.len() > 1 {
            let part_len = (profiles.len() / encoded.len().div_ceil(TARGET_BATCH_BYTES)).max(1);
            pending.extend(profiles.chunks(part_len).map(|part| (shard, part)));
        } else if encoded.len() > MAX_CHUNK_BYTES {
            return Err(Error::BadData(format!(
                "a profile of {} bytes exceeds the limit of {MAX_CHUNK_BYTES} bytes",
                encoded.len()
            )));
        } else {
            parts.push((shard, encoded));
        }
    }
    Ok(parts)
}

fn label_bytes(labels: &Labels) -> usize {
    labels.iter().map(|(name, value)| name.len() + value.len()).sum()
}

fn sample_bytes(sample: &Sample) -> usize {
    match &sample.value {
        SampleValue::Float(_) => ITEM_BYTES,
        SampleValue::Histogram(histogram) => {
            let buckets = histogram.positive_buckets.len() + histogram.negative_buckets.len();
            4 * ITEM_BYTES + 8 * (buckets + histogram.custom_values.len())
        }
    }
}

async fn send_rounds(engine: &Engine, tenant: &Tenant, rounds: BatchRounds) -> Result<(), Error> {
    send_command(engine, WriteCommand { tenant, is_internal: true }, rounds).await
}

async fn send_command(engine: &Engine, command: WriteCommand<'_>, rounds: BatchRounds) -> Result<(), Error> {
    let bytes: usize = rounds.iter().flatten().map(|(_, batch)| batch.len()).sum();
    let mut memory = QueryResources::default();
    memory.resize(bytes as u64, engine.memory())?;
    let cluster = engine.scatter().cluster();
    for round in rounds {
        let mut failed = BTreeMap::new();
        for (shard, response) in cluster.call_primaries(&command, round, write_deadline(engine)).await {
            match response {
                Ok(counts) => check_accepted(&counts)?,
                Err(error) => drop(failed.insert(shard, error)),
            }
        }
        if !failed.is_empty() {
            return Err(combine_shard_errors(&failed));
        }
    }
    Ok(())
}

fn check_accepted(counts: &pb::WriteCounts) -> Result<(), Error> {
    let events = counts.rejected_spans + counts.rejected_logs + counts.rejected_profiles;
    match counts.rejected_samples + counts.rejected_exemplars + events {
        0 => Ok(()),
        count => Err(Error::BadData(format!("{count} records were rejected: {}", counts.reasons.join("; ")))),
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::Batch;
    use tricord_profile::{Frame, ProfileHeader, ProfileType, SymbolInterner};

    use super::*;

    #[test]
    fn long_series_is_split_into_ordered_rounds_on_its_shard() {
        let (tenant, labels) = (Tenant::default(), Labels::from_pairs([("__name__", "up")]));
        let sample = |t_ms| Sample { t_ms, start_ms: 0, value: SampleValue::Float(1.0) };
        let samples: Vec<Sample> = (0..200_000).map(sample).collect();
        let series =
            SeriesBatch { labels: labels.clone(), samples: samples.clone(), ..SeriesBatch::default() };
        let rounds = build_series_rounds(&tenant, 7, &[series]);
        assert_eq!(rounds.len(), 2);
        let mut written = Vec::new();
        for (shard, batch) in rounds.into_iter().flatten() {
            assert_eq!(shard, series_shard(&tenant, &labels, 7));
            written.extend(Batch::decode(&batch).unwrap().series.into_iter().flat_map(|part| part.samples));
        }
        assert!(written == samples);
    }

    #[test]
    fn profile_chunk_is_split_by_shard_and_size() {
        let (tenant, mut interner, mut profiles) = (Tenant::default(), SymbolInterner::default(), Vec::new());
        let function_name = |time_ms: i64| format!("{time_ms:04000}");
        for time_ms in 0..2600i64 {
            let frame =
                interner.intern_frame(Frame { function: &function_name(time_ms), ..Frame::default() });
            // The symbols of the first service exceed the size of a batch.
            let service = (time_ms - 2500).max(0).to_string();
            let labels = Labels::from_pairs([("service_name", service.as_str())]);
            let labels = ProfileType::cpu().series_labels(&labels);
            let header = ProfileHeader { time_ms, labels, ..ProfileHeader::default() };
            profiles.push(Profile::from_samples(header, vec![(interner.intern_stack([frame]), None, 1)]));
        }
        let chunk = ProfileChunk { symbols: interner.into_symbols(), profiles };
        let mut times = Vec::new();
        for (shard, encoded) in split_profile_chunk(&tenant, 7, &chunk).unwrap() {
            assert!(encoded.len() <= TARGET_BATCH_BYTES);
            let part = ProfileChunk::decode(&encoded).unwrap();
            for Profile { header, rows, .. } in &part.profiles {
                assert_eq!(shard, profile_shard(&tenant, &header.labels, 7));
                assert!(part.symbols.folded(rows[0].stack) == function_name(header.time_ms));
                times.push(header.time_ms);
            }
        }
        times.sort_unstable();
        assert!(times.into_iter().eq(0..2600i64));
    }
}
