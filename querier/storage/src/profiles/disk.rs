//! Reads the profile partitions of one generation, and reports corruption against that generation.

use tricord_model::codec::Reader;
use tricord_profile::{Profile, Symbols};

use super::block::{IndexedHeader, decode_headers, decompress_columns};
use super::index::{BlockEntry, PartitionIndex, PartitionSummary};
use super::rows::RowColumns;
use crate::Error;
use crate::generation::GenerationReader;
use crate::keys::{self, KeySection};

/// Returns the number and summary of each of the tenant's partitions.
pub(crate) fn list_partitions(reader: &GenerationReader<'_>) -> Result<Vec<(u32, PartitionSummary)>, Error> {
    let (from, to) = reader.block_range(KeySection::ProfileSeries, None);
    let mut partitions = Vec::new();
    reader.scan(keys::INDEX, &from, &to, &mut |key, value| {
        partitions.push((keys::block_number(key)?, PartitionSummary::decode(value)?.0));
        Ok(true)
    })?;
    Ok(partitions)
}

/// A partition on disk whose index has been read.
pub(crate) struct StoredPartition<'r> {
    pub(crate) reader: &'r GenerationReader<'r>,
    pub(crate) index: PartitionIndex,
    number: u32,
}

impl<'r> StoredPartition<'r> {
    /// Reads the index of a partition.
    pub(crate) fn open(reader: &'r GenerationReader<'r>, number: u32) -> Result<Self, Error> {
        let value = reader.required_block(keys::INDEX, KeySection::ProfileSeries, number)?;
        Ok(Self { reader, index: reader.attribute_corruption(PartitionIndex::decode(&value))?, number })
    }

    fn read<T>(
        &self,
        section: KeySection,
        number: u32,
        decode: impl FnOnce(&[u8]) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let value = self.reader.required_block(keys::DATA, section, number)?;
        self.reader.attribute_corruption(decode(&value[..]))
    }

    /// Reads the symbol table.
    pub(crate) fn symbols(&self) -> Result<Symbols, Error> {
        self.read(KeySection::ProfileSymbols, self.number, |value| {
            let [encoded] = decompress_columns::<1>(value)?;
            Symbols::decode(&mut Reader::new(&encoded)).map_err(Error::from)
        })
    }

    /// Reads the headers of a block.
    pub(crate) fn headers(&self, block: &BlockEntry) -> Result<Vec<IndexedHeader>, Error> {
        self.read(KeySection::ProfileHeaders, block.number, |value| decode_headers(value, &self.index))
    }

    /// Reads the row columns of a block into `columns`.
    pub(crate) fn read_rows(&self, block: &BlockEntry, columns: &mut RowColumns) -> Result<(), Error> {
        columns.rows = self.read(KeySection::ProfileRows, block.number, decompress_columns::<2>)?;
        Ok(())
    }

    /// Reads the span columns of a block into `columns`, if it has spans.
    pub(crate) fn read_spans(&self, block: &BlockEntry, columns: &mut RowColumns) -> Result<(), Error> {
        if block.has_spans {
            columns.spans = self.read(KeySection::ProfileSpans, block.number, decompress_columns::<3>)?;
        }
        Ok(())
    }

    /// Reads all profiles of a block, each with the position of its series.
    pub(super) fn profiles(
        &self,
        block: &BlockEntry,
        symbols: &Symbols,
    ) -> Result<Vec<(usize, Profile)>, Error> {
        let mut columns = RowColumns::default();
        self.read_rows(block, &mut columns)?;
        self.read_spans(block, &mut columns)?;

        let mut rows = columns.reader();
        let mut profiles = Vec::new();
        for (series, header) in self.headers(block)? {
            let mut profile = Profile { header, spans: Vec::new(), rows: Vec::new() };
            self.reader.attribute_corruption(rows.read(symbols.stack_count(), &mut profile))?;
            profiles.push((series, profile));
        }

        if !rows.is_finished() {
            return Err(self.reader.report_corruption("profile block has rows without a header".to_owned()));
        }
        Ok(profiles)
    }
}
