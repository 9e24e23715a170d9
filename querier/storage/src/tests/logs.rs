//! Tests of log records in the WAL, the head, flushed windows and compacted windows. Each record must be
//! returned exactly once.

use std::collections::BTreeMap;

use tricord_model::logs::LogsWriter;
use tricord_model::{HumanDuration, LogRetention, LogRow, PastLogs, RetentionSettings};

use super::merges::{DAY, LATER};
use super::*;
use crate::events::Needle;
use crate::logs::{Beside, LogsNeedle, LogsQuery, LogsVisitor};

const NS: i64 = 1_000_000;
const DAY_MS: i64 = 48 * WINDOW;

/// The `app` label of the stream, the timestamp in milliseconds, and the log line.
pub(super) type Record = (&'static str, i64, String);

/// Encodes log records as an ingester does. Each record also has its line as structured metadata.
fn encoded(records: &[Record]) -> Vec<u8> {
    let mut chunk = LogsWriter::new();
    for (app, time_ms, line) in records {
        let row = LogRow { time_ns: time_ms * NS, line, metadata: &[("copy", line)] };
        chunk.push(&[("app", app), ("job", "test")], &row);
    }
    let mut batch = tricord_model::BatchWriter::default();
    batch.logs(&chunk.finish());
    batch.finish()
}

impl Node {
    /// Validates, appends and commits log records.
    pub(super) fn log(&self, shard: u32, records: &[Record]) -> Counts {
        self.log_at(shard, records, LATER)
    }

    fn log_at(&self, shard: u32, records: &[Record], now_ms: i64) -> Counts {
        self.log_as(&Tenant::default(), shard, records, now_ms)
    }

    fn log_as(&self, tenant: &Tenant, shard: u32, records: &[Record], now_ms: i64) -> Counts {
        let (store, shard) = (self.store(), ShardId(shard));
        store.store_epoch(shard, Epoch(1)).unwrap();
        let batch = encoded(records);
        let view = BatchView::read(&batch).unwrap();
        let validated = store.validate(shard, tenant, view, now_ms).unwrap();
        if !validated.is_empty {
            let seq = store.position(shard).seq.next();
            let entry = Entry { shard, seq, epoch: Epoch(1), payload: validated.payload };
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

    fn logged(&self, query: &LogsQuery) -> Vec<Record> {
        read(&self.reader(), query).unwrap()
    }
}

/// Returns the matching records sorted by stream, timestamp and arrival order.
fn read(reader: &Reader, query: &LogsQuery) -> Result<Vec<Record>, Error> {
    let mut found = Found::default();
    reader.scan_logs(query, &mut found)?;
    found.records.sort_by_key(|(place, _)| *place);
    Ok(found.records.into_iter().map(|(_, record)| record).collect())
}

/// Returns all records in the same order as [`read`].
pub(super) fn read_all(reader: &Reader) -> Result<Vec<Record>, Error> {
    read(reader, &everything())
}

/// A visitor that collects records with their sort key: stream, timestamp and arrival order.
#[derive(Default)]
struct Found {
    app: &'static str,
    records: Vec<((&'static str, i64, u64), Record)>,
}

impl LogsVisitor for Found {
    fn stream(&mut self, labels: &Labels) {
        let app = labels.get("app").unwrap();
        self.app = ["a", "b", "c"].into_iter().find(|known| *known == app).unwrap();
    }

    fn row(&mut self, row: &LogRow<'_>, Beside { order, .. }: Beside) -> Result<(), Error> {
        assert_eq!(row.metadata, [("copy", row.line)]);
        let time_ms = row.time_ns / NS;
        self.records.push(((self.app, time_ms, order), (self.app, time_ms, row.line.to_owned())));
        Ok(())
    }
}

fn everything() -> LogsQuery {
    LogsQuery { start_ns: i64::MIN, end_ns: i64::MAX, ..LogsQuery::default() }
}

fn named(text: &str) -> LogsNeedle {
    LogsNeedle { any: vec![Needle::new(text, false)], is_in_labels: Arc::new(|_| false) }
}

fn sorted(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_by_key(|(app, time_ms, _)| (*app, *time_ms));
    records
}

#[test]
fn records_stay_where_they_are_asked_for_from_arrival_to_merge() {
    let mut node = Node::new();
    let mut all = Vec::new();
    for window in 0..14 {
        let start_ms = DAY + window * WINDOW;
        let record =
            |app, after_ms: i64| (app, start_ms + after_ms, format!("request {window}-{after_ms} took 5ms"));
        // The last record belongs to the next window and arrives early.
        let records =
            vec![record("b", 7), record("a", 9), record("a", 8), record("a", 9), record("b", WINDOW + 1)];
        let counts = node.log((window % 2) as u32, &records);
        assert_eq!((counts.logs, counts.rejected_logs), (5, 0), "equal records are all stored");
        all.extend(records);
        if window % 3 == 0 {
            node.store().flush().unwrap();
        }
    }
    let all = sorted(all);
    assert_eq!(node.logged(&everything()), all);
    node.reopen();
    assert_eq!(node.logged(&everything()), all, "after a restart");
    node.commit_all();
    node.store().flush().unwrap();
    assert_eq!(node.logged(&everything()), all, "in files alone");
    let report = node.store().merge(LATER, false, &|_| true).unwrap();
    assert!(report.windows > 0);
    assert_eq!(node.logged(&everything()), all, "merged");
    node.reopen();
    assert_eq!(node.logged(&everything()), all);
    let some = LogsQuery {
        matchers: vec![vec![Matcher::equal("app", "a")]],
        start_ns: (DAY + WINDOW) * NS,
        end_ns: (DAY + WINDOW + 9) * NS,
        ..LogsQuery::default()
    };
    assert_eq!(node.logged(&some), [("a", DAY + WINDOW + 8, "request 1-8 took 5ms".to_owned())]);
    let counts = node.reader().log_streams(&some).unwrap();
    assert_eq!(counts.values().map(|counts| counts.records).collect::<Vec<_>>(), [1]);
    node.store().close();
    let checked = check(&node.config.dir, &|_| {}).unwrap();
    assert_eq!((checked.findings, checked.looked.logs), (vec![], all.len() as u64));
}

#[test]
fn a_repeated_request_counts_once() {
    let mut node = Node::new();
    let records: Vec<Record> = vec![("a", DAY, "x".to_owned()), ("b", DAY + 1, "y".to_owned())];
    assert_eq!(node.log(0, &records).duplicates, 0);
    let again = node.log(0, &records);
    assert_eq!((again.logs, again.duplicates), (0, 2));
    node.reopen();
    assert_eq!(node.log(0, &records).duplicates, 2, "what is in the log is remembered");
    let mut more = records.clone();
    more.push(("c", DAY + 2, "z".to_owned()));
    let counts = node.log(0, &more);
    assert_eq!((counts.logs, counts.duplicates), (1, 2), "streams that are new are taken");
    assert_eq!(node.logged(&everything()), more);
}

#[test]
fn a_repeated_request_counts_once_where_nothing_is_left_of_the_log() {
    let (mut node, mut other) = (Node::new(), Node::new());
    let request =
        |n: i64| -> Vec<Record> { vec![("a", DAY + n, format!("x {n}")), ("b", DAY + n, "y".into())] };
    (0..3).for_each(|n| drop(node.log(0, &request(n))));
    node.store().flush().unwrap();
    node.log(0, &request(3));
    let (position, mut chunks) = node.store().snapshot(ShardId(0)).unwrap();
    other.store().install(ShardId(0), position, &mut chunks).unwrap();
    drop(chunks);
    for node in [&mut node, &mut other] {
        let all = node.logged(&everything());
        for round in 0..3 {
            (0..4).for_each(|n| assert_eq!(node.log(0, &request(n)).duplicates, 2, "{n}, round {round}"));
            node.commit_all();
            node.store().flush().unwrap();
            node.reopen();
        }
        assert_eq!((all.len(), node.logged(&everything())), (8, all));
    }
}

#[test]
fn what_another_tenant_has_sent_is_no_repetition() {
    let node = Node::new();
    let records: Vec<Record> = vec![("a", DAY, "x".to_owned())];
    for tenant in ["one", "two"] {
        let counts = node.log_as(&Tenant::new(tenant).unwrap(), 0, &records, LATER);
        assert_eq!((counts.logs, counts.duplicates), (1, 0), "{tenant}");
    }
}

#[test]
fn records_beyond_retention_are_refused_and_the_others_kept() {
    let node = Node::with(|config| config.retention = Retention::keeping(Some(WINDOW)));
    let records: Vec<Record> = vec![("a", NOW - 2 * WINDOW, "old".to_owned()), ("a", NOW, "new".to_owned())];
    let counts = node.log_at(0, &records, NOW);
    assert_eq!((counts.logs, counts.rejected_logs), (1, 1));
    assert!(counts.reasons[0].contains("where retention ends"), "{:?}", counts.reasons);
    assert_eq!(node.logged(&everything()), records[1..]);
}

#[test]
fn what_a_wrong_clock_has_refused_is_taken_later() {
    let node = Node::new();
    let records: Vec<Record> = vec![("a", NOW, "x".to_owned())];
    let counts = node.log_at(0, &records, NOW - 2 * WINDOW);
    assert_eq!((counts.logs, counts.rejected_logs), (0, 1));
    let counts = node.log_at(0, &records, NOW);
    assert_eq!((counts.logs, counts.duplicates), (1, 0));
    assert_eq!(node.logged(&everything()), records);
}

#[test]
fn blocks_without_a_text_are_not_read() {
    let node = Node::new();
    let id = |n: i64| format!("{:016x}", (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    for window in 0..20 {
        let lines = (0..50)
            .map(|n| ("a", DAY + window * WINDOW + n, format!("order {} is paid", id(window * 50 + n))));
        node.log(0, &lines.collect::<Vec<_>>());
    }
    node.store().flush().unwrap();
    let bytes = |needles: Vec<LogsNeedle>, expected: usize| {
        let (reader, mut found) = (node.reader(), Found::default());
        reader.scan_logs(&LogsQuery { needles, ..everything() }, &mut found).unwrap();
        assert!(found.records.len() >= expected);
        assert_eq!(found.records.len() as u64 + reader.skipped().0, 1000);
        reader.bytes_read()
    };
    let (whole, one) = (bytes(vec![], 1000), bytes(vec![named(&id(500))], 1));
    assert!(one * 2 < whole, "{one} of {whole} bytes");
    assert!(bytes(vec![named("0123456789abcdef")], 0) <= one);
}

#[test]
fn the_newest_of_many_streams_are_in_few_blocks() {
    struct Count(usize);
    impl LogsVisitor for Count {
        fn stream(&mut self, _: &Labels) {}
        fn row(&mut self, _: &LogRow<'_>, _: Beside) -> Result<(), Error> {
            self.0 += 1;
            Ok(())
        }
    }
    let node = Node::new();
    let apps: Vec<&'static str> = (0..30).map(|n| &*format!("app{n}").leak()).collect();
    // Use distinct tokens: 4.5 MB of lines and the same amount of metadata.
    let word = |n: usize| format!("{:016x} ", (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    for part in 0..10 {
        let line = |n: usize| (0..30).map(|at| word(30 * n + at)).collect::<String>();
        let rows = (900 * part..900 * (part + 1)).map(|n| (apps[n % 30], DAY + n as i64 / 30, line(n)));
        node.log(0, &rows.collect::<Vec<_>>());
    }
    node.store().flush().unwrap();
    let read = |start_ms: i64, expected: usize| {
        let (reader, mut count) = (node.reader(), Count(0));
        reader.scan_logs(&LogsQuery { start_ns: start_ms * NS, ..everything() }, &mut count).unwrap();
        assert_eq!(count.0, expected);
        reader.bytes_read()
    };
    let (whole, newest) = (read(DAY, 9000), read(DAY + 290, 300));
    assert!(3 * newest < 2 * whole, "{newest} of {whole} bytes");
}

#[test]
fn the_newest_come_first_and_a_visitor_that_has_enough_reads_no_more() {
    struct Newest(BTreeMap<i64, String>, usize);
    impl LogsVisitor for Newest {
        fn times(&mut self) -> (i64, i64) {
            let oldest = self.0.first_key_value().filter(|_| self.0.len() == 3);
            (oldest.map_or(i64::MIN, |(oldest, _)| *oldest), i64::MAX)
        }
        fn stream(&mut self, _: &Labels) {}
        fn row(&mut self, row: &LogRow<'_>, _: Beside) -> Result<(), Error> {
            self.1 += 1;
            self.0.insert(row.time_ns, row.line.to_owned());
            if self.0.len() > 3 {
                self.0.pop_first();
            }
            Ok(())
        }
    }
    let node = Node::new();
    for window in 0..9 {
        let lines = (0..10).map(|n| ("a", DAY + window * WINDOW + n, format!("{window} {n}")));
        node.log(window as u32 % 3, &lines.collect::<Vec<_>>());
    }
    let mut newest = Newest(BTreeMap::new(), 0);
    node.reader().scan_logs(&everything(), &mut newest).unwrap();
    assert_eq!(newest.0.into_values().collect::<Vec<_>>(), ["8 7", "8 8", "8 9"]);
    assert_eq!(newest.1, 10, "other windows are not read");
}

/// Returns a deletion of the records that match a LogQL query in a time range.
fn deletion(app: &str, query: &str, start_ms: i64, end_ms: i64) -> Deletion {
    Deletion {
        selectors: vec![vec![Matcher::equal("app", app)]],
        start_ms,
        end_ms,
        logs: Some(query.to_owned()),
        ..Deletion::default()
    }
}

#[test]
fn equal_records_survive_rewritten_chunks_and_a_flush() {
    let node = Node::new();
    let equal: Vec<Record> = vec![("a", DAY, "x".to_owned()); 3];
    // Rejecting the first record rewrites the chunk, and so does deleting the second.
    let others: Vec<Record> = vec![("a", LATER + DAY_MS, "future".to_owned()), ("a", DAY, "card".to_owned())];
    let counts = node.log(0, &[others, equal.clone()].concat());
    assert_eq!((counts.logs, counts.rejected_logs), (4, 1));
    node.delete(0, &deletion("a", r#"{app="a"} |= "card""#, DAY, DAY + 1));
    assert_eq!(node.logged(&everything()), equal);
    node.store().flush().unwrap();
    assert_eq!(node.logged(&everything()), equal);
}

#[test]
fn deleted_records_are_gone_from_memory_and_disk_and_may_come_again() {
    let mut node = Node::new();
    let records = |window: i64| -> Vec<Record> {
        let start_ms = DAY + window * WINDOW;
        let line = |app, n: i64| (app, start_ms + n, format!("card {n} of {window}"));
        vec![line("a", 1), line("a", 2), line("b", 1), line("b", 2)]
    };
    // The first window is on disk and the second is in memory.
    node.log(0, &records(0));
    node.store().flush().unwrap();
    node.log(0, &records(1));
    let secret = deletion("a", r#"{app="a"} |= "card 1""#, DAY, DAY + 2 * WINDOW);
    assert!(node.reader().has_any(&secret).unwrap());
    node.delete(0, &secret);
    let is_left = |(app, _, line): &Record| *app != "a" || !line.starts_with("card 1");
    let left: Vec<Record> = sorted([records(0), records(1)].concat().into_iter().filter(is_left).collect());
    let check = |node: &Node, left: &[Record], when: &str| {
        assert_eq!(node.logged(&everything()), left, "{when}");
        let counts = node.reader().log_streams(&everything()).unwrap();
        assert_eq!(counts.values().map(|counts| counts.records).sum::<u64>(), left.len() as u64, "{when}");
        // Query all time, one timestamp that the delete affected, and a gap between two records of each
        // stream.
        for (start_ns, end_ns) in
            [(i64::MIN, i64::MAX), ((DAY + 1) * NS, (DAY + 1) * NS + 1), ((DAY + 1) * NS + 1, (DAY + 2) * NS)]
        {
            let query = LogsQuery { start_ns, end_ns, ..everything() };
            let counted = node.reader().log_streams(&query).unwrap().into_keys().collect::<Vec<_>>();
            assert_eq!(node.reader().log_labels(&query).unwrap(), counted, "{when}, {start_ns}..{end_ns}");
        }
    };
    check(&node, &left, "at once");
    node.reopen();
    check(&node, &left, "after a restart");
    node.commit_all();
    node.store().flush().unwrap();
    check(&node, &left, "written out");
    let report = node.store().clean(NOW, &|_| true).unwrap();
    assert!(report.windows > 0 && report.left == 0, "{report:?}");
    check(&node, &left, "cleaned");
    // Records that arrive after the delete are kept.
    let again: Vec<Record> = vec![("a", DAY + 1, "card 1 is back".to_owned())];
    node.log(0, &again);
    let left = sorted([again, left].concat());
    check(&node, &left, "sent again");
    assert_eq!(node.all().len(), 0, "no series are touched");
}

/// Builds retention settings with a default of 30 days and log rules, each given as a selector and a number
/// of days.
fn rules(periods: &[(&str, u64)]) -> Retention {
    let rule = |(selector, days): &(&str, u64)| LogRetention {
        tenant: None,
        selector: (*selector).to_owned(),
        period: HumanDuration::from_days(*days),
    };
    let logs = periods.iter().map(rule).collect();
    let settings = RetentionSettings { logs, ..RetentionSettings::default() };
    Retention::read(HumanDuration::from_days(30), &settings).unwrap()
}

const DEBUG: &str = r#"{app="a"} | copy=~"debug.*""#;

impl Node {
    /// Returns the records that a query at `now_ms` finds, and checks that the per-stream counts agree.
    fn logged_at(&self, now_ms: i64) -> Vec<Record> {
        let (store, tenant) = (self.store(), Tenant::default());
        let past = self.config.retention.past_logs(&tenant, now_ms);
        let reader = store.reader(&store.shards(), &tenant, i64::MIN).without_logs(&past).unwrap();
        let mut found = Found::default();
        reader.scan_logs(&everything(), &mut found).unwrap();
        let counted = reader.log_streams(&everything()).unwrap();
        assert_eq!(counted.values().map(|of| of.records).sum::<u64>(), found.records.len() as u64);
        sorted(found.records.into_iter().map(|(_, record)| record).collect())
    }

    fn clean_at(&self, now_ms: i64) -> u64 {
        self.store().clean(now_ms, &|_| true).unwrap().windows
    }
}

#[test]
fn records_past_a_rule_are_hidden_at_once_and_leave_the_disk_once() {
    let mut node = Node::with(|config| config.retention = rules(&[(DEBUG, 1), (r#"{app="b"}"#, 3)]));
    let all: Vec<Record> = (0..48)
        .flat_map(|window| {
            [("a", 0, "debug"), ("a", 1, "info"), ("b", 0, "debug"), ("c", 0, "debug")].map(
                |(app, after_ms, line)| (app, DAY + window * WINDOW + after_ms, format!("{line} {window}")),
            )
        })
        .collect();
    let left = |now_ms: i64| {
        let is_left = |(app, time_ms, line): &&Record| match *app {
            "a" if line.starts_with("debug") => *time_ms >= now_ms - DAY_MS,
            "b" => *time_ms >= now_ms - 3 * DAY_MS,
            _ => true,
        };
        sorted(all.iter().filter(is_left).cloned().collect())
    };
    // Half of the day is on disk and the other half is in memory.
    node.log_at(0, &all[..96], LATER);
    node.store().flush().unwrap();
    node.log_at(0, &all[96..], LATER);
    let midnight = DAY + DAY_MS;
    for now_ms in [midnight, midnight + 1, midnight + 20 * WINDOW, midnight + 40 * WINDOW, midnight + DAY_MS]
    {
        assert_eq!(node.logged_at(now_ms), left(now_ms), "at {now_ms}");
    }
    node.store().flush().unwrap();
    assert!(node.store().merge(midnight + 2 * WINDOW, false, &|_| true).unwrap().windows > 0);
    assert_eq!(node.clean_at(midnight + 20 * WINDOW), 0, "a part of the day is not past");
    assert_eq!(node.logged_at(midnight + 20 * WINDOW), left(midnight + 20 * WINDOW));

    // After the entire day has expired, it is rewritten once for each rule.
    let (first, second) = (midnight + DAY_MS + WINDOW, midnight + 3 * DAY_MS + WINDOW);
    assert_eq!([node.clean_at(first - 1), node.clean_at(first), node.clean_at(first)], [0, 1, 0]);
    let logs = |node: &Node| node.store().class_stats()[0].logs;
    assert_eq!(logs(&node), 3 * 48);
    node.reopen();
    assert_eq!([node.clean_at(second - 1), node.clean_at(second), node.clean_at(second)], [0, 1, 0]);
    assert_eq!((logs(&node), node.logged_at(second)), (2 * 48, left(second)));

    // A late record that has already expired is hidden, and the next cleanup removes it.
    node.log_at(0, &[("a", DAY + 5, "debug late".to_owned())], LATER);
    assert_eq!(node.logged_at(second), left(second));
    node.store().flush().unwrap();
    assert_eq!(node.logged_at(second), left(second));
    assert_eq!([node.clean_at(second), node.clean_at(second)], [1, 0]);
    assert_eq!((logs(&node), node.logged_at(second)), (2 * 48, left(second)));
    node.store().close();
    assert_eq!(check(&node.config.dir, &|_| {}).unwrap().findings, []);
}

#[test]
fn without_its_rule_what_is_still_on_disk_is_seen_again() {
    let mut node = Node::with(|config| config.retention = rules(&[(DEBUG, 1)]));
    let records: Vec<Record> = vec![("a", DAY, "debug".to_owned()), ("a", DAY + 1, "info".to_owned())];
    node.log(0, &records);
    node.store().flush().unwrap();
    let now_ms = DAY + DAY_MS + WINDOW;
    assert_eq!(node.logged_at(now_ms), records[1..]);
    node.config.retention = rules(&[(DEBUG, 2)]);
    node.reopen();
    assert_eq!(node.logged_at(now_ms), records);
    assert_eq!(node.clean_at(now_ms + DAY_MS + WINDOW), 1);
    node.config.retention = rules(&[]);
    node.reopen();
    assert_eq!(node.logged_at(now_ms), records[1..], "what was removed is gone");
}

#[test]
fn a_rule_costs_nothing_where_it_has_nothing_to_hide() {
    let node = Node::with(|config| config.retention = rules(&[(DEBUG, 1)]));
    let line = |app, n| (app, DAY + n, format!("info {n}"));
    node.log(0, &(0..500).flat_map(|n| [line("a", n), line("b", n)]).collect::<Vec<_>>());
    node.store().flush().unwrap();
    let now_ms = DAY + DAY_MS + 2 * WINDOW;
    let bytes = |app, past: &[PastLogs]| {
        let reader = node.reader().without_logs(past).unwrap();
        let matchers = vec![vec![Matcher::equal("app", app)]];
        reader.log_streams(&LogsQuery { matchers, ..everything() }).unwrap();
        reader.bytes_read()
    };
    let past = node.config.retention.past_logs(&Tenant::default(), now_ms);
    // Warm the cache of block headers.
    bytes("b", &[]);
    assert_eq!(bytes("b", &past), bytes("b", &[]), "another stream");
    assert!(bytes("a", &past) > bytes("a", &[]), "texts must be looked at");
    assert_eq!(node.clean_at(now_ms), 1);
    assert!(bytes("a", &past) < bytes("a", &[]) + 100, "it was carried out");
}
