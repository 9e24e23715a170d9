//! The encoding of a memtable's columns in a checkpoint. It copies the structures as they are in memory, so
//! no sample is decoded or re-encoded. Spilled samples stay in their scratch file.

use std::path::Path;

use hashbrown::HashTable;
use tricord_model::codec::{Reader, Writer};

use super::MemtableColumns;
use crate::Error;
use crate::catalog::RecordId;
use crate::metrics::chunks::ChunkPool;
use crate::metrics::column_view::NonFloatData;
use crate::metrics::packed::PackedColumns;
use crate::metrics::sample_encoding::SampleEncoder;
use crate::metrics::scratch_file::SpillIndex;

impl MemtableColumns {
    /// Encodes the columns for a checkpoint.
    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        let Self {
            entries,
            by_id: _,
            chunks,
            non_floats,
            shared_start: _,
            non_float_bytes,
            catalog_records,
            packed,
            was_packed,
            spilled,
        } = self;

        out.u64(entries.len() as u64);
        for (id, encoder) in entries.iter() {
            out.u64(u64::from(*id));
            encoder.encode(out);
        }
        chunks.encode(out);

        out.u64(non_floats.len() as u64);
        non_floats.iter().for_each(|non_float| NonFloatData::encode(non_float.as_deref(), out));
        out.u64(*non_float_bytes as u64);

        out.u64(catalog_records.len() as u64);
        catalog_records.iter().for_each(|record| record.encode(out));

        packed.encode(out);
        out.u8(u8::from(*was_packed));
        out.u8(u8::from(spilled.is_some()));
        if let Some(spilled) = spilled {
            spilled.encode(out);
        }
    }

    /// Decodes the output of [`MemtableColumns::encode`]. `dir` is the directory of the scratch file.
    pub(crate) fn decode(input: &mut Reader<'_>, dir: &Path) -> Result<Self, Error> {
        let column_count = input.count(1)?;
        let mut columns = Self { by_id: HashTable::with_capacity(column_count), ..Self::default() };
        for _ in 0..column_count {
            columns.add(input.u32()?, SampleEncoder::decode(input)?);
        }
        columns.chunks = ChunkPool::decode(input)?;

        for _ in 0..input.count(1)? {
            let slot = columns.non_floats.push(NonFloatData::decode(input)?);
            columns.share_start(slot);
        }
        columns.non_float_bytes = input.u64()? as usize;

        let record_count = input.count(1)?;
        columns.catalog_records.reserve_exact(record_count);
        for _ in 0..record_count {
            columns.catalog_records.push(RecordId::decode(input)?);
        }

        columns.packed = PackedColumns::decode(input)?;
        columns.was_packed = input.u8()? != 0;
        if input.u8()? != 0 {
            columns.spilled = Some(SpillIndex::decode(input, dir)?);
        }
        Ok(columns)
    }
}
