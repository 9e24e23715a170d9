//! Round-trip tests of the column encodings.

use proptest::prelude::*;

use super::super::encode::{
    AFFIX_FLAG, CONSTANT, ColumnEncoder, DICTIONARY, INTEGERS, LOWER_HEX, STRINGS, TIMESTAMPS, UPPER_HEX,
    UUIDS,
};
use super::*;

/// Checks that a column round-trips, and returns the ID of the encoding that was chosen.
fn check(values: &[String], times: Option<&[i64]>) -> u8 {
    let (mut encoder, values) =
        (ColumnEncoder::default(), values.iter().map(String::as_str).collect::<Vec<_>>());
    let is_timestamp_column = times.is_some_and(|times| encoder.push_timestamps(&values, times));
    if !is_timestamp_column {
        encoder.push(&values);
    }
    let mut columns = ColumnReader::read(
        encoder.sections().map(|section| LazyFrame::from_decompressed(section.bytes.clone())),
    )
    .unwrap();
    let mut values_by_code = std::collections::HashMap::new();
    for (position, value) in values.iter().enumerate() {
        let (mut out, time_ns) = (Vec::new(), times.map_or(0, |times| times[position]));
        columns.append_value(0, position as u32, time_ns, &mut out).unwrap();
        assert_eq!(std::str::from_utf8(&out).unwrap(), *value);
        let code = columns.value_code(0, position as u32).unwrap();
        assert!(
            code.is_none() || values_by_code.insert(code, *value).is_none_or(|previous| previous == *value)
        );
        let ColumnContent { alphabet, strings } = columns.content(0).unwrap();
        let is_in_content =
            |byte: &u8| alphabet.contains(byte) || strings.iter().any(|text| text.contains(byte));
        assert!(out.iter().all(is_in_content), "{value}");
    }
    assert!(columns.append_value(0, values.len() as u32, 0, &mut Vec::new()).is_err());
    let kinds = &mut Reader::new(&encoder.sections()[0].bytes);
    kinds.u32().unwrap();
    kinds.u8().unwrap()
}

#[test]
fn selects_encoding_by_value_pattern() {
    let encoding_for = |generate: fn(u64) -> String| check(&(0..600).map(generate).collect::<Vec<_>>(), None);
    let hash = |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    assert_eq!(encoding_for(|_| "same".to_owned()), CONSTANT);
    assert_eq!(encoding_for(|n| "x".repeat(n as usize)), STRINGS);
    assert_eq!(encoding_for(|n| (n * n).to_string()), INTEGERS);
    assert_eq!(encoding_for(|n| format!("{n:06}")), INTEGERS);
    assert_eq!(encoding_for(|n| (u64::MAX - n * n).to_string()), INTEGERS);
    assert_eq!(encoding_for(|n| format!("pod{n}ms")), INTEGERS | AFFIX_FLAG);
    assert_eq!(encoding_for(|n| ["GET", "POST"][n as usize % 2].to_owned()), DICTIONARY);
    let ids: Vec<String> = (1..600).map(|n| format!("{:016x}", hash(n))).collect();
    assert_eq!(check(&ids, None), LOWER_HEX);
    assert_eq!(check(&ids.iter().map(|id| id.to_uppercase()).collect::<Vec<_>>(), None), UPPER_HEX);
    assert_eq!(
        check(&ids.iter().map(|id| format!("é_{id}")).collect::<Vec<_>>(), None),
        LOWER_HEX | AFFIX_FLAG
    );
    let uuid = |id: &String| format!("{}-{}-{}-{}-{}", &id[..8], &id[8..12], &id[12..], &id[2..6], &id[4..]);
    let uuids: Vec<String> = ids.iter().map(uuid).collect();
    assert_eq!(check(&uuids, None), UUIDS);
}

#[test]
fn dictionaries_of_any_size_round_trip() {
    for count in [2u64, 255, 256, 257, 65_535, 65_536] {
        let text = |n: u64| format!("{}x", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let texts = (0..2 * count).map(|n| text(n / 2)).chain([text(0)]);
        assert_eq!(check(&texts.collect::<Vec<_>>(), None), DICTIONARY, "{count}");
    }
}

#[test]
fn encodes_timestamps_relative_to_row_times() {
    let texts: Vec<String> = (0..60).map(|n| format!("2025-11-24T10:00:{n:02}.12{}Z", n % 10)).collect();
    let times: Vec<i64> = (0..60).map(|n| 1_763_978_400_125_000_000 + n * 1_000_000_000).collect();
    assert_eq!(check(&texts, Some(&times)), TIMESTAMPS);
    assert_eq!(check(&texts, Some(&vec![i64::MIN; 60])), TIMESTAMPS);
    let mixed = [&texts[..], &["2025-02-30T10:00:00.120Z".to_owned()]].concat();
    assert_eq!(check(&mixed, Some(&[0; 61])), STRINGS);
}

proptest! {
    #[test]
    fn arbitrary_columns_round_trip(
        values in prop_oneof![
            prop::collection::vec("[0-9]{1,20}", 1..200),
            prop::collection::vec("0[0-9]{3}", 1..200),
            prop::collection::vec("(ab|é1|x)?[0-9]{1,3}(ms|ü|0é)?", 1..9),
            prop::collection::vec("(ab|é)[0-9a-f]{10}", 1..200),
            prop::collection::vec("[0-9A-F]{2,8}", 1..9),
            prop::collection::vec("[a-c]{0,2}", 1..200),
            prop::collection::vec(".{0,9}", 1..20),
        ],
        times in prop::collection::vec(any::<i64>(), 200),
    ) {
        check(&values, Some(&times[..values.len()]));
    }

    #[test]
    fn arbitrary_input_does_not_panic(
        parts in prop::collection::vec(prop::collection::vec(prop_oneof![0..9u8, any::<u8>()], 0..60), SECTION_COUNT),
    ) {
        let mut parts = parts.into_iter();
        if let Ok(mut columns) = ColumnReader::read(std::array::from_fn(|_| LazyFrame::from_decompressed(parts.next().unwrap_or_default()))) {
            for column in 0..columns.columns.len() as u32 {
                let _ = (0..9).try_for_each(|position| columns.append_value(column, position, 7, &mut Vec::new()));
                let _ = (0..9).try_for_each(|position| columns.value_code(column, position).map(drop));
                let _ = columns.content(column);
            }
        }
    }
}
