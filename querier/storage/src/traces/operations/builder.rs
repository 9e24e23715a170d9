//! Builds an operation index of bounded size from spans or from other indexes.

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use tricord_model::codec::Writer;

use super::index::{OperationIndex, StartSeconds, VERSION};
use super::{Operation, rows};
use crate::Error;
use crate::traces::block::SpanRows;
use crate::traces::spans::StoredBlock;

/// The approximate encoded size of a service or operation in addition to its name.
const ENTRY_OVERHEAD_BYTES: usize = 8;
/// The limit for the services of an index, excluding their operations.
const MAX_SERVICES_BYTES: usize = 256 << 10;
/// The limit for all operations of an index.
const MAX_OPERATIONS_BYTES: usize = 512 << 10;
/// The limit for the operations of one service. Span names that contain IDs exceed it.
const MAX_SERVICE_OPERATIONS_BYTES: usize = 64 << 10;
/// An index is stored only for at least this many spans, and only if it needs at most
/// [`MAX_STORED_BYTES_PER_SPAN`]. Otherwise, reading the blocks costs little more than reading the index.
const MIN_STORED_SPANS: u64 = 256;
const MAX_STORED_BYTES_PER_SPAN: u64 = 8;
const ALL_TIME: (u64, u64) = (0, u64::MAX);

/// Builds an [`OperationIndex`].
#[derive(Default)]
pub(crate) struct OperationIndexBuilder {
    services: HashMap<String, ServiceBuilder, RandomState>,
    starts: Option<StartSeconds>,
    has_omitted_services: bool,
    services_bytes: usize,
    operations_bytes: usize,
}

struct ServiceBuilder {
    starts: StartSeconds,
    /// The operations, without their service. `None` after they have exceeded a limit.
    operations: Option<HashMap<Operation, StartSeconds, RandomState>>,
    operations_bytes: usize,
}

impl OperationIndexBuilder {
    /// Adds the spans of a block, and returns their count.
    pub(crate) fn add_block(&mut self, block: StoredBlock<'_>) -> Result<u64, Error> {
        let block = block.open()?;
        rows::visit_block(&block, ALL_TIME, &mut |operation, starts| self.add(operation, starts))?;
        Ok(block.rows().len() as u64)
    }

    /// Adds decomposed spans.
    pub(crate) fn add_rows(&mut self, spans: &SpanRows) {
        rows::visit_rows(spans, &mut |operation, starts| self.add(operation, starts));
    }

    /// Adds the contents of another index.
    pub(crate) fn add_index(&mut self, index: &OperationIndex) -> Result<(), Error> {
        if !index.has_all_services {
            self.has_omitted_services = true;
            self.starts.get_or_insert(index.starts).extend(index.starts);
        }

        for (_, offset) in index.directory(None) {
            let service = index.service_at(*offset)?;
            service.visit_operations(|operation, starts| self.add(operation, starts))?;
            if !service.has_operations() {
                self.add_service(service.name, service.starts);
                self.omit_operations(service.name);
            }
        }
        Ok(())
    }

    fn add(&mut self, operation: Operation<&str>, starts: StartSeconds) {
        let Some(service) = self.add_service(operation.service, starts) else { return };
        let Some(operations) = &mut service.operations else { return };

        let key = Operation { service: "", ..operation };
        if let Some(known_starts) = operations.get_mut(&key) {
            known_starts.extend(starts);
            return;
        }

        let bytes = operation.name.len() + ENTRY_OVERHEAD_BYTES;
        operations.insert(key.into(), starts);
        service.operations_bytes += bytes;
        let is_service_full = service.operations_bytes > MAX_SERVICE_OPERATIONS_BYTES;

        self.operations_bytes += bytes;
        if is_service_full || self.operations_bytes > MAX_OPERATIONS_BYTES {
            self.omit_operations(operation.service);
        }
    }

    /// Records spans of a service. Returns `None` if the service does not fit into the index.
    fn add_service(&mut self, name: &str, starts: StartSeconds) -> Option<&mut ServiceBuilder> {
        self.starts.get_or_insert(starts).extend(starts);

        let bytes = name.len() + ENTRY_OVERHEAD_BYTES;
        if self.services_bytes + bytes > MAX_SERVICES_BYTES && !self.services.contains_key(name) {
            self.has_omitted_services = true;
            return None;
        }

        let service = self.services.entry_ref(name).or_insert_with(|| {
            self.services_bytes += bytes;
            ServiceBuilder { starts, operations: Some(HashMap::default()), operations_bytes: 0 }
        });
        service.starts.extend(starts);
        Some(service)
    }

    fn omit_operations(&mut self, service: &str) {
        if let Some(service) = self.services.get_mut(service) {
            service.operations = None;
            self.operations_bytes -= std::mem::take(&mut service.operations_bytes);
        }
    }

    /// Returns whether all services and operations fit into the index.
    pub(super) fn is_complete(&self) -> bool {
        !self.has_omitted_services && self.services.values().all(|service| service.operations.is_some())
    }

    pub(crate) fn finish(&self) -> Result<OperationIndex, Error> {
        OperationIndex::decode(self.encode())
    }

    /// Returns the encoded index of a generation's blocks, or `None` if it is not worth its disk space.
    pub(crate) fn encode_for_storage(&self, span_count: u64) -> Option<Vec<u8>> {
        let bytes = (self.services_bytes + self.operations_bytes) as u64;
        (span_count >= MIN_STORED_SPANS && bytes <= span_count * MAX_STORED_BYTES_PER_SPAN)
            .then(|| self.encode())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let starts = self.starts.unwrap_or_default();
        let mut encoded = Vec::new();
        let out = &mut Writer::new(&mut encoded);
        out.u8(VERSION);
        starts.write(0, out);
        out.u8(u8::from(!self.has_omitted_services));

        let mut services: Vec<_> = self.services.iter().collect();
        services.sort_unstable_by_key(|(name, _)| *name);
        for (name, service) in services {
            out.str(name);
            service.starts.write(starts.first, out);
            out.bytes(&service.encode_operations());
        }
        encoded
    }
}

impl ServiceBuilder {
    fn encode_operations(&self) -> Vec<u8> {
        let mut operations: Vec<_> = self.operations.iter().flatten().collect();
        operations.sort_unstable_by_key(|(operation, _)| *operation);

        let mut encoded = Vec::with_capacity(self.operations_bytes);
        let out = &mut Writer::new(&mut encoded);
        for (operation, starts) in operations {
            out.str(&operation.name);
            out.u8(operation.kind);
            starts.write(self.starts.first, out);
        }
        encoded
    }
}
