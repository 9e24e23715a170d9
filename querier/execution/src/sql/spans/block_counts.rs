//! Counts the spans of blocks for a scan that needs only counts. A block often has few selected rows, so passing each
//! to the plan would cost more than reading it.

use std::borrow::Cow;

use foldhash::HashMap;
use tricord_fragment::sql::{ScanColumn, TableScan};
use tricord_sql::datafusion::arrow::array::ArrayRef;
use tricord_sql::rows::RowBlock;
use tricord_storage as storage;
use tricord_storage::traces::SpanBlock;
use tricord_wire::Error;

use super::super::columns::{integer_array, row_indexes, text_array, unknown_column};
use super::block::stored_column;

/// A block is not counted if its dictionaries have more combinations of values.
const MAX_COMBINATIONS: usize = 1 << 14;

/// The values of a group in the scan's text columns, of which a roll-up has at most four.
type GroupKey<'a> = [Option<Cow<'a, str>>; 4];

/// Span counts by the values of a scan's columns.
pub(super) struct BlockCounts<'s> {
    columns: Vec<&'s ScanColumn>,
    groups: HashMap<GroupKey<'static>, usize>,
    counts: Vec<i64>,
    /// The number of rows with each combination of codes. It is all zeros between blocks.
    combination_counts: Vec<u32>,
}

impl<'s> BlockCounts<'s> {
    /// Creates empty counts for a scan that roll-ups can serve.
    pub(super) fn new(scan: &'s TableScan) -> Self {
        let columns = scan.columns.iter().filter(|column| **column != ScanColumn::RowCount).collect();
        Self { columns, groups: HashMap::default(), counts: Vec::new(), combination_counts: Vec::new() }
    }

    pub(super) fn group_count(&self) -> usize {
        self.counts.len()
    }

    /// Counts the selected rows of a block. Returns `false` without counting them if it has too many distinct values.
    pub(super) fn add(&mut self, block: &SpanBlock<'_>) -> Result<bool, storage::Error> {
        let mut combinations = vec![0; block.rows().len()];
        let mut combination_count = 1;
        let mut columns = Vec::new();
        for (id, convert) in self.columns.iter().filter_map(|column| stored_column(column)) {
            let column = block.column(id)?;
            if combination_count * column.value_count() > MAX_COMBINATIONS {
                return Ok(false);
            }

            for (combination, code) in combinations.iter_mut().zip(column.codes(block.rows())) {
                *combination += code as usize * combination_count;
            }
            combination_count *= column.value_count();
            columns.push((column, convert));
        }

        self.combination_counts.resize(combination_count.max(self.combination_counts.len()), 0);
        combinations.retain(|combination| {
            self.combination_counts[*combination] += 1;
            self.combination_counts[*combination] == 1
        });

        for mut combination in combinations {
            let count = std::mem::take(&mut self.combination_counts[combination]);
            let mut key = GroupKey::default();
            for (value, (column, convert)) in key.iter_mut().zip(&columns) {
                *value = convert(column.value((combination % column.value_count()) as u32));
                combination /= column.value_count();
            }
            self.add_group(key, count);
        }
        Ok(true)
    }

    fn add_group(&mut self, key: GroupKey<'_>, count: u32) {
        let groups: &HashMap<GroupKey<'_>, usize> = &self.groups;
        if let Some(index) = groups.get(&key) {
            self.counts[*index] += i64::from(count);
            return;
        }

        self.groups.insert(key.map(|value| value.map(|text| text.into_owned().into())), self.counts.len());
        self.counts.push(count.into());
    }

    /// Removes the counts, and returns one row for each group.
    pub(super) fn take_rows(&mut self) -> CountedRows<'_> {
        let counts = std::mem::take(&mut self.counts);
        let groups = self.groups.drain().map(|(key, index)| (key, counts[index])).collect();
        CountedRows { columns: &self.columns, groups }
    }
}

/// One row for each group of [`BlockCounts`].
pub(super) struct CountedRows<'c> {
    columns: &'c [&'c ScanColumn],
    groups: Vec<(GroupKey<'static>, i64)>,
}

impl RowBlock for CountedRows<'_> {
    fn row_count(&self) -> usize {
        self.groups.len()
    }

    fn scanned_row_count(&self) -> usize {
        self.groups.iter().map(|(_, count)| *count as usize).sum()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let rows = row_indexes(rows, self.groups.len());
        let groups = rows.iter().map(|row| &self.groups[*row as usize]);
        if *column == ScanColumn::RowCount {
            return Ok(integer_array(groups.map(|(_, count)| *count).collect()));
        }

        let index =
            self.columns.iter().position(|other| *other == column).ok_or_else(|| unknown_column(column))?;
        Ok(text_array(groups.map(|(key, _)| key[index].as_ref())))
    }
}
