//! Flushes the series of a window: writes value blocks, timestamp blocks, exemplars and the label index.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use tricord_model::codec::Writer;
use tricord_model::{Exemplar, Labels, SeriesPoints, Tenant, encode_exemplars};

use super::label_sets::{LabelSnapshot, SortedSeries, SortedSeriesEntry};
use super::merge::merge;
use super::scratch_file::ScratchFileReader;
use super::table::MetricsTable;
use super::values::ValueBlockBuilder;
use crate::Error;
use crate::codecs::times::{COLUMNS_PER_BLOCK, LONG_COLUMNS_PER_BLOCK, TimesBuilder};
use crate::codecs::{compress_block, postings};
use crate::generation::{FlushJob, FlushWriter};
use crate::keys::{self, KeySection};

/// Number of series in an index block.
pub(crate) const SERIES_PER_INDEX_BLOCK: u32 = 256;
/// An exemplar block is full when it reaches this uncompressed size.
pub(crate) const EXEMPLAR_BLOCK_BYTES: usize = 64 << 10;
/// Format version of index blocks, index headers and exemplar blocks.
pub(crate) const INDEX_VERSION: u8 = 1;

/// Writes the job's series that belong to the writer's retention class. Returns the number of samples
/// written. Each table comes with the start of its window.
pub(crate) fn flush(
    job: &FlushJob,
    tables: &[(i64, &MetricsTable)],
    series: &BTreeMap<u32, LabelSnapshot>,
    writer: &mut FlushWriter<'_>,
) -> Result<u64, Error> {
    let mut samples = 0;
    for (tenant_number, snapshot) in series {
        let is_in_class = |tenant: &&Tenant| job.classes.get(*tenant) == Some(&writer.generation.class);
        let Some(tenant) = job.tenants.get(tenant_number).filter(is_in_class) else { continue };
        let prefix = keys::tenant(writer.generation, job.shard, tenant);
        samples += writer.write_series(&prefix, tables, &snapshot.sorted())?;
    }
    Ok(samples)
}

impl FlushWriter<'_> {
    /// Writes one tenant's series and returns the number of samples. Decodes only one series at a time.
    fn write_series(
        &mut self,
        prefix: &[u8],
        tables: &[(i64, &MetricsTable)],
        series: &SortedSeries<'_>,
    ) -> Result<u64, Error> {
        let mut times = TimesBuilder::default();
        let mut block =
            if self.is_compacted() { ValueBlockBuilder::dense() } else { ValueBlockBuilder::default() };
        let mut block_number = 0;
        let mut file_reader = ScratchFileReader::default();
        let mut locations = Vec::new();
        let mut with_exemplars = Vec::new();
        let mut samples = 0;

        for (_, entries) in series.label_sets() {
            let (points, exemplars) = collect_series(tables, entries, &mut file_reader)?;
            if !exemplars.is_empty() {
                with_exemplars.push((locations.len(), exemplars));
            }

            samples += points.len() as u64;
            locations.push((block_number, block.len() as u32));
            block.push(times.intern(&points.t_ms), &points);
            if block.is_full() {
                self.put_data(keys::block(prefix, KeySection::Values, block_number), block.finish()?);
                block_number += 1;
            }
        }
        if !block.is_empty() {
            self.put_data(keys::block(prefix, KeySection::Values, block_number), block.finish()?);
        }

        let (section, columns_per_block) = if self.is_compacted() {
            (KeySection::LongTimes, LONG_COLUMNS_PER_BLOCK)
        } else {
            (KeySection::Times, COLUMNS_PER_BLOCK)
        };
        for (number, block) in times.finish(columns_per_block)?.into_iter().enumerate() {
            self.put_data(keys::block(prefix, section, number as u32), block);
        }
        self.write_index(prefix, series, &locations)?;
        self.write_exemplars(prefix, &with_exemplars)?;
        Ok(samples)
    }

    /// Writes the same index as [`build_index`], but from ranked label pairs.
    fn write_index(
        &mut self,
        prefix: &[u8],
        series: &SortedSeries<'_>,
        locations: &[(u32, u32)],
    ) -> Result<(), Error> {
        let sets: Vec<&[u32]> = series.label_sets().map(|(ranks, _)| ranks).collect();
        let encode = |ranks: &&[u32], out: &mut Writer<'_>| series.encode(ranks, out);
        write_series_blocks(prefix, &sets, encode, locations, &mut |key, value| self.put_index(key, value));
        let mut postings_by_rank = vec![RoaringBitmap::new(); series.pairs.len()];
        for (id, ranks) in (0..).zip(sets) {
            ranks.iter().for_each(|rank| _ = postings_by_rank[*rank as usize].insert(id));
        }
        for ((name, value), ids) in series.pairs.iter().zip(postings_by_rank) {
            self.put_index(keys::label_value(prefix, name, value), postings::encode(&ids)?);
        }
        Ok(())
    }

    fn write_exemplars(&mut self, prefix: &[u8], by_series: &[(usize, Vec<Exemplar>)]) -> Result<(), Error> {
        let mut number = 0;
        let mut body = Vec::new();
        for (id, exemplars) in by_series {
            Writer::new(&mut body).u64(*id as u64);
            encode_exemplars(exemplars, &mut Writer::new(&mut body));
            if body.len() >= EXEMPLAR_BLOCK_BYTES {
                self.put_data(
                    keys::block(prefix, KeySection::Exemplars, number),
                    compress_block(INDEX_VERSION, &body)?,
                );
                number += 1;
                body.clear();
            }
        }

        if !body.is_empty() {
            self.put_data(
                keys::block(prefix, KeySection::Exemplars, number),
                compress_block(INDEX_VERSION, &body)?,
            );
        }
        Ok(())
    }
}

/// Builds the index of a tenant's series and passes each key and value to `put`. The index holds the labels,
/// the value locations (block and slot) and the postings.
pub(crate) fn build_index(
    prefix: &[u8],
    labels: &[&Labels],
    locations: &[(u32, u32)],
    put: &mut dyn FnMut(Vec<u8>, Vec<u8>),
) -> Result<(), Error> {
    write_series_blocks(prefix, labels, |labels, out| labels.encode(out), locations, put);
    let mut postings_by_pair: BTreeMap<(&str, &str), RoaringBitmap> = BTreeMap::new();
    for (id, labels) in labels.iter().enumerate() {
        for pair in labels.iter() {
            postings_by_pair.entry(pair).or_default().insert(id as u32);
        }
    }
    for ((name, value), ids) in postings_by_pair {
        put(keys::label_value(prefix, name, value), postings::encode(&ids)?);
    }
    Ok(())
}

/// Writes the index header and the series blocks. `encode` writes the labels of one series.
fn write_series_blocks<L>(
    prefix: &[u8],
    labels: &[L],
    encode: impl Fn(&L, &mut Writer<'_>),
    locations: &[(u32, u32)],
    put: &mut dyn FnMut(Vec<u8>, Vec<u8>),
) {
    let mut header = vec![INDEX_VERSION];
    Writer::new(&mut header).u64(labels.len() as u64);
    put(keys::section(prefix, KeySection::Header), header);
    let size = SERIES_PER_INDEX_BLOCK as usize;
    for (number, (labels, locations)) in (0..).zip(labels.chunks(size).zip(locations.chunks(size))) {
        put(keys::block(prefix, KeySection::Series, number), encode_index_block(labels, &encode, locations));
    }
}

/// Encodes an index block: an offset for each series, followed by each series' value block, slot and labels.
fn encode_index_block<L>(
    labels: &[L],
    encode: impl Fn(&L, &mut Writer<'_>),
    locations: &[(u32, u32)],
) -> Vec<u8> {
    let mut offsets = Vec::with_capacity(labels.len() * 4);
    let mut body = Vec::new();
    for (labels, (block, slot)) in labels.iter().zip(locations) {
        offsets.extend_from_slice(&(body.len() as u32).to_le_bytes());
        let out = &mut Writer::new(&mut body);
        out.u64(u64::from(*block));
        out.u64(u64::from(*slot));
        encode(labels, out);
    }

    let mut bytes = vec![INDEX_VERSION];
    bytes.extend_from_slice(&(labels.len() as u16).to_le_bytes());
    bytes.extend(offsets);
    bytes.extend(body);
    bytes
}

/// Compares label sets in storage order: by metric name, then by all labels.
pub(crate) fn cmp_by_name(a: &Labels, b: &Labels) -> Ordering {
    a.name().cmp(b.name()).then_with(|| a.cmp(b))
}

/// Collects the samples and exemplars of all series IDs that share one label set. IDs ascend in WAL order, so
/// the samples of the smaller ID take precedence.
fn collect_series<'a>(
    tables: &[(i64, &'a MetricsTable)],
    entries: &[SortedSeriesEntry],
    file_reader: &mut ScratchFileReader<'a>,
) -> Result<(SeriesPoints, Vec<Exemplar>), Error> {
    let mut columns = Vec::new();
    let mut exemplars = Vec::new();
    for &(window_ms, table) in tables {
        for column in entries.iter().filter_map(|series| table.columns.get(&series.id)) {
            columns.push(column.points(file_reader, window_ms, i64::MIN, i64::MAX)?);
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
