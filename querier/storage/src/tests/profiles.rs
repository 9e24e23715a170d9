//! Tests of profile storage. Queries are compared with a model: the list of profiles that were written.

mod corruption;
mod lifecycle;
mod size;
mod validation;

use std::collections::BTreeSet;

use tricord_model::BatchWriter;
use tricord_profile::{
    Frame, Profile, ProfileChunk, ProfileHeader, ProfileId, ProfileSelector, ProfileType, SpanRef,
    SymbolInterner, Symbols,
};

use super::compaction::{DAY_START_MS, LATER_MS};
use super::*;

const SHARD: ShardId = ShardId(0);

/// A stack as function names separated by `;`, its span and its value.
type TestRow = (String, Option<SpanRef>, u64);
/// A profile that does not depend on a symbol table. Its rows are sorted and distinct.
type TestProfile = (ProfileHeader, Vec<TestRow>);

fn span_ref(id: u8) -> SpanRef {
    SpanRef { trace_id: TraceId([id / 2; 16]), span_id: [id; 8] }
}

fn heap_type() -> ProfileType {
    ProfileType::new("memory", "inuse_space", "bytes", "space", "bytes")
}

fn profile(
    profile_type: &ProfileType,
    service: &str,
    pod: u32,
    time_ms: i64,
    mut rows: Vec<TestRow>,
) -> TestProfile {
    let labels = Labels::from_pairs([("service_name", service), ("pod", pod.to_string().as_str())]);
    let header = ProfileHeader {
        time_ms,
        labels: profile_type.series_labels(&labels),
        id: ProfileId::from_content(&[time_ms.to_le_bytes().as_slice(), pod.to_le_bytes().as_slice()]),
        duration_ns: 10_000_000_000 + u64::from(pod),
        total: rows.iter().map(|row| row.2).sum(),
    };
    rows.sort();
    (header, rows)
}

fn cpu_profile(pod: u32, time_ms: i64) -> TestProfile {
    let rows = vec![("main;work".to_owned(), Some(span_ref(1)), 30), ("main".to_owned(), None, 10)];
    profile(&ProfileType::cpu(), "cart", pod, time_ms, rows)
}

fn encode_chunk(profiles: &[TestProfile]) -> Vec<u8> {
    let (mut interner, mut encoded) = (SymbolInterner::default(), Vec::new());
    for (header, rows) in profiles {
        let mut samples = Vec::new();
        for (stack, span, value) in rows {
            let frames: Vec<_> = stack
                .split(';')
                .map(|function| {
                    interner.intern_frame(Frame { function, file: "app.py", line: 7, is_inlined: false })
                })
                .collect();
            samples.push((interner.intern_stack(frames), *span, *value));
        }
        encoded.push(Profile::from_samples(header.clone(), samples));
    }
    ProfileChunk { symbols: interner.into_symbols(), profiles: encoded }.encode()
}

impl TestNode {
    /// Validates, appends and commits a batch with encoded chunks.
    fn write_chunks(
        &self,
        tenant: &Tenant,
        chunks: &[Vec<u8>],
        quota: Option<SeriesQuota>,
    ) -> Result<WriteCounts, Error> {
        let (store, mut batch) = (self.store(), BatchWriter::default());
        store.store_epoch(SHARD, Epoch(1))?;
        chunks.iter().for_each(|chunk| batch.push_profile_chunk(chunk));
        let batch = batch.finish();
        let limits = SeriesLimits { quota, is_memory_full: false };
        let validated =
            store.validate_with_limits(SHARD, tenant, BatchView::read(&batch)?, limits, false, LATER_MS)?;
        if !validated.is_empty {
            let seq = store.position(SHARD).seq.next();
            let entry = WalEntry { shard: SHARD, seq, epoch: Epoch(1), payload: validated.payload };
            store.append(vec![entry]).blocking_recv().unwrap()?;
            store.commit(SHARD, seq);
        }
        Ok(validated.counts)
    }

    fn write_profiles(&self, profiles: &[TestProfile]) -> WriteCounts {
        self.write_chunks(&Tenant::default(), &[encode_chunk(profiles)], None).unwrap()
    }
}

fn flush(node: &TestNode) -> FlushReport {
    node.store().commit(SHARD, node.store().position(SHARD).seq);
    node.store().flush().unwrap()
}

fn compact(node: &TestNode) {
    assert!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows > 0);
}

fn select_all() -> ProfileSelector {
    ProfileSelector::new(i64::MIN, i64::MAX)
}

/// Resolves stacks only in `end_symbols`, so a missing or misplaced call changes the result.
#[derive(Default)]
struct ProfileCollector {
    pending: Vec<Profile>,
    profiles: Vec<TestProfile>,
    table_count: usize,
}

impl ProfileVisitor for ProfileCollector {
    fn needs_spans(&self) -> bool {
        true
    }

    fn visit_profile(&mut self, _: &Symbols, profile: &Profile) -> ControlFlow<()> {
        self.pending.push(profile.clone());
        ControlFlow::Continue(())
    }

    fn end_symbols(&mut self, symbols: &Symbols) -> ControlFlow<()> {
        assert!(!self.pending.is_empty());
        self.table_count += 1;
        for profile in self.pending.drain(..) {
            let mut rows: Vec<TestRow> = profile
                .rows
                .iter()
                .map(|row| (symbols.folded(row.stack), profile.span(row), row.value))
                .collect();
            rows.sort();
            self.profiles.push((profile.header, rows));
        }
        ControlFlow::Continue(())
    }
}

fn scan(reader: &StoreReader, selector: &ProfileSelector) -> Result<ProfileCollector, Error> {
    let mut collector = ProfileCollector::default();
    reader.scan_profiles(selector, &mut collector)?;
    collector.profiles.sort();
    Ok(collector)
}

fn read_headers(reader: &StoreReader, selector: &ProfileSelector) -> Result<Vec<ProfileHeader>, Error> {
    let mut headers = Vec::new();
    reader.profile_headers(selector, &mut |header| {
        headers.push(header.clone());
        ControlFlow::Continue(())
    })?;
    headers.sort();
    Ok(headers)
}

fn read_series(reader: &StoreReader, selector: &ProfileSelector) -> Result<BTreeSet<Labels>, Error> {
    let mut series = BTreeSet::new();
    reader.profile_series(selector, &mut |labels| {
        series.insert(labels.clone());
        ControlFlow::Continue(())
    })?;
    Ok(series)
}

/// Compares all three kinds of reads with the profiles in `model` that `selector` selects.
#[track_caller]
fn assert_selects(reader: &StoreReader, selector: &ProfileSelector, model: &[TestProfile]) {
    let mut expected = model.to_vec();
    expected.retain(|(header, _)| {
        selector.matches_series(&header.labels) && selector.matches_profile(header.time_ms, header.id)
    });
    expected.sort();
    let headers: Vec<ProfileHeader> = expected.iter().map(|(header, _)| header.clone()).collect();
    let series: BTreeSet<Labels> = headers.iter().map(|header| header.labels.clone()).collect();
    assert_eq!(read_headers(reader, selector).unwrap(), headers, "{selector:?}");
    assert_eq!(read_series(reader, selector).unwrap(), series, "{selector:?}");
    if selector.has_span_filter() {
        expected.retain_mut(|(header, rows)| {
            rows.retain(|row| row.1.is_some_and(|span| selector.matches_span(&span)));
            header.total = rows.iter().map(|row| row.2).sum();
            !rows.is_empty()
        });
    }
    assert_eq!(scan(reader, selector).unwrap().profiles, expected, "{selector:?}");
}

/// Closes the store, and returns the report of an offline check.
fn close_and_check(node: &mut TestNode) -> CheckReport {
    node.store = None;
    crate::check(&node.config.dir, &|_| {}).unwrap()
}
