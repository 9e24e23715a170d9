//! Lists the resources and scopes of spans, without decoding the spans.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::HashMap;
use xxhash_rust::xxh3::Xxh3;

use crate::generation::{CacheKeyKind, CacheWeight, GenerationReader};
use crate::reader::StoreReader;
use crate::traces::{BlockPredicate, ContextVisitor, RawMessageRef, SpanBlock, block, spans};
use crate::{Error, keys};

/// An owned [`RawMessageRef`].
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RawMessage {
    pub(crate) bytes: Vec<u8>,
    hash: u128,
}

impl RawMessage {
    fn new(message: RawMessageRef<'_>) -> Self {
        Self { bytes: message.bytes.to_vec(), hash: message.hash }
    }

    fn as_message_ref(&self) -> RawMessageRef<'_> {
        RawMessageRef { bytes: &self.bytes, hash: self.hash }
    }
}

impl StoreReader {
    /// Visits the resource and scope of the spans that start in `[start_ns, end_ns]`. A pair may be visited
    /// more than once.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn visit_span_contexts(
        &self,
        (start_ns, end_ns): (u64, u64),
        visit: ContextVisitor<'_>,
    ) -> Result<(), Error> {
        let start_ns = start_ns.max(self.horizon_ns());
        let predicate = BlockPredicate::default();
        let mut visited = BTreeSet::new();
        // The values keep the addresses, which are the keys, from being reused.
        let mut visited_contexts = HashMap::default();
        for source in self.span_sources((start_ns, end_ns), &predicate)?.values().flatten() {
            if let Some((generation, window_index)) = source.generation()
                && !self.has_erased_traces(source)?
            {
                // Pending sampling is ignored, so the contexts of dropped traces are still listed.
                let cached = self
                    .generation_reader(generation, source.handle.id)
                    .cached_span_contexts(window_index)?;
                if cached.min_ns >= start_ns && cached.max_ns <= end_ns {
                    if visited.insert(cached.hash) {
                        for [resource, scope] in &cached.pairs {
                            visit(resource.as_message_ref(), scope.as_message_ref());
                        }
                    }
                    continue;
                }
            }

            self.visit_span_blocks(source, (start_ns, end_ns), &predicate, true, &mut |block| {
                // A block has only the contexts that its rows use.
                let bounds = spans::bounds(block.bytes)?;
                let index = block.load_index()?;
                let mut is_used =
                    vec![start_ns <= bounds.min_ns && bounds.max_ns <= end_ns; index.contexts().len()];
                if is_used.contains(&false) {
                    let block = SpanBlock::open(block.bytes, &index)?;
                    let rows = block.rows_in_range((start_ns, end_ns))?;
                    block
                        .context_indexes(&rows)
                        .into_iter()
                        .for_each(|context| is_used[context as usize] = true);
                }

                for (context, _) in index.contexts().iter().zip(is_used).filter(|(_, is_used)| *is_used) {
                    visited_contexts.entry(Arc::as_ptr(context)).or_insert_with(|| {
                        visit(context.resource[..].into(), context.scope[..].into());
                        Arc::clone(context)
                    });
                }
                Ok(true)
            })?;
        }
        Ok(())
    }
}

impl GenerationReader<'_> {
    /// Returns the distinct contexts of the generation, or of one window of a compacted generation. The
    /// result is cached.
    fn cached_span_contexts(&self, window_index: Option<u16>) -> Result<Arc<CachedSpanContexts>, Error> {
        let mut key = self.cache_key(CacheKeyKind::SpanContexts);
        key.number(window_index.map_or(u64::MAX, u64::from));

        self.cache.get_or_load(key.finish(), || {
            let (from, to) = self.block_range(keys::KeySection::Spans, window_index);
            let mut found = BTreeSet::new();
            let mut min_ns = u64::MAX;
            let mut max_ns = 0;
            self.scan(keys::DATA, &from, &to, &mut |_, block| {
                let bounds = spans::bounds(block)?;
                (min_ns, max_ns) = (min_ns.min(bounds.min_ns), max_ns.max(bounds.max_ns));

                for context in block::decode_contexts(&block::to_columnar(block)?)? {
                    found.insert(
                        [&context.resource, &context.scope].map(|bytes| RawMessage::new(bytes[..].into())),
                    );
                }
                Ok(true)
            })?;

            let mut hasher = Xxh3::new();
            let hashes = found.iter().flatten().map(|message: &RawMessage| message.hash.to_le_bytes());
            hashes.for_each(|hash| hasher.update(&hash));
            Ok(CachedSpanContexts {
                min_ns,
                max_ns,
                pairs: found.into_iter().collect(),
                hash: hasher.digest128(),
            })
        })
    }
}

/// The resources and scopes of the spans in a window.
pub(crate) struct CachedSpanContexts {
    /// The earliest and latest span start time.
    pub(crate) min_ns: u64,
    pub(crate) max_ns: u64,
    /// The distinct resource and scope pairs.
    pub(crate) pairs: Vec<[RawMessage; 2]>,
    /// A hash of all pairs. Many shards have the same set, which a query then visits only once.
    pub(crate) hash: u128,
}

impl CacheWeight for CachedSpanContexts {
    fn weight(&self) -> usize {
        let bytes = |[resource, scope]: &[RawMessage; 2]| resource.bytes.len() + scope.bytes.len();
        self.pairs.iter().map(|context| size_of_val(context) + bytes(context)).sum()
    }
}
