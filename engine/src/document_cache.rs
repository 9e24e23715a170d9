//! Cache of the newest known version of documents, in their parsed form.

use std::any::{Any, TypeId};
use std::sync::Arc;

use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use tricord_model::Tenant;
use tricord_runtime::MemoryBudget;

use crate::error::Error;
use crate::resources::QueryResources;

/// The cache may use the query memory budget divided by this value.
const MEMORY_DIVISOR: u64 = 4;
const ESTIMATED_ENTRIES: usize = 256;
const ENTRY_OVERHEAD_BYTES: u64 = 512;

/// Identifies a document and the type that it is parsed into.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DocumentKey {
    pub(crate) archive: Tenant,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) parsed_type: TypeId,
}

struct CachedDocument {
    version: String,
    value: Arc<dyn Any + Send + Sync>,
    bytes: u64,
    _memory: QueryResources,
}

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<DocumentKey, CachedDocument> for ByteWeighter {
    fn weight(&self, _key: &DocumentKey, document: &CachedDocument) -> u64 {
        ENTRY_OVERHEAD_BYTES + document.bytes
    }
}

/// Cache of parsed documents. Its entries are charged to the query memory budget.
pub(crate) struct DocumentCache {
    entries: Mutex<Cache<DocumentKey, CachedDocument, ByteWeighter>>,
    memory: MemoryBudget,
}

impl DocumentCache {
    pub(crate) fn new(memory: MemoryBudget) -> Self {
        let entries = Cache::with_weighter(ESTIMATED_ENTRIES, memory.limit() / MEMORY_DIVISOR, ByteWeighter);
        Self { entries: Mutex::new(entries), memory }
    }

    /// Returns the cached value if it was parsed from `version`.
    pub(crate) fn get<T: Any + Send + Sync>(&self, key: &DocumentKey, version: &str) -> Option<Arc<T>> {
        let entries = self.entries.lock();
        let cached = entries.get(key).filter(|cached| cached.version == version)?;
        Arc::clone(&cached.value).downcast().ok()
    }

    /// Replaces the cached version with `value`, whose size is `bytes`. Fails if the budget is exhausted.
    pub(crate) fn insert(
        &self,
        key: DocumentKey,
        version: String,
        value: Arc<dyn Any + Send + Sync>,
        bytes: u64,
    ) -> Result<(), Error> {
        let mut entries = self.entries.lock();
        entries.remove(&key);
        let mut memory = QueryResources::default();
        memory.resize(bytes, &self.memory)?;
        entries.insert(key, CachedDocument { version, value, bytes, _memory: memory });
        Ok(())
    }
}
