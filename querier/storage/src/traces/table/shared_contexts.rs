//! Stores each context (a resource and a scope) once per process.
//!
//! Traces are sharded by ID, so the resource of a pod is in the memtables of every shard and window. With
//! Kubernetes attributes, one copy per memtable could take more memory than the spans.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, LazyLock, Weak};

use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use parking_lot::Mutex;
use tricord_model::SpanContextView;

use super::super::rollup::service_name;
use super::super::sizes::{hash_table_bytes, subslice_range};
use crate::catalog::RecordId;

/// Memory per context for its reference counts and its entry in the interner.
const CONTEXT_OVERHEAD_BYTES: usize = 96;
/// The interner removes the entries of dropped contexts only if it has at least this many entries.
const MIN_SWEEP_ENTRIES: usize = 1024;

static INTERNER: LazyLock<ContextInterner> = LazyLock::new(ContextInterner::default);

/// A resource and scope with their schema URLs.
pub(super) struct SharedContext {
    /// The context as it is encoded in a WAL entry. `resource` and `scope` are slices of this buffer.
    encoded: Bytes,
    hash: u64,
    pub(super) resource: Bytes,
    pub(super) resource_schema_url: String,
    pub(super) scope: Bytes,
    pub(super) scope_schema_url: String,
    /// The `service.name` resource attribute, or empty if it is missing.
    pub(super) service: String,
}

impl SharedContext {
    fn new(view: &SpanContextView<'_>, hash: u64) -> Self {
        let encoded = Bytes::copy_from_slice(view.encoded);
        Self {
            hash,
            resource: encoded.slice(subslice_range(view.encoded, view.resource)),
            resource_schema_url: view.resource_schema_url.to_owned(),
            scope: encoded.slice(subslice_range(view.encoded, view.scope)),
            scope_schema_url: view.scope_schema_url.to_owned(),
            service: service_name(view.resource).to_owned(),
            encoded,
        }
    }

    fn bytes(&self) -> usize {
        let string_bytes = self.resource_schema_url.len() + self.scope_schema_url.len() + self.service.len();
        size_of::<Self>() + CONTEXT_OVERHEAD_BYTES + self.encoded.len() + string_bytes
    }
}

/// Finds the contexts that a memtable already holds. It does not keep them alive.
#[derive(Default)]
struct ContextInterner {
    hasher: RandomState,
    state: Mutex<InternerState>,
}

#[derive(Default)]
struct InternerState {
    by_hash: HashMap<u64, Weak<SharedContext>, RandomState>,
    /// The number of entries that remained after those of dropped contexts were last removed.
    live_entries: usize,
}

impl ContextInterner {
    fn intern(&self, view: &SpanContextView<'_>, hash: u64) -> Arc<SharedContext> {
        let mut state = self.state.lock();
        let existing = state.by_hash.get(&hash).and_then(Weak::upgrade);
        if let Some(context) = existing.filter(|context| context.encoded[..] == *view.encoded) {
            return context;
        }
        if state.by_hash.len() >= MIN_SWEEP_ENTRIES.max(2 * state.live_entries) {
            state.by_hash.retain(|_, context| context.strong_count() > 0);
            state.by_hash.shrink_to_fit();
            state.live_entries = state.by_hash.len();
        }
        let context = Arc::new(SharedContext::new(view, hash));
        state.by_hash.insert(hash, Arc::downgrade(&context));
        context
    }
}

/// Assigns consecutive IDs to the contexts of a span table.
#[derive(Clone, Default)]
pub(super) struct ContextDictionary {
    /// Each context with the catalog record of its resource.
    entries: Vec<(Arc<SharedContext>, RecordId)>,
    ids: HashTable<u32>,
    /// This table's share of the contexts' memory, in bytes. A table is charged the size of a context divided
    /// by the number of tables that held it when it was added.
    shared_bytes: usize,
}

impl ContextDictionary {
    /// Returns the ID and catalog record of a context. For a new context, `find_record` is called with the
    /// resource.
    pub(super) fn intern(
        &mut self,
        view: &SpanContextView<'_>,
        find_record: impl FnOnce(&Bytes) -> RecordId,
    ) -> (u32, RecordId) {
        let hash = INTERNER.hasher.hash_one(view.encoded);
        if let Some(id) = self.ids.find(hash, |id| self.get(*id).encoded[..] == *view.encoded) {
            return (*id, self.entries[*id as usize].1);
        }
        let context = INTERNER.intern(view, hash);
        let id = self.entries.len() as u32;
        let record = find_record(&context.resource);
        self.shared_bytes += context.bytes() / Arc::strong_count(&context);
        self.entries.push((context, record));
        self.ids.insert_unique(hash, id, |id| self.entries[*id as usize].0.hash);
        (id, record)
    }

    /// Returns the context for an ID from [`ContextDictionary::intern`].
    pub(super) fn get(&self, id: u32) -> &SharedContext {
        &self.entries[id as usize].0
    }

    /// Returns the allocated memory in bytes, including this table's share of the contexts.
    pub(super) fn bytes(&self) -> usize {
        self.entries.capacity() * size_of::<(Arc<SharedContext>, RecordId)>()
            + hash_table_bytes::<u32>(self.ids.capacity())
            + self.shared_bytes
    }
}
