//! Compacts the series of several generations into one generation, one series at a time.

pub(crate) mod hidden;
pub(crate) mod source;
mod times;

use std::sync::atomic::Ordering;

use tricord_model::codec::Writer as Out;
use tricord_model::{Labels, Tenant};

use super::deletes::Deletes;
use super::flush::{EXEMPLAR_BLOCK_BYTES, VERSION, index, sort_exemplars};
use super::values::BlockBuilder;
use crate::Error;
use crate::block::pack;
use crate::shard::ManifestEntry;
use crate::shard::payload::encode_exemplars;
use crate::window::compact::{Builder, ShardSources};
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, Section};
use hidden::{Hidden, HiddenExemplars};
use source::{Exemplars, MergedSeries};
use times::LongTimes;

impl Builder<'_, '_> {
    /// Writes a tenant's series, exemplars and label index. Returns the number of samples written.
    pub(crate) fn series(&mut self, part: &ShardSources, tenant: &Tenant) -> Result<u64, Error> {
        let prefix = keys::tenant(self.of, part.handle.id, tenant);
        let core = self.core;
        let (shard, cache, bytes) = (part.handle.id, &self.cache, &self.bytes);
        let disk = |of: &(i64, ManifestEntry)| {
            GenerationReader::new(core.read_context(), cache, *of, shard, tenant, bytes)
        };
        let (hidden, hidden_exemplars) = self.hidden(part, tenant)?;
        let mut merged = MergedSeries::new(part.sources.iter().map(disk).collect(), hidden)?;
        let (mut labels, mut places): (Vec<Labels>, Vec<(u32, u32)>) = (Vec::new(), Vec::new());
        let mut times = LongTimes::new(core.config.hash_seed);
        let is_dense = self.writes_dense.load(Ordering::Relaxed);
        let mut block = if is_dense { BlockBuilder::dense() } else { BlockBuilder::sliced() };
        let (mut block_number, mut samples) = (0, 0);
        while let Some((of, points)) = merged.next()? {
            samples += points.len() as u64;
            places.push((block_number, block.len() as u32));
            block.push(times.number(&points.t_ms)?, &points);
            labels.push(of);
            if block.is_full() {
                self.data.put(keys::block(&prefix, Section::Values, block_number), block.finish()?)?;
                self.data.split()?;
                Builder::paced(&mut self.index, &mut self.data, self.pace)?;
                block_number += 1;
            }
        }
        if !block.is_empty() {
            self.data.put(keys::block(&prefix, Section::Values, block_number), block.finish()?)?;
        }
        self.duplicates += merged.repeated;
        self.deleted += merged.deleted;
        let olds = std::mem::take(&mut merged.places);
        drop(merged);
        self.exemplars(part, tenant, olds.into_iter().zip(hidden_exemplars))?;
        for (number, block) in times.finish()?.into_iter().enumerate() {
            self.data.put(keys::block(&prefix, Section::LongTimes, number as u32), block)?;
        }
        if !labels.is_empty() {
            let labels: Vec<&Labels> = labels.iter().collect();
            let mut put = Ok(());
            index(&prefix, &labels, &places, &mut |key, value| {
                if put.is_ok() {
                    put = self.index.put(key, value);
                }
            })?;
            put?;
        }
        Builder::paced(&mut self.index, &mut self.data, self.pace)?;
        Ok(samples)
    }

    /// Returns the tombstone filter for a tenant's samples, and the deleted exemplars of each source
    /// generation.
    fn hidden(&self, part: &ShardSources, tenant: &Tenant) -> Result<(Hidden, Vec<HiddenExemplars>), Error> {
        let deletes: Vec<_> = part.deletes.iter().filter(|one| one.tenant == *tenant).cloned().collect();
        if deletes.is_empty() {
            let none = part.sources.iter().map(|_| HiddenExemplars::default());
            return Ok((Hidden::default(), none.collect()));
        }
        let disk = |of: &(i64, ManifestEntry)| {
            let disk = GenerationReader::new(
                self.core.read_context(),
                &self.cache,
                *of,
                part.handle.id,
                tenant,
                &self.bytes,
            );
            (disk, of.1.deleted)
        };
        Hidden::read(Deletes::new(deletes), &part.sources.iter().map(disk).collect::<Vec<_>>())
    }

    /// Merges the exemplars of all sources. For each source, `positions` yields the new positions of its
    /// series and its deleted exemplars.
    fn exemplars(
        &mut self,
        part: &ShardSources,
        tenant: &Tenant,
        places: impl Iterator<Item = (Vec<u32>, HiddenExemplars)>,
    ) -> Result<(), Error> {
        let prefix = keys::tenant(self.of, part.handle.id, tenant);
        let core = self.core;
        let mut sources = Vec::new();
        for (of, (places, hidden)) in part.sources.iter().zip(places) {
            let disk = GenerationReader::new(
                core.read_context(),
                &self.cache,
                *of,
                part.handle.id,
                tenant,
                &self.bytes,
            );
            sources.push(Exemplars::new(&core.rocks, &disk, places, hidden)?);
        }
        let (mut number, mut body) = (0, Vec::new());
        loop {
            let mut next: Option<u32> = None;
            for source in &mut sources {
                next = source.place()?.into_iter().chain(next).min();
            }
            if body.len() >= EXEMPLAR_BLOCK_BYTES || (next.is_none() && !body.is_empty()) {
                self.data.put(keys::block(&prefix, Section::Exemplars, number), pack(VERSION, &body)?)?;
                number += 1;
                body.clear();
            }
            let Some(place) = next else { return Ok(()) };
            let mut all = Vec::new();
            for source in &mut sources {
                if source.place()? == Some(place) {
                    all.extend(source.take());
                }
            }
            sort_exemplars(&mut all);
            Out::new(&mut body).u64(u64::from(place));
            encode_exemplars(&all, &mut Out::new(&mut body));
        }
    }
}
