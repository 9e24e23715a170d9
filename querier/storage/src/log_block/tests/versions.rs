//! Tests of the readers for versions 1 and 2 of log blocks, and of the encodings that version 2 adds.
//!
//! The fixtures hold the records of the functions in this module, which must therefore stay as they are.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_128;

use super::*;

fn hex_id(n: usize) -> String {
    format!("{:032x}", xxh3_128(&n.to_le_bytes()))
}

fn records_with_hex_ids(count: usize) -> Vec<TestRecord> {
    (0..count).map(|n| (0, 0, hex_id(n), Vec::new())).collect()
}

/// Returns records whose lines have the seconds of their timestamp, with a fraction of `digits` digits.
fn records_with_time_of_day(digits: u32, start_ns: i64) -> Vec<TestRecord> {
    let record = |n: i64| {
        let time_ns = start_ns + n * 1_000_000_000 + (xxh3_128(&n.to_le_bytes()) % 1_000_000_000) as i64;
        // A few lines were written long before or after the row's time.
        let logged_ns = time_ns + if n % 100 == 7 { (n - 500) * 123_456_789 } else { 0 };
        let seconds = logged_ns.div_euclid(1_000_000_000).rem_euclid(60);
        let fraction = logged_ns.rem_euclid(1_000_000_000) / 10i64.pow(9 - digits);
        let width = digits as usize;
        (0, time_ns, format!("17:29:{seconds:02}.{fraction:0width$} done"), Vec::new())
    };
    (0..1000).map(record).collect()
}

/// Returns records that need every kind of column, verbatim lines, and counts per minute.
fn mixed_records() -> Vec<TestRecord> {
    let record = |n: usize| {
        let id = hex_id(n);
        let (second, milli) = (n / 4, n * 37 % 1000);
        let uuid = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-");
        let line = match n % 10 {
            0 => format!("2023-11-14T22:13:{second:02}.{milli:03}Z request {uuid} took {}ms", n * n),
            1 => format!("22:13:{second:02}.{milli:03} paid in trace {id}"),
            2 => format!(r#"{{"user":"u{}","ok":true,"code":"{:04}","größe":{n}.5}}"#, n % 3, n * 7),
            3 => format!("level=info device={} path=/items/{n} port=8080", id[..8].to_uppercase()),
            4 => format!("client {} sent {}x{n}y", &id[..12], "z".repeat(n % 7)),
            5 => format!("a placeholder \u{1} and {n}"),
            6 => format!("{} \"{n}\"", "-".repeat(n / 10)),
            7 => String::new(),
            _ => format!("worker w{} of pool p{}k is idle", n % 4, n % 3),
        };
        let mut metadata = vec![(LEVEL_LABEL.to_owned(), ["info", "error"][n / 7 % 2].to_owned())];
        metadata.extend((n % 10 < 2).then(|| ("trace_id".to_owned(), id)));

        let time_ns = (1_699_999_980_000 + second * 1000 + milli) as i64 * 1_000_000;
        (n % 3, time_ns, line, metadata)
    };
    (0..240).map(record).collect()
}

#[test]
fn blocks_of_versions_1_and_2_are_read_and_searched() {
    let records = sorted(&mixed_records());
    let current = write_block(&records);
    let blocks = [read_fixture!("v1-mixed"), read_fixture!("v2-mixed")];

    for (block, version) in blocks.iter().zip([1, 2]) {
        let lines_version = Reader::new(&block.texts).bytes().unwrap()[0];
        assert_eq!([block.filter[0], lines_version], [version; 2]);
        assert_eq!(read_block(block).unwrap(), records);
        assert_eq!(level_counts(block), level_counts(&current));

        let filter = BloomFilter::read(&block.filter).unwrap();
        assert!(records.iter().all(|record| filter.may_contain(&FilterProbe::new(&record.2, false))));
        assert!(!filter.may_contain(&FilterProbe::new("unreachable", false)));

        for text in [&hex_id(11), &hex_id(1000), "13:02.", "u1", "größe", "of pool p2k", "---"] {
            assert_search_agrees_with_lines(block, &records, text);
        }
    }
}

/// Returns the number of records by level.
fn level_counts(block: &EncodedLogBlock) -> BTreeMap<OwnedPairs, u64> {
    let header = BlockHeader::read(&block.header).unwrap();
    let minutes = MinuteCounts::read(&header, &block.minute_counts).unwrap();

    let mut counts = BTreeMap::new();
    for count in (0..header.streams.len()).flat_map(|stream| minutes.for_stream(stream)) {
        *counts.entry(minutes.levels[count.level].clone()).or_default() += count.records;
    }
    counts
}

/// Asserts that the templates of a block with the sorted `records` never decide a search for `text` wrongly.
fn assert_search_agrees_with_lines(block: &EncodedLogBlock, records: &[TestRecord], text: &str) {
    let header = BlockHeader::read(&block.header).unwrap();
    let filters = filters_for(text).remove(0);
    let (mut lines, mut matcher) = open_matcher(&header, block, &filters);
    lines.seek(0..records.len());

    for (row, (_, time_ns, line, _)) in records.iter().enumerate() {
        let expected = if line.contains(text) { MatchResult::Yes } else { MatchResult::No };
        let found = matcher.match_row(&mut lines, row, *time_ns).unwrap();
        assert!(found == expected || found == MatchResult::Maybe, "{text} in {line}: {found:?}");
    }
}

#[test]
fn hex_ids_use_less_filter_space() {
    let old_blocks =
        [(40, read_fixture!("v1-hex40")), (50, read_fixture!("v1-hex50")), (60, read_fixture!("v1-hex60"))];
    let sizes = old_blocks.map(|(count, old)| {
        [old, write_block(&records_with_hex_ids(count))].map(|block| {
            let filter = BloomFilter::read(&block.filter).unwrap();
            let may_contain = |n: &usize| filter.may_contain(&FilterProbe::new(&hex_id(*n)[3..30], false));
            assert_eq!((0..count).filter(may_contain).count(), count);
            assert!((1000..2000).filter(may_contain).count() < 5);
            block.filter.len()
        })
    });
    assert!(
        sizes.iter().all(|[old, new]| new <= old) && sizes.iter().any(|[old, new]| new < old),
        "{sizes:?}"
    );
}

/// Returns records whose lines repeat their trace ID, mixed with records that have other metadata.
fn records_with_trace_ids() -> Vec<TestRecord> {
    let pair = |name: &str, value: String| (name.to_owned(), value);
    let record = |n: usize| {
        let (id, other_id) = (hex_id(n), hex_id(n + 1000));
        let (line, metadata) = match n % 4 {
            0 => (format!("paid in trace {id}"), vec![pair("a", n.to_string()), pair("trace_id", id)]),
            1 => (format!("[{id}] shipped: done"), vec![pair("trace_id", id), pair("trace_id", other_id)]),
            2 => (format!("cache miss, {n} keys"), Vec::new()),
            // One token differs from the metadata, so this template must keep its own column.
            _ => (
                format!("retry <{}>", if n == 203 { &other_id } else { &id }),
                vec![pair("trace_id", id.clone())],
            ),
        };
        (n % 3, n as i64, line, metadata)
    };
    (0..400).map(record).collect()
}

#[test]
fn tokens_that_repeat_metadata_are_stored_once() {
    let records = records_with_trace_ids();
    let (old, new) = (read_fixture!("v1-trace-ids"), write_block(&records));
    assert_eq!(read_block(&old).unwrap(), sorted(&records));
    assert_eq!(read_block(&new).unwrap(), sorted(&records));
    assert!(new.texts.len() + 200 * 14 < old.texts.len(), "{} of {} bytes", new.texts.len(), old.texts.len());
}

#[test]
fn finds_tokens_that_are_stored_in_metadata() {
    let records = records_with_trace_ids();
    let block = write_block(&records);
    for id in [0, 201, 203, 1001, 1203].map(hex_id) {
        assert!(BloomFilter::read(&block.filter).unwrap().may_contain(&FilterProbe::new(&id, false)));
        assert_search_agrees_with_lines(&block, &sorted(&records), &id);
    }
}

proptest! {
    #[test]
    fn corrupt_shared_columns_do_not_panic(flips in prop::collection::vec((any::<usize>(), any::<u8>()), 1..4)) {
        let mut block = write_block(&records_with_trace_ids()[..24]);
        let original = std::mem::take(&mut block.texts);
        let texts = &mut Reader::new(&original);
        Writer::new(&mut block.texts).bytes(&corrupt_frames(texts.bytes().unwrap(), 1, &flips));
        block.texts.extend(corrupt_frames(texts.rest(), 1, &flips[1..]));
        let _ = read_block(&block);
    }
}

#[test]
fn time_of_day_is_stored_relative_to_row_time() {
    let cases = [
        (3, 1_700_000_000_000_000_000, read_fixture!("v1-time3")),
        (6, -500_000_000_000, read_fixture!("v1-time6")),
        (9, 0, read_fixture!("v1-time9")),
    ];
    for (digits, start_ns, old) in cases {
        let mut records = records_with_time_of_day(digits, start_ns);
        let new = write_block(&records);
        assert_eq!(read_block(&old).unwrap(), records);
        assert_eq!(read_block(&new).unwrap(), records);
        assert!(new.texts.len() * 2 < old.texts.len(), "{} of {} bytes", new.texts.len(), old.texts.len());
        // A leap second is outside the range of the field.
        records[1].2.replace_range(6..8, "60");
        assert_eq!(read_block(&write_block(&records)).unwrap(), records);
    }
}
