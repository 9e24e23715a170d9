//! Writing series out of memory: blocks of values and of times, exemplars, and the index of labels.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use tricord_model::codec::Writer as Out;
use tricord_model::{Exemplar, Labels, Points, Tenant};

use super::merge::merge;
use super::values::BlockBuilder;
use crate::Error;
use crate::block::times::TimesBuilder;
use crate::block::{pack, postings};
use crate::shard::payload::encode_exemplars;
use crate::window::flush::{Job, Writer};
use crate::window::keys::{self, Section};

/// Series in a block of the index.
pub(crate) const SERIES_PER_INDEX_BLOCK: u32 = 256;
/// Exemplars of so many bytes are put into one block.
pub(crate) const EXEMPLAR_BLOCK_BYTES: usize = 64 << 10;
/// The version of index blocks, headers and exemplar blocks.
pub(crate) const VERSION: u8 = 1;

/// A series with its samples, ready to be written.
struct Row {
    labels: Labels,
    points: Points,
    exemplars: Vec<Exemplar>,
}

/// Writes the series of a job in the writer's class; answers how many samples there are.
pub(super) fn flush(job: &Job, to: &mut Writer) -> Result<u64, Error> {
    let mut samples = 0;
    for (number, excerpt) in &job.names.series {
        let is_in = |tenant: &&Tenant| job.classes.get(*tenant) == Some(&to.of.class);
        let Some(tenant) = job.names.tenants.get(number).filter(is_in) else { continue };
        let rows = rows(job, excerpt.series());
        samples += rows.iter().map(|row| row.points.len() as u64).sum::<u64>();
        to.write_series(&keys::tenant(to.of, job.shard, tenant), rows)?;
    }
    Ok(samples)
}

impl Writer {
    fn write_series(&mut self, prefix: &[u8], rows: Vec<Row>) -> Result<(), Error> {
        let mut times = TimesBuilder::default();
        let mut block = BlockBuilder::default();
        let mut block_number = 0;
        let mut places = Vec::with_capacity(rows.len());
        for row in &rows {
            let number = times.number(&row.points.t_ms);
            places.push((block_number, block.len() as u32));
            block.push(number, &row.points);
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
        let labels: Vec<&Labels> = rows.iter().map(|row| &row.labels).collect();
        index(prefix, &labels, &places, &mut |key, value| self.put_index(key, value))?;
        self.write_exemplars(prefix, &rows)
    }

    fn write_exemplars(&mut self, prefix: &[u8], rows: &[Row]) -> Result<(), Error> {
        let mut number = 0;
        let mut body = Vec::new();
        for (id, row) in rows.iter().enumerate().filter(|(_, row)| !row.exemplars.is_empty()) {
            Out::new(&mut body).u64(id as u64);
            encode_exemplars(&row.exemplars, &mut Out::new(&mut body));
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

/// The index of a tenant's series: labels, where the values are, and postings.
pub(crate) fn index(
    prefix: &[u8],
    labels: &[&Labels],
    places: &[(u32, u32)],
    put: &mut dyn FnMut(Vec<u8>, Vec<u8>),
) -> Result<(), Error> {
    let mut header = vec![VERSION];
    Out::new(&mut header).u64(labels.len() as u64);
    put(keys::section(prefix, Section::Header), header);
    let size = SERIES_PER_INDEX_BLOCK as usize;
    for (number, (labels, places)) in labels.chunks(size).zip(places.chunks(size)).enumerate() {
        put(keys::block(prefix, Section::Series, number as u32), index_block(labels, places));
    }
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

/// Offsets of each series, then for each: block and slot of its values, and its labels.
fn index_block(labels: &[&Labels], places: &[(u32, u32)]) -> Vec<u8> {
    let mut offsets = Vec::with_capacity(labels.len() * 4);
    let mut body = Vec::new();
    for (labels, (block, slot)) in labels.iter().zip(places) {
        offsets.extend_from_slice(&(body.len() as u32).to_le_bytes());
        let out = &mut Out::new(&mut body);
        out.u64(u64::from(*block));
        out.u64(u64::from(*slot));
        labels.encode(out);
    }
    let mut bytes = vec![VERSION];
    bytes.extend_from_slice(&(labels.len() as u16).to_le_bytes());
    bytes.extend(offsets);
    bytes.extend(body);
    bytes
}

/// The order in which series are stored: by metric name first.
pub(crate) fn by_name(a: &Labels, b: &Labels) -> Ordering {
    a.name().cmp(b.name()).then_with(|| a.cmp(b))
}

/// Series of a job's tenant, sorted by name and labels, each with all its samples.
fn rows(job: &Job, mut series: Vec<(u32, Labels)>) -> Vec<Row> {
    // Ids ascend in the order of the log: of two ids for equal labels the smaller one's samples came first.
    series.sort_by(|(a_id, a), (b_id, b)| by_name(a, b).then_with(|| a_id.cmp(b_id)));
    series.dedup_by_key(|(id, _)| *id);
    let mut rows = Vec::with_capacity(series.len());
    for same in series.chunk_by(|(_, a), (_, b)| a == b) {
        let Some((_, labels)) = same.first() else { continue };
        let mut columns = Vec::new();
        let mut exemplars: Vec<Exemplar> = Vec::new();
        for memtable in &job.memtables {
            for column in same.iter().filter_map(|(id, _)| memtable.tables.metrics.columns.get(id)) {
                columns.push(column.points(job.window_ms, i64::MIN, i64::MAX));
                exemplars.extend(column.exemplars().iter().cloned());
            }
        }
        let (points, _) = merge(columns);
        sort_exemplars(&mut exemplars);
        rows.push(Row { labels: labels.clone(), points, exemplars });
    }
    rows
}

/// Sorts exemplars by time and drops exact repetitions.
pub(crate) fn sort_exemplars(exemplars: &mut Vec<Exemplar>) {
    exemplars.sort_by(|a, b| {
        a.t_ms.cmp(&b.t_ms).then_with(|| a.value.total_cmp(&b.value)).then_with(|| a.labels.cmp(&b.labels))
    });
    exemplars
        .dedup_by(|a, b| a.t_ms == b.t_ms && a.value.to_bits() == b.value.to_bits() && a.labels == b.labels);
}
