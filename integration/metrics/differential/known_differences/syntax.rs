//! Known differences in the accepted syntax and in parse errors.

use tricord_promql::ast::ExprKind;

use super::{KnownDifference, is_count_values};

pub(super) const SYNTAX_DIFFERENCES: &[KnownDifference] = &[
    KnownDifference {
        name: "an empty query has no position",
        since: "2.48.0",
        note: "#12152: positions in annotations and errors; an empty query reports an unknown position",
        explains: |case| {
            case.both_reject(
                &["unknown position: parse error: no expression found"],
                &["1:1: parse error: no expression found"],
            )
        },
    },
    KnownDifference {
        name: "numbers with underscores",
        since: "2.54.0",
        note: "#12821: accept underscores in literal numbers; the lexer now detects invalid numbers",
        explains: |case| {
            case.both_reject(
                &["bad number or duration syntax", "error parsing number"],
                &["bad number or duration syntax", "error parsing number", "unexpected number"],
            )
        },
    },
    KnownDifference {
        name: "numbers and durations are interchangeable",
        since: "2.54.0",
        note: "#9138: float literal numbers and durations are now interchangeable",
        explains: |case| {
            case.tricord_parses_further()
                && case.prometheus_rejects(&[
                    "unexpected duration",
                    "unexpected number",
                    "missing unit character in duration",
                    // In 2.42, an argument cannot start with a duration.
                    "trailing commas",
                ])
        },
    },
    KnownDifference {
        name: "durations are expressions",
        since: "3.4.0",
        note: "#16249: allow arithmetic operations in durations; on by default since 3.14.0 (#19033)",
        explains: |case| {
            case.tricord_parses_further()
                && case.prometheus_rejects(&[
                    "expected duration",
                    "bad duration syntax",
                    "not a valid duration string",
                    "in subquery or range, expected",
                    "in subquery selector, expected",
                ])
        },
    },
    KnownDifference {
        name: "operators that trim native histograms",
        since: "3.11.0",
        note: "commit e8bfcfcf1a: implement </ and >/ operators for trimming native histograms",
        explains: |case| {
            let has_trim_operator = ["</", ">/"].iter().any(|op| case.query.contains(op));
            has_trim_operator && case.prometheus_rejects(&["<op:<>", "<op:>>", "<op:/>"])
        },
    },
    KnownDifference {
        name: "tokens after a duration in brackets",
        since: "3.6.0",
        note: "#16777: with step(), min() and max() of durations, the lexer requires a colon after the range",
        explains: |case| case.both_reject(&["expected ':'"], &["unexpected colon"]),
    },
    KnownDifference {
        name: "strings in parentheses",
        since: "3.7.0",
        note: "#16896: constant expressions are no longer wrapped as step invariant, which failed for a \
             string in parentheses",
        explains: |case| {
            case.prometheus_rejects(&["unexpected result in StepInvariantExpr evaluation"])
                && case.has_root(|kind| matches!(kind, ExprKind::String(_)))
        },
    },
    KnownDifference {
        name: "errors print the @ token as its symbol",
        since: "3.8.0",
        note: "commit 8d4876f944: add string representation for AT token",
        explains: |case| case.both_reject(&["<op:@>"], &["<Item 57385>"]),
    },
    KnownDifference {
        name: "quoted names",
        since: "3.0.0",
        note: "UTF-8 support: metric and label names may be quoted",
        explains: |case| {
            // An unquoted name with a colon is now accepted too.
            case.prometheus_rejects(&["unexpected string", "unexpected metric identifier"])
                && case.prometheus_rejects(&["in label matching", "in grouping opts"])
        },
    },
    KnownDifference {
        name: "start(), end(), step() and range() are functions",
        since: "3.12.0",
        note: "#17877: add start(), end(), range(), and step() experimental functions",
        explains: |case| {
            let normalized: String =
                case.query.to_ascii_lowercase().chars().filter(|c| !c.is_ascii_whitespace()).collect();
            case.tricord_parses_further()
                && case.prometheus_rejects(&["unexpected \"(\"", "unknown function with name"])
                && ["start(", "end(", "step(", "range("].iter().any(|call| normalized.contains(call))
        },
    },
    KnownDifference {
        name: "regular expressions in errors",
        since: "2.52.0",
        note: "#13461: patterns are parsed before they are anchored, so errors show them without the anchors",
        explains: |case| case.both_reject(&["error parsing regexp"], &["error parsing regexp"]),
    },
    KnownDifference {
        name: "any label name in label_replace and count_values",
        since: "3.3.0",
        note: "#15974: allow UTF-8 labels in label_replace(); count_values has accepted them since 3.0.0",
        explains: |case| {
            case.prometheus_rejects(&["invalid destination label name", "invalid source label name"])
                || case.has_node(is_count_values) && case.prometheus_rejects(&["invalid label name"])
        },
    },
];
