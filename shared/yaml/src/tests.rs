//! Tests of decoding and deserialization.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_yaml_ng::Value;

use crate::{Error, decode, from_str};

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Endpoint {
    name: String,
    port: Option<u16>,
    labels: BTreeMap<String, String>,
    backups: Vec<Endpoint>,
}

fn load(bytes: &[u8]) -> Result<Endpoint, Error> {
    from_str(&decode(bytes)?)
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
        let little_endian: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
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
fn values_match_libyaml() {
    for text in [
        "name: 0x10\nport: 0x10\nlabels: {a: 1.10, b: true, c: ~, d: null, 5: 007, null: x}\n",
        "name:\nport:\nlabels:\nbackups:\n",
        "name: !!str 5\nport: !!int 5\n",
        "backups: [\n  {name: \"a\"},\n]\n",
        "name: \"first\nsecond\"# comment\n",
    ] {
        assert_eq!(load(text.as_bytes()), Ok(serde_yaml_ng::from_str(text).unwrap()), "{text}");
    }
    let text = "[1, -1, +1, 007, 0o17, 1e3, 1.5, .inf, '1', 1s, yes, True, ~, a b, 1_000]";
    assert_eq!(from_str::<Value>(text), Ok(serde_yaml_ng::from_str(text).unwrap()));
}

#[test]
fn errors_have_a_line_and_a_column() {
    let cases: [(&[u8], &str, &str); 9] = [
        (b"port: 1\nport: 2\n", "duplicate key port", "line 2 column 1"),
        (b"labels:\n  a: x\n  'a': y\n", "labels: duplicate key a", "line 3 column 3"),
        (b"name: a\nprot: 1\n", "unknown field `prot`", "line 2 column 1"),
        (b"backups:\n- {}\n- port: many\n", "backups[1].port: invalid type", "line 3 column 3"),
        (b"backups: [[a]]", "backups[0]: invalid type: sequence", "line 1 column 11"),
        (b"name: a\n---\nport: 1\n", "unexpected second YAML document", "line 3 column 1"),
        (b"name: a\n# caf\xe9\n", "invalid UTF-8", "line 2 column 6"),
        (b"name: a\n\0port: 1\n", "unexpected NUL", "line 2 column 1"),
        (b"name: a\nport: ]\n", "", "line 2 column 7"),
    ];
    for (bytes, start, end) in cases {
        let error = load(bytes).unwrap_err().to_string();
        assert!(error.starts_with(start) && error.ends_with(end), "{error}");
    }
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
