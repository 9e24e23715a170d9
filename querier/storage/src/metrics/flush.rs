//! Flushes the series of a window: writes value blocks, timestamp blocks, exemplars and the label index.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use tricord_model::codec::Writer as Out;
use tricord_model::{Exemplar, Labels, Points, Tenant};

use super::label_sets::{Ranked, Sorted};
use super::merge::merge;
use super::spilled::ReadAhead;
use super::values::BlockBuilder;
use crate::Error;
use crate::block::times::TimesBuilder;
use crate::block::{pack, postings};
use crate::shard::payload::encode_exemplars;
use crate::window::flush::{Job, Writer};
use crate::window::keys::{self, Section};

/// Number of series in an index block.
pub(crate) const SERIES_PER_INDEX_BLOCK: u32 = 256;
/// An exemplar block is full when it reaches this uncompressed size.
pub(crate) const EXEMPLAR_BLOCK_BYTES: usize = 64 << 10;
/// Format version of index blocks, index headers and exemplar blocks.
pub(crate) const VERSION: u8 = 1;

/// Writes the job's series that belong to the writer's retention class. Returns the number of samples
/// written.
pub(super) fn flush(job: &Job, to: &mut Writer) -> Result<u64, Error> {
    let mut samples = 0;
    for (number, excerpt) in &job.names.series {
        let is_in = |tenant: &&Tenant| job.classes.get(*tenant) == Some(&to.of.class);
        let Some(tenant) = job.names.tenants.get(number).filter(is_in) else { continue };
        samples += to.write_series(&keys::tenant(to.of, job.shard, tenant), job, &excerpt.sorted())?;
    }
    Ok(samples)
}

impl Writer {
    /// Writes one tenant's series and returns the number of samples. Decodes only one series at a time.
    fn write_series(&mut self, prefix: &[u8], job: &Job, series: &Sorted<'_>) -> Result<u64, Error> {
        let mut times = TimesBuilder::default();
        let mut block = BlockBuilder::default();
        let (mut block_number, mut files) = (0, ReadAhead::default());
        let (mut places, mut with_exemplars, mut samples) = (Vec::new(), Vec::new(), 0);
        for (_, same) in series.sets() {
            let (points, exemplars) = held(job, same, &mut files)?;
            if !exemplars.is_empty() {
                with_exemplars.push((places.len(), exemplars));
            }
            samples += points.len() as u64;
            places.push((block_number, block.len() as u32));
            block.push(times.number(&points.t_ms), &points);
            if block.is_full() {
                self.put_data(keys::block(prefix, Section::Values, block_number), block.finish()?);
                block_number += 1;
            }
        }
        if !block.is_empty() {
            self.put_data(keys::block(prefix, Section::Values, block_number), block.finish()?);
        }
        for (number, block) in times.finish()?.into_iter().enumerate() {
            self.put_data(keys::block(prefix, Section::Times, number as u32), block);
        }
        self.write_index(prefix, series, &places)?;
        self.write_exemplars(prefix, &with_exemplars)?;
        Ok(samples)
    }

    /// Writes the same index as [`build_index`], but from ranked label pairs.
    fn write_index(
        &mut self,
        prefix: &[u8],
        series: &Sorted<'_>,
        places: &[(u32, u32)],
    ) -> Result<(), Error> {
        let sets: Vec<&[u32]> = series.sets().map(|(ranks, _)| ranks).collect();
        let encode = |ranks: &&[u32], out: &mut Out<'_>| series.encode(ranks, out);
        series_blocks(prefix, &sets, encode, places, &mut |key, value| self.put_index(key, value));
        let mut having = vec![RoaringBitmap::new(); series.pairs.len()];
        for (id, ranks) in (0..).zip(sets) {
            ranks.iter().for_each(|rank| _ = having[*rank as usize].insert(id));
        }
        for ((name, value), ids) in series.pairs.iter().zip(having) {
            self.put_index(keys::label_value(prefix, name, value), postings::encode(&ids)?);
        }
        Ok(())
    }

    fn write_exemplars(&mut self, prefix: &[u8], all: &[(usize, Vec<Exemplar>)]) -> Result<(), Error> {
        let mut number = 0;
        let mut body = Vec::new();
        for (id, exemplars) in all {
            Out::new(&mut body).u64(*id as u64);
            encode_exemplars(exemplars, &mut Out::new(&mut body));
            if body.len() >= EXEMPLAR_BLOCK_BYTES {
                self.put_data(keys::block(prefix, Section::Exemplars, number), pack(VERSION, &body)?);
                number += 1;
                body.clear();
            }
        }
        if !body.is_empty() {
            self.put_data(keys::block(prefix, Section::Exemplars, number), pack(VERSION, &body)?);
        }
        Ok(())
    }
}

/// Builds the index of a tenant's series and passes each key and value to `put`. The index holds the labels,
/// the value locations (block and slot) and the postings.
pub(crate) fn index(
    prefix: &[u8],
    labels: &[&Labels],
    places: &[(u32, u32)],
    put: &mut dyn FnMut(Vec<u8>, Vec<u8>),
) -> Result<(), Error> {
    series_blocks(prefix, labels, |labels, out| labels.encode(out), places, put);
    let mut sets: BTreeMap<(&str, &str), RoaringBitmap> = BTreeMap::new();
    for (id, labels) in labels.iter().enumerate() {
        for pair in labels.iter() {
            sets.entry(pair).or_default().insert(id as u32);
        }
    }
    for ((name, value), ids) in sets {
        put(keys::label_value(prefix, name, value), postings::encode(&ids)?);
    }
    Ok(())
}

/// Writes the index header and the series blocks. `encode` writes the labels of one series.
fn series_blocks<L>(
    prefix: &[u8],
    labels: &[L],
    encode: impl Fn(&L, &mut Out<'_>),
    places: &[(u32, u32)],
    put: &mut dyn FnMut(Vec<u8>, Vec<u8>),
) {
    let mut header = vec![VERSION];
    Out::new(&mut header).u64(labels.len() as u64);
    put(keys::section(prefix, Section::Header), header);
    let size = SERIES_PER_INDEX_BLOCK as usize;
    for (number, (labels, places)) in (0..).zip(labels.chunks(size).zip(places.chunks(size))) {
        put(keys::block(prefix, Section::Series, number), index_block(labels, &encode, places));
    }
}

/// Encodes an index block: an offset for each series, followed by each series' value block, slot and labels.
fn index_block<L>(labels: &[L], encode: impl Fn(&L, &mut Out<'_>), places: &[(u32, u32)]) -> Vec<u8> {
    let mut offsets = Vec::with_capacity(labels.len() * 4);
    let mut body = Vec::new();
    for (labels, (block, slot)) in labels.iter().zip(places) {
        offsets.extend_from_slice(&(body.len() as u32).to_le_bytes());
        let out = &mut Out::new(&mut body);
        out.u64(u64::from(*block));
        out.u64(u64::from(*slot));
        encode(labels, out);
    }
    let mut bytes = vec![VERSION];
    bytes.extend_from_slice(&(labels.len() as u16).to_le_bytes());
    bytes.extend(offsets);
    bytes.extend(body);
    bytes
}

/// Compares label sets in storage order: by metric name, then by all labels.
pub(crate) fn by_name(a: &Labels, b: &Labels) -> Ordering {
    a.name().cmp(b.name()).then_with(|| a.cmp(b))
}

/// Collects the samples and exemplars of all series IDs that share one label set. IDs ascend in WAL order, so
/// the samples of the smaller ID take precedence.
fn held<'a>(
    job: &'a Job,
    same: &[Ranked],
    files: &mut ReadAhead<'a>,
) -> Result<(Points, Vec<Exemplar>), Error> {
    let (mut columns, mut exemplars) = (Vec::new(), Vec::new());
    for memtable in &job.memtables {
        for column in same.iter().filter_map(|series| memtable.tables.metrics.columns.get(&series.id)) {
            columns.push(column.points(files, job.window_ms, i64::MIN, i64::MAX)?);
            exemplars.extend(column.exemplars().iter().cloned());
        }
    }
    sort_exemplars(&mut exemplars);
    Ok((merge(columns).0, exemplars))
}

/// Sorts exemplars by time and removes exact duplicates.
pub(crate) fn sort_exemplars(exemplars: &mut Vec<Exemplar>) {
    exemplars.sort_by(|a, b| {
        a.t_ms.cmp(&b.t_ms).then_with(|| a.value.total_cmp(&b.value)).then_with(|| a.labels.cmp(&b.labels))
    });
    exemplars
        .dedup_by(|a, b| a.t_ms == b.t_ms && a.value.to_bits() == b.value.to_bits() && a.labels == b.labels);
}
