//! Fuzzes the parser with mutated queries. The parser must not panic, must report positions inside the input,
//! and must parse its own printed output. It must also agree with the recorded results of another parser.
//!
//! `FUZZ_TEXTS` sets the number of inputs and `FUZZ_SEED` the seed. The same seed generates the same inputs.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a panic fails the test, and the test prints statistics"
)]

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tricord_promql::format::pretty;
use tricord_promql::json::to_json;
use tricord_promql::parser::{ParserOptions, parse, parse_selector};

/// Number of inputs if `FUZZ_TEXTS` is not set.
const DEFAULT_INPUT_COUNT: u64 = 60_000;

/// The seed queries. Together they cover every grammar rule.
const CORPUS: &[&str] = &[
    "up",
    "a:b:c{job=\"x\",le!='1',n=~`a.*`,m!~\"[x-z]+\",}",
    "{__name__=~\"node_.+\",\"quoted.label\"='v'}",
    "{\"my.metric\", a!=\"\"}",
    "sum by (a, b) (rate(http_requests_total{code=~\"5..\"}[5m]))",
    "sum(x) without (instance)",
    "avg without () (x)",
    "topk(3, count by (a) (x))",
    "quantile(0.9, x) by (\"a.b\")",
    "count_values(\"version\", build)",
    "limitk(2, x)",
    "limit_ratio(-0.5, x)",
    "histogram_quantile(0.99, sum by (le) (rate(h_bucket[10m] offset 1h)))",
    "label_replace(x, \"dst\", \"$1-$2\", \"src\", \"(.*):(.*)\")",
    "label_join(x, 'dst', ',', 'a', 'b')",
    "a + b * c ^ d ^ e % f - -g",
    "-a ^ 2 == bool 1",
    "a / on (x, y) group_left (z) b",
    "a * ignoring (x) group_right b",
    "a and on () b or c unless ignoring (d) e",
    "a > bool b != c",
    "a atan2 b",
    "a </ 0.5 >/ 0.1",
    "a + fill (0) b",
    "a + on (x) fill_left (1) fill_right (-1) b",
    "x offset 5m",
    "x offset -1h30m @ 1609746000.5",
    "x[5m] @ start() offset 1w",
    "max_over_time(rate(x[5m])[1h:1m] @ end())",
    "deriv(x[1h:] offset 1y2d)",
    "x[5m + 1m] offset (step() * 2)",
    "x[min_of(step(), 1h):max_of(range(), 10)]",
    "rate(x[5m] anchored) + delta(x[5m] smoothed)",
    "info(x, {a=\"b\"})",
    "1 + 0x1F - 1e-3 * .5 / 5. % 1_000 + Inf - NaN + 1h30m5ms",
    "time() - start() + end() + step() + range() + pi()",
    "\"a string\\n\\x41\\u00e9\\\"\"",
    "'single \\' quoted'",
    "`raw \\`",
    "((x))",
    "# a comment\nx # another\n+ y",
    "sum(sum(sum(sum(sum(x)))))",
    "absent(x{a=\"b\"}) or vector(1)",
    "sort_desc(clamp(x, 0, 1))",
    "by + offset + sum{bool=\"a\"}",
    "round(x, 0.1) <= 3",
    "+x - +1",
    "predict_linear(x[1h], 4 * 3600) < 0",
];

/// Tokens and partial tokens that mutations insert.
const TOKENS: &[&str] = &[
    "(",
    ")",
    "[",
    "]",
    "{",
    "}",
    ",",
    ":",
    "=",
    "=~",
    "!~",
    "!=",
    "==",
    "<",
    ">=",
    "</",
    ">/",
    "+",
    "-",
    "*",
    "/",
    "%",
    "^",
    "@",
    "\"",
    "'",
    "`",
    "\\",
    "\\x",
    "#",
    "\n",
    "\r",
    "\t",
    " ",
    "0",
    "1",
    "5m",
    "1h30m",
    "0x",
    "1e",
    "1e+",
    ".",
    "_",
    "1_",
    "Inf",
    "nan",
    "by",
    "without",
    "on",
    "ignoring",
    "group_left",
    "group_right",
    "bool",
    "offset",
    "and",
    "or",
    "unless",
    "atan2",
    "fill",
    "anchored",
    "start()",
    "end",
    "step()",
    "é",
    "\u{0}",
    "\u{feff}",
    "😀",
    "sum",
    "rate",
    "x",
    "\\u12",
    "\\400",
    "$",
    "~",
    "!",
    ";",
    "&",
    "|",
    "99999999999999999999",
    "1e999",
    "9223372036854775808y",
];

/// Generates mutated queries. A seed reproduces a run.
struct QueryMutator(SmallRng);

impl QueryMutator {
    fn new(seed: u64) -> Self {
        Self(SmallRng::seed_from_u64(seed))
    }

    fn random_index(&mut self, end: usize) -> usize {
        self.0.random_range(0..end)
    }

    fn pick(&mut self, list: &[&'static str]) -> &'static str {
        list[self.random_index(list.len())]
    }

    /// Returns a random character boundary in `text`.
    fn random_offset(&mut self, text: &str) -> usize {
        text.floor_char_boundary(self.random_index(text.len() + 1))
    }

    fn random_span(&mut self, text: &str) -> std::ops::Range<usize> {
        let (a, b) = (self.random_offset(text), self.random_offset(text));
        a.min(b)..a.max(b).min(a.min(b) + 24).max(a.min(b))
    }

    /// Applies one to four mutations to a query from the corpus.
    fn next_input(&mut self) -> String {
        let mut text = self.pick(CORPUS).to_owned();
        for _ in 0..=self.random_index(4) {
            let span = self.random_span(&text);
            let span = if text.is_char_boundary(span.end) { span } else { span.start..span.start };
            match self.random_index(7) {
                0 => text.replace_range(span, ""),
                1 => text.insert_str(span.start, self.pick(TOKENS)),
                2 => {
                    let doubled = text[span.clone()].to_owned();
                    text.insert_str(span.start, &doubled);
                }
                3 => text.replace_range(span, self.pick(TOKENS)),
                4 => {
                    let donor = self.pick(CORPUS);
                    let from = self.random_offset(donor);
                    text.replace_range(span.start.., &donor[from..]);
                }
                5 => text = format!("{}({text})", self.pick(&["sum", "rate", "abs", "", "-", "scalar"])),
                _ => {
                    let mut bytes = std::mem::take(&mut text).into_bytes();
                    if !bytes.is_empty() {
                        let offset = self.random_index(bytes.len());
                        bytes[offset] = self.0.random();
                    }
                    text = String::from_utf8_lossy(&bytes).into_owned();
                }
            }
        }
        text
    }
}

fn env_number(name: &str, default: u64) -> u64 {
    let text = std::env::var(name).unwrap_or_default();
    if text.is_empty() {
        default
    } else {
        text.parse().unwrap_or_else(|_| panic!("{name}={text}: expected a number"))
    }
}

fn options_from_bits(bits: u64) -> ParserOptions {
    ParserOptions {
        experimental_functions: bits & 1 == 0,
        duration_expressions: bits & 2 == 0,
        extended_range_modifiers: bits & 4 == 0,
        binop_fill: bits & 8 == 0,
    }
}

/// Asserts the invariants that apply to every input, and returns whether `text` is a valid query.
fn check_invariants(text: &str) -> bool {
    let _ = parse_selector(text);
    match parse(text, &ParserOptions::default()) {
        Ok(expr) => {
            for printed in [expr.to_string(), pretty(&expr)] {
                let reparsed = parse(&printed, &ParserOptions::default());
                assert_eq!(reparsed.as_ref(), Ok(&expr), "{text:?} is printed as {printed:?}");
            }
            expr.walk(&mut |node| {
                let (start, end) = (node.pos.start as usize, node.pos.end as usize);
                assert!(
                    start <= end && text.get(start..end).is_some(),
                    "{text:?}: invalid position {start}..{end}"
                );
            });
            assert!(to_json(&expr).is_object(), "{text:?}");
            true
        }
        Err(error) => {
            let (start, end) = (error.pos.start as usize, error.pos.end as usize);
            assert!(
                start <= end && end <= text.len(),
                "{text:?}: invalid position {start}..{end} for {error}"
            );
            assert!(!error.message.is_empty(), "{text:?}");
            if let Some((line, column)) = error.place {
                assert!(line as usize <= text.matches('\n').count() + 1 && column >= 1, "{text:?}: {error}");
            }
            false
        }
    }
}

#[test]
fn mutated_queries_round_trip_or_fail_cleanly() {
    let (seed, input_count) = (env_number("FUZZ_SEED", 1), env_number("FUZZ_TEXTS", DEFAULT_INPUT_COUNT));
    let mut mutator = QueryMutator::new(seed);
    let mut valid_count = 0;
    for _ in 0..input_count {
        let text = mutator.next_input();
        valid_count += u64::from(check_invariants(&text));
        // With features disabled, only check that the parser does not panic.
        let _ = parse(&text, &options_from_bits(mutator.0.random()));
    }
    println!("seed {seed}: {input_count} inputs, {valid_count} valid queries");
    assert!(valid_count > input_count / 20, "too few inputs are valid queries; check the corpus");
}

#[test]
fn corpus_parses() {
    for text in CORPUS {
        assert!(parse(text, &ParserOptions::default()).is_ok(), "{text}");
        check_invariants(text);
    }
}

/// Each line has a mutated query and its printed form. The `promql-parser` crate 0.11.1 read both alike.
const REFERENCE_QUERIES: &str = include_str!("reference_queries.jsonl");

#[test]
fn agrees_with_reference_parser() {
    for line in REFERENCE_QUERIES.lines() {
        let (text, printed): (String, String) = serde_json::from_str(line).unwrap();
        let expr = parse(&text, &ParserOptions::default());
        assert_eq!(expr.map(|expr| expr.to_string()), Ok(printed), "{text:?}");
    }
}
