//! Targets for messages between processes: batches, deletions, fragments, partials, WAL entries and
//! snapshots.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tricord_fragment::trace::{Condition, SearchQuery, TraceById};
use tricord_fragment::{
    AggregateSpec, Fragment, FragmentBody, LabelQuery, Partial, PartialBody, PromqlFragment, QueryLimits,
};
use tricord_model::codec::{Reader, Writer};
use tricord_model::{
    Batch, BatchView, Deletion, Epoch, Exemplar, Labels, LogRow, LogsChunk, LogsWriter, MatchOp, Matcher,
    MetricMetadata, Receipts, Sample, SeriesBatch, ShardId, SpanRecord, SpansView, Tenant, TraceId,
    decode_shared_spans, encode_spans,
};
use tricord_promql::ast::{AggregateOp, Grouping};
use tricord_promql::value::{Column, Grid};
use tricord_storage::{Entry, Position, Store, StoreConfig, read_entry};

use crate::target::{Target, scratch};

pub(crate) const TARGETS: &[Target] = &[
    Target::new("batch", || vec![batch().encode(), known().encode()], view),
    Target::new("deletion", deletion_seeds, deletion),
    Target::new("fragment", fragment_seeds, fragment),
    Target::new("partial", partial_seeds, partial),
    Target::new("log-chunk", || vec![chunk()], log_chunk),
    Target::new("spans", || vec![encode_spans(&batch().spans)], spans),
    Target::new(
        "entry",
        || vec![written("entry").1],
        |input| {
            let _ = read_entry(input);
        },
    ),
    Target::new("snapshot", snapshot_seeds, snapshot).with_cost(10),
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
        resource_schema_url: String::new(),
        scope: Bytes::new(),
        scope_schema_url: "x".to_owned(),
        span: Bytes::from_static(b"\x2a\x03pay"),
    }
}

fn batch() -> Batch {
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

/// Returns a batch that uses no rare features.
fn known() -> Batch {
    let one = |name| SeriesBatch {
        labels: labels(name),
        samples: vec![Sample::float(NOW_MS, 1.0)],
        ..SeriesBatch::default()
    };
    Batch { series: vec![one("up"), one("down")], ..Batch::default() }
}

fn view(input: &[u8]) {
    if let Ok(view) = BatchView::read(input) {
        for series in &view.series {
            let _ = series.decode_labels();
            assert!(series.samples().iter().count() <= input.len());
        }
        let _ = view.decode_spans();
        for receipts in &view.receipts {
            let _ = Receipts::new(receipts).count();
        }
    }
    same_again(input, |bytes| Some(Batch::decode(bytes).ok()?.encode()));
}

/// Checks that decoding and re-encoding is idempotent.
fn same_again(input: &[u8], again: impl Fn(&[u8]) -> Option<Vec<u8>>) {
    if let Some(once) = again(input) {
        assert!(again(&once).as_ref() == Some(&once), "it is written differently each time");
    }
}

fn matchers() -> Vec<Matcher> {
    let matcher = |name, op, value| Matcher::new(name, op, value).unwrap();
    vec![matcher("job", MatchOp::Regex, "a|b.*"), matcher("x", MatchOp::NotEqual, "")]
}

fn deletion_seeds() -> Vec<Vec<u8>> {
    let of_series =
        Deletion { selectors: vec![matchers()], start_ms: -5, end_ms: NOW_MS, ..Deletion::default() };
    let of_logs = Deletion { logs: Some("{job=\"a\"} |= \"x\"".to_owned()), ..of_series.clone() };
    [of_series, of_logs].iter().map(encoded).collect()
}

fn encoded(deletion: &Deletion) -> Vec<u8> {
    let mut bytes = Vec::new();
    deletion.encode(&mut Writer::new(&mut bytes));
    bytes
}

fn deletion(input: &[u8]) {
    same_again(input, |bytes| Some(encoded(&Deletion::decode(&mut Reader::new(bytes)).ok()?)));
}

fn fragment_seeds() -> Vec<Vec<u8>> {
    let grid = Grid { start_ms: NOW_MS, end_ms: NOW_MS + 60_000, step_ms: 15_000 };
    let promql = PromqlFragment {
        expr: "rate(x[5m])".to_owned(),
        grid,
        query: grid,
        lookback_ms: 300_000,
        default_subquery_step_ms: 60_000,
        delayed_name_removal: false,
        start_timestamps: true,
        count_steps: false,
        histogram_stats: false,
        first: 0,
        aggregate: Some(AggregateSpec {
            op: AggregateOp::Topk,
            grouping: Grouping::default(),
            param: vec![3.0],
        }),
    };
    let search = SearchQuery {
        conditions: Vec::<Condition>::new(),
        start_ns: 1,
        end_ns: 2,
        min_trace_ns: 0,
        max_trace_ns: 0,
        limit: 20,
        spans_per_trace: 3,
        select: vec![],
    };
    let bodies = [
        FragmentBody::Promql(promql),
        FragmentBody::Series(LabelQuery { matchers: vec![matchers()], start_ms: 1, end_ms: 2, limit: 3 }),
        FragmentBody::TraceById(TraceById { trace_id: [7; 16], start_ns: 0, end_ns: 0 }),
        FragmentBody::TraceSearch(search),
    ];
    let fragment = |body| Fragment {
        now_ms: NOW_MS,
        horizon_ms: i64::MIN,
        past_logs: vec![],
        limits: QueryLimits::default(),
        body,
    };
    bodies.into_iter().map(|body| fragment(body).encode().unwrap()).collect()
}

fn fragment(input: &[u8]) {
    same_again(input, |bytes| Fragment::decode(bytes).ok()?.encode().ok());
}

fn partial_seeds() -> Vec<Vec<u8>> {
    let column =
        Column { labels: labels("up"), drop_name: true, floats: vec![1.5, f64::NAN], histograms: vec![] };
    let samples = vec![Sample::float(NOW_MS, 1.0), Sample::float(NOW_MS + 5, 2.0)];
    let bodies = [
        PartialBody::Columns(vec![column.clone()]),
        PartialBody::Columns(vec![Column { floats: vec![0.1; 2000], ..column }]),
        PartialBody::Raw(vec![(labels("up"), samples.into_iter().collect())]),
        PartialBody::Series(vec![labels("a"), labels("b")]),
        PartialBody::Names(vec!["a".to_owned(), "b".to_owned()]),
        PartialBody::Metadata(vec![("up".to_owned(), MetricMetadata::default())]),
        PartialBody::Spans(vec![span()]),
    ];
    bodies.into_iter().map(|body| Partial::of(body).encode().unwrap()).collect()
}

fn partial(input: &[u8]) {
    same_again(input, |bytes| Partial::decode(bytes).ok()?.encode().ok());
}

fn chunk() -> Vec<u8> {
    let mut writer = LogsWriter::new();
    for at in 0..20 {
        let (time_ns, line) = (NOW_MS * 1_000_000 + at, format!("request {at} took {} ms", at * 7));
        let metadata = [("detected_level", "info"), ("user", if at % 3 == 0 { "a" } else { "b" })];
        let app = if at % 2 == 0 { "shop" } else { "bank" };
        writer.push(&[("app", app)], &LogRow { time_ns, line: &line, metadata: &metadata });
    }
    writer.finish()
}

fn log_chunk(input: &[u8]) {
    if let Ok(chunk) = LogsChunk::read(Bytes::copy_from_slice(input)) {
        let (_, kept) =
            (chunk.heads(), chunk.retain(&|stream, time_ns| (i64::from(stream) ^ time_ns) & 1 == 0));
        if let Ok(Some(kept)) = kept {
            LogsChunk::read(kept.into()).expect("what is left can be read");
        }
        if let Ok(rows) = chunk.open() {
            rows.for_each(|_, row| assert!(row.line.len() <= rows.line_bytes()));
        }
    }
}

fn spans(input: &[u8]) {
    let _ = SpansView::read(input);
    same_again(input, |bytes| Some(encode_spans(&decode_shared_spans(&Bytes::copy_from_slice(bytes)).ok()?)));
}

const SHARD: ShardId = ShardId(0);

fn store(name: &str) -> Arc<Store> {
    let mut config = StoreConfig::new(scratch().join(name));
    (config.segment_bytes, config.block_cache_bytes) = (4 << 20, 4 << 20);
    let store = Store::open(config, &|_| {}).unwrap();
    store.create_shard(SHARD).unwrap();
    store
}

/// Returns a store with one batch, and the payload of the batch's WAL entry.
fn written(name: &str) -> (Arc<Store>, Vec<u8>) {
    let store = store(name);
    let sent = batch().encode();
    let validated =
        store.validate(SHARD, &Tenant::default(), BatchView::read(&sent).unwrap(), NOW_MS).unwrap();
    let (seq, payload) = (store.position(SHARD).seq.next(), validated.payload);
    let entry = Entry { shard: SHARD, seq, epoch: Epoch(1), payload: payload.clone() };
    store.append(vec![entry]).blocking_recv().unwrap().unwrap();
    store.commit(SHARD, seq);
    (store, payload.to_vec())
}

/// The WAL position of the snapshot that the seeds are derived from.
static REACHED: OnceLock<Position> = OnceLock::new();
/// The store that receives the mutated snapshots.
static JOINER: OnceLock<Arc<Store>> = OnceLock::new();

fn snapshot_seeds() -> Vec<Vec<u8>> {
    let (store, _) = written("source");
    let stream = || {
        let (position, chunks) = store.snapshot(SHARD).unwrap();
        (position, chunks.map(Result::unwrap).collect::<Vec<_>>().concat())
    };
    // One seed has the data in a WAL entry, and the other has it flushed.
    let (position, in_log) = stream();
    store.flush().unwrap();
    let _ = REACHED.set(position);
    vec![in_log, stream().1]
}

fn snapshot(input: &[u8]) {
    let joiner = JOINER.get_or_init(|| store("joiner"));
    let position = *REACHED.get().unwrap();
    let chunks: Vec<Vec<u8>> = input.chunks(1000).map(<[u8]>::to_vec).collect();
    if joiner.install(SHARD, position, &mut chunks.into_iter().map(Ok)).is_ok() {
        assert_eq!(joiner.position(SHARD), position);
    }
}
