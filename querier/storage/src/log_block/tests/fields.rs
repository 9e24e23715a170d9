//! Tests of field templates, and of the index of whole values.

use tricord_logql::ast::MetricExpr;
use tricord_logql::pipeline::fields::LineFormat;

use super::*;

const CONSTANT_MEMBERS: &str = r#""a":1,"b":2,"c":[3],"d":4,"e":5,"f":6,"g":7,"h":8,"i":9,"j":10"#;

/// The fixture `v2-json` holds these lines.
fn wide_json(n: usize) -> String {
    let retry = if n.is_multiple_of(3) { r#","retry":{"count":2}"# } else { "" };
    let user = format!(r#""user":{{"id":"u{}","plan":"pro"}}"#, 1000 + n);
    let outcome = format!(r#""ok":{},"ms":{}.5"#, n.is_multiple_of(2), n % 50);
    format!(r#"{{"msg":"step \"{n}\" done",{user},{outcome},{CONSTANT_MEMBERS}{retry}}}"#)
}

fn wide_logfmt(n: usize) -> String {
    let outcome = format!("ok={} ms={}.5", n.is_multiple_of(2), n % 50);
    format!(r#"msg="step {n} done" user_id=u{} {outcome} a=1 b=2 c=3 d=4 e=5 f=6 g=7 h=8"#, 1000 + n)
}

fn records_of(line: impl Fn(usize) -> String) -> Vec<TestRecord> {
    (0..300).map(|n| (0, n as i64, line(n), Vec::new())).collect()
}

/// Returns the labels that a block provides for each row without its line.
fn read_fields(block: &EncodedLogBlock, stages: &str) -> Vec<Option<String>> {
    let query = tricord_logql::parse(&format!("count_over_time({{a=\"b\"}} {stages} [1m])")).unwrap();
    let Expr::Metric(MetricExpr::Range(range)) = query else { panic!("{stages}") };
    let required = RequiredLabels::Only(["ms", "ok", "user_id"].map(str::to_owned).to_vec());
    let query = Pipeline::for_range_aggregation(&range, &required, 0).unwrap().take_field_query().unwrap();

    let header = BlockHeader::read(&block.header).unwrap();
    let mut lines = LineReader::read(&header, &block.texts).unwrap();
    let templates = lines.templates_of(0..header.row_count());
    let mut reader =
        FieldReader::new(&query, &mut TemplateFieldCache::default(), &mut lines, &templates).unwrap();

    let read_row = |row: usize| {
        reader.load(&mut lines, row, row as i64).unwrap().then(|| {
            let mut pairs = reader.pairs(query.names()).unwrap();
            pairs.sort_unstable();
            pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
        })
    };
    (0..header.row_count()).map(read_row).collect()
}

#[test]
fn fields_are_read_from_columns() {
    let narrow_json = |n: usize| {
        format!(
            r#"{{"k8s":1,"user":{{"id":"u{}"}},"ok":{},"ms":{}.5}}"#,
            1000 + n,
            n.is_multiple_of(2),
            n % 50
        )
    };
    let text = |n: usize| format!("u{} took {}.5 over HTTP/1.1 ok={}", 1000 + n, n % 50, n.is_multiple_of(2));
    let cases = [
        (records_of(wide_json), "| json"),
        (records_of(wide_json), r#"| json ms, ok, user_id="user.id""#),
        (records_of(wide_logfmt), "| logfmt"),
        (records_of(narrow_json), "| json"),
        (records_of(text), r#"| pattern "<user_id> took <ms> over HTTP/1.1 ok=<ok>""#),
    ];

    let labels = |n: usize| Some(format!("ms={}.5 ok={} user_id=u{}", n % 50, n.is_multiple_of(2), 1000 + n));
    let expected: Vec<_> = (0..300).map(labels).collect();
    for (records, stages) in cases {
        let block = write_block(&records);
        assert_eq!(read_block(&block).unwrap(), records);
        assert_eq!(read_fields(&block, stages), expected, "{stages}");
    }
}

#[test]
fn keys_that_are_data_get_no_columns() {
    let line = |n: usize| format!(r#"{{"order{n}":1,{CONSTANT_MEMBERS},"ms":7}}"#);
    let block = write_block(&records_of(line));
    let header = BlockHeader::read(&block.header).unwrap();
    let lines = LineReader::read(&header, &block.texts).unwrap();

    assert_eq!(lines.templates_of(0..300), [1]);
    assert!(!lines.is_field_template(1));
}

/// Returns how many of 100 user IDs that are not in a block its filter rules out.
fn count_excluded(block: &EncodedLogBlock, format: LineFormat) -> usize {
    let filter = BloomFilter::read(&block.filter).unwrap();
    let may_contain =
        |n: usize| filter.may_contain(&FilterProbe::for_whole_value(&format!("u{n}"), format).unwrap());

    assert!((1000..1300).all(may_contain));
    (5000..5100).filter(|n| !may_contain(*n)).count()
}

#[test]
fn filter_rules_out_short_values_only_if_it_has_all_of_them() {
    let records = records_of(wide_json);
    assert!(count_excluded(&write_block(&records), LineFormat::Json) > 85);
    assert!(count_excluded(&write_block(&records_of(wide_logfmt)), LineFormat::Logfmt) > 85);

    let old = read_fixture!("v2-json");
    assert_eq!(read_block(&old).unwrap(), records);
    assert_eq!(count_excluded(&old, LineFormat::Json), 0);

    let irregular_lines = [
        (r#"{"user":{"id":"u5000"},"cut":"o"#, LineFormat::Json),
        (r#"{"user":{"id":"\u00755000"}}"#, LineFormat::Json),
        ("retry for user_id=u5000", LineFormat::Logfmt),
    ];
    for (line, format) in irregular_lines {
        let mut records = records.clone();
        records.push((0, 300, line.to_owned(), Vec::new()));
        assert_eq!(count_excluded(&write_block(&records), format), 0, "{line}");
    }
}

#[test]
fn filter_has_the_whole_values_of_metadata() {
    let mut records = records_of(|_| wide_json(0));
    for (n, record) in records.iter_mut().enumerate() {
        record.3.push(("user_id".to_owned(), format!("u{}", 1000 + n)));
    }
    assert!(count_excluded(&write_block(&records), LineFormat::Json) > 85);
}

proptest! {
    #[test]
    fn corrupt_column_frames_do_not_panic(flips in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4)) {
        let mut block = write_block(&records_of(wide_json));
        let original = std::mem::take(&mut block.texts);
        let texts = &mut Reader::new(&original);
        Writer::new(&mut block.texts).bytes(&corrupt_frames(texts.bytes().unwrap(), 1, &flips));
        block.texts.extend(texts.rest());
        let _ = read_block(&block);
    }
}
