//! Selects donors: the ended records that last identified a target, pod or service that still has data.
//!
//! A donor is used only if no newer record identifies the same thing, so it never contradicts current data.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use tricord_fragment::catalog::{BUCKET_MS, CatalogRecord};
use tricord_model::{Labels, Signal};

use super::identity::{CatalogEntry, ParsedLabels};
use super::joins::resolve_records;

/// Estimated size of a donor with its labels.
const DONOR_BYTES: usize = 512;

/// Something that one record identifies for other records.
#[derive(Hash)]
enum DonorKey<'a> {
    /// The `job`, `instance` and `pod` labels of `target_info`. Another pod can reuse an address.
    Target(&'a str, &'a str, &'a str),
    /// A pod and its Kubernetes namespace. `None` matches all namespaces.
    Pod(DonorKind, &'a str, Option<&'a str>),
    Service(&'a str),
}

impl DonorKey<'_> {
    fn to_hash(&self) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(self)
    }
}

/// The ways in which a record identifies others.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum DonorKind {
    /// The record declares the service of a target or pod.
    Process,
    /// The labels of a scraper or log shipper name the service of a pod.
    PodName,
    /// The record declares the environment or namespace of a service.
    Scope,
}

/// All kinds, in order of precedence.
const KINDS: [DonorKind; 3] = [DonorKind::Process, DonorKind::PodName, DonorKind::Scope];

/// A record and its parsed labels.
struct ParsedRecord<'a> {
    record: &'a CatalogRecord,
    parsed: ParsedLabels<'a>,
}

impl<'a> ParsedRecord<'a> {
    fn new(record: &'a CatalogRecord) -> Self {
        Self { record, parsed: ParsedLabels::new(record.signal, &record.labels) }
    }

    fn target_key(&self) -> Option<u64> {
        let (job, instance) = self.parsed.target?;
        Some(DonorKey::Target(job, instance, self.record.labels.get("pod").unwrap_or_default()).to_hash())
    }

    fn pod_key(&self, kind: DonorKind, namespace: Option<&str>) -> Option<u64> {
        let pod = self.parsed.resource.pod.as_str();
        (!pod.is_empty()).then(|| DonorKey::Pod(kind, pod, namespace).to_hash())
    }

    /// Returns the hashes of the keys that the record identifies.
    fn provided_keys(&self, kind: DonorKind) -> Vec<u64> {
        let resource = &self.parsed.resource;
        let is_declared = !resource.service.is_empty();
        let has_scope = !resource.environment.is_empty() || !resource.namespace.is_empty();
        let namespaces = [Some(resource.pod_namespace.as_str()), None];
        let pods = namespaces.into_iter().filter_map(|namespace| self.pod_key(kind, namespace));

        match kind {
            DonorKind::Process if is_declared => {
                pods.chain(self.target_key().filter(|_| self.parsed.is_target_info)).collect()
            }
            DonorKind::PodName if !self.parsed.names.is_empty() => pods.collect(),
            DonorKind::Scope if is_declared && has_scope => {
                vec![DonorKey::Service(&resource.service).to_hash()]
            }
            _ => Vec::new(),
        }
    }

    /// Returns the hashes of the keys that can identify the record.
    fn needed_keys(&self, kind: DonorKind) -> Vec<u64> {
        let resource = &self.parsed.resource;
        let namespaces = match resource.pod_namespace.as_str() {
            "" => [None, None],
            namespace => [Some(namespace), Some("")],
        };
        let pods = namespaces.into_iter().filter_map(|namespace| self.pod_key(kind, namespace));

        match kind {
            DonorKind::Process => pods.chain(self.target_key()).collect(),
            DonorKind::PodName => pods.collect(),
            DonorKind::Scope => {
                let names = self.parsed.names.iter().map(|candidate| candidate.name);
                let names = names.chain([resource.service.as_str()]).filter(|name| !name.is_empty());
                names.map(|name| DonorKey::Service(name).to_hash()).collect()
            }
        }
    }
}

/// Returns the hashes of the keys that can identify any of `records`.
pub(super) fn list_needed_keys(records: &[CatalogRecord]) -> HashSet<u64> {
    let mut needed: HashSet<u64> = HashSet::new();
    for record in records.iter().map(ParsedRecord::new) {
        needed.extend(KINDS.into_iter().flat_map(|kind| record.needed_keys(kind)));
    }
    needed
}

/// The latest donors of a period.
#[derive(Default)]
pub(super) struct DonorIndex {
    /// The donors by the hash of their key.
    pub(super) donors: HashMap<u64, Vec<CatalogRecord>>,
    /// The keys whose donors are omitted, because no dependent needed them.
    pub(super) omitted_keys: HashSet<u64>,
    /// The keys that have data, if the period covers at least a day. An address or name that returns after such a
    /// pause may belong to another service, so earlier donors do not apply to it.
    pub(super) active_keys: Option<HashSet<u64>>,
    /// Whether some of the period's catalog could not be read.
    pub(super) is_incomplete: bool,
}

impl DonorIndex {
    /// Indexes the donors among `records` that one of `dependents` can use.
    pub(super) fn new(records: &[CatalogRecord], dependents: &[CatalogRecord]) -> Self {
        let mut index = Self::default();
        for record in records.iter().map(ParsedRecord::new) {
            for key in KINDS.into_iter().flat_map(|kind| record.provided_keys(kind)) {
                index.donors.entry(key).or_default().push(record.record.clone());
            }
        }
        if index.donors.is_empty() {
            return index;
        }

        let needed = list_needed_keys(dependents);
        index.omitted_keys = index.donors.keys().copied().filter(|key| !needed.contains(key)).collect();
        index.donors.retain(|key, _| needed.contains(key));

        // Keep the records that ended together with the latest one, but not those that it replaced.
        for donors in index.donors.values_mut() {
            let times = donors.iter().map(|donor| (donor.last_seen_ms, donor.first_seen_ms));
            let (last_ms, first_ms) = times.max().unwrap_or_default();
            donors.retain(|donor| donor.last_seen_ms >= first_ms.max(last_ms.saturating_sub(BUCKET_MS)));
            donors.shrink_to_fit();
        }
        index.donors.shrink_to_fit();
        index
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let donor_count: usize = self.donors.values().map(Vec::len).sum();
        let key_count = self.omitted_keys.capacity() + self.active_keys.as_ref().map_or(0, HashSet::capacity);
        donor_count * DONOR_BYTES + key_count * size_of::<u64>()
    }

    fn has_donors(&self, keys: &[u64]) -> bool {
        keys.iter().any(|key| self.donors.contains_key(key))
    }

    /// Returns whether a record of this period identified one of `keys`, even if it is omitted.
    fn has_identified(&self, keys: &[u64]) -> bool {
        self.has_donors(keys) || keys.iter().any(|key| self.omitted_keys.contains(key))
    }

    /// Returns whether the search for the donors of `keys` ends in this period.
    fn ends_search(&self, keys: &[u64]) -> bool {
        let is_paused = |active: &HashSet<u64>| !keys.iter().any(|key| active.contains(key));
        self.has_donors(keys) || self.active_keys.as_ref().is_some_and(is_paused)
    }
}

/// Searches periods, newest first, for the donors of the records of one signal.
pub(super) struct DonorSearch {
    records: Vec<CatalogRecord>,
    signal: Signal,
    periods: Vec<Arc<DonorIndex>>,
    selection: DonorSelection,
}

#[derive(Default)]
struct DonorSelection {
    donors: BTreeSet<CatalogRecord>,
    /// The labels of the records that have lost their donors to a pause.
    resumed: BTreeSet<Labels>,
    /// The alternative keys of each dependent that has data, but no donor, in all periods.
    pending_keys: Vec<Vec<u64>>,
}

impl DonorSearch {
    pub(super) fn new(records: Vec<CatalogRecord>, signal: Signal, periods: Vec<Arc<DonorIndex>>) -> Self {
        let selection = select_donors(&records, signal, &periods);
        Self { records, signal, periods, selection }
    }

    /// Returns whether the oldest period is known to have data whose donor may precede it.
    pub(super) fn needs_earlier_period(&self) -> bool {
        let has_active_keys = self.periods.last().is_some_and(|period| period.active_keys.is_some());
        has_active_keys && !self.selection.pending_keys.is_empty()
    }

    pub(super) fn with_earlier_period(mut self, period: Arc<DonorIndex>) -> Self {
        let is_relevant = self.selection.pending_keys.iter().any(|keys| period.has_identified(keys));
        self.selection.pending_keys.retain(|keys| !period.ends_search(keys));
        self.periods.push(period);

        if is_relevant {
            self.selection = select_donors(&self.records, self.signal, &self.periods);
        }
        self
    }

    pub(super) fn is_incomplete(&self) -> bool {
        self.periods.iter().any(|period| period.is_incomplete)
    }

    /// Returns one entry for each record, and the labels of the records that have lost their donors to a pause.
    pub(super) fn finish(mut self) -> (Vec<CatalogEntry>, BTreeSet<Labels>) {
        let count = self.records.len();
        self.records.extend(self.selection.donors);

        let mut entries = resolve_records(&self.records);
        entries.truncate(count);
        (entries, self.selection.resumed)
    }
}

fn select_donors(records: &[CatalogRecord], signal: Signal, periods: &[Arc<DonorIndex>]) -> DonorSelection {
    let mut known_keys: HashSet<u64> = HashSet::new();
    let mut dependents: Vec<ParsedRecord<'_>> = Vec::new();
    for record in records.iter().map(ParsedRecord::new) {
        known_keys.extend(KINDS.into_iter().flat_map(|kind| record.provided_keys(kind)));
        if record.record.signal == signal {
            dependents.push(record);
        }
    }

    let targets: HashSet<(&str, &str)> =
        dependents.iter().filter_map(|dependent| dependent.parsed.target).collect();
    let mut selection = DonorSelection::default();
    for kind in KINDS {
        let is_known = |keys: &[u64]| keys.iter().any(|key| known_keys.contains(key));
        dependents.retain(|dependent| !is_known(&dependent.needed_keys(DonorKind::Process)));

        // Each dependent takes the keys of the newest period that has any.
        let mut found: HashMap<u64, &Vec<CatalogRecord>> = HashMap::new();
        for dependent in &dependents {
            let keys = dependent.needed_keys(kind);
            if is_known(&keys) {
                continue;
            }

            let period = periods.iter().find(|period| period.ends_search(&keys));
            if let Some(period) = period.filter(|period| period.has_donors(&keys)) {
                found.extend(keys.iter().filter_map(|key| Some((*key, period.donors.get(key)?))));
            } else if periods.iter().any(|period| period.has_identified(&keys)) {
                selection.resumed.insert(dependent.record.labels.clone());
            }
            if period.is_none() {
                selection.pending_keys.push(keys);
            }
        }

        let mut added_keys: Vec<u64> = Vec::new();
        for donor in found.into_values().flatten().map(ParsedRecord::new) {
            // The process or address of a service's donor may meanwhile belong to another service.
            let keys = donor.provided_keys(DonorKind::Process);
            let is_address_in_use = donor.parsed.is_target_info
                && donor.parsed.target.is_some_and(|target| targets.contains(&target));
            if kind != DonorKind::Scope || !(is_known(&keys) || is_address_in_use) {
                selection.donors.insert(donor.record.clone());
                added_keys.extend(keys);
            }
        }
        known_keys.extend(added_keys);
    }
    selection
}
