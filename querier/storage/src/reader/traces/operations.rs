//! Runs a list query: reads the buffers and the indexes, and then scans for the undecided items.

mod collector;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use tricord_model::ShardId;

use super::range_to_ms;
use crate::Error;
use crate::generation::CacheKeyKind;
use crate::manifest::ManifestEntry;
use crate::reader::StoreReader;
use crate::signal::Signal;
use crate::tombstone::PendingSampling;
use crate::traces::chunk::SpanChunk;
use crate::traces::operations::builder::OperationIndexBuilder;
use crate::traces::operations::generation::{index_blocks, read_stored_index};
use crate::traces::operations::rows;
use crate::traces::segment::SpanSegment;
use crate::traces::{
    BlockPredicate, Operation, OperationFields, OperationIndex, OperationList, OperationQuery, SpanBatch,
};
use collector::{OperationCollector, OperationScan};

/// Sources that start at the same time. Sampling is pending for all of them or for none.
#[derive(Default)]
struct SourceGroup {
    generations: Vec<(ShardId, ManifestEntry)>,
    segments: Vec<Arc<SpanSegment>>,
}

impl StoreReader {
    /// Lists distinct services, span names or operations.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn list_operations(&self, mut query: OperationQuery<'_>) -> Result<OperationList, Error> {
        query.range.0 = query.range.0.max(self.horizon_ns());

        let mut collector = OperationCollector::new(query);
        let groups = read_shards(self, &mut collector)?;

        let mut undecided_groups = Vec::new();
        for ((window_ms, has_pending_sampling), group) in groups.into_iter().rev() {
            let stored =
                (!group.generations.is_empty()).then(|| merged_index(self, window_ms, &group.generations));
            let unflushed = group.segments.iter().map(|segment| segment.operation_index());

            let mut undecided = Vec::new();
            for index in stored.into_iter().chain(unflushed) {
                self.check_cancel()?;
                let index = index?;
                if has_pending_sampling || collector.add_index(&index)? {
                    undecided.push(index);
                }
                if collector.is_truncated() {
                    return Ok(collector.finish());
                }
            }
            undecided_groups.push(undecided);
        }

        for indexes in &undecided_groups {
            for scan in collector.plan_scans(indexes)? {
                run_scan(self, scan, &mut collector)?;
            }
        }
        Ok(collector.finish())
    }
}

/// Adds the buffered spans to `collector`. Returns the other sources by their start and by whether they have
/// pending sampling.
fn read_shards(
    reader: &StoreReader,
    collector: &mut OperationCollector<'_>,
) -> Result<BTreeMap<(i64, bool), SourceGroup>, Error> {
    let mut groups: BTreeMap<_, SourceGroup> = BTreeMap::new();
    let (start_ns, end_ns) = collector.query.range;
    let (from_ms, until_ms) = range_to_ms(start_ns, end_ns);
    let Some(range) = reader.retained_range(from_ms, until_ms) else { return Ok(groups) };

    for handle in reader.handles.iter() {
        reader.check_cancel()?;
        let shard = reader.lock_shard(handle)?;
        for (window_ms, entry) in
            reader.generations(&shard, range, |entry| entry.records[Signal::Traces] > 0)?
        {
            let sampling = reader.pending_sampling(&shard, (window_ms, entry));
            groups.entry((window_ms, !sampling.is_empty())).or_default().generations.push((handle.id, entry));
        }

        let head = reader.head_spans(&shard, range);
        drop(shard);

        for spans in head {
            let contents = spans.list.contents();
            contents.buffer.iter().try_for_each(|chunk| add_chunk(chunk, &spans.sampling, collector))?;

            let segments =
                contents.segments.into_iter().filter(|segment| segment.bounds.overlaps(start_ns, end_ns));
            groups
                .entry((spans.window_ms, !spans.sampling.is_empty()))
                .or_default()
                .segments
                .extend(segments);
        }
    }
    Ok(groups)
}

fn add_chunk(
    chunk: &SpanChunk,
    sampling: &PendingSampling,
    collector: &mut OperationCollector<'_>,
) -> Result<(), Error> {
    let service = &*chunk.context.service;
    if !collector.is_selected(service) || collector.is_truncated() {
        return Ok(());
    }

    let range = collector.query.range.0..=collector.query.range.1;
    let lists_services = collector.query.fields == OperationFields::Service;
    if lists_services && sampling.is_empty() && range.contains(&chunk.bounds.max_ns) {
        collector.add(Operation { service, ..Operation::default() });
        return Ok(());
    }

    for span in chunk.decode()?.spans() {
        if range.contains(&span.start_ns) && sampling.keeps(&span.trace_id, span.start_ns) {
            collector.add(rows::parse_operation(service, span.span));
        }
    }
    Ok(())
}

fn run_scan(
    reader: &StoreReader,
    mut scan: OperationScan<'_>,
    collector: &mut OperationCollector<'_>,
) -> Result<(), Error> {
    let Some(range) = scan.starts.intersect(collector.query.range) else { return Ok(()) };
    if !collector.should_continue(&mut scan) {
        return Ok(());
    }

    let service = scan.service.filter(|service| !service.is_empty());
    let attribute = service.map(|service| ("service.name", service));
    let predicate = BlockPredicate::new(attribute).with_service(service).span_local(true);

    reader.scan_span_batches(range, 0, &predicate, &mut |batch, _| {
        match batch {
            SpanBatch::Records(spans) => {
                collector.scanned_spans += spans.len() as u64;
                rows::visit_records(spans, range, &mut |operation, _| collector.add(operation));
            }
            SpanBatch::Block(block) => {
                collector.scanned_spans += block.rows().len() as u64;
                rows::visit_block(&block, range, &mut |operation, _| collector.add(operation))?;
            }
            // The predicate allows no roll-ups.
            SpanBatch::Rollup(_) => {}
        }
        Ok(if collector.should_continue(&mut scan) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })
}

/// Returns the union of the indexes of generations that start at `window_ms`. All shards have nearly the same
/// operations, so the cache holds the union instead of each shard's index.
fn merged_index(
    reader: &StoreReader,
    window_ms: i64,
    generations: &[(ShardId, ManifestEntry)],
) -> Result<Arc<OperationIndex>, Error> {
    let mut key = reader.core.cache.key(CacheKeyKind::MergedOperations);
    key.bytes(reader.tenant.as_str().as_bytes());
    for (shard, entry) in generations {
        key.generation(*shard, &(window_ms, *entry));
    }

    reader.core.cache.get_or_load(key.finish(), || {
        let mut merged = OperationIndexBuilder::default();
        for (shard, entry) in generations {
            reader.check_cancel()?;
            let generation = reader.generation_reader((window_ms, *entry), *shard);
            let index = match read_stored_index(&generation)? {
                Some(index) => Arc::new(index),
                // A query that times out leaves the indexes that it has derived to the next query.
                None => {
                    let key = generation.cache_key(CacheKeyKind::DerivedOperations).finish();
                    let derive = || index_blocks(&generation, &|| reader.check_cancel())?.finish();
                    generation.cache.get_or_load(key, derive)?
                }
            };
            generation.attribute_corruption(merged.add_index(&index))?;
        }
        merged.finish()
    })
}
