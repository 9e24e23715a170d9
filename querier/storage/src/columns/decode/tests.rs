//! Round-trip tests of the column encodings.

use proptest::prelude::*;

use super::super::encode::Sink;
use super::*;

/// Checks that a column round-trips, and returns the ID of the encoding that was chosen.
fn check(values: &[String], times: Option<&[i64]>) -> u8 {
    let (mut sink, values) = (Sink::default(), values.iter().map(String::as_str).collect::<Vec<_>>());
    let is_timed = times.is_some_and(|times| sink.push_times(&values, times));
    if !is_timed {
        sink.push(&values);
    }
    let mut columns = Columns::read(sink.parts().map(|part| LazyFrame::plain(part.bytes.clone()))).unwrap();
    let mut kinds = std::collections::HashMap::new();
    for (place, value) in values.iter().enumerate() {
        let (mut out, time_ns) = (Vec::new(), times.map_or(0, |times| times[place]));
        columns.write(0, place as u32, time_ns, &mut out).unwrap();
        assert_eq!(std::str::from_utf8(&out).unwrap(), *value);
        let kind = columns.kind(0, place as u32).unwrap();
        assert!(kind.is_none() || kinds.insert(kind, *value).is_none_or(|known| known == *value));
        let Content { other, texts } = columns.content(0).unwrap();
        let is_there = |byte: &u8| other.contains(byte) || texts.iter().any(|text| text.contains(byte));
        assert!(out.iter().all(is_there), "{value}");
    }
    assert!(columns.write(0, values.len() as u32, 0, &mut Vec::new()).is_err());
    let kinds = &mut Reader::new(&sink.parts()[0].bytes);
    kinds.u32().unwrap();
    kinds.u8().unwrap()
}

#[test]
fn each_kind_of_column_finds_its_form() {
    let of = |write: fn(u64) -> String| check(&(0..600).map(write).collect::<Vec<_>>(), None);
    let spread = |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    assert_eq!(of(|_| "same".to_owned()), CONSTANT);
    assert_eq!(of(|n| "x".repeat(n as usize)), TEXTS);
    assert_eq!(of(|n| (n * n).to_string()), NUMBERS);
    assert_eq!(of(|n| format!("{n:06}")), NUMBERS);
    assert_eq!(of(|n| (u64::MAX - n * n).to_string()), NUMBERS);
    assert_eq!(of(|n| format!("pod{n}ms")), NUMBERS | AFFIXES);
    assert_eq!(of(|n| ["GET", "POST"][n as usize % 2].to_owned()), DICTIONARY);
    let ids: Vec<String> = (1..600).map(|n| format!("{:016x}", spread(n))).collect();
    assert_eq!(check(&ids, None), HEX);
    assert_eq!(check(&ids.iter().map(|id| id.to_uppercase()).collect::<Vec<_>>(), None), CAPITAL_HEX);
    assert_eq!(check(&ids.iter().map(|id| format!("é_{id}")).collect::<Vec<_>>(), None), HEX | AFFIXES);
    let uuid = |id: &String| format!("{}-{}-{}-{}-{}", &id[..8], &id[8..12], &id[12..], &id[2..6], &id[4..]);
    let uuids: Vec<String> = ids.iter().map(uuid).collect();
    assert_eq!(check(&uuids, None), UUIDS);
}

#[test]
fn indexes_of_any_dictionary_fit() {
    for count in [2u64, 255, 256, 257, 65_535, 65_536] {
        let text = |n: u64| format!("{}x", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let texts = (0..2 * count).map(|n| text(n / 2)).chain([text(0)]);
        assert_eq!(check(&texts.collect::<Vec<_>>(), None), DICTIONARY, "{count}");
    }
}

#[test]
fn times_are_told_by_those_of_rows() {
    let texts: Vec<String> = (0..60).map(|n| format!("2025-11-24T10:00:{n:02}.12{}Z", n % 10)).collect();
    let times: Vec<i64> = (0..60).map(|n| 1_763_978_400_125_000_000 + n * 1_000_000_000).collect();
    assert_eq!(check(&texts, Some(&times)), TIMES);
    assert_eq!(check(&texts, Some(&vec![i64::MIN; 60])), TIMES);
    let mixed = [&texts[..], &["2025-02-30T10:00:00.120Z".to_owned()]].concat();
    assert_eq!(check(&mixed, Some(&[0; 61])), TEXTS);
}

proptest! {
    #[test]
    fn any_column_comes_back(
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
    fn garbage_is_an_error_and_no_panic(
        parts in prop::collection::vec(prop::collection::vec(prop_oneof![0..9u8, any::<u8>()], 0..60), PARTS),
    ) {
        let mut parts = parts.into_iter();
        if let Ok(mut columns) = Columns::read(std::array::from_fn(|_| LazyFrame::plain(parts.next().unwrap_or_default()))) {
            for column in 0..columns.columns.len() as u32 {
                let _ = (0..9).try_for_each(|at| columns.write(column, at, 7, &mut Vec::new()));
                let _ = (0..9).try_for_each(|at| columns.kind(column, at).map(drop));
                let _ = columns.content(column);
            }
        }
    }
}
