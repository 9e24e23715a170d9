//! Lists the resources and scopes of spans, where possible without decoding the spans.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::SpanRecord;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::reader::{SpanSource, range_to_ms};
use super::{block, spans};
use crate::Error;
use crate::reader::StoreReader;
use crate::window::cache::{CacheKeyKind, CachedSpanContexts};
use crate::window::disk::GenerationReader;
use crate::window::keys;

/// Receives a resource and a scope.
pub type ContextVisitor<'v> = &'v mut dyn FnMut(RawMessageRef<'_>, RawMessageRef<'_>);

/// An encoded resource or scope with its hash. The same few messages recur often, and the hash lets callers
/// skip them.
#[derive(Clone, Copy, Debug)]
pub struct RawMessageRef<'a> {
    /// The protobuf message as the client sent it.
    pub bytes: &'a [u8],
    /// The 128-bit XXH3 hash of `bytes`.
    pub hash: u128,
}

impl<'a> From<&'a [u8]> for RawMessageRef<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self { bytes, hash: xxh3_128(bytes) }
    }
}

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
    /// more than once. Spans are decoded only for legacy blocks and blocks that are partly outside the range.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn visit_span_contexts(
        &self,
        (start_ns, end_ns): (u64, u64),
        visit: ContextVisitor<'_>,
    ) -> Result<(), Error> {
        let (from_ms, until_ms) = range_to_ms(start_ns, end_ns);
        let Some(range) = self.retained_range(from_ms, until_ms) else { return Ok(()) };

        let mut windows: BTreeMap<i64, Vec<SpanSource<'_>>> = BTreeMap::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            self.collect_span_sources(handle, range, (start_ns, end_ns), None, None, &mut windows)?;
        }

        let mut visited = BTreeSet::new();
        for source in windows.values().flatten() {
            let (handle, generation, window_index) = match source {
                SpanSource::Head(_, snapshot) => {
                    visit_record_contexts(&snapshot.decode(), (start_ns, end_ns), visit);
                    continue;
                }
                SpanSource::HeadRollup(..) => continue,
                // Pending sampling is ignored, so the contexts of dropped traces are still listed.
                SpanSource::Disk(handle, generation, window_index, _) => (handle, generation, window_index),
            };

            let reader = self.generation_reader(*generation, handle.id);
            let cached = reader.cached_span_contexts(*window_index)?;
            if cached.min_ns >= start_ns && cached.max_ns <= end_ns {
                if !visited.insert(cached.hash) {
                    continue;
                }
                cached
                    .pairs
                    .iter()
                    .for_each(|[resource, scope]| visit(resource.as_message_ref(), scope.as_message_ref()));
                continue;
            }

            let (from, to) = reader.block_range(keys::KeySection::Spans, *window_index);
            reader.scan(keys::DATA, &from, &to, &mut |_, block| {
                self.check_cancel()?;
                let bounds = spans::bounds(block)?;
                if bounds.max_ns < start_ns || bounds.min_ns > end_ns {
                    return Ok(true);
                }

                if spans::is_legacy(block) || bounds.min_ns < start_ns || bounds.max_ns > end_ns {
                    self.bytes_read.fetch_add(block.len() as u64, Ordering::Relaxed);
                    visit_record_contexts(&spans::decode(block)?, (start_ns, end_ns), visit);
                    return Ok(true);
                }

                for context in block::decode_contexts(block)? {
                    let bytes = context.resource.len() + context.scope.len();
                    self.bytes_read.fetch_add(bytes as u64, Ordering::Relaxed);
                    visit(context.resource[..].into(), context.scope[..].into());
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

        self.cache.span_contexts(key.finish(), || {
            let (from, to) = self.block_range(keys::KeySection::Spans, window_index);
            let mut found = BTreeSet::new();
            let mut min_ns = u64::MAX;
            let mut max_ns = 0;
            self.scan(keys::DATA, &from, &to, &mut |_, block| {
                let bounds = spans::bounds(block)?;
                (min_ns, max_ns) = (min_ns.min(bounds.min_ns), max_ns.max(bounds.max_ns));

                let mut add = |resource: RawMessageRef<'_>, scope: RawMessageRef<'_>| {
                    found.insert([resource, scope].map(RawMessage::new));
                };
                if spans::is_legacy(block) {
                    visit_record_contexts(&spans::decode(block)?, (0, u64::MAX), &mut add);
                } else {
                    let contexts = block::decode_contexts(block)?;
                    contexts
                        .iter()
                        .for_each(|context| add(context.resource[..].into(), context.scope[..].into()));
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

/// Visits the contexts of the spans that start in the range. Skips a span that shares its buffers with the
/// previous one, which is common.
fn visit_record_contexts(spans: &[SpanRecord], (start_ns, end_ns): (u64, u64), visit: ContextVisitor<'_>) {
    let mut last_addresses = None;
    for span in spans.iter().filter(|span| (start_ns..=end_ns).contains(&span.start_ns)) {
        let addresses = [&span.resource, &span.scope].map(|bytes| (bytes.as_ptr(), bytes.len()));
        if last_addresses.replace(addresses) != Some(addresses) {
            visit(span.resource[..].into(), span.scope[..].into());
        }
    }
}
