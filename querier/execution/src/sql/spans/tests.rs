//! Tests that a scan returns the same rows wherever the spans are stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{Span, Status, span::Event};
use prost::Message;
use tricord_fragment::sql::{ScanCondition, StoredTable};
use tricord_model::{Batch, ShardId, SpanRecord, Tenant};
use tricord_sql::datafusion::arrow::util::display::array_value_to_string;
use tricord_sql::schema::{column_type, table_columns};
use tricord_storage::Store;

use super::*;
use crate::test_store;

const SHARD: ShardId = ShardId(0);
/// The start of a window.
const START_NS: u64 = 21_600 * 80_000 * 1_000_000_000;
const SPAN_COUNT: u64 = 3000;

/// The distinct rows of a scan, each with the number of spans that it represents. NULL is `None`.
type RowCounts = BTreeMap<Vec<Option<String>>, i64>;

struct CountingSink<'a> {
    columns: &'a [ScanColumn],
    rows: RowCounts,
    scanned_rows: u64,
}

impl RowSink for CountingSink<'_> {
    fn push(&mut self, block: &mut dyn RowBlock) -> Result<ControlFlow<()>, Error> {
        self.scanned_rows += block.scanned_rows();
        let mut rows: Vec<(Vec<Option<String>>, i64)> = vec![(Vec::new(), 1); block.row_count()];
        let odd_rows: Vec<u32> = (1..rows.len() as u32).step_by(2).collect();
        for column in self.columns {
            let all = tricord_sql::dictionary::decode(&block.column(column, None)?).unwrap();
            let odd = tricord_sql::dictionary::decode(&block.column(column, Some(&odd_rows))?).unwrap();
            assert_eq!(*all.data_type(), column_type(column));
            for (index, (values, count)) in rows.iter_mut().enumerate() {
                let text = array_value_to_string(all.as_ref(), index).unwrap();
                assert!(index % 2 == 0 || text == array_value_to_string(odd.as_ref(), index / 2).unwrap());
                match column {
                    ScanColumn::RowCount => *count = text.parse().unwrap(),
                    _ => values.push(all.is_valid(index).then_some(text)),
                }
            }
        }
        rows.into_iter().for_each(|(values, count)| *self.rows.entry(values).or_default() += count);
        Ok(ControlFlow::Continue(()))
    }

    fn wanted_times(&self) -> (i64, i64) {
        (i64::MIN, i64::MAX)
    }

    fn prefers_oldest(&self) -> bool {
        false
    }
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

fn span(number: u64, is_head_sampled: bool) -> SpanRecord {
    let value = |index: u64| match index % 6 {
        0 => Value::StringValue("text".to_owned()),
        1 => Value::IntValue(500),
        2 => Value::DoubleValue(1e21),
        3 => Value::BoolValue(true),
        4 => Value::DoubleValue(f64::NAN),
        _ => Value::ArrayValue(ArrayValue::default()),
    };
    let (trace_id, span_id) = (TraceId(u128::from(number / 3 + 1).to_be_bytes()), (number + 1).to_be_bytes());
    let start_ns = START_NS + number * 1000;
    // Some spans end before they start.
    let end_ns = start_ns + number % 7 * 1000 - 1000;
    let message = Span {
        trace_id: trace_id.0.to_vec(),
        span_id: span_id.to_vec(),
        trace_state: if is_head_sampled && number.is_multiple_of(2) {
            "ot=th:c".to_owned()
        } else {
            String::new()
        },
        parent_span_id: if number.is_multiple_of(3) { Vec::new() } else { number.to_be_bytes().to_vec() },
        name: format!("operation {}", number % 4),
        kind: (number % 3) as i32,
        start_time_unix_nano: start_ns,
        end_time_unix_nano: end_ns,
        attributes: (0..number % 5).map(|index| attribute("key", value(number + index))).collect(),
        events: (0..number % 2).map(|_| Event { name: "retry".to_owned(), ..Event::default() }).collect(),
        status: number.is_multiple_of(11).then(|| Status { code: 2, message: "failed".to_owned() }),
        ..Span::default()
    };
    let mut encoded = message.encode_to_vec();
    if number % 13 == 1 {
        // A field that is out of order.
        encoded.extend(Span { name: "reordered".to_owned(), ..Span::default() }.encode_to_vec());
    }
    let attributes = (0..number % 2).map(|_| attribute(SERVICE_NAME, value(0))).collect();
    SpanRecord {
        trace_id,
        span_id,
        start_ns,
        end_ns,
        resource: Resource { attributes, ..Resource::default() }.encode_to_vec().into(),
        span: encoded.into(),
        ..SpanRecord::default()
    }
}

fn write(store: &Store, spans: &[SpanRecord]) {
    let batch = Batch { spans: spans.to_vec(), ..Batch::default() }.encode();
    test_store::write(store, SHARD, &batch, (START_NS / 1_000_000) as i64 + 1000);
}

/// Runs a scan and keeps the rows that satisfy its conditions, which must be on its first column.
fn run<'a>(store: &Arc<Store>, table_scan: &'a TableScan) -> CountingSink<'a> {
    let mut sink = CountingSink { columns: &table_scan.columns, rows: RowCounts::new(), scanned_rows: 0 };
    scan(&store.reader(&[SHARD], &Tenant::default(), 0), table_scan, &block_predicate(table_scan), &mut sink)
        .unwrap();
    for condition in &table_scan.conditions {
        sink.rows.retain(|values, _| condition.test.accepts(values[0].as_deref()));
    }
    sink
}

/// Returns scans, each with the number of spans that it selects if that number is easy to state.
fn scans() -> Vec<(TableScan, Option<i64>)> {
    let unbounded = |columns: Vec<ScanColumn>| TableScan {
        table: StoredTable::Spans,
        columns,
        start_ns: i64::MIN,
        end_ns: i64::MAX,
        conditions: Vec::new(),
        line_substrings: Vec::new(),
        line_members: Vec::new(),
    };
    let filtered = |column: ScanColumn, value: &str| TableScan {
        conditions: vec![ScanCondition {
            column: column.clone(),
            test: ValueTest::one_of([value.to_owned()]),
        }],
        ..unbounded(vec![column, ScanColumn::Table(TableColumn::SpanId)])
    };
    let member = ScanColumn::Member(TableColumn::Attributes, "key".to_owned());
    let all =
        table_columns(StoredTable::Spans).iter().copied().map(ScanColumn::Table).chain([member.clone()]);
    let groups = [TableColumn::ServiceName, TableColumn::Name, TableColumn::Status].map(ScanColumn::Table);
    let counts = unbounded(groups.into_iter().chain([ScanColumn::RowCount]).collect());
    let total = Some(SPAN_COUNT as i64);
    vec![
        (unbounded(all.collect()), total),
        (unbounded(vec![member.clone(), ScanColumn::RowCount]), total),
        (
            TableScan { start_ns: START_NS as i64 + 1, end_ns: START_NS as i64 + 5000, ..counts.clone() },
            Some(5),
        ),
        (TableScan { end_ns: -1, ..counts.clone() }, Some(0)),
        (
            TableScan {
                columns: counts.columns.clone(),
                ..filtered(ScanColumn::Table(TableColumn::ServiceName), "text")
            },
            None,
        ),
        (counts, total),
        (filtered(ScanColumn::Table(TableColumn::TraceId), &format!("{:032x}", 334)), Some(3)),
        (filtered(ScanColumn::Table(TableColumn::Status), "error"), Some(SPAN_COUNT.div_ceil(11) as i64)),
        (filtered(member.clone(), "500"), None),
        (filtered(member, "[]"), None),
    ]
}

#[test]
fn blocks_rollups_and_duplicates_give_the_same_rows_as_memory() {
    for is_head_sampled in [false, true] {
        let spans: Vec<SpanRecord> = (0..SPAN_COUNT).map(|number| span(number, is_head_sampled)).collect();
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let (memory, mixed) = (test_store::open(&dirs[0], &[SHARD]), test_store::open(&dirs[1], &[SHARD]));
        write(&memory, &spans);
        for flushed in [&spans[..1400], &spans[1000..2500]] {
            write(&mixed, flushed);
            mixed.flush().unwrap();
        }
        write(&mixed, &spans[2300..]);
        for (table_scan, expected_count) in scans() {
            let expected = run(&memory, &table_scan).rows;
            let count: i64 = expected.values().sum();
            assert!(expected_count.map_or(count > 0, |expected| expected == count), "{count} {table_scan:?}");
            assert!(run(&mixed, &table_scan).rows == expected, "{table_scan:?}");
        }
    }
}

#[test]
fn counts_without_a_rollup_charge_their_spans_to_the_scan_limit() {
    let dir = tempfile::tempdir().unwrap();
    let store = test_store::open(&dir, &[SHARD]);
    // The roll-up weights head-sampled spans, so SQL cannot use it.
    write(&store, &Vec::from_iter((0..SPAN_COUNT).map(|number| span(number, true))));
    store.flush().unwrap();

    let columns = vec![ScanColumn::Table(TableColumn::Name), ScanColumn::RowCount];
    let counts = TableScan { columns, ..scans().remove(0).0 };
    for _cached in [false, true] {
        assert_eq!(run(&store, &counts).scanned_rows, SPAN_COUNT);
    }
}
