//! Tests of profile fragments and their limits, over a store with two shards.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tricord_fragment::{Fragment, FragmentBody};
use tricord_model::{BatchWriter, ShardId, Tenant};
use tricord_profile::{Frame, FrameDetail, ProfileId, ProfileType, SpanRef, SymbolInterner};
use tricord_runtime::MemoryBudget;
use tricord_storage::Store;
use tricord_wire::ErrorKind;

use super::*;
use crate::task::FragmentTask;
use crate::test_store;

const NOW_MS: i64 = 1_728_000_600_000;
const SHARDS: [ShardId; 2] = [ShardId(0), ShardId(1)];
/// The rows of each profile. Their symbols are large enough to need a memory reservation.
const ROWS: u64 = 2000;
const SPAN: SpanRef = SpanRef { trace_id: tricord_model::TraceId([1; 16]), span_id: [2; 8] };
const MERGE: ProfileOperation = ProfileOperation::Merge { detail: FrameDetail::Name };

/// Returns a profile of `pod` for each age. Every row has the value 1 and belongs to [`SPAN`].
fn build_chunk(pod: &str, ages_ms: [u8; 2]) -> ProfileChunk {
    let (mut interner, mut samples) = (SymbolInterner::default(), Vec::new());
    for number in 0..ROWS {
        let function = format!("function_{number}");
        let frame = interner.intern_frame(Frame { function: &function, ..Frame::default() });
        samples.push((interner.intern_stack([frame]), Some(SPAN), 1));
    }
    let profiles = ages_ms.map(|age_ms| {
        let header = ProfileHeader {
            time_ms: NOW_MS - i64::from(age_ms),
            labels: ProfileType::cpu().series_labels(&Labels::from_pairs([("pod", pod)])),
            id: ProfileId([age_ms; 16]),
            ..ProfileHeader::default()
        };
        Profile::from_samples(header, samples.clone())
    });
    ProfileChunk { symbols: interner.into_symbols(), profiles: profiles.to_vec() }
}

/// Opens a store in which each shard has one series with two profiles.
fn open_store(dir: &tempfile::TempDir) -> Arc<Store> {
    let store = test_store::open(dir, &SHARDS);
    for (shard, chunk) in SHARDS.into_iter().zip([build_chunk("a", [1, 4]), build_chunk("b", [3, 2])]) {
        let mut writer = BatchWriter::default();
        writer.push_profile_chunk(&chunk.encode());
        test_store::write(&store, shard, &writer.finish(), NOW_MS);
    }
    store
}

fn select_all(operation: ProfileOperation) -> ProfileQuery {
    ProfileQuery { selector: ProfileSelector::new(NOW_MS - 10, NOW_MS), operation }
}

/// Runs a fragment with one batch per shard. Returns its result and the number of rows read.
fn run(
    store: &Arc<Store>,
    operation: ProfileOperation,
    limits: QueryLimits,
    memory: &MemoryBudget,
) -> Result<(ProfileResult, u64), Error> {
    let body = FragmentBody::Profiles(select_all(operation));
    let fragment = Fragment { now_ms: NOW_MS, horizon_ms: 0, expired_logs: vec![], limits, body };
    let (store, shards) = (Arc::clone(store), SHARDS.to_vec());
    let task = FragmentTask::new(store, Tenant::default(), shards, fragment, memory, Arc::default())?;
    task.work(&|_| {})?;
    let partial = task.finish()?;
    let PartialBody::Profiles(result) = partial.body else { panic!("not a profile result") };
    Ok((result, partial.stats.samples))
}

#[test]
fn merges_the_results_of_batches() {
    let (dir, memory) = (tempfile::tempdir().unwrap(), MemoryBudget::new(1 << 30));
    let store = open_store(&dir);
    let query = |operation| run(&store, operation, QueryLimits::default(), &memory).unwrap();
    let project = |name: &str| query(ProfileOperation::Series { label_names: vec![name.to_owned()] }).0;
    let pods = ["a", "b"].map(|pod| Labels::from_pairs([("pod", pod)]));
    assert_eq!(project("pod"), ProfileResult::Series(pods.into()));
    assert_eq!(project("absent"), ProfileResult::Series(BTreeSet::new()));

    for (limit, expected) in [(1, vec![1]), (3, vec![1, 2, 3])] {
        let (ProfileResult::Headers(headers), 0) = query(ProfileOperation::Headers { limit }) else {
            panic!("expected headers and no rows")
        };
        assert_eq!(headers.iter().map(|header| NOW_MS - header.time_ms).collect::<Vec<i64>>(), expected);
    }

    let (ProfileResult::Merge(merged), rows) = query(MERGE) else { panic!("expected a call tree") };
    assert_eq!((merged.tree.total(), merged.profile_count(), rows), (4 * ROWS, 4, 4 * ROWS));

    let (ProfileResult::Raw(chunks), _) = query(ProfileOperation::Raw) else { panic!("expected chunks") };
    let mut merger = ProfileMerger::new(FrameDetail::Name);
    for chunk in &chunks {
        for profile in &chunk.profiles {
            assert!(profile.rows.iter().all(|row| profile.span(row) == Some(SPAN)));
            merger.add_profile(&chunk.symbols, profile);
        }
        merger.end_symbols(&chunk.symbols);
    }
    assert!(merger.finish() == *merged);
}

#[test]
fn limits_apply_across_batches() {
    let (dir, memory) = (tempfile::tempdir().unwrap(), MemoryBudget::new(1 << 30));
    let (store, defaults) = (open_store(&dir), QueryLimits::default());
    let one_series = QueryLimits { max_series: 1, ..defaults };
    let few_samples = QueryLimits { max_samples: 4 * ROWS - 1, ..defaults };
    for (operation, limits, expected) in [
        (MERGE, one_series, Some("max_series")),
        (ProfileOperation::Series { label_names: vec![] }, one_series, Some("max_series")),
        (ProfileOperation::Totals { group_by: vec![], step_ms: 5 }, one_series, None),
        (MERGE, few_samples, None),
        (ProfileOperation::Raw, few_samples, Some("max_samples")),
        (MERGE, QueryLimits { max_bytes: 10_000, ..defaults }, Some("max_partial_bytes")),
    ] {
        match (run(&store, operation.clone(), limits, &memory).err(), expected) {
            (None, None) => {}
            (Some(error), Some(setting)) if error.kind == ErrorKind::Limit => {
                assert!(error.message.contains(setting), "{error}");
            }
            (error, _) => panic!("{operation:?} with {limits:?}: {error:?}"),
        }
    }
}

#[test]
fn stops_without_memory_or_after_cancellation() {
    let (dir, memory) = (tempfile::tempdir().unwrap(), MemoryBudget::new(4 << 20));
    let (store, limits) = (open_store(&dir), QueryLimits::default());
    let error_kind = |operation, memory: &MemoryBudget| {
        run(&store, operation, limits, memory).err().map(|error| error.kind)
    };
    assert_eq!(error_kind(MERGE, &MemoryBudget::new(1000)), Some(ErrorKind::Limit));
    assert_eq!(error_kind(MERGE, &memory), None);
    let _all_memory = memory.try_reserve(memory.limit()).unwrap();
    assert_eq!(error_kind(MERGE, &memory), Some(ErrorKind::Overloaded));
    assert_eq!(error_kind(ProfileOperation::LabelNames, &memory), None);

    let budget = ProfileBudget::new(limits, &memory, &Arc::new(AtomicBool::new(true)));
    let result = evaluate(&store.reader(&SHARDS, &Tenant::default(), 0), &select_all(MERGE), &budget);
    assert_eq!(result.err().map(|error| error.kind), Some(ErrorKind::Cancelled));
}
