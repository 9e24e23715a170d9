//! Tests of clustering, and of patterns as line filters.

use proptest::prelude::*;
use tricord_logql::ast::Expr;
use tricord_logql::pipeline::{Pipeline, RequiredLabels};

use super::*;

#[test]
fn replaces_differing_words_with_wildcards() {
    let mut miner = PatternMiner::new(10_000_000_000);
    for (time, line) in [
        (1, "level=info method=GET took=15ms msg=done"),
        (2, "level=info method=GET took=7ms msg=done"),
        (21, "level=info method=GET took=8ms msg=done"),
        (22, "user 17 has logged in"),
        (23, "user 4 has logged in"),
        (24, "something else altogether"),
        (25, ""),
    ] {
        miner.add("info", line, [(time * 1_000_000_000, 1)]);
    }
    miner.add("warn", "user 4 has logged in", [(0, 1)]);
    let pattern = |text: &str, samples: &[(i64, u64)]| LogPattern {
        level: "info".to_owned(),
        text: text.to_owned(),
        samples: samples.to_vec(),
    };
    let expected = [
        pattern("level=info method=GET took=<_> msg=done", &[(0, 2), (20, 1)]),
        pattern("user <_> has logged in", &[(20, 2)]),
    ];
    assert_eq!(miner.into_patterns(10), expected);
}

/// Returns whether `|> pattern` selects the line.
fn is_selected(pattern: &str, line: &str) -> bool {
    let query = format!("{{a=\"b\"}} |> `{pattern}`");
    let Expr::Log(log) = tricord_logql::parse(&query).unwrap() else { panic!("{query}") };
    let filters = Pipeline::new(&log, None, &RequiredLabels::All, 0).unwrap().take_line_filters();
    filters.iter().all(|filter| filter.matches(line))
}

/// Returns the patterns for two copies of each line, after checking that each pattern selects the lines it
/// counts.
fn mine<T: AsRef<str>>(lines: &[T]) -> Vec<String> {
    let mut miner = PatternMiner::new(1_000_000_000);
    for (second, line) in (0_i64..).zip(lines) {
        miner.add("", line.as_ref(), [(second * 1_000_000_000, 2)]);
    }
    let patterns = miner.into_patterns(usize::MAX);
    for pattern in &patterns {
        for (second, _) in &pattern.samples {
            let line = lines[*second as usize].as_ref();
            assert!(is_selected(&pattern.text, line), "{:?} does not match {line:?}", pattern.text);
        }
    }
    patterns.into_iter().map(|pattern| pattern.text).collect()
}

#[track_caller]
fn check(lines: &[&str], expected: &[&str]) {
    assert_eq!(mine(lines), expected);
}

#[test]
fn whitespace_is_preserved() {
    check(&["INFO  job 1\tdone ", "INFO  job 2\tdone "], &["INFO  job <_>\tdone "]);
    check(&["failed\n\tat line 1", "failed\n\tat line 2"], &["failed\n\tat line <_>"]);
    check(&[" job 1", "job  2"], &[" job 1", "job  2"]);
}

#[test]
fn escapes_text_that_resembles_a_capture() {
    check(&["wrote <div> in 1ms", "wrote <div> in 2ms"], &["wrote <div<_> in <_>"]);
    check(&["wrote <p><_><_></p> <1> <>"], &["wrote <p<_></p> <1> <>"]);
}

#[test]
fn keeps_distinct_statements_separate() {
    for lines in [
        ["<_> <_> <_> cache cleared", "<_> <_> <_> server started"],
        ["<_> INFO [main] app cache cleared", "<_> INFO [main] app server started"],
        ["level=<_> at=<_> msg=\"cache cleared\"", "level=<_> at=<_> msg=\"server started\""],
        [r#"{"at":<_>,"msg":"cache cleared","n":<_>}"#, r#"{"at":<_>,"msg":"server started","n":<_>}"#],
        ["user created", "user deleted"],
    ] {
        check(&lines, &lines);
    }
    check(&["user ann logged in", "user bob logged in"], &["user <_> logged in"]);
}

#[test]
fn long_lines_are_counted() {
    for tail in ["word ".repeat(1000), "x".repeat(200_000)] {
        let patterns = mine(&[format!("dump 1 of {tail}"), format!("dump 22 of {tail}!")]);
        let [pattern] = patterns.as_slice() else { panic!("{patterns:?}") };
        assert!(pattern.starts_with("dump <_> of ") && pattern.ends_with(WILDCARD), "{pattern}");
    }
}

#[test]
fn counts_clusters_beyond_the_candidate_limit() {
    let words = (1..=2 * MAX_CANDIDATES).map(|length| "a".repeat(length));
    let lines: Vec<String> = words.map(|word| format!("job {word} {word}")).collect();
    assert_eq!(mine(&lines).len(), lines.len());
}

proptest! {
    #[test]
    fn every_pattern_matches_its_lines(lines in prop::collection::vec("job a( |\t|=|<|>|_|a|é|1|<_>|<b>){0,6}", 1..12)) {
        mine(&lines);
    }
}
