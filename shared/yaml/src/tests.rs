//! Tests of reading and writing.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use tricord_model::text::decode_text;

use crate::{Error, OrderedValue, from_str, to_string};

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Endpoint {
    name: String,
    port: Option<u16>,
    labels: BTreeMap<String, String>,
    backups: Vec<Endpoint>,
}

fn load(bytes: &[u8]) -> Result<Endpoint, Error> {
    from_str(&decode_text(bytes).unwrap())
}

#[test]
fn encodings_and_document_markers_do_not_change_the_value() {
    let expected = Endpoint { name: "é🙂".to_owned(), port: Some(80), ..Endpoint::default() };
    for text in [
        "name: é🙂\nport: 80\n",
        "name: é🙂\r\nport: 80\r\n",
        "\u{feff}name: é🙂\nport: 80",
        "---\nname: é🙂\nport: 80\n---\n# end\n",
        "---\n# header\n---\n\u{feff}name: é🙂\nport: 80\n...\n",
        "name: é🙂\nport:\t80\n",
        "<<: {name: é🙂}\nport:\t80\n---\n",
    ] {
        let marked = format!("\u{feff}{text}");
        let little_endian: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), little_endian.as_slice(), big_endian.as_slice()] {
            assert_eq!(load(bytes).as_ref(), Ok(&expected), "{text:?}");
        }
    }
}

#[test]
fn file_without_document_is_empty() {
    for text in ["", "\u{feff}", "# port: 80\n", "---\n", "---\n# port: 80\n---\n"] {
        assert_eq!(from_str::<Endpoint>(text), Ok(Endpoint::default()), "{text:?}");
        assert_eq!(from_str::<Option<Endpoint>>(text), Ok(None), "{text:?}");
    }
}

#[test]
fn merge_keys_supply_defaults() {
    let merged = load(b"backups:\n- &first {name: a, port: 80}\n- <<: *first\n  name: b\n").unwrap();
    assert_eq!(merged, load(b"backups: [{name: a, port: 80}, {name: b, port: 80}]").unwrap());
}

#[test]
fn expected_type_determines_the_meaning_of_a_scalar() {
    for (text, equivalent) in [
        ("name: 0x10\nport: 0x10\n", "{name: '0x10', port: 16}"),
        (
            "labels: {a: 1.10, b: true, c: ~, d: null, 5: 007, null: x}",
            "labels: {a: '1.10', b: 'true', c: '~', d: 'null', '5': '007', 'null': x}",
        ),
        ("name:\nport:\nlabels:\nbackups:\n", "{}"),
        ("name: !!str 5\nport: !!int 5\n", "{name: '5', port: 5}"),
    ] {
        assert_eq!(load(text.as_bytes()).unwrap(), load(equivalent.as_bytes()).unwrap(), "{text}");
    }
}

#[test]
fn untyped_scalars_follow_yaml_1_2() {
    let numbers = from_str("[1, -1, +1, 0o17, -0x10, 0b11, 1e3, 1.5]");
    assert_eq!(numbers, Ok(json!([1, -1, 1, 15, -16, 3, 1000.0, 1.5])));
    assert_eq!(from_str("[.inf, -.INF]"), Ok([f64::INFINITY, f64::NEG_INFINITY]));

    let others = from_str("[007, '1', 1s, yes, True, ~, a b, 1_000, inf, 18446744073709551616]");
    let expected =
        json!(["007", "1", "1s", "yes", true, null, "a b", "1_000", "inf", "18446744073709551616"]);
    assert_eq!(others, Ok(expected));
}

#[test]
fn nonstandard_syntax_works_with_merge_keys_and_document_markers() {
    for (text, expected) in [
        ("a: [\n  {name: \"x\"},\n]\n", json!([{"name": "x"}])),
        ("a:\n  b: {\nc: d\n}\n", json!({"b": {"c": "d"}})),
        ("a:\n  b: [\n\t'x\ty',\n\t{c: d},\n\t]\n", json!({"b": ["x\ty", {"c": "d"}]})),
        ("a: \"first\nsecond\"# comment\n", json!("first second")),
        ("a: [# one\n '\"#x',# two\n y]# three\n", json!(["\"#x", "y"])),
        ("a: |-# comment\n  'x'#y\n", json!("'x'#y")),
        ("a:\n|\n x\n", json!("x\n")),
        ("a: {b: -, c: |, d: > 1, e: [-]}\n", json!({"b": "-", "c": "|", "d": "> 1", "e": ["-"]})),
        ("a:\n  b: &key c\n  *key: d\n", json!({"b": "c", "c": "d"})),
        ("a: \"\u{7f}\u{92}\"\n", json!("\u{7f}\u{92}")),
    ] {
        let file = format!("<<: {{merged: 1}}\n{text}---\n");
        assert_eq!(from_str(&file), Ok(json!({"a": expected, "merged": 1})), "{text}");
    }
}

#[test]
fn wrong_indentation_outside_brackets_is_an_error() {
    for text in ["a:\n  b: 1\n\tc: 2\n", "a:\n b: [\n\tx]\n\tc: []\n", "expr: a\n| json\n"] {
        assert!(from_str::<Value>(text).is_err(), "{text}");
    }
}

#[test]
fn work_for_nonstandard_syntax_is_limited() {
    let targets = "\t'localhost:9100',\n".repeat(10_000);
    assert!(from_str::<Value>(&format!("a:\n  b: [\n{targets}]")).is_ok());

    let error = from_str::<Value>(&"- 'x'# comment\n".repeat(10_000)).unwrap_err();
    assert!(error.to_string().starts_with("comments must be separated"), "{error}");
    assert!(from_str::<Value>(&"[']', ".repeat(100_000)).is_err());
}

#[test]
fn errors_have_a_line_and_a_column() {
    let cases: [(&[u8], &str, &str); 8] = [
        (b"port: 1\nport: 2\n", "duplicate key port", "line 2 column 1"),
        (b"labels:\n  a: x\n  'a': y\n", "labels: duplicate key a", "line 3 column 3"),
        (b"name: a\nprot: 1\n", "unknown field `prot`", "line 2 column 1"),
        (b"backups:\n- {}\n- port: many\n", "backups[1].port: invalid type", "line 3 column 3"),
        (b"backups: [[a]]", "backups[0]: invalid type: sequence", "line 1 column 11"),
        (b"name: a\n---\nport: 1\n", "unexpected second YAML document", "line 3 column 1"),
        (b"name: 'a'#\nport: x\n", "port: invalid type", "line 2 column 1"),
        (b"name: a\nport: ]\n", "", "line 2 column 7"),
    ];
    for (bytes, start, end) in cases {
        let error = load(bytes).unwrap_err().to_string();
        assert!(error.starts_with(start) && error.ends_with(end), "{error}");
    }
    let error = from_str::<Value>("name: a\n\0port: 1\n").unwrap_err();
    assert_eq!(error.to_string(), "unexpected NUL character at line 2 column 1");
    assert!(load(b"port:\t80\nlabels: {a: x, a: y}\n").is_err());
    assert!(from_str::<Value>("zone: !env ZONE").is_err());
}

#[test]
fn syntax_errors_name_a_no_break_space() {
    for (text, line) in [("name:\u{a0}a\nport: 80\n", 1), ("labels:\n  a:\u{a0}x\n  b: y\n", 2)] {
        let error = load(text.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("line {line} has a no-break space")), "{error}");
    }
}

#[test]
fn validation_errors_are_located_by_path() {
    let text = "backups:\n- name: a\n- name: b\n  port: 0\n";
    assert_eq!(Error::at_path(text, ["backups", "1", "port"], "zero").to_string(), "zero at line 4 column 3");
    assert_eq!(Error::at_path(text, ["backups", "2"], "zero").to_string(), "zero");
}

#[test]
fn booleans_accept_yaml_1_1_spellings_unless_quoted() {
    assert_eq!(from_str("[yes, On, true, NO, off]"), Ok(vec![true, true, true, false, false]));
    assert!(from_str::<bool>("'yes'").is_err());
}

#[test]
fn written_layout_keeps_the_order_of_keys() {
    let long_key = "k".repeat(129);
    let text = format!(
        "z:\n- name: a\n  rules:\n  - expr: |-\n      a\n\n        / b\n    labels:\n      x: {{}}\n- - 1.0\n  - []\n\
         a: null\n'<<': 1e20\n? {long_key}\n: - true\n"
    );
    assert_eq!(to_string(&from_str::<OrderedValue>(&text).unwrap()).unwrap(), text);
}

#[test]
fn strings_are_quoted_as_libyaml_quotes_them() {
    for (string, expected) in [
        ("sum(up{job=\"é\"}) > -1", "sum(up{job=\"é\"}) > -1"),
        ("yes", "yes"),
        ("", "''"),
        ("null", "'null'"),
        ("true", "'true'"),
        ("1e3", "'1e3'"),
        ("010", "'010'"),
        ("18446744073709551616", "'18446744073709551616'"),
        ("{{ $value }} isn't 0", "'{{ $value }} isn''t 0'"),
        ("a: b", "'a: b'"),
        ("a #b", "'a #b'"),
        ("- a", "'- a'"),
        ("a\n", "|\n  a"),
        (" a\n\n", "|2+\n   a\n"),
        ("a \nb", r#""a \nb""#),
        ("\t\"\u{7f}\u{2028}\u{feff}", r#""\t\"\x7F\L\uFEFF""#),
    ] {
        let value = json!({"key": string});
        let text = to_string(&value).unwrap();

        assert_eq!(text, format!("key: {expected}\n"));
        assert_eq!(from_str(&text), Ok(value));
    }
}
