//! Evaluates queries on columnar span data. A condition on one attribute is evaluated once per distinct value
//! instead of once per span, and only the columns that a query names are read.
//!
//! Every step takes and returns an ascending list of rows, so its cost follows the number of rows that remain.

mod filter;

use std::ops::Range;

use tricord_model::TraceId;

use crate::ast::{Attribute, Scope};
use crate::spans::{AttributeValues, SpanSource};
pub use filter::ValueTest;

/// The distinct values of a column. It may have duplicates and unused values.
pub trait Dictionary {
    /// Returns the number of codes.
    fn value_count(&self) -> usize;

    /// Returns the value of a code.
    fn value(&self, code: u32) -> AttributeValues<'_>;

    /// Returns whether the rows with a code may have further values. Such rows pass every test.
    fn may_omit_values(&self, _code: u32) -> bool {
        false
    }

    /// Tests the values of the codes that are marked in `passes`, and unmarks those that fail. This is a method so that
    /// the loop is compiled for each type of dictionary.
    fn retain_matching(&self, test: ValueTest<'_>, passes: &mut [bool]) {
        for (code, passes) in (0..).zip(passes).filter(|(_, is_marked)| **is_marked) {
            *passes = self.may_omit_values(code) || test.matches(&self.value(code));
        }
    }
}

impl Dictionary for Vec<AttributeValues<'_>> {
    fn value_count(&self) -> usize {
        self.len()
    }

    fn value(&self, code: u32) -> AttributeValues<'_> {
        self[code as usize].borrowed()
    }
}

/// The values of one attribute in a list of rows.
pub struct DictionaryColumn {
    /// The code of each of the rows.
    pub codes: Vec<u32>,
    /// The values of the codes.
    pub dictionary: Box<dyn Dictionary>,
}

impl DictionaryColumn {
    /// Returns the value of the row at an index of the list.
    #[must_use]
    #[inline]
    pub fn value_at(&self, index: usize) -> AttributeValues<'_> {
        self.dictionary.value(self.codes[index])
    }
}

/// The events or links of a list of rows.
#[derive(Debug, Default)]
pub struct MemberRows {
    /// Their own rows, for the columns of their attributes.
    pub rows: Vec<u32>,
    /// For each, the index of its span in the list.
    pub owners: Vec<u32>,
}

/// Columnar access to a batch of spans, in which the spans of a trace are adjacent.
///
/// The methods return one element for each of the ascending `rows`, and fail if the stored data is corrupt.
pub trait SpanColumns {
    /// The error returned if a column cannot be read.
    type Error;

    /// Returns the column of an attribute, or `None` if only [`SpanColumns::visit_spans`] or the trace tree has it.
    /// For an attribute of events or links, `rows` are [`MemberRows::rows`]. The value of a trace-level attribute is
    /// valid only if the trace is complete in the batch.
    fn column(&self, attribute: &Attribute, rows: &[u32]) -> Result<Option<DictionaryColumn>, Self::Error>;

    /// Returns `true` only if no span in the batch has the attribute. The cost does not depend on the number of rows.
    fn is_absent(&self, attribute: &Attribute) -> Result<bool, Self::Error>;

    /// Returns the events or the links of `rows`.
    fn members(&self, scope: Scope, rows: &[u32]) -> Result<MemberRows, Self::Error>;

    /// Calls `visit` with a source and the index of a span in it. The source has the span-local `attributes`.
    fn visit_spans(
        &self,
        attributes: &[&Attribute],
        rows: &[u32],
        visit: &mut dyn FnMut(&dyn SpanSource, usize),
    ) -> Result<(), Self::Error>;

    /// Returns each trace that has any of `rows`, with the indexes of its rows in that list.
    fn traces(&self, rows: &[u32]) -> Vec<(TraceId, Range<usize>)>;

    /// Returns those of `rows` that have no parent.
    fn root_rows(&self, rows: &[u32]) -> Result<Vec<u32>, Self::Error>;

    /// Returns the span IDs.
    fn span_ids(&self, rows: &[u32]) -> Vec<[u8; 8]>;

    /// Returns the parent IDs, which are all zeros for root spans.
    fn parent_ids(&self, rows: &[u32]) -> Vec<[u8; 8]>;

    /// Returns the durations in nanoseconds.
    fn durations(&self, rows: &[u32]) -> Result<Vec<i64>, Self::Error>;

    /// Returns the start times in Unix nanoseconds.
    fn start_times(&self, rows: &[u32]) -> Result<Vec<i64>, Self::Error>;

    /// Returns the number of original spans that each span represents after head sampling. `None` means that all
    /// weights are 1.
    fn weights(&self, rows: &[u32]) -> Result<Option<Vec<u64>>, Self::Error>;
}
