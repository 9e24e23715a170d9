//! Tests of log records in the WAL, the head, flushed windows and compacted windows. Each record must be
//! returned exactly once.

mod segments;

use std::collections::BTreeMap;

use tricord_model::logs::LogsWriter;
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{ExpiredLogs, HumanDuration, LogRetention, LogRow, RetentionSettings};

use super::compaction::{DAY_START_MS, LATER_MS};
use super::*;
use crate::log_block::FilterProbe;
use crate::logs::{LogsQuery, LogsVisitor, RecordInfo, RequiredStrings};

const DAY_MS: i64 = 48 * WINDOW_MS;

/// The `app` label of the stream, the timestamp in milliseconds, and the log line.
pub(super) type TestLogRecord = (&'static str, i64, String);

/// Encodes log records as an ingester does. Each record also has its line as structured metadata.
fn encode_batch(records: &[TestLogRecord]) -> Vec<u8> {
    let mut chunk = LogsWriter::new();
    for (app, time_ms, line) in records {
        let row = LogRow { time_ns: time_ms * NANOS_PER_MS, line, metadata: &[("copy", line)] };
        chunk.push(&[("app", app), ("job", "test")], &row);
    }
    let mut batch = tricord_model::BatchWriter::default();
    batch.push_log_chunk(&chunk.finish());
    batch.finish()
}

impl TestNode {
    /// Validates, appends and commits log records.
    pub(super) fn write_logs(&self, shard: u32, records: &[TestLogRecord]) -> WriteCounts {
        self.write_logs_at(shard, records, LATER_MS)
    }

    fn write_logs_at(&self, shard: u32, records: &[TestLogRecord], now_ms: i64) -> WriteCounts {
        self.write_logs_as(&Tenant::default(), shard, records, now_ms)
    }

    fn write_logs_as(
        &self,
        tenant: &Tenant,
        shard: u32,
        records: &[TestLogRecord],
        now_ms: i64,
    ) -> WriteCounts {
        self.write_encoded_logs(tenant, shard, &encode_batch(records), now_ms)
    }

    fn write_encoded_logs(&self, tenant: &Tenant, shard: u32, batch: &[u8], now_ms: i64) -> WriteCounts {
        let (store, shard) = (self.store(), ShardId(shard));
        store.store_epoch(shard, Epoch(1)).unwrap();
        let view = BatchView::read(batch).unwrap();
        let validated = store.validate(shard, tenant, view, now_ms).unwrap();
        if !validated.is_empty {
            let seq = store.position(shard).seq.next();
            let entry = WalEntry { shard, seq, epoch: Epoch(1), payload: validated.payload };
            store.append(vec![entry]).blocking_recv().unwrap().unwrap();
            store.commit(shard, seq);
        }
        validated.counts
    }

    /// Commits all entries, as a primary does after a restart once its followers have reported their
    /// positions.
    fn commit_all(&self) {
        for shard in self.store().shards() {
            self.store().commit(shard, self.store().position(shard).seq);
        }
    }

    fn query_logs(&self, query: &LogsQuery) -> Vec<TestLogRecord> {
        read(&self.reader(), query).unwrap()
    }
}

/// Returns the matching records sorted by stream, timestamp and arrival order.
fn read(reader: &StoreReader, query: &LogsQuery) -> Result<Vec<TestLogRecord>, Error> {
    let mut found = CollectedRecords::default();
    reader.scan_logs(query, &mut found)?;
    found.records.sort_by_key(|(sort_key, _)| *sort_key);
    Ok(found.records.into_iter().map(|(_, record)| record).collect())
}

/// Returns all records in the same order as [`read`].
pub(super) fn read_all(reader: &StoreReader) -> Result<Vec<TestLogRecord>, Error> {
    read(reader, &match_all_query())
}

/// A visitor that collects records with their sort key: stream, timestamp and arrival order.
#[derive(Default)]
struct CollectedRecords {
    app: &'static str,
    records: Vec<((&'static str, i64, u64), TestLogRecord)>,
}

impl LogsVisitor for CollectedRecords {
    fn start_stream(&mut self, labels: &Labels) {
        let app = labels.get("app").unwrap();
        self.app = ["a", "b", "c"].into_iter().find(|known| *known == app).unwrap();
    }

    fn visit_row(&mut self, row: &LogRow<'_>, RecordInfo { order, .. }: RecordInfo) -> Result<(), Error> {
        assert_eq!(row.metadata, [("copy", row.line)]);
        let time_ms = row.time_ns / NANOS_PER_MS;
        self.records.push(((self.app, time_ms, order), (self.app, time_ms, row.line.to_owned())));
        Ok(())
    }
}

fn match_all_query() -> LogsQuery {
    LogsQuery { start_ns: i64::MIN, end_ns: i64::MAX, ..LogsQuery::default() }
}

fn required_string(text: &str) -> RequiredStrings {
    RequiredStrings { any_of: vec![FilterProbe::new(text, false)], is_in_labels: Arc::new(|_| false) }
}

fn sorted(mut records: Vec<TestLogRecord>) -> Vec<TestLogRecord> {
    records.sort_by_key(|(app, time_ms, _)| (*app, *time_ms));
    records
}

#[test]
fn flush_in_several_groups_keeps_all_records_in_order() {
    // A group has about 64 KiB of text, and each write has 40 KiB.
    let node = TestNode::with_config(|config| config.memory_limit_bytes = 1 << 20);
    let mut all = Vec::new();
    for write in 0..7 {
        let record = |n: usize| {
            (["a", "b"][n % 2], DAY_START_MS + n as i64 / 4, format!("{write} {n} {}", "x".repeat(1000)))
        };
        let records: Vec<TestLogRecord> = (0..20).map(record).collect();
        node.write_logs(0, &records);
        all.extend(records);
    }
    assert_eq!(node.store().flush().unwrap().logs, 140);
    assert_eq!(node.query_logs(&match_all_query()), sorted(all));
}

#[test]
fn ids_as_metadata_names_take_little_space() {
    const RECORDS: u64 = 5_000;
    let mut chunk = LogsWriter::new();
    for record in 0..RECORDS {
        let id = record.wrapping_mul(0x9e37_79b9_7f4a_7c15) % 1_000_000_000;
        let names = ["amount", "price"].map(|field| format!("items_{id}_{field}"));
        let metadata = [(names[0].as_str(), "3"), (names[1].as_str(), "42")];
        let time_ns = (DAY_START_MS + record as i64) * NANOS_PER_MS;
        chunk
            .push(&[("app", "a"), ("job", "test")], &LogRow { time_ns, line: "priced", metadata: &metadata });
    }
    let mut batch = tricord_model::BatchWriter::default();
    batch.push_log_chunk(&chunk.finish());

    let node = TestNode::new();
    node.write_encoded_logs(&Tenant::default(), 0, &batch.finish(), LATER_MS);
    let report = node.store().flush().unwrap();

    assert_eq!(report.logs, RECORDS);
    assert!(report.bytes < 20 * RECORDS, "{} bytes", report.bytes);
}

#[test]
fn records_are_readable_from_head_through_compaction() {
    let mut node = TestNode::new();
    let mut all = Vec::new();
    for window in 0..14 {
        let start_ms = DAY_START_MS + window * WINDOW_MS;
        let record =
            |app, after_ms: i64| (app, start_ms + after_ms, format!("request {window}-{after_ms} took 5ms"));
        // The last record belongs to the next window and arrives early.
        let records =
            vec![record("b", 7), record("a", 9), record("a", 8), record("a", 9), record("b", WINDOW_MS + 1)];
        let counts = node.write_logs((window % 2) as u32, &records);
        assert_eq!((counts.logs, counts.rejected_logs), (5, 0), "equal records are all stored");
        all.extend(records);
        if window % 3 == 0 {
            node.store().flush().unwrap();
        }
    }
    let all = sorted(all);
    assert_eq!(node.query_logs(&match_all_query()), all);
    node.reopen();
    assert_eq!(node.query_logs(&match_all_query()), all, "after a restart");
    node.commit_all();
    node.store().flush().unwrap();
    assert_eq!(node.query_logs(&match_all_query()), all, "flushed");
    let report = node.store().compact(LATER_MS, false, &|_| true).unwrap();
    assert!(report.windows > 0);
    assert_eq!(node.query_logs(&match_all_query()), all, "compacted");
    node.reopen();
    assert_eq!(node.query_logs(&match_all_query()), all);
    let narrow_query = LogsQuery {
        matchers: vec![vec![Matcher::equal("app", "a")]],
        start_ns: (DAY_START_MS + WINDOW_MS) * NANOS_PER_MS,
        end_ns: (DAY_START_MS + WINDOW_MS + 9) * NANOS_PER_MS,
        ..LogsQuery::default()
    };
    assert_eq!(
        node.query_logs(&narrow_query),
        [("a", DAY_START_MS + WINDOW_MS + 8, "request 1-8 took 5ms".to_owned())]
    );
    let counts = node.reader().log_streams(&narrow_query).unwrap();
    assert_eq!(counts.values().map(|counts| counts.records).collect::<Vec<_>>(), [1]);
    node.store().close();
    let checked = check(&node.config.dir, &|_| {}).unwrap();
    assert_eq!((checked.findings, checked.looked.logs), (vec![], all.len() as u64));
}

#[test]
fn deduplicates_a_stream_that_is_retried_within_a_batch() {
    let mut batch = tricord_model::BatchWriter::default();
    for (request_id, second_time_ms) in [(1, DAY_START_MS), (2, DAY_START_MS), (1, DAY_START_MS + 1)] {
        let mut chunk = LogsWriter::new();
        for (app, time_ms) in [("a", DAY_START_MS), ("b", second_time_ms)] {
            chunk
                .push(&[("app", app)], &LogRow { time_ns: time_ms * NANOS_PER_MS, line: "x", metadata: &[] });
        }
        chunk.salt_hashes(request_id);
        batch.push_log_chunk(&chunk.finish());
    }
    let batch = batch.finish();

    let node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    let view = BatchView::read(&batch).unwrap();
    let counts = node.store().validate(ShardId(0), &Tenant::default(), view, LATER_MS).unwrap().counts;
    assert_eq!((counts.logs, counts.duplicates), (5, 1));
}

#[test]
fn deduplicates_retried_request() {
    let mut node = TestNode::new();
    let records: Vec<TestLogRecord> =
        vec![("a", DAY_START_MS, "x".to_owned()), ("b", DAY_START_MS + 1, "y".to_owned())];
    assert_eq!(node.write_logs(0, &records).duplicates, 0);
    let retry = node.write_logs(0, &records);
    assert_eq!((retry.logs, retry.duplicates), (0, 2));
    node.reopen();
    assert_eq!(node.write_logs(0, &records).duplicates, 2, "replay restores the deduplication hashes");
    let mut more = records.clone();
    more.push(("c", DAY_START_MS + 2, "z".to_owned()));
    let counts = node.write_logs(0, &more);
    assert_eq!((counts.logs, counts.duplicates), (1, 2), "new streams are accepted");
    assert_eq!(node.query_logs(&match_all_query()), more);
}

#[test]
fn deduplication_survives_flush_and_snapshot() {
    let (mut node, mut other) = (TestNode::new(), TestNode::new());
    let request = |n: i64| -> Vec<TestLogRecord> {
        vec![("a", DAY_START_MS + n, format!("x {n}")), ("b", DAY_START_MS + n, "y".into())]
    };
    (0..3).for_each(|n| drop(node.write_logs(0, &request(n))));
    node.store().flush().unwrap();
    node.write_logs(0, &request(3));
    let (position, mut chunks) = node.store().snapshot(ShardId(0)).unwrap();
    other.store().install(ShardId(0), position, &mut chunks).unwrap();
    drop(chunks);
    for node in [&mut node, &mut other] {
        let all = node.query_logs(&match_all_query());
        for round in 0..3 {
            (0..4).for_each(|n| {
                assert_eq!(node.write_logs(0, &request(n)).duplicates, 2, "{n}, round {round}")
            });
            node.commit_all();
            node.store().flush().unwrap();
            node.reopen();
        }
        assert_eq!((all.len(), node.query_logs(&match_all_query())), (8, all));
    }
}

#[test]
fn does_not_deduplicate_across_tenants() {
    let node = TestNode::new();
    let records: Vec<TestLogRecord> = vec![("a", DAY_START_MS, "x".to_owned())];
    for tenant in ["one", "two"] {
        let counts = node.write_logs_as(&Tenant::new(tenant).unwrap(), 0, &records, LATER_MS);
        assert_eq!((counts.logs, counts.duplicates), (1, 0), "{tenant}");
    }
}

#[test]
fn rejects_only_records_outside_retention() {
    let node =
        TestNode::with_config(|config| config.retention = RetentionPolicy::with_period_ms(Some(WINDOW_MS)));
    let records: Vec<TestLogRecord> =
        vec![("a", NOW_MS - 2 * WINDOW_MS, "old".to_owned()), ("a", NOW_MS, "new".to_owned())];
    let counts = node.write_logs_at(0, &records, NOW_MS);
    assert_eq!((counts.logs, counts.rejected_logs), (1, 1));
    assert!(counts.reasons[0].contains("outside the retention period"), "{:?}", counts.reasons);
    assert_eq!(node.query_logs(&match_all_query()), records[1..]);
}

#[test]
fn retry_of_rejected_request_is_not_a_duplicate() {
    let node = TestNode::new();
    let records: Vec<TestLogRecord> = vec![("a", NOW_MS, "x".to_owned())];
    let counts = node.write_logs_at(0, &records, NOW_MS - 2 * WINDOW_MS);
    assert_eq!((counts.logs, counts.rejected_logs), (0, 1));
    let counts = node.write_logs_at(0, &records, NOW_MS);
    assert_eq!((counts.logs, counts.duplicates), (1, 0));
    assert_eq!(node.query_logs(&match_all_query()), records);
}

#[test]
fn skips_blocks_without_search_string() {
    let node = TestNode::new();
    let id = |n: i64| format!("{:016x}", (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    for window in 0..20 {
        let lines = (0..50).map(|n| {
            ("a", DAY_START_MS + window * WINDOW_MS + n, format!("order {} is paid", id(window * 50 + n)))
        });
        node.write_logs(0, &lines.collect::<Vec<_>>());
    }
    node.store().flush().unwrap();
    let bytes = |search_strings: Vec<RequiredStrings>, expected: usize| {
        let (reader, mut found) = (node.reader(), CollectedRecords::default());
        reader
            .scan_logs(&LogsQuery { required_strings: search_strings, ..match_all_query() }, &mut found)
            .unwrap();
        assert!(found.records.len() >= expected);
        assert_eq!(found.records.len() as u64 + reader.skipped().0, 1000);
        reader.bytes_read()
    };
    let (all_bytes, filtered_bytes) = (bytes(vec![], 1000), bytes(vec![required_string(&id(500))], 1));
    assert!(filtered_bytes * 2 < all_bytes, "{filtered_bytes} of {all_bytes} bytes");
    assert!(bytes(vec![required_string("0123456789abcdef")], 0) <= filtered_bytes);
}

#[test]
fn newest_records_of_many_streams_share_few_blocks() {
    struct RowCounter(usize);
    impl LogsVisitor for RowCounter {
        fn start_stream(&mut self, _: &Labels) {}
        fn visit_row(&mut self, _: &LogRow<'_>, _: RecordInfo) -> Result<(), Error> {
            self.0 += 1;
            Ok(())
        }
    }
    let node = TestNode::new();
    let apps: Vec<&'static str> = (0..30).map(|n| &*format!("app{n}").leak()).collect();
    // Use distinct tokens: 4.5 MB of lines and the same amount of metadata.
    let word = |n: usize| format!("{:016x} ", (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    for part in 0..10 {
        let line = |n: usize| (0..30).map(|index| word(30 * n + index)).collect::<String>();
        let rows =
            (900 * part..900 * (part + 1)).map(|n| (apps[n % 30], DAY_START_MS + n as i64 / 30, line(n)));
        node.write_logs(0, &rows.collect::<Vec<_>>());
    }
    node.store().flush().unwrap();
    let read = |start_ms: i64, expected: usize| {
        let (reader, mut count) = (node.reader(), RowCounter(0));
        reader
            .scan_logs(&LogsQuery { start_ns: start_ms * NANOS_PER_MS, ..match_all_query() }, &mut count)
            .unwrap();
        assert_eq!(count.0, expected);
        reader.bytes_read()
    };
    let (all_bytes, newest) = (read(DAY_START_MS, 9000), read(DAY_START_MS + 290, 300));
    assert!(3 * newest < 2 * all_bytes, "{newest} of {all_bytes} bytes");
}

#[test]
fn scan_starts_with_newest_window_and_stops_early() {
    struct NewestRecords(BTreeMap<i64, String>, usize);
    impl LogsVisitor for NewestRecords {
        fn time_range(&mut self) -> (i64, i64) {
            let oldest = self.0.first_key_value().filter(|_| self.0.len() == 3);
            (oldest.map_or(i64::MIN, |(oldest, _)| *oldest), i64::MAX)
        }
        fn start_stream(&mut self, _: &Labels) {}
        fn visit_row(&mut self, row: &LogRow<'_>, _: RecordInfo) -> Result<(), Error> {
            self.1 += 1;
            self.0.insert(row.time_ns, row.line.to_owned());
            if self.0.len() > 3 {
                self.0.pop_first();
            }
            Ok(())
        }
    }
    let node = TestNode::new();
    for window in 0..9 {
        let lines = (0..10).map(|n| ("a", DAY_START_MS + window * WINDOW_MS + n, format!("{window} {n}")));
        node.write_logs(window as u32 % 3, &lines.collect::<Vec<_>>());
    }
    let mut newest = NewestRecords(BTreeMap::new(), 0);
    node.reader().scan_logs(&match_all_query(), &mut newest).unwrap();
    assert_eq!(newest.0.into_values().collect::<Vec<_>>(), ["8 7", "8 8", "8 9"]);
    assert_eq!(newest.1, 10, "other windows are not read");
}

/// Returns a deletion of the records that match a LogQL query in a time range.
pub(super) fn deletion(app: &str, query: &str, start_ms: i64, end_ms: i64) -> DeletionSpec {
    DeletionSpec {
        selectors: vec![vec![Matcher::equal("app", app)]],
        start_ms,
        end_ms,
        log_query: Some(query.to_owned()),
        ..DeletionSpec::default()
    }
}

#[test]
fn equal_records_survive_rewritten_chunks_and_a_flush() {
    let node = TestNode::new();
    let equal: Vec<TestLogRecord> = vec![("a", DAY_START_MS, "x".to_owned()); 3];
    // Rejecting the first record rewrites the chunk, and so does deleting the second.
    let others: Vec<TestLogRecord> =
        vec![("a", LATER_MS + DAY_MS, "future".to_owned()), ("a", DAY_START_MS, "card".to_owned())];
    let counts = node.write_logs(0, &[others, equal.clone()].concat());
    assert_eq!((counts.logs, counts.rejected_logs), (4, 1));
    node.delete(0, &deletion("a", r#"{app="a"} |= "card""#, DAY_START_MS, DAY_START_MS + 1));
    assert_eq!(node.query_logs(&match_all_query()), equal);
    node.store().flush().unwrap();
    assert_eq!(node.query_logs(&match_all_query()), equal);
}

#[test]
fn delete_removes_existing_records_but_not_later_ones() {
    let mut node = TestNode::new();
    let records = |window: i64| -> Vec<TestLogRecord> {
        let start_ms = DAY_START_MS + window * WINDOW_MS;
        let line = |app, n: i64| (app, start_ms + n, format!("card {n} of {window}"));
        vec![line("a", 1), line("a", 2), line("b", 1), line("b", 2)]
    };
    // The first window is on disk and the second is in memory.
    node.write_logs(0, &records(0));
    node.store().flush().unwrap();
    node.write_logs(0, &records(1));
    let card_deletion = deletion("a", r#"{app="a"} |= "card 1""#, DAY_START_MS, DAY_START_MS + 2 * WINDOW_MS);
    assert!(node.reader().has_matching_data(&card_deletion).unwrap());
    node.delete(0, &card_deletion);
    let is_retained = |(app, _, line): &TestLogRecord| *app != "a" || !line.starts_with("card 1");
    let retained: Vec<TestLogRecord> =
        sorted([records(0), records(1)].concat().into_iter().filter(is_retained).collect());
    let check = |node: &TestNode, retained: &[TestLogRecord], stage: &str| {
        assert_eq!(node.query_logs(&match_all_query()), retained, "{stage}");
        let counts = node.reader().log_streams(&match_all_query()).unwrap();
        assert_eq!(
            counts.values().map(|counts| counts.records).sum::<u64>(),
            retained.len() as u64,
            "{stage}"
        );
        // Query all time, one timestamp that the delete affected, and a gap between two records of each
        // stream.
        for (start_ns, end_ns) in [
            (i64::MIN, i64::MAX),
            ((DAY_START_MS + 1) * NANOS_PER_MS, (DAY_START_MS + 1) * NANOS_PER_MS + 1),
            ((DAY_START_MS + 1) * NANOS_PER_MS + 1, (DAY_START_MS + 2) * NANOS_PER_MS),
        ] {
            let query = LogsQuery { start_ns, end_ns, ..match_all_query() };
            let counted = node.reader().log_streams(&query).unwrap().into_keys().collect::<Vec<_>>();
            assert_eq!(node.reader().log_labels(&query).unwrap(), counted, "{stage}, {start_ns}..{end_ns}");
        }
    };
    check(&node, &retained, "after the delete");
    node.reopen();
    check(&node, &retained, "after a restart");
    node.commit_all();
    node.store().flush().unwrap();
    check(&node, &retained, "flushed");
    let report = node.store().clean_tombstones(NOW_MS, &|_| true).unwrap();
    assert!(report.windows > 0 && report.pending_deletes == 0, "{report:?}");
    check(&node, &retained, "cleaned");
    // Records that arrive after the delete are kept.
    let resent: Vec<TestLogRecord> = vec![("a", DAY_START_MS + 1, "card 1 is back".to_owned())];
    node.write_logs(0, &resent);
    let retained = sorted([resent, retained].concat());
    check(&node, &retained, "sent again");
    assert_eq!(node.all_samples().len(), 0, "no metric series are created");
}

/// Builds retention settings with a default of 30 days and log rules, each given as a selector and a number
/// of days.
fn retention_with_log_rules(periods: &[(&str, u64)]) -> RetentionPolicy {
    let rule = |(selector, days): &(&str, u64)| LogRetention {
        tenant: None,
        selector: (*selector).to_owned(),
        period: HumanDuration::from_days(*days),
    };
    let logs = periods.iter().map(rule).collect();
    let settings = RetentionSettings { logs, ..RetentionSettings::default() };
    RetentionPolicy::from_settings(HumanDuration::from_days(30), &settings).unwrap()
}

const DEBUG_SELECTOR: &str = r#"{app="a"} | copy=~"debug.*""#;

impl TestNode {
    /// Returns the records that a query at `now_ms` finds, and checks that the per-stream counts agree.
    fn query_logs_at(&self, now_ms: i64) -> Vec<TestLogRecord> {
        let (store, tenant) = (self.store(), Tenant::default());
        let expired = self.config.retention.expired_logs(&tenant, now_ms);
        let reader = store.reader(&store.shards(), &tenant, i64::MIN).with_log_retention(&expired).unwrap();
        let mut found = CollectedRecords::default();
        reader.scan_logs(&match_all_query(), &mut found).unwrap();
        let counted = reader.log_streams(&match_all_query()).unwrap();
        assert_eq!(counted.values().map(|counts| counts.records).sum::<u64>(), found.records.len() as u64);
        sorted(found.records.into_iter().map(|(_, record)| record).collect())
    }

    fn clean_at(&self, now_ms: i64) -> u64 {
        self.store().clean_tombstones(now_ms, &|_| true).unwrap().windows
    }
}

#[test]
fn expired_records_are_hidden_immediately_and_purged_once() {
    let mut node = TestNode::with_config(|config| {
        config.retention = retention_with_log_rules(&[(DEBUG_SELECTOR, 1), (r#"{app="b"}"#, 3)])
    });
    let all: Vec<TestLogRecord> = (0..48)
        .flat_map(|window| {
            [("a", 0, "debug"), ("a", 1, "info"), ("b", 0, "debug"), ("c", 0, "debug")].map(
                |(app, after_ms, line)| {
                    (app, DAY_START_MS + window * WINDOW_MS + after_ms, format!("{line} {window}"))
                },
            )
        })
        .collect();
    let retained = |now_ms: i64| {
        let is_retained = |(app, time_ms, line): &&TestLogRecord| match *app {
            "a" if line.starts_with("debug") => *time_ms >= now_ms - DAY_MS,
            "b" => *time_ms >= now_ms - 3 * DAY_MS,
            _ => true,
        };
        sorted(all.iter().filter(is_retained).cloned().collect())
    };
    // Half of the day is on disk and the other half is in memory.
    node.write_logs_at(0, &all[..96], LATER_MS);
    node.store().flush().unwrap();
    node.write_logs_at(0, &all[96..], LATER_MS);
    let midnight = DAY_START_MS + DAY_MS;
    for now_ms in
        [midnight, midnight + 1, midnight + 20 * WINDOW_MS, midnight + 40 * WINDOW_MS, midnight + DAY_MS]
    {
        assert_eq!(node.query_logs_at(now_ms), retained(now_ms), "at {now_ms}");
    }
    node.store().flush().unwrap();
    assert!(node.store().compact(midnight + 2 * WINDOW_MS, false, &|_| true).unwrap().windows > 0);
    assert_eq!(node.clean_at(midnight + 20 * WINDOW_MS), 0, "part of the day has not expired");
    assert_eq!(node.query_logs_at(midnight + 20 * WINDOW_MS), retained(midnight + 20 * WINDOW_MS));

    // After the entire day has expired, it is rewritten once for each rule.
    let (first, second) = (midnight + DAY_MS + WINDOW_MS, midnight + 3 * DAY_MS + WINDOW_MS);
    assert_eq!([node.clean_at(first - 1), node.clean_at(first), node.clean_at(first)], [0, 1, 0]);
    let logs = |node: &TestNode| node.store().class_stats()[0].logs;
    assert_eq!(logs(&node), 3 * 48);
    node.reopen();
    assert_eq!([node.clean_at(second - 1), node.clean_at(second), node.clean_at(second)], [0, 1, 0]);
    assert_eq!((logs(&node), node.query_logs_at(second)), (2 * 48, retained(second)));

    // A late record that has already expired is hidden, and the next cleanup removes it.
    node.write_logs_at(0, &[("a", DAY_START_MS + 5, "debug late".to_owned())], LATER_MS);
    assert_eq!(node.query_logs_at(second), retained(second));
    node.store().flush().unwrap();
    assert_eq!(node.query_logs_at(second), retained(second));
    assert_eq!([node.clean_at(second), node.clean_at(second)], [1, 0]);
    assert_eq!((logs(&node), node.query_logs_at(second)), (2 * 48, retained(second)));
    node.store().close();
    assert_eq!(check(&node.config.dir, &|_| {}).unwrap().findings, []);
}

#[test]
fn relaxing_rule_reveals_unpurged_records() {
    let mut node =
        TestNode::with_config(|config| config.retention = retention_with_log_rules(&[(DEBUG_SELECTOR, 1)]));
    let records: Vec<TestLogRecord> =
        vec![("a", DAY_START_MS, "debug".to_owned()), ("a", DAY_START_MS + 1, "info".to_owned())];
    node.write_logs(0, &records);
    node.store().flush().unwrap();
    let now_ms = DAY_START_MS + DAY_MS + WINDOW_MS;
    assert_eq!(node.query_logs_at(now_ms), records[1..]);
    node.config.retention = retention_with_log_rules(&[(DEBUG_SELECTOR, 2)]);
    node.reopen();
    assert_eq!(node.query_logs_at(now_ms), records);
    assert_eq!(node.clean_at(now_ms + DAY_MS + WINDOW_MS), 1);
    node.config.retention = retention_with_log_rules(&[]);
    node.reopen();
    assert_eq!(node.query_logs_at(now_ms), records[1..], "purged records do not return");
}

#[test]
fn rule_adds_no_reads_when_it_hides_nothing() {
    let node =
        TestNode::with_config(|config| config.retention = retention_with_log_rules(&[(DEBUG_SELECTOR, 1)]));
    let line = |app, n| (app, DAY_START_MS + n, format!("info {n}"));
    node.write_logs(0, &(0..500).flat_map(|n| [line("a", n), line("b", n)]).collect::<Vec<_>>());
    node.store().flush().unwrap();
    let now_ms = DAY_START_MS + DAY_MS + 2 * WINDOW_MS;
    let bytes = |app, expired: &[ExpiredLogs]| {
        let reader = node.reader().with_log_retention(expired).unwrap();
        let matchers = vec![vec![Matcher::equal("app", app)]];
        reader.log_streams(&LogsQuery { matchers, ..match_all_query() }).unwrap();
        reader.bytes_read()
    };
    let expired = node.config.retention.expired_logs(&Tenant::default(), now_ms);
    // Warm the cache of block headers.
    bytes("b", &[]);
    assert_eq!(bytes("b", &expired), bytes("b", &[]), "the rule does not apply to this stream");
    assert!(bytes("a", &expired) > bytes("a", &[]), "the records must be read to apply the rule");
    assert_eq!(node.clean_at(now_ms), 1);
    assert!(bytes("a", &expired) < bytes("a", &[]) + 100, "cleanup has already applied the rule");
}

/// Writes 33,000 records to one window, so that its day is not sparse.
fn fill_window(node: &TestNode, window: i64) -> Vec<TestLogRecord> {
    let records: Vec<TestLogRecord> =
        (0..33_000).map(|n| ("a", DAY_START_MS + window * WINDOW_MS, n.to_string())).collect();
    records.chunks(5_000).for_each(|records| drop(node.write_logs(0, records)));
    records
}

#[test]
fn search_selects_blocks_of_each_compacted_window() {
    let node = TestNode::new();
    let words = ["apricot", "blueberry", "cranberry"];
    let record = |index: usize| ("a", DAY_START_MS + 2 * index as i64 * WINDOW_MS, words[index].to_owned());
    node.write_logs(0, &[0, 1, 2].map(record));
    // With fewer records, the windows would share a block.
    fill_window(&node, 1);
    node.store().flush().unwrap();
    assert!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows > 0);
    // The second round reads the headers and filters from the cache.
    for index in [0, 1, 2, 0, 1, 2] {
        let required_strings = vec![required_string(words[index])];
        assert_eq!(node.query_logs(&LogsQuery { required_strings, ..match_all_query() }), [record(index)]);
        let start_ns = record(index).1 * NANOS_PER_MS;
        let one_window = LogsQuery { start_ns, end_ns: start_ns + 1, ..match_all_query() };
        assert_eq!(node.query_logs(&one_window), [record(index)]);
    }
}

#[test]
fn sparse_day_has_one_block_until_late_records_fill_its_windows() {
    let mut node = TestNode::new();
    let record = |window: i64, line: String| ("a", DAY_START_MS + window * WINDOW_MS, line);
    let mut all: Vec<TestLogRecord> =
        (0..48).map(|window| record(window, format!("first {window}"))).collect();
    let compact = |node: &TestNode| {
        node.store().flush().unwrap();
        assert!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows > 0);
    };
    node.write_logs(0, &all);
    compact(&node);

    // This search returns all records of the blocks that have the word.
    let search = LogsQuery { required_strings: vec![required_string("apricot")], ..match_all_query() };
    node.write_logs(0, &[record(7, "apricot".to_owned())]);
    all.push(record(7, "apricot".to_owned()));
    assert_eq!(node.query_logs(&match_all_query()), sorted(all.clone()), "a late tie in memory comes last");
    compact(&node);
    assert_eq!(node.query_logs(&search), sorted(all.clone()), "all windows share the block");

    all.extend(fill_window(&node, 20));
    compact(&node);
    assert_eq!(node.query_logs(&search), [record(7, "first 7".to_owned()), record(7, "apricot".to_owned())]);
    assert_eq!(node.query_logs(&match_all_query()), sorted(all.clone()));

    node.reopen();
    node.store().close();
    let checked = check(&node.config.dir, &|_| {}).unwrap();
    assert_eq!((checked.findings, checked.looked.logs), (vec![], all.len() as u64));
}

#[test]
fn blocks_of_a_sparse_day_span_windows() {
    // A compaction combines the windows of shard 0, and a flush those of shard 1.
    let node = TestNode::new();
    let line = |window: i64| if window == 2 { "apricot" } else { "cranberry" }.to_owned();
    let records = [0, 1, 2, 3].map(|window| ("a", DAY_START_MS + window * WINDOW_MS, line(window)));

    node.write_logs(0, &records);
    node.store().flush().unwrap();
    node.store().set_flush_clock(LATER_MS);
    node.write_logs(1, &records);
    node.store().flush().unwrap();
    assert!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows > 0);

    let search = LogsQuery { required_strings: vec![required_string("apricot")], ..match_all_query() };
    assert_eq!(node.query_logs(&search).len(), 8);
}

#[test]
fn backfilled_day_of_logs_is_flushed_as_one_generation_and_replayed_once() {
    let mut node = TestNode::new();
    node.store().set_flush_clock(LATER_MS);
    let record = |window: i64, line: &str| ("a", DAY_START_MS + window * WINDOW_MS, line.to_owned());
    let mut all: Vec<TestLogRecord> = (0..48).map(|window| record(window, "first")).collect();

    node.write_logs(0, &all);
    node.store().flush().unwrap();
    assert_eq!(node.store().compact(LATER_MS, true, &|_| true).unwrap().windows, 0);

    all.push(record(5, "late"));
    node.write_logs(0, &all[48..]);
    node.reopen();
    assert_eq!(node.query_logs(&match_all_query()), sorted(all));
}
