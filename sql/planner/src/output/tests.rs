//! Tests of the output formats.

use bytes::Bytes;
use datafusion::arrow::array::{
    BinaryArray, Decimal128Array, DictionaryArray, DurationMillisecondArray, Float32Array, Float64Array,
    Int64Array, ListArray, NullArray, StringViewArray, StructArray, TimestampSecondArray, UInt64Array,
};
use datafusion::arrow::datatypes::{DataType, Field, Int32Type, TimeUnit};
use datafusion::arrow::ipc::reader::StreamReader;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use tricord_sql::schema::timestamp_array;

use super::*;

const CSV: OutputFormat = OutputFormat::Csv { escape_formulas: true };

fn array(values: impl Array + 'static) -> ArrayRef {
    Arc::new(values)
}

fn encode(format: OutputFormat, columns: Vec<(&str, ArrayRef)>) -> Vec<u8> {
    let batch = RecordBatch::try_from_iter(columns).unwrap();
    let mut encoder = ResultEncoder::new(format, &batch.schema()).unwrap();
    let mut bytes = encoder.encode(&batch).unwrap();
    bytes.extend(encoder.finish().unwrap());
    bytes
}

fn encode_text(format: OutputFormat, columns: Vec<(&str, ArrayRef)>) -> String {
    String::from_utf8(encode(format, columns)).unwrap()
}

#[test]
fn writes_each_type_as_json_and_csv() {
    let text = |value: &str| array(StringViewArray::from(vec![value]));
    let list = ListArray::from_iter_primitive::<Int32Type, _, _>([Some([Some(1), None])]);
    let member = Arc::new(Field::new("b", DataType::Utf8View, true));
    let decimal = Decimal128Array::from(vec![-150_i128]).with_precision_and_scale(5, 2).unwrap();
    let (nanos, seconds) = ("1970-01-01T00:00:00.000000001Z", "1970-01-01T00:00:01Z");
    for (column, json, csv) in [
        (text("a,\"b\"\n"), r#""a,\"b\"\n""#, "\"a,\"\"b\"\"\n\""),
        (text(""), "\"\"", "\"\""),
        (text("=1+1"), "\"=1+1\"", "\"'=1+1\""),
        (text(" @a"), "\" @a\"", "\"' @a\""),
        (array(NullArray::new(1)), "null", ""),
        (array(Int64Array::from(vec![-1_i64])), "-1", "-1"),
        (array(UInt64Array::from(vec![u64::MAX])), "18446744073709551615", "18446744073709551615"),
        (array(Float32Array::from(vec![0.1_f32])), "0.1", "0.1"),
        (array(Float64Array::from(vec![f64::NEG_INFINITY])), "\"-Inf\"", "-Inf"),
        (array(decimal), "-1.50", "-1.50"),
        (array(timestamp_array(vec![1_i64])), "\"1970-01-01T00:00:00.000000001Z\"", nanos),
        (array(TimestampSecondArray::from(vec![1_i64])), "\"1970-01-01T00:00:01Z\"", seconds),
        (array(DurationMillisecondArray::from(vec![-10_500_i64])), "\"PT-10.5S\"", "PT-10.5S"),
        (array(DurationMillisecondArray::from(vec![0_i64])), "\"PT0S\"", "PT0S"),
        (array(BinaryArray::from_vec(vec![&b"\x01\xff"[..]])), "\"01ff\"", "01ff"),
        (array(["-a"].into_iter().collect::<DictionaryArray<Int32Type>>()), "\"-a\"", "\"'-a\""),
        (array(list), "[1,null]", "\"[1,null]\""),
        (array(StructArray::from(vec![(member, text("c"))])), r#"{"b":"c"}"#, r#""{""b"":""c""}""#),
    ] {
        let columns = vec![("a", column)];
        assert_eq!(encode_text(OutputFormat::JsonLines, columns.clone()), format!("{{\"a\":{json}}}\n"));
        assert_eq!(encode_text(CSV, columns.clone()), format!("a\n{csv}\n"));
        assert!(encode(OutputFormat::Parquet, columns).ends_with(b"PAR1"), "{json}");
    }
}

#[test]
fn renames_repeated_columns_and_escapes_headers() {
    let columns = ["a", "a", "a_2", "=b"].map(|name| (name, array(Int64Array::from(vec![1_i64]))));
    assert_eq!(encode_text(CSV, columns.to_vec()), "a,a_3,a_2,\"'=b\"\n1,1,1,1\n");
}

#[test]
fn binary_formats_use_plain_types_and_keep_all_rows() {
    let rows = MAX_ROW_GROUP_ROWS + 1;
    let columns = vec![
        ("line", array(StringViewArray::from_iter_values((0..rows).map(|row| format!("line {row}"))))),
        ("time", array(timestamp_array((0..rows as i64).collect::<Vec<i64>>()))),
    ];
    let check = |batches: Vec<RecordBatch>| {
        assert_eq!(batches.iter().map(RecordBatch::num_rows).sum::<usize>(), rows);
        let last = batches.last().unwrap();
        assert_eq!(
            last.column(0).as_string::<i32>().value(last.num_rows() - 1),
            format!("line {}", rows - 1)
        );
        assert_eq!(
            last.column(1).data_type(),
            &DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()))
        );
    };
    let stream = encode(OutputFormat::Arrow, columns.clone());
    check(StreamReader::try_new(stream.as_slice(), None).unwrap().map(Result::unwrap).collect());
    let file = Bytes::from(encode(OutputFormat::Parquet, columns));
    let reader = ParquetRecordBatchReaderBuilder::try_new(file).unwrap();
    assert_eq!(reader.metadata().row_groups().len(), 2);
    check(reader.build().unwrap().map(Result::unwrap).collect());
}
