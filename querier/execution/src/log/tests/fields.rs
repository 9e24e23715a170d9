//! Checks that queries on token columns return what the parsers extract from the text of each line.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::*;

const SEEDS: u64 = 24;
const LINES_PER_SEED: i64 = 300;

/// Includes keys that collide after flattening or sanitizing, and the names of a stream label and of metadata.
const KEYS: [&str; 12] = ["a", "a", "b", "n", "n", "a_b", "a.b", "k8s", "9", "é", "service_name", "result"];
const NUMBERS: [&str; 9] = ["0", "7", "12", "500", "31337", "-3", "1.5", "1.50", "2e3"];
const WORDS: [&str; 8] = ["x", "ok", "u4711", "u4712", "5ms", "true", "null", "2027-01-02T03:04:05Z"];
const STRINGS: [&str; 9] =
    ["", "x y", "q\\\"r", "\\u00754711", "a\\nb", "\\q", "é=1", "{1}", "2027-01-02 03:04:05"];
const JSON_VALUES: [&str; 9] =
    ["true", "false", "null", "[]", "[1,\"x\"]", "[{\"b\":2}]", "{}", "007", "NaN"];

const PARSERS: [&str; 9] = [
    "json",
    r#"json a, n, a_b="a.b", result"#,
    r#"json a, n, b="a[0]""#,
    "logfmt",
    "logfmt --strict",
    "logfmt --keep-empty",
    r#"logfmt a, n, a_b="b""#,
    r#"pattern "<a> <b> <n> <_>""#,
    r#"pattern "<_>a=<a> <n>""#,
];

/// Queries in which each parser replaces `PARSER`.
const METRIC_TEMPLATES: [&str; 9] = [
    r#"sum by (a, a_b) (count_over_time({service_name=~".+"} PARSER | __error__="" [1m]))"#,
    r#"sum by (n, __error__) (count_over_time({service_name=~".+"} PARSER [1m]))"#,
    r#"sum by (b, k8s, _9) (count_over_time({service_name=~".+"} PARSER | drop __error__ | a!="x" [1m]))"#,
    r#"sum by (__error__) (count_over_time({service_name=~".+"} PARSER | n > 5 or a="ok" [1m]))"#,
    r#"sum by (a) (count_over_time({service_name=~".+"} PARSER | n >= 7 and b!="" [1m]))"#,
    r#"sum by (result) (count_over_time({service_name=~".+"} |= "7" PARSER | result=~"ok|x" | __error__="" [1m]))"#,
    r#"sum by (a, service_name) (sum_over_time({service_name=~".+"} PARSER | unwrap n | __error__="" [1m]))"#,
    r#"last_over_time({service_name=~".+"} PARSER | n < 600 | unwrap n | __error__="" [1m]) by (n)"#,
    r#"count_over_time({service_name="pay"} PARSER | __error__="" | keep a, n [1m])"#,
];
const LINE_FILTERS: [&str; 7] = [
    r#"| a="u4711""#,
    r#"| n="31337""#,
    r#"| result="u4712""#,
    r#"| a="" | n > 10"#,
    r#"| a_b=~"q.r|x y" | line_format "{{.n}}""#,
    r#"| service_name="pay" | b!="x""#,
    r#"| n >= 500 or b="true""#,
];

/// A shape of lines: its text, and the values from which each placeholder `%` draws.
struct LineShape {
    text: String,
    choices: Vec<Vec<&'static str>>,
}

impl LineShape {
    fn random(rng: &mut StdRng) -> Self {
        let mut shape = Self { text: String::new(), choices: Vec::new() };
        let field_count = *[2, 4, 14, 18].choose(rng).unwrap();
        match rng.random_range(0..5) {
            0..3 => shape.push_object(rng, field_count),
            3 => (0..field_count).for_each(|_| shape.push_pair(rng)),
            _ => {
                (0..3).for_each(|_| shape.push_value(rng, "% ", &[&NUMBERS, &WORDS]));
                shape.push_pair(rng);
            }
        }
        shape
    }

    fn push_value(&mut self, rng: &mut StdRng, text: &str, kinds: &[&[&'static str]]) {
        // Most columns have one type.
        let values = if rng.random_bool(0.8) { kinds.choose(rng).unwrap().to_vec() } else { kinds.concat() };
        let count = rng.random_range(1..5);

        self.text.push_str(text);
        self.choices.push(values.choose_multiple(rng, count).copied().collect());
    }

    fn push_object(&mut self, rng: &mut StdRng, field_count: usize) {
        let space = if rng.random_bool(0.2) { " " } else { "" };
        self.text.push('{');
        for index in 0..field_count {
            let comma = if index > 0 { "," } else { "" };
            self.text.push_str(&format!("{comma}{space}\"{}\":{space}", KEYS.choose(rng).unwrap()));
            match rng.random_range(0..12) {
                0 => self.push_object(rng, 2),
                1 => self.push_value(rng, "%", &[&JSON_VALUES, &NUMBERS]),
                2..6 => self.push_value(rng, "%", &[&NUMBERS]),
                _ => self.push_value(rng, "\"%\"", &[&NUMBERS, &WORDS, &WORDS, &STRINGS]),
            }
        }
        self.text.push('}');
    }

    fn push_pair(&mut self, rng: &mut StdRng) {
        self.text.push_str(KEYS.choose(rng).unwrap());
        match rng.random_range(0..20) {
            0 => self.push_value(rng, "=% ", &[&STRINGS]),
            1..6 => self.push_value(rng, "=\"%\" ", &[&WORDS, &STRINGS]),
            _ => self.push_value(rng, "=% ", &[&NUMBERS, &WORDS]),
        }
    }

    fn line(&self, rng: &mut StdRng) -> String {
        let mut line = String::new();
        for (index, text) in self.text.split('%').enumerate() {
            line.push_str(text);
            line.push_str(self.choices.get(index).map_or("", |values| values.choose(rng).unwrap()));
        }
        line
    }
}

fn write_random_lines(node: &TestStore, seed: u64) {
    let rng = &mut StdRng::seed_from_u64(seed);
    let shapes: Vec<LineShape> = (0..rng.random_range(1..6)).map(|_| LineShape::random(rng)).collect();
    let has_metadata = rng.random_bool(0.3);
    let has_truncated_lines = rng.random_bool(0.5);

    let mut chunk = LogsWriter::new();
    for index in 0..LINES_PER_SEED {
        let mut line = shapes.choose(rng).unwrap().line(rng);
        if has_truncated_lines && rng.random_bool(0.03) {
            line.truncate(line.floor_char_boundary(rng.random_range(0..line.len())));
        }

        let metadata = [("result", *WORDS.choose(rng).unwrap())];
        let metadata = if has_metadata && index % 2 == 0 { &metadata[..] } else { &[] };
        let time_ns = START_NS + index * MINUTE_NS / LINES_PER_SEED;
        chunk.push(
            &[("service_name", SERVICES[index as usize % 2])],
            &LogRow { time_ns, line: &line, metadata },
        );
    }
    node.write_chunk(chunk);
}

#[test]
fn columns_give_the_same_results_as_the_text() {
    for seed in 0..SEEDS {
        let node = TestStore::new();
        write_random_lines(&node, seed);

        for parser in PARSERS {
            // `decolorize` changes none of the lines, but makes storage rebuild them all.
            let columns = format!("| {parser}");
            let text = format!("| decolorize | {parser}");

            for template in METRIC_TEMPLATES {
                let run = |stages: &str| node.series(&template.replace("PARSER", stages));
                assert_eq!(run(&columns), run(&text), "seed {seed}: {parser} in {template}");
            }
            for filter in LINE_FILTERS {
                let run = |stages: &str| {
                    node.lines(&format!(r#"{{service_name=~".+"}} {stages} {filter}"#), 20, false, None)
                };
                assert_eq!(run(&columns), run(&text), "seed {seed}: {parser} {filter}");
            }
        }
    }
}

#[test]
fn repeated_queries_of_flushed_lines_share_their_decompressed_columns() {
    let node = TestStore::new();
    let mut chunk = LogsWriter::new();
    for index in 0..2_000 {
        let fields = (0..20).map(|field| format!(r#""f{field}":"v{}x{}""#, index * field % 97, index % 13));
        let line = format!("{{{}}}", Vec::from_iter(fields).join(","));
        chunk.push(
            &[("service_name", "pay")],
            &LogRow { time_ns: START_NS + index, line: &line, metadata: &[] },
        );
    }
    node.write_chunk(chunk);

    let read_pages = || [true, false].map(|forward| node.lines(r#"{service_name="pay"}"#, 5, forward, None));
    let expected = read_pages();
    node.store.flush().unwrap();

    let cache_bytes = || node.store.stats().read_cache_bytes;
    node.lines(r#"{service_name="pay"}"#, 2_000, true, None);
    let without_columns = cache_bytes();

    assert_eq!(read_pages(), expected);
    assert!(cache_bytes() > without_columns + 20 * 2_000, "{} and {without_columns} bytes", cache_bytes());
    assert_eq!(read_pages(), expected);
}
