//! Checks that the points at which a store seals, merges, flushes and compacts never change a log response.

mod fields;

use proptest::prelude::*;
use tempfile::TempDir;
use tricord_fragment::{FragmentBody, QueryLimits};
use tricord_logql::metric::{evaluate, pushed_aggregations};
use tricord_model::logs::LogsWriter;
use tricord_model::{BatchWriter, DeletionSpec, Epoch, LogRow, Matcher, ShardId, Tenant};
use tricord_storage::Store;

use super::*;
use crate::test_store;

const SHARD: ShardId = ShardId(0);
/// The first timestamp, two minutes before the end of a window.
const START_NS: i64 = 1_800_000_000_000 * NANOS_PER_MS - 2 * MINUTE_NS;
/// Records have one of a few timestamps at this distance, so that ties are common.
const TICK_NS: i64 = MINUTE_NS / 2;
const TICKS: i64 = 8;
const NOW_MS: i64 = START_NS / NANOS_PER_MS + 3 * 86_400_000;
const SERVICES: [&str; 3] = ["cart", "pay", "shop"];
const WORDS: [&str; 3] = ["accepted", "declined", "ok"];

const LINE_QUERIES: [&str; 3] = [
    r#"{service_name=~".+"}"#,
    r#"{service_name="pay"} |= "declined""#,
    r#"{service_name=~".+"} | result="accepted""#,
];
const METRIC_QUERIES: [&str; 6] = [
    r#"sum by (service_name) (count_over_time({service_name=~".+"}[1m]))"#,
    r#"sum by (service_name) (count_over_time({service_name=~".+"} |= "accepted" [1m]))"#,
    r#"sum by (result) (count_over_time({service_name=~".+"}[1m]))"#,
    r#"sum(bytes_over_time({service_name="pay"}[90s]))"#,
    r#"first_over_time({service_name=~".+"} | logfmt | unwrap id [1m]) by (result)"#,
    r#"last_over_time({service_name=~".+"} | logfmt | unwrap id [1m]) by (result)"#,
];

#[derive(Clone, Debug)]
struct Record {
    service: &'static str,
    word: &'static str,
    time_ns: i64,
    id: u32,
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<Record>),
    /// Deletes the lines with the record's service and word, up to its timestamp.
    Delete(Record),
    Seal,
    Maintain,
    Flush,
    Compact,
}

fn any_record() -> impl Strategy<Value = Record> {
    (0..SERVICES.len(), 0..WORDS.len(), 0..TICKS, any::<u32>()).prop_map(|(service, word, tick, id)| Record {
        service: SERVICES[service],
        word: WORDS[word],
        time_ns: START_NS + tick * TICK_NS,
        id,
    })
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => prop::collection::vec(any_record(), 1..20).prop_map(Step::Write),
        1 => any_record().prop_map(Step::Delete),
        5 => Just(Step::Seal),
        2 => Just(Step::Maintain),
        2 => Just(Step::Flush),
        1 => Just(Step::Compact),
    ]
}

struct TestStore {
    store: Arc<Store>,
    _dir: TempDir,
}

impl TestStore {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = test_store::open(&dir, &[SHARD]);
        store.store_epoch(SHARD, Epoch(1)).unwrap();
        Self { store, _dir: dir }
    }

    fn write(&self, records: &[Record]) {
        let mut chunk = LogsWriter::new();
        for Record { service, word, time_ns, id } in records {
            let line = format!("msg={word} id={id}");
            chunk.push(
                &[("service_name", service)],
                &LogRow { time_ns: *time_ns, line: &line, metadata: &[("result", word)] },
            );
        }

        self.write_chunk(chunk);
    }

    fn write_chunk(&self, chunk: LogsWriter) {
        let mut batch = BatchWriter::default();
        batch.push_log_chunk(&chunk.finish());
        test_store::write(&self.store, SHARD, &batch.finish(), NOW_MS);
    }

    fn delete(&self, Record { service, word, time_ns, .. }: &Record) {
        let deletion = DeletionSpec {
            selectors: vec![vec![Matcher::equal("service_name", service)]],
            start_ms: 0,
            end_ms: time_ns / NANOS_PER_MS,
            log_query: Some(format!(r#"{{service_name="{service}"}} |= "{word}""#)),
            ..DeletionSpec::default()
        };
        let validated = self.store.validate_delete(SHARD, &Tenant::default(), &deletion).unwrap();
        test_store::commit(&self.store, SHARD, validated);
    }

    fn run(&self, body: FragmentBody) -> Result<PartialBody, Error> {
        let limits = QueryLimits::default();
        let fragment = &Fragment { now_ms: NOW_MS, horizon_ms: 0, expired_logs: vec![], limits, body };
        let store = &self.store.reader(&[SHARD], &Tenant::default(), 0);
        let reader = TaggedReader { store, tags: None };

        let partial = match &fragment.body {
            FragmentBody::LogLines(query) => {
                let prepared = PreparedLines::new(fragment, query).unwrap();
                evaluate_lines(reader, fragment, query, &prepared, &LimitCutoff::default())
            }
            FragmentBody::LogSeries(query) => {
                evaluate_series(reader, fragment, &PreparedSeries::new(fragment, query).unwrap())
            }
            FragmentBody::LogStreams(query) => evaluate_streams(reader, fragment, query),
            _ => unreachable!(),
        };
        partial.map(|partial| partial.body)
    }

    fn streams(&self, ticks: std::ops::Range<i64>, detail: StreamDetail) -> String {
        let start_ns = START_NS + ticks.start * TICK_NS;
        let end_ns = START_NS + ticks.end * TICK_NS;
        let query = LogStreamsQuery { matchers: vec![], start_ns, end_ns, detail };
        format!("{:?}", self.run(FragmentBody::LogStreams(query)).unwrap())
    }

    fn lines(&self, query: &str, limit: u32, forward: bool, cursor: Option<LogCursor>) -> String {
        let query = LogLinesQuery {
            query: query.to_owned(),
            start_ns: START_NS,
            end_ns: i64::MAX,
            limit,
            forward,
            cursor,
            arrived: None,
        };
        format!("{:?}", self.run(FragmentBody::LogLines(query)).unwrap())
    }

    fn series(&self, query: &str) -> String {
        let Expr::Metric(expr) = parse_query(query).unwrap() else { unreachable!() };
        let aggregation = pushed_aggregations(&expr).remove(0);
        let end_ns = START_NS + TICKS * TICK_NS;
        let query = LogSeriesQuery {
            query: MetricExpr::Range(aggregation.range).to_string(),
            start_ns: START_NS,
            end_ns,
            step_ns: MINUTE_NS,
            groups: aggregation.outer_grouping.map(|grouping| (grouping.without, grouping.labels)),
            label_names_only: false,
        };

        let partial = match self.run(FragmentBody::LogSeries(query)) {
            Ok(PartialBody::LogSeries(partial)) => partial,
            Err(error) if error.message.starts_with("pipeline error") => return error.message,
            other => panic!("{other:?}"),
        };
        format!(
            "{:?}",
            evaluate(&expr, StepGrid::from_range(START_NS, end_ns, MINUTE_NS), vec![partial]).unwrap()
        )
    }

    fn responses(&self) -> Vec<String> {
        let mut responses = METRIC_QUERIES.map(|query| self.series(query)).to_vec();
        for ticks in [0..TICKS, 1..2, 1..TICKS - 1] {
            responses.push(self.streams(ticks.clone(), StreamDetail::Counts));
            responses.push(self.streams(ticks, StreamDetail::Labels));
        }

        let stream = lines::stream_hash(&Labels::from_pairs([("service_name", "pay")]));
        let cursor = LogCursor { time_ns: START_NS + 5 * TICK_NS, stream, preceding_lines: 2 };
        for query in LINE_QUERIES {
            for (limit, cursor) in [(1000, None), (7, None), (7, Some(cursor))] {
                responses.extend([true, false].map(|forward| self.lines(query, limit, forward, cursor)));
            }
        }
        responses
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 8, max_shrink_iters: 32, ..ProptestConfig::default() })]

    #[test]
    fn maintenance_never_changes_a_log_response(steps in prop::collection::vec(any_step(), 20..40)) {
        check_steps(&steps);
    }
}

/// Compares a store that runs `steps` with a store that receives the surviving records in one write.
fn check_steps(steps: &[Step]) {
    let node = TestStore::new();
    let mut surviving = Vec::new();
    for (step, round) in steps.iter().zip(0..) {
        match step {
            Step::Write(records) => {
                node.write(records);
                surviving.extend_from_slice(records);
            }
            Step::Delete(last) => {
                node.delete(last);
                surviving.retain(|record| {
                    record.service != last.service
                        || record.word != last.word
                        || record.time_ns > last.time_ns
                });
            }
            Step::Seal => _ = node.streams(round % TICKS..TICKS, StreamDetail::Labels),
            Step::Maintain => node.store.maintain_segments(round * 60_000, 1).unwrap(),
            Step::Flush => _ = node.store.flush().unwrap(),
            Step::Compact => _ = node.store.compact(NOW_MS, true, &|_| true).unwrap(),
        }
    }

    let reference = TestStore::new();
    if !surviving.is_empty() {
        reference.write(&surviving);
    }
    for (found, expected) in node.responses().into_iter().zip(reference.responses()) {
        assert_eq!(found, expected);
    }
}
