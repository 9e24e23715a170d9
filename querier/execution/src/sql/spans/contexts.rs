//! Builds the columns that come from the resource or the scope of a span.

use std::borrow::Cow;
use std::sync::Arc;

use foldhash::HashMap;
use tricord_fragment::sql::ScanColumn;
use tricord_sql::datafusion::arrow::array::ArrayRef;
use tricord_storage::traces::SpanContext;
use tricord_wire::Error;

use super::super::columns::dictionary_array;
use super::records::context_text;

/// The cache of a column is cleared when it has this many contexts.
const MAX_CACHED_CONTEXTS: usize = 4096;

/// Cache of the column values of contexts. The blocks of a scan mostly have the same contexts, and finding an
/// attribute in a Kubernetes resource costs more than processing the few spans that it has in one block.
#[derive(Default)]
pub(super) struct ContextTexts(HashMap<ScanColumn, HashMap<*const SpanContext, CachedText>>);

struct CachedText {
    /// Keeps the address, which is the key, from being reused.
    _context: Arc<SpanContext>,
    text: Option<Arc<str>>,
}

impl ContextTexts {
    /// Builds a column from an index into `contexts` for each row.
    pub(super) fn array(
        &mut self,
        column: &ScanColumn,
        contexts: &[Arc<SpanContext>],
        indexes: Vec<u32>,
    ) -> Result<ArrayRef, Error> {
        let cache = self.0.entry(column.clone()).or_default();
        if cache.len() >= MAX_CACHED_CONTEXTS {
            cache.clear();
        }

        dictionary_array(indexes, contexts.len(), |index| {
            let context = &contexts[index];
            let cached = cache.entry(Arc::as_ptr(context)).or_insert_with(|| CachedText {
                _context: Arc::clone(context),
                text: context_text(column, &context.resource, &context.scope).map(Cow::into),
            });
            cached.text.clone()
        })
    }
}
