//! Stores each context (a resource and a scope) once per process.
//!
//! Traces are sharded by ID, so the resource of a pod is in the blocks of every shard and window. With
//! Kubernetes attributes, one copy per block could take more memory than the spans.

use std::hash::BuildHasher;
use std::sync::{Arc, LazyLock, OnceLock, Weak};

use bytes::Bytes;
use foldhash::HashMap;
use foldhash::fast::RandomState;
use parking_lot::{Mutex, RwLock};
use tricord_model::codec::{Reader, Writer};
use tricord_model::{SpanRecord, Tenant, TraceId};
use tricord_otlp::canonical_bytes;
use tricord_otlp::schema::{RESOURCE, SCOPE};
use xxhash_rust::xxh3::xxh3_64;

use super::super::rollup::service_name;
use super::filter::attribute_hashes;
use super::{AttributeScope, SpanHeader};
use crate::Error;
use crate::catalog::resource_key;

/// The interner removes the entries of dropped contexts only if it has at least this many entries.
const MIN_SWEEP_ENTRIES: usize = 1024;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::default);
static INTERNER: LazyLock<RwLock<ContextInterner>> = LazyLock::new(RwLock::default);

/// A resource and instrumentation scope that spans share.
#[derive(Debug)]
pub struct SpanContext {
    /// `opentelemetry.proto.resource.v1.Resource`
    pub resource: Bytes,
    /// `schema_url` of the resource.
    pub resource_schema_url: String,
    /// `opentelemetry.proto.common.v1.InstrumentationScope`
    pub scope: Bytes,
    /// `schema_url` of the scope.
    pub scope_schema_url: String,
    /// The `service.name` resource attribute, or empty if it is missing or not a string.
    pub service: Arc<str>,
    /// The first four fields as they are encoded in WAL entries and blocks.
    pub(super) encoded: Bytes,
    pub(super) service_tag: ServiceTag,
    /// The compression dictionaries of buffered chunks. They contain spans, so tenants must not share them.
    dictionaries: Mutex<HashMap<Tenant, Weak<Bytes>>>,
    catalog_key: OnceLock<Arc<[u8]>>,
    filter_hashes: OnceLock<Vec<u64>>,
}

/// A hash of a service name. A collision only makes a query read more rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServiceTag(pub(super) u32);

impl ServiceTag {
    /// The tag of a resource without a plain service name. Its `service.name` may still match, for example as an
    /// array.
    pub(super) const UNKNOWN: Self = Self(0);

    pub(super) fn new(service: &str) -> Self {
        if service.is_empty() { Self::UNKNOWN } else { Self(xxh3_64(service.as_bytes()) as u32) }
    }

    /// Returns whether spans with this tag may belong to the `wanted` service.
    pub(super) fn may_be(self, wanted: Self) -> bool {
        self == wanted || self == Self::UNKNOWN
    }
}

/// Finds the contexts that are in use. It does not keep them alive.
#[derive(Default)]
struct ContextInterner {
    by_hash: HashMap<u64, Weak<SpanContext>>,
    /// The number of entries that remained after those of dropped contexts were last removed.
    live_entries: usize,
}

impl ContextInterner {
    fn find(&self, hash: u64, encoded: &[u8]) -> Option<Arc<SpanContext>> {
        self.by_hash.get(&hash)?.upgrade().filter(|context| context.encoded == encoded)
    }

    fn insert(&mut self, hash: u64, context: SpanContext) -> Arc<SpanContext> {
        if let Some(existing) = self.find(hash, &context.encoded) {
            return existing;
        }

        if self.by_hash.len() >= MIN_SWEEP_ENTRIES.max(2 * self.live_entries) {
            self.by_hash.retain(|_, context| context.strong_count() > 0);
            self.by_hash.shrink_to_fit();
            self.live_entries = self.by_hash.len();
        }

        let context = Arc::new(context);
        self.by_hash.insert(hash, Arc::downgrade(&context));
        context
    }
}

impl SpanContext {
    /// Returns the shared instance of an encoded context. Its resource and scope have their canonical encoding.
    pub(crate) fn intern(encoded: &[u8]) -> Result<Arc<Self>, Error> {
        if let Some(context) = INTERNER.read().find(HASHER.hash_one(encoded), encoded) {
            return Ok(context);
        }

        let input = &mut Reader::new(encoded);
        let mut canonical = Vec::with_capacity(encoded.len());
        let out = &mut Writer::new(&mut canonical);
        for schema in [&RESOURCE, &SCOPE] {
            out.bytes(&canonical_bytes(schema, input.bytes()?));
            out.str(input.str()?);
        }

        let hash = HASHER.hash_one(canonical.as_slice());
        let context = Self::decode(&Bytes::copy_from_slice(&canonical))?;
        Ok(INTERNER.write().insert(hash, context))
    }

    /// Returns the shared instances of concatenated contexts.
    pub(super) fn intern_all(content: &[u8]) -> Result<Vec<Arc<Self>>, Error> {
        let input = &mut Reader::new(content);
        let mut contexts = Vec::new();
        while !input.is_empty() {
            let start = input.rest();
            for _ in 0..4 {
                input.bytes()?;
            }
            contexts.push(Self::intern(&start[..start.len() - input.rest().len()])?);
        }
        Ok(contexts)
    }

    /// Returns the shared instance of a span's context.
    pub(super) fn from_record(span: &SpanRecord) -> Result<Arc<Self>, Error> {
        let mut encoded = Vec::new();
        let out = &mut Writer::new(&mut encoded);
        out.bytes(&span.resource);
        out.str(&span.resource_schema_url);
        out.bytes(&span.scope);
        out.str(&span.scope_schema_url);
        Self::intern(&encoded)
    }

    fn decode(encoded: &Bytes) -> Result<Self, Error> {
        let input = &mut Reader::new(encoded);
        let resource = input.bytes()?;
        let service = service_name(resource);

        Ok(Self {
            resource: encoded.slice_ref(resource),
            resource_schema_url: input.str()?.to_owned(),
            scope: encoded.slice_ref(input.bytes()?),
            scope_schema_url: input.str()?.to_owned(),
            service: service.into(),
            encoded: encoded.clone(),
            service_tag: ServiceTag::new(service),
            dictionaries: Mutex::default(),
            catalog_key: OnceLock::new(),
            filter_hashes: OnceLock::new(),
        })
    }

    /// Returns a span with this context.
    pub(crate) fn record(&self, trace_id: TraceId, header: &SpanHeader, message: Vec<u8>) -> SpanRecord {
        SpanRecord {
            trace_id,
            span_id: header.id,
            start_ns: header.start_ns,
            end_ns: header.end_ns,
            resource: self.resource.clone(),
            resource_schema_url: self.resource_schema_url.clone(),
            scope: self.scope.clone(),
            scope_schema_url: self.scope_schema_url.clone(),
            span: message.into(),
        }
    }

    /// Returns the tenant's compression dictionary. If none is in use, `sample` becomes the dictionary.
    pub(crate) fn dictionary(&self, tenant: &Tenant, sample: &[u8]) -> Arc<Bytes> {
        let mut dictionaries = self.dictionaries.lock();
        if let Some(dictionary) = dictionaries.get(tenant).and_then(Weak::upgrade) {
            return dictionary;
        }

        if dictionaries.len() == dictionaries.capacity() {
            dictionaries.retain(|_, dictionary| dictionary.strong_count() > 0);
        }

        let dictionary = Arc::new(Bytes::copy_from_slice(sample));
        dictionaries.insert(tenant.clone(), Arc::downgrade(&dictionary));
        dictionary
    }

    /// Returns the key of the resource's catalog record.
    pub(crate) fn catalog_key(&self) -> &Arc<[u8]> {
        self.catalog_key.get_or_init(|| resource_key(&self.resource))
    }

    /// Returns the Bloom filter entries of the resource.
    pub(super) fn filter_hashes(&self) -> &[u64] {
        self.filter_hashes
            .get_or_init(|| attribute_hashes(AttributeScope::Resource, &self.resource).collect())
    }

    /// Returns the memory usage divided by the current number of owners.
    pub(crate) fn shared_bytes(self: &Arc<Self>) -> usize {
        // The schema URLs, the service and the hashes are assumed to take half as much as the encoded form.
        let context_bytes = size_of::<Self>() + self.encoded.len() * 3 / 2;
        context_bytes / Arc::strong_count(self)
    }
}
