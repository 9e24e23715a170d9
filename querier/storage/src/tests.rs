//! Tests of the entire store against real RocksDB in temporary directories, and their shared fixtures.

mod archives;
mod backfill;
mod catalog;
mod checkpoints;
mod checksums;
mod chunked_reads;
mod cold;
mod compaction;
mod corruption;
mod crash;
mod deletes;
mod deltas;
mod directories;
mod downsampling;
mod erasure;
mod error_spans;
mod expiry;
mod idempotent_batches;
mod idle_series;
mod label_queries;
mod logs;
mod maintenance;
mod missing_files;
mod model;
mod nonblocking_reads;
mod operations;
mod packing;
mod profiles;
mod removal;
mod replay;
mod replicas;
mod retention_classes;
mod sampling;
mod span_blocks;
mod span_scans;
mod spilling;
mod state_rows;
mod validation;
mod writes;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use tempfile::TempDir;
use tricord_model::protobuf::put;
use tricord_model::{
    Batch, BatchView, DeletionSpec, Epoch, Labels, Matcher, RetentionPolicy, Sample, Seq, SeriesBatch,
    SeriesPoints, ShardId, SpanRecord, Tenant, TraceId,
};

use crate::wal::files::{OsFileSystem, WalFileSystem};
use crate::{keys, *};

/// The start of a window.
const T0: i64 = 1_800_000 * 1_000_000;
const WINDOW_MS: i64 = 1_800_000;
/// The current time in most tests.
const NOW_MS: i64 = T0 + 60_000;

/// A store in its own temporary directory.
struct TestNode {
    dir: TempDir,
    config: StoreConfig,
    files: Arc<dyn WalFileSystem>,
    store: Option<Arc<Store>>,
}

impl TestNode {
    fn new() -> Self {
        Self::with_config(|_| {})
    }

    fn with_config(configure: impl FnOnce(&mut StoreConfig)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut config = StoreConfig::new(dir.path().join("store"));
        config.block_cache_bytes = 4 << 20;
        configure(&mut config);
        let mut node = Self { dir, config, files: Arc::new(OsFileSystem), store: None };
        node.open().unwrap();
        (0..3).for_each(|shard| node.store().create_shard(ShardId(shard)).unwrap());
        node
    }

    fn open(&mut self) -> Result<(), Error> {
        self.store = Some(Store::open_with(self.config.clone(), Arc::clone(&self.files), &|_| {})?);
        self.store().set_downsampling_enabled(true);
        Ok(())
    }

    fn reopen(&mut self) {
        self.store = None;
        self.open().unwrap();
    }

    fn store(&self) -> &Arc<Store> {
        self.store.as_ref().unwrap()
    }

    /// Validates, appends and commits a batch, as a primary without followers does.
    fn write(&self, shard: u32, batch: Batch) -> WriteCounts {
        let counts = self.append(shard, batch, NOW_MS);
        self.store().commit(ShardId(shard), self.store().position(ShardId(shard)).seq);
        counts
    }

    /// Like [`TestNode::write`], but for the given tenant.
    fn write_as(&self, tenant: &Tenant, shard: u32, batch: Batch) -> WriteCounts {
        let counts = self.append_as(tenant, shard, batch, NOW_MS);
        self.store().commit(ShardId(shard), self.store().position(ShardId(shard)).seq);
        counts
    }

    /// Validates and appends a batch without committing it.
    fn append(&self, shard: u32, batch: Batch, now_ms: i64) -> WriteCounts {
        self.append_as(&Tenant::default(), shard, batch, now_ms)
    }

    fn append_as(&self, tenant: &Tenant, shard: u32, batch: Batch, now_ms: i64) -> WriteCounts {
        let (store, shard) = (self.store(), ShardId(shard));
        let validated = validate(store, shard, tenant, &batch, now_ms).unwrap();
        if !validated.is_empty {
            let seq = store.position(shard).seq.next();
            let epoch = Epoch(store.stored_epoch(shard).0.max(1));
            let done = store.append(vec![WalEntry { shard, seq, epoch, payload: validated.payload }]);
            done.blocking_recv().unwrap().unwrap();
        }
        validated.counts
    }

    /// Validates, appends and commits a delete.
    fn delete(&self, shard: u32, deletion: &DeletionSpec) {
        self.delete_as(&Tenant::default(), shard, deletion);
    }

    /// Like [`TestNode::delete`], but for the given tenant.
    fn delete_as(&self, tenant: &Tenant, shard: u32, deletion: &DeletionSpec) {
        self.append_delete_as(tenant, shard, deletion).unwrap();
        self.store().commit(ShardId(shard), self.store().position(ShardId(shard)).seq);
    }

    /// Validates and appends a delete without committing it.
    fn append_delete(&self, shard: u32, deletion: &DeletionSpec) -> Result<(), Error> {
        self.append_delete_as(&Tenant::default(), shard, deletion)
    }

    fn append_delete_as(&self, tenant: &Tenant, shard: u32, deletion: &DeletionSpec) -> Result<(), Error> {
        let (store, shard) = (self.store(), ShardId(shard));
        let validated = store.validate_delete(shard, tenant, deletion)?;
        let seq = store.position(shard).seq.next();
        let epoch = Epoch(store.stored_epoch(shard).0.max(1));
        store
            .append(vec![WalEntry { shard, seq, epoch, payload: validated.payload }])
            .blocking_recv()
            .unwrap()
    }

    /// Writes a checkpoint of every shard, regardless of its size.
    fn checkpoint(&self) {
        let core = &self.store().core;
        let _flush_guard = core.locks.flush();
        core.handles().iter().for_each(|handle| crate::store_core::checkpoint::write(core, handle).unwrap());
    }

    /// Returns the files in a shard's head directory in sorted order: its checkpoint and its scratch files.
    fn head_files(&self, shard: u32) -> Vec<std::path::PathBuf> {
        let entries = std::fs::read_dir(crate::shard::head_directory(&self.config.dir, ShardId(shard)));
        let mut paths: Vec<_> = entries.into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths
    }

    fn reader(&self) -> StoreReader {
        let store = self.store();
        store.reader(&store.shards(), &Tenant::default(), i64::MIN)
    }

    fn select(&self, matchers: &[Matcher]) -> Vec<(Labels, SeriesPoints)> {
        self.reader().select(matchers, i64::MIN, i64::MAX - 1, u64::MAX).unwrap()
    }

    /// Returns the number of samples that a query finds for a tenant.
    fn sample_count(&self, tenant: &Tenant) -> usize {
        let store = self.store();
        let reader = store.reader(&store.shards(), tenant, i64::MIN);
        let found = reader.select(&[], i64::MIN, i64::MAX - 1, u64::MAX).unwrap();
        found.iter().map(|(_, points)| points.len()).sum()
    }

    /// Returns all samples of the default tenant by label set.
    fn all_samples(&self) -> BTreeMap<Labels, Vec<Sample>> {
        self.select(&[]).into_iter().map(|(labels, points)| (labels, points.iter().collect())).collect()
    }

    /// Returns the result of a scan. Each window is sorted, because its order depends on the sealing points.
    fn spans(&self) -> Vec<SpanRecord> {
        let mut found: Vec<SpanRecord> = Vec::new();
        let visit = &mut |span: &SpanRecord| {
            found.push(span.clone());
            ControlFlow::Continue(())
        };
        self.reader().scan_spans(0, u64::MAX, visit).unwrap();

        for window in found.chunk_by_mut(|a, b| a.start_ms() / WINDOW_MS == b.start_ms() / WINDOW_MS) {
            window.sort_by_key(|span| (span.trace_id, span.start_ns, span.span_id));
        }
        found
    }
}

/// Encodes a batch as an ingester does and validates it.
fn validate(
    store: &Store,
    shard: ShardId,
    tenant: &Tenant,
    batch: &Batch,
    now_ms: i64,
) -> Result<ValidatedBatch, Error> {
    store.validate(shard, tenant, BatchView::read(&batch.encode())?, now_ms)
}

fn labels(name: &str, instance: u32) -> Labels {
    Labels::from_pairs([("__name__", name), ("instance", &instance.to_string()), ("job", "test")])
}

fn series(name: &str, instance: u32, samples: &[(i64, f64)]) -> SeriesBatch {
    let samples = samples.iter().map(|(t_ms, value)| Sample::float(*t_ms, *value)).collect();
    SeriesBatch { labels: labels(name, instance), samples, ..SeriesBatch::default() }
}

fn batch(series: Vec<SeriesBatch>) -> Batch {
    Batch { series, ..Batch::default() }
}

fn span(trace: u8, id: u8, start_ms: i64) -> SpanRecord {
    SpanRecord {
        trace_id: TraceId([trace; 16]),
        span_id: [id; 8],
        start_ns: start_ms as u64 * 1_000_000,
        end_ns: start_ms as u64 * 1_000_000 + 5,
        resource: Bytes::from_static(b"resource"),
        resource_schema_url: "r".into(),
        scope: Bytes::from_static(b"scope"),
        scope_schema_url: String::new(),
        span: Bytes::from(format!("span {trace} {id}")),
    }
}

/// Encodes a resource with string attributes.
fn encode_resource(attributes: &[(&str, &str)]) -> Bytes {
    let mut resource = Vec::new();
    for (name, text) in attributes {
        let (mut attribute, mut value) = (Vec::new(), Vec::new());
        put::bytes(1, text.as_bytes(), &mut value);
        put::bytes(1, name.as_bytes(), &mut attribute);
        put::bytes(2, &value, &mut attribute);
        put::bytes(1, &attribute, &mut resource);
    }
    resource.into()
}

fn floats(samples: &[Sample]) -> Vec<(i64, f64)> {
    samples
        .iter()
        .map(|sample| match sample.value {
            tricord_model::SampleValue::Float(value) => (sample.t_ms, value),
            tricord_model::SampleValue::Histogram(_) => panic!("expected a float sample, found a histogram"),
        })
        .collect()
}
