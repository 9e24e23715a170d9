//! Compacts the series of several generations into one generation, one series at a time.

pub(crate) mod source;
mod times;
pub(crate) mod tombstone_filter;

use std::sync::Arc;

use tricord_model::codec::Writer;
use tricord_model::downsampling::DownsamplingCutoff;
use tricord_model::{DeletionSpec, Labels, Tenant, encode_exemplars};
use tricord_promql::downsampling::{BucketResets, downsample};

use super::downsampling::rules::encode_rules;
use super::flush::{EXEMPLAR_BLOCK_BYTES, INDEX_VERSION, build_index, sort_exemplars};
use super::values::ValueBlockBuilder;
use crate::Error;
use crate::codecs::compress_block;
use crate::generation::{CompactionInput, CompactionWriter};
use crate::keys::{self, KeySection};
use crate::manifest::ManifestEntry;
use crate::tombstone::{Tombstone, TombstoneMatcher};
use source::{ExemplarCursor, SeriesMerger};
use times::TimestampColumnInterner;
use tombstone_filter::{DeletedExemplars, TombstoneFilter};

impl CompactionWriter<'_, '_> {
    /// Writes a tenant's series, exemplars and label index. Returns the number of samples written.
    pub(crate) fn compact_series(
        &mut self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        rules: &[DownsamplingCutoff],
    ) -> Result<u64, Error> {
        let prefix = keys::tenant(self.generation, input.shard, tenant);
        let bucket_resets = self.find_bucket_resets(input, tenant, rules)?;

        let open_reader = |generation: &(i64, ManifestEntry)| input.reader(*generation, tenant);
        let (filter, deleted_exemplars) = self.tombstone_filter(input, tenant)?;
        let mut merged = SeriesMerger::new(input.sources.iter().map(open_reader).collect(), filter)?;

        let mut labels: Vec<Labels> = Vec::new();
        let mut locations: Vec<(u32, u32)> = Vec::new();
        let mut times = TimestampColumnInterner::new(self.config.hash_seed);
        let mut block = ValueBlockBuilder::dense();
        let mut block_number = 0;
        let mut samples = 0;

        while let Some((series_labels, mut points)) = merged.next()? {
            downsample(&series_labels, &mut points, rules, &bucket_resets);
            samples += points.len() as u64;
            locations.push((block_number, block.len() as u32));
            let times_number = times.intern(&points.t_ms)?;
            block.push(times_number, &points);
            self.catalog.add_series(&series_labels, times_number, &points.t_ms);
            labels.push(series_labels);

            if block.is_full() {
                self.data.put(keys::block(&prefix, KeySection::Values, block_number), block.finish()?);
                self.data.roll_if_full()?;
                CompactionWriter::throttle(&mut self.index, &mut self.data, self.throttle_fn)?;
                block_number += 1;
            }
        }
        if !block.is_empty() {
            self.data.put(keys::block(&prefix, KeySection::Values, block_number), block.finish()?);
        }

        self.duplicate_samples += merged.duplicates;
        self.deleted_samples += merged.deleted;
        let new_positions = std::mem::take(&mut merged.new_positions);
        drop(merged);
        self.compact_exemplars(input, tenant, new_positions.into_iter().zip(deleted_exemplars))?;

        for (number, block) in times.finish()?.into_iter().enumerate() {
            self.data.put(keys::block(&prefix, KeySection::LongTimes, number as u32), block);
        }

        if !labels.is_empty() {
            let labels: Vec<&Labels> = labels.iter().collect();
            build_index(&prefix, &labels, &locations, &mut |key, value| self.index.put(key, value))?;
            if !rules.is_empty() {
                self.index.put(keys::section(&prefix, KeySection::DownsamplingRules), encode_rules(rules));
            }
        }

        CompactionWriter::throttle(&mut self.index, &mut self.data, self.throttle_fn)?;
        Ok(samples)
    }

    /// Finds the resets of a tenant's classic histograms if there are downsampling rules to apply. The buckets
    /// of a histogram are not adjacent in storage order, so this takes a separate pass.
    fn find_bucket_resets(
        &self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        rules: &[DownsamplingCutoff],
    ) -> Result<BucketResets, Error> {
        let mut resets = BucketResets::default();
        if rules.is_empty() {
            return Ok(resets);
        }

        let open_reader = |generation: &(i64, ManifestEntry)| input.reader(*generation, tenant);

        let (filter, _) = self.tombstone_filter(input, tenant)?;
        let mut merged = SeriesMerger::new(input.sources.iter().map(open_reader).collect(), filter)?;
        while let Some((labels, points)) = merged.next()? {
            resets.add(&labels, &points);
        }
        Ok(resets)
    }

    /// Returns the tombstone filter for a tenant's samples, and the deleted exemplars of each source
    /// generation.
    fn tombstone_filter(
        &self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
    ) -> Result<(TombstoneFilter, Vec<DeletedExemplars>), Error> {
        let mut deletes: Vec<_> =
            input.tombstones.iter().filter(|tombstone| tombstone.tenant == *tenant).cloned().collect();

        // If a month is split, the data of its other days is filtered like expired data.
        if input.sources.iter().any(|(_, source)| source.window_count > self.range.windows) {
            for (start_ms, end_ms) in [(i64::MIN, self.range.start_ms - 1), (self.range.end_ms(), i64::MAX)] {
                let all_series =
                    DeletionSpec { selectors: vec![Vec::new()], start_ms, end_ms, ..DeletionSpec::default() };
                deletes.push(Arc::new(Tombstone::from_retention_rule(tenant.clone(), all_series)));
            }
        }

        if deletes.is_empty() {
            let no_deletes = input.sources.iter().map(|_| DeletedExemplars::default());
            return Ok((TombstoneFilter::default(), no_deletes.collect()));
        }

        let open_reader = |generation: &(i64, ManifestEntry)| {
            let reader = input.reader(*generation, tenant);
            (reader, generation.1.deletes_applied_through)
        };
        TombstoneFilter::read(
            TombstoneMatcher::new(deletes),
            &input.sources.iter().map(open_reader).collect::<Vec<_>>(),
        )
    }

    /// Merges the exemplars of all sources. For each source, `positions` yields the new positions of its
    /// series and its deleted exemplars.
    fn compact_exemplars(
        &mut self,
        input: &CompactionInput<'_>,
        tenant: &Tenant,
        positions: impl Iterator<Item = (Vec<u32>, DeletedExemplars)>,
    ) -> Result<(), Error> {
        let prefix = keys::tenant(self.generation, input.shard, tenant);
        let mut sources = Vec::new();
        for (generation, (positions, deleted)) in input.sources.iter().zip(positions) {
            let reader = input.reader(*generation, tenant);
            sources.push(ExemplarCursor::new(&reader, positions, deleted)?);
        }

        let mut block_number = 0;
        let mut body = Vec::new();
        loop {
            let mut next: Option<u32> = None;
            for source in &mut sources {
                next = source.peek_position()?.into_iter().chain(next).min();
            }

            if body.len() >= EXEMPLAR_BLOCK_BYTES || (next.is_none() && !body.is_empty()) {
                self.data.put(
                    keys::block(&prefix, KeySection::Exemplars, block_number),
                    compress_block(INDEX_VERSION, &body)?,
                );
                block_number += 1;
                body.clear();
            }

            let Some(position) = next else { return Ok(()) };
            let mut exemplars = Vec::new();
            for source in &mut sources {
                if source.peek_position()? == Some(position) {
                    exemplars.extend(source.take_exemplars());
                }
            }

            sort_exemplars(&mut exemplars);
            Writer::new(&mut body).u64(u64::from(position));
            encode_exemplars(&exemplars, &mut Writer::new(&mut body));
        }
    }
}
