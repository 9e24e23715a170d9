//! Counts the requests of storage's summaries by service, outcome and duration.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::HashMap;
use foldhash::fast::RandomState;
use indexmap::IndexSet;
use tricord_fragment::operation_stats::{
    OperationCell, OperationCells, OperationKey, OperationOutcome, OperationRole, OperationStats,
};
use tricord_model::Labels;
use tricord_storage::traces::RequestRow;

#[derive(PartialEq, Eq, Hash)]
struct CellKey {
    service: u32,
    is_failed: bool,
    bucket: u16,
}

#[derive(Default)]
pub(super) struct RequestCounter {
    services: IndexSet<Labels, RandomState>,
    counts: HashMap<CellKey, u64>,
    pub(super) has_sampled_storage: bool,
}

impl RequestCounter {
    pub(super) fn add(&mut self, services: &[Labels], requests: &[RequestRow]) {
        let indexes: Vec<u32> =
            services.iter().map(|service| self.services.insert_full(service.clone()).0 as u32).collect();
        for &RequestRow { service, is_failed, bucket, weight, .. } in requests {
            let count = self
                .counts
                .entry(CellKey { service: indexes[service as usize], is_failed, bucket })
                .or_default();
            *count = count.saturating_add(weight);
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.counts.len() * size_of::<OperationCell>()
    }

    /// Returns the operations in any order.
    pub(super) fn finish(self) -> OperationStats {
        let mut groups: BTreeMap<(u32, bool), OperationCells> = BTreeMap::new();
        for (CellKey { service, is_failed, bucket }, count) in self.counts {
            let cell = OperationCell { step: 0, bucket, count, duration_ns: 0, self_ns: 0 };
            groups.entry((service, is_failed)).or_default().cells.push(cell);
        }

        let operations = groups.into_iter().map(|((service, is_failed), cells)| {
            let key = OperationKey {
                resource: self.services[service as usize].clone(),
                role: OperationRole::Serve,
                endpoint: Arc::default(),
                name: Arc::default(),
                scope: Arc::default(),
                fields: Arc::default(),
                callee: None,
                outcome: if is_failed { OperationOutcome::OwnFailure } else { OperationOutcome::Success },
                exception: Arc::default(),
            };
            (key, cells)
        });
        OperationStats {
            operations: operations.collect(),
            has_sampled_storage: self.has_sampled_storage,
            ..OperationStats::default()
        }
    }
}
