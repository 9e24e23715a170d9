//! Targets for messages between processes: batches, deletions, fragments, partials, WAL entries and
//! snapshots.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tricord_federation::protocol::split_response;
use tricord_fragment::trace::{SearchQuery, SpanCondition, TraceById};
use tricord_fragment::{
    AggregateSpec, Fragment, FragmentBody, LabelQuery, Partial, PartialBody, PromqlFragment, QueryLimits,
};
use tricord_model::codec::{Reader, Writer};
use tricord_model::{
    Batch, BatchView, DeletionSpec, Epoch, Exemplar, Labels, LogRow, LogsChunk, LogsWriter, MatchOp, Matcher,
    MetricMetadata, ReceiptReader, Sample, SeriesBatch, ShardId, SpanRecord, SpansView, Tenant, TraceId,
    decode_shared_spans, encode_spans,
};
use tricord_profile::{
    Frame, FrameDetail, Profile, ProfileChunk, ProfileHeader, ProfileMerger, ProfileOperation, ProfileQuery,
    ProfileResult, ProfileSelector, ProfileTotals, ProfileType, SpanRef, SymbolInterner,
};
use tricord_promql::ast::{AggregateOp, Grouping};
use tricord_promql::value::{EvalGrid, SeriesColumn};
use tricord_storage::{Store, StoreConfig, WalEntry, WalPosition, read_entry};

use crate::target::{FuzzTarget, scratch_dir};

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new("batch", || vec![full_batch().encode(), simple_batch().encode()], fuzz_batch),
    FuzzTarget::new("deletion", deletion_seeds, fuzz_deletion),
    FuzzTarget::new("fragment", fragment_seeds, fuzz_fragment),
    FuzzTarget::new("partial", partial_seeds, fuzz_partial),
    FuzzTarget::new("member-response", member_response_seeds, fuzz_member_response),
    FuzzTarget::new("log-chunk", || vec![log_chunk_seed()], fuzz_log_chunk),
    FuzzTarget::new("spans", || vec![encode_spans(&full_batch().spans)], fuzz_spans),
    FuzzTarget::new(
        "entry",
        || vec![store_with_batch("entry").1],
        |input| {
            let _ = read_entry(input);
        },
    ),
    FuzzTarget::new("snapshot", snapshot_seeds, fuzz_snapshot).with_cost(10),
];

const NOW_MS: i64 = 1_700_000_000_000;

fn labels(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("job", "shop")])
}

fn span() -> SpanRecord {
    SpanRecord {
        trace_id: TraceId([7; 16]),
        span_id: [3; 8],
        start_ns: NOW_MS as u64 * 1_000_000,
        end_ns: NOW_MS as u64 * 1_000_000 + 500,
        // The service is named `a` and the span is named `pay`.
        resource: Bytes::from_static(b"\x0a\x13\x0a\x0cservice.name\x12\x03\x0a\x01a"),
        scope_schema_url: "x".to_owned(),
        span: Bytes::from_static(b"\x2a\x03pay"),
        ..SpanRecord::default()
    }
}

fn full_batch() -> Batch {
    let exemplar = Exemplar { labels: Labels::from_pairs([("trace_id", "0102")]), t_ms: NOW_MS, value: 0.5 };
    let series = SeriesBatch {
        labels: labels("took"),
        samples: vec![Sample::float(NOW_MS, 1.5), Sample::float(NOW_MS + 15_000, f64::NAN)],
        exemplars: vec![exemplar],
        delta: false,
    };
    let metadata = vec![("took".to_owned(), MetricMetadata::default())];
    Batch { series: vec![series], metadata, spans: vec![span(), SpanRecord { span_id: [4; 8], ..span() }] }
}

/// Returns a batch with only float samples: no exemplars, metadata or spans.
fn simple_batch() -> Batch {
    let series = |name| SeriesBatch {
        labels: labels(name),
        samples: vec![Sample::float(NOW_MS, 1.0)],
        ..SeriesBatch::default()
    };
    Batch { series: vec![series("up"), series("down")], ..Batch::default() }
}

fn fuzz_batch(input: &[u8]) {
    if let Ok(view) = BatchView::read(input) {
        for series in &view.series {
            let _ = series.decode_labels();
            assert!(series.samples().iter().count() <= input.len());
        }
        let _ = view.decode_spans();
        for receipts in &view.receipts {
            let _ = ReceiptReader::new(receipts).count();
        }
    }
    check_round_trip(input, |bytes| Some(Batch::decode(bytes).ok()?.encode()));
}

/// Checks that decoding and re-encoding is idempotent.
fn check_round_trip(input: &[u8], reencode: impl Fn(&[u8]) -> Option<Vec<u8>>) {
    if let Some(reencoded) = reencode(input) {
        assert!(reencode(&reencoded).as_ref() == Some(&reencoded), "re-encoding is not idempotent");
    }
}

fn matchers() -> Vec<Matcher> {
    let matcher = |name, op, value| Matcher::new(name, op, value).unwrap();
    vec![matcher("job", MatchOp::Regex, "a|b.*"), matcher("x", MatchOp::NotEqual, "")]
}

fn deletion_seeds() -> Vec<Vec<u8>> {
    let series_deletion =
        DeletionSpec { selectors: vec![matchers()], start_ms: -5, end_ms: NOW_MS, ..DeletionSpec::default() };
    let logs_deletion =
        DeletionSpec { log_query: Some("{job=\"a\"} |= \"x\"".to_owned()), ..series_deletion.clone() };
    [series_deletion, logs_deletion].iter().map(encode_deletion).collect()
}

fn encode_deletion(deletion: &DeletionSpec) -> Vec<u8> {
    let mut bytes = Vec::new();
    deletion.encode(&mut Writer::new(&mut bytes));
    bytes
}

fn fuzz_deletion(input: &[u8]) {
    check_round_trip(input, |bytes| {
        Some(encode_deletion(&DeletionSpec::decode(&mut Reader::new(bytes)).ok()?))
    });
}

fn fragment_seeds() -> Vec<Vec<u8>> {
    let grid = EvalGrid { start_ms: NOW_MS, end_ms: NOW_MS + 60_000, step_ms: 15_000 };
    let promql = PromqlFragment {
        expr: "rate(x[5m])".to_owned(),
        grid,
        query_grid: grid,
        lookback_ms: 300_000,
        default_subquery_step_ms: 60_000,
        delayed_name_removal: false,
        start_timestamps: true,
        count_steps: false,
        histogram_stats: false,
        series_limit: 0,
        max_slice_bytes: 0,
        operand: Vec::new(),
        aggregate: Some(AggregateSpec {
            op: AggregateOp::Topk,
            grouping: Grouping::default(),
            param: vec![3.0],
        }),
    };
    let search = SearchQuery {
        conditions: Vec::<SpanCondition>::new(),
        start_ns: 1,
        end_ns: 2,
        min_trace_ns: 0,
        max_trace_ns: 0,
        limit: 20,
        spans_per_trace: 3,
        ids_only: false,
    };
    let bodies = [
        FragmentBody::Promql(promql),
        FragmentBody::Series(LabelQuery { matchers: vec![matchers()], start_ms: 1, end_ms: 2, limit: 3 }),
        FragmentBody::TraceById(TraceById { trace_id: [7; 16], start_ns: 0, end_ns: 0 }),
        FragmentBody::TraceSearch(search),
        FragmentBody::Profiles(ProfileQuery {
            selector: ProfileSelector {
                profile_type: Some(ProfileType::cpu()),
                matchers: vec![matchers()],
                span_ids: [[7; 8]].into(),
                ..ProfileSelector::new(1, 2)
            },
            operation: ProfileOperation::Merge { detail: FrameDetail::Line },
        }),
    ];
    let fragment = |body| Fragment {
        now_ms: NOW_MS,
        horizon_ms: i64::MIN,
        expired_logs: vec![],
        limits: QueryLimits::default(),
        body,
    };
    bodies.into_iter().map(|body| fragment(body).encode().unwrap()).collect()
}

fn fuzz_fragment(input: &[u8]) {
    check_round_trip(input, |bytes| Fragment::decode(bytes).ok()?.encode().ok());
}

fn partial_seeds() -> Vec<Vec<u8>> {
    let column = SeriesColumn {
        labels: labels("up"),
        drop_name: true,
        floats: vec![1.5, f64::NAN],
        histograms: vec![],
    };
    let samples = vec![Sample::float(NOW_MS, 1.0), Sample::float(NOW_MS + 5, 2.0)];
    let bodies = [
        PartialBody::Columns(vec![column.clone()]),
        PartialBody::Columns(vec![SeriesColumn { floats: vec![0.1; 2000], ..column }]),
        PartialBody::Raw(vec![(labels("up"), samples.into_iter().collect())]),
        PartialBody::Series(vec![labels("a"), labels("b")]),
        PartialBody::Names(vec!["a".to_owned(), "b".to_owned()]),
        PartialBody::Metadata(vec![("up".to_owned(), MetricMetadata::default())]),
        PartialBody::Spans(vec![span()]),
    ];
    let bodies = bodies.into_iter().chain(profile_results().map(PartialBody::Profiles));
    bodies.map(|body| Partial::new(body).encode().unwrap()).collect()
}

fn profile_results() -> [ProfileResult; 3] {
    let mut interner = SymbolInterner::default();
    let frames = ["main", "work"].map(|function| {
        interner.intern_frame(Frame { function, file: "app.py", line: 7, is_inlined: false })
    });
    let stack = interner.intern_stack(frames);
    let series = ProfileType::cpu().series_labels(&Labels::empty());
    let header = ProfileHeader { time_ms: NOW_MS, labels: series, ..ProfileHeader::default() };
    let profile = Profile::from_samples(header, vec![(stack, None, 3), (stack, Some(SpanRef::default()), 4)]);
    let (symbols, mut merger) = (interner.into_symbols(), ProfileMerger::new(FrameDetail::Line));
    merger.add_profile(&symbols, &profile);
    merger.end_symbols(&symbols);
    let mut totals = ProfileTotals::default();
    totals.add(&ProfileSelector::new(0, NOW_MS), &[], 1000, &profile.header);
    [
        ProfileResult::Merge(Box::new(merger.finish())),
        ProfileResult::Totals(totals),
        ProfileResult::Raw(vec![ProfileChunk { symbols, profiles: vec![profile] }]),
    ]
}

fn fuzz_partial(input: &[u8]) {
    check_round_trip(input, |bytes| Partial::decode(bytes).ok()?.encode().ok());
}

fn member_response_seeds() -> Vec<Vec<u8>> {
    let seed = |partial: Vec<u8>| {
        let mut body = vec![1];
        let mut out = Writer::new(&mut body);
        out.bytes(br#"{"partials":1,"missing":[["NoReplica",3]],"calls":[]}"#);
        out.bytes(&partial);
        body
    };
    partial_seeds().into_iter().map(seed).collect()
}

fn fuzz_member_response(input: &[u8]) {
    let _ = split_response(&Bytes::copy_from_slice(input));
}

fn log_chunk_seed() -> Vec<u8> {
    let mut writer = LogsWriter::new();
    for index in 0..20 {
        let (time_ns, line) = (NOW_MS * 1_000_000 + index, format!("request {index} took {} ms", index * 7));
        let metadata = [("detected_level", "info"), ("user", if index % 3 == 0 { "a" } else { "b" })];
        let app = if index % 2 == 0 { "shop" } else { "bank" };
        writer.push(&[("app", app)], &LogRow { time_ns, line: &line, metadata: &metadata });
    }
    writer.finish()
}

fn fuzz_log_chunk(input: &[u8]) {
    if let Ok(chunk) = LogsChunk::read(Bytes::copy_from_slice(input)) {
        let (_, retained) =
            (chunk.row_keys(), chunk.retain(&mut |stream, row| (i64::from(stream) ^ row.time_ns) & 1 == 0));
        if let Ok(Some(retained)) = retained {
            LogsChunk::read(retained.into()).expect("cannot decode the retained rows");
        }
        if let Ok(rows) = chunk.decompress() {
            rows.for_each(|_, row| assert!(row.line.len() <= rows.line_bytes()));
        }
    }
}

fn fuzz_spans(input: &[u8]) {
    let _ = SpansView::read(input);
    check_round_trip(input, |bytes| {
        Some(encode_spans(&decode_shared_spans(&Bytes::copy_from_slice(bytes)).ok()?))
    });
}

const SHARD: ShardId = ShardId(0);

fn open_store(name: &str) -> Arc<Store> {
    let mut config = StoreConfig::new(scratch_dir().join(name));
    (config.segment_bytes, config.block_cache_bytes) = (4 << 20, 4 << 20);
    let store = Store::open(config, &|_| {}).unwrap();
    store.create_shard(SHARD).unwrap();
    store
}

/// Returns a store with one batch, and the payload of the batch's WAL entry.
fn store_with_batch(name: &str) -> (Arc<Store>, Vec<u8>) {
    let store = open_store(name);
    let encoded = full_batch().encode();
    let validated =
        store.validate(SHARD, &Tenant::default(), BatchView::read(&encoded).unwrap(), NOW_MS).unwrap();
    let (seq, payload) = (store.position(SHARD).seq.next(), validated.payload);
    let entry = WalEntry { shard: SHARD, seq, epoch: Epoch(1), payload: payload.clone() };
    store.append(vec![entry]).blocking_recv().unwrap().unwrap();
    store.commit(SHARD, seq);
    (store, payload.to_vec())
}

/// The WAL position of the snapshot that the seeds are derived from.
static SNAPSHOT_POSITION: OnceLock<WalPosition> = OnceLock::new();
/// The store that receives the mutated snapshots.
static RECEIVING_STORE: OnceLock<Arc<Store>> = OnceLock::new();

fn snapshot_seeds() -> Vec<Vec<u8>> {
    let (store, _) = store_with_batch("source");
    let stream = || {
        let (position, chunks) = store.snapshot(SHARD).unwrap();
        (position, chunks.map(Result::unwrap).collect::<Vec<_>>().concat())
    };
    // One seed has the data in a WAL entry, and the other has it flushed.
    let (position, unflushed) = stream();
    store.flush().unwrap();
    let _ = SNAPSHOT_POSITION.set(position);
    vec![unflushed, stream().1]
}

fn fuzz_snapshot(input: &[u8]) {
    let receiver = RECEIVING_STORE.get_or_init(|| open_store("joiner"));
    let position = *SNAPSHOT_POSITION.get().unwrap();
    let chunks: Vec<Vec<u8>> = input.chunks(1000).map(<[u8]>::to_vec).collect();
    if receiver.install(SHARD, position, &mut chunks.into_iter().map(Ok)).is_ok() {
        assert_eq!(receiver.position(SHARD), position);
    }
}
