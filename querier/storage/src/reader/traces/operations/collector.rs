//! Collects the items of a list from indexes, and plans scans for the items that the indexes leave undecided.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashSet;

use crate::Error;
use crate::traces::operations::index::StartSeconds;
use crate::traces::{Operation, OperationFields, OperationIndex, OperationList, OperationQuery};

/// If more services of a window need a scan, all services are scanned together.
const MAX_SERVICE_SCANS: usize = 4;

/// The distinct items that a query has found so far.
pub(super) struct OperationCollector<'q> {
    pub(super) query: OperationQuery<'q>,
    pub(super) scanned_spans: u64,
    items: HashSet<Operation, RandomState>,
    /// The name hashes of the services in a list of services. Their entries in other indexes are not decoded.
    listed_services: HashSet<u64, RandomState>,
}

/// A scan for undecided items.
pub(super) struct OperationScan<'a> {
    pub(super) service: Option<&'a str>,
    pub(super) starts: StartSeconds,
    /// The items that the scan can find, or `None` if an index is incomplete.
    candidates: Option<HashSet<Operation<&'a str>, RandomState>>,
}

/// Spans in an index that may add to the list.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    /// `None` for the services that the index omits.
    service: Option<&'a str>,
    /// `None` for the operations that the index omits.
    item: Option<Operation<&'a str>>,
    starts: StartSeconds,
}

impl<'q> OperationCollector<'q> {
    pub(super) fn new(query: OperationQuery<'q>) -> Self {
        Self { query, scanned_spans: 0, items: HashSet::default(), listed_services: HashSet::default() }
    }

    /// Returns whether the query has reached one of its limits.
    pub(super) fn is_truncated(&self) -> bool {
        self.items.len() > self.query.max_items || self.scanned_spans >= self.query.max_scanned_spans
    }

    pub(super) fn is_selected(&self, service: &str) -> bool {
        self.query.service.is_none_or(|selected| selected == service)
    }

    /// Adds the operation of a span that starts in the query's range.
    pub(super) fn add(&mut self, operation: Operation<&str>) {
        let item = self.query.fields.project(operation);
        if self.is_selected(operation.service) && !self.items.contains(&item) {
            self.items.insert(item.into());
        }
    }

    /// Adds the items that an index confirms. Returns whether it leaves any items undecided. No sampling may be
    /// pending for the indexed spans.
    pub(super) fn add_index(&mut self, index: &OperationIndex) -> Result<bool, Error> {
        let mut has_undecided = false;
        for candidate in self.find_candidates(index)? {
            match candidate.item.filter(|_| candidate.starts.has_start_in(self.query.range)) {
                Some(item) => drop(self.items.insert(item.into())),
                None => has_undecided = true,
            }
        }
        Ok(has_undecided)
    }

    /// Returns the entries of an index that overlap the query's range and are not listed yet.
    fn find_candidates<'a>(&mut self, index: &'a OperationIndex) -> Result<Vec<Candidate<'a>>, Error>
    where
        'q: 'a,
    {
        let mut candidates = Vec::new();
        if !index.has_all_services {
            candidates.push(Candidate { service: self.query.service, item: None, starts: index.starts });
        }

        for (hash, offset) in index.directory(self.query.service) {
            if self.listed_services.contains(hash) {
                continue;
            }
            let entry = index.service_at(*offset)?;
            if !self.is_selected(entry.name) {
                continue;
            }

            let service = Some(entry.name);
            if self.query.fields == OperationFields::Service {
                let item = Operation { service: entry.name, ..Operation::default() };
                if self.items.contains(&item) {
                    self.listed_services.insert(*hash);
                } else {
                    candidates.push(Candidate { service, item: Some(item), starts: entry.starts });
                }
            } else if entry.has_operations() {
                entry.visit_operations(|operation, starts| {
                    let item = self.query.fields.project(operation);
                    if !self.items.contains(&item) {
                        candidates.push(Candidate { service, item: Some(item), starts });
                    }
                })?;
            } else {
                candidates.push(Candidate { service, item: None, starts: entry.starts });
            }
        }

        candidates.retain(|candidate| candidate.starts.intersect(self.query.range).is_some());
        Ok(candidates)
    }

    /// Returns the scans that decide the remaining items of one window's indexes.
    pub(super) fn plan_scans<'a>(
        &mut self,
        indexes: &'a [Arc<OperationIndex>],
    ) -> Result<Vec<OperationScan<'a>>, Error>
    where
        'q: 'a,
    {
        let mut scans = BTreeMap::new();
        for index in indexes {
            for Candidate { service, item, starts } in self.find_candidates(index)? {
                let new_scan = || OperationScan { service, starts, candidates: Some(HashSet::default()) };
                scans.entry(service).or_insert_with(new_scan).extend(starts, item.map(|item| [item]));
            }
        }
        if scans.len() <= MAX_SERVICE_SCANS && !scans.contains_key(&None) {
            return Ok(scans.into_values().collect());
        }

        let combined = scans.into_values().reduce(|mut combined, scan| {
            combined.service = None;
            combined.extend(scan.starts, scan.candidates);
            combined
        });
        Ok(combined.into_iter().collect())
    }

    /// Removes the listed items from a scan's candidates. Returns whether the scan can still add to the list.
    pub(super) fn should_continue(&self, scan: &mut OperationScan<'_>) -> bool {
        if let Some(candidates) = &mut scan.candidates {
            candidates.retain(|item| !self.items.contains(item));
        }
        !self.is_truncated() && !scan.candidates.as_ref().is_some_and(HashSet::is_empty)
    }

    pub(super) fn finish(self) -> OperationList {
        let is_truncated = self.is_truncated();
        let mut items: Vec<Operation> = self.items.into_iter().collect();
        items.sort_unstable();
        items.truncate(self.query.max_items);
        OperationList { items, scanned_spans: self.scanned_spans, is_truncated }
    }
}

impl<'a> OperationScan<'a> {
    fn extend(&mut self, starts: StartSeconds, items: Option<impl IntoIterator<Item = Operation<&'a str>>>) {
        self.starts.extend(starts);
        match (&mut self.candidates, items) {
            (Some(candidates), Some(items)) => candidates.extend(items),
            _ => self.candidates = None,
        }
    }
}
