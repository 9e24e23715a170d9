//! Builds the stages that exclude the lines whose `detected_level` is a guess.
//!
//! A record does not store where its level came from, so the stages look for the evidence again. A level is certain if
//! a field of the record names it, or if the line's prefix or one of its own fields names the level. It is also certain
//! if the line has no word from which it could be guessed, because a number or the sender has then set it.

use tricord_model::logs::level::{NameScope, names};
use tricord_model::logs::{DETECTED_LEVEL, LEVEL_NAMES};
use tricord_model::{MatchOp, Matcher, MatcherError};

use crate::ast::{LabelFilter, LabelFormat, LabelValue, LogExpr, Stage};

/// The level of a record for which none was detected.
const UNKNOWN_LEVEL: &str = "unknown";
/// A temporary label with the line, because line filters cannot be combined with `or`.
const LINE_LABEL: &str = "__stored_line__";

/// Each level, with the words that denote it only in the line prefixes of MySQL, PostgreSQL and .NET.
const LEVELS: [(&str, &[&str]); 7] = [
    ("trace", &[]),
    ("debug", &[]),
    ("info", &["note", "log:"]),
    ("warn", &[]),
    ("error", &["fail"]),
    ("critical", &[]),
    ("fatal", &[]),
];
/// The parts of a traceback, from which the ingester guesses the level `error`.
const TRACEBACK: &str = r#"error|exception|traceback|stack_trace|goroutine|panicked|\sat |\sfile ""#;
/// The labels and metadata that state a level, in addition to [`LEVEL_NAMES`].
const LEVEL_FIELDS: [&str; 8] =
    ["Level", "LEVEL", "Severity", "levelname", "level_name", "levelText", "loglevel", "error_severity"];
/// The keys that state a level in a line.
const LEVEL_KEY: &str =
    r"(?:(?:log[._]?|@)?level|level_?(?:name|text)|(?:error_)?severity|severity_?text|lvl|@l)";

/// A color code.
const COLOR: &str = r"\x1b[\[(][0-9;]*[a-z]";
/// The parts of a timestamp, punctuation, and words with a digit, such as IDs and source locations.
const PREFIX_PART: &str = concat!(
    r"[\s.,:;/|<>()\[\]+*#-]|[\w.]*\d\w*|[ap]m|utc|gmt|ces?t|[ecmp][sd]t|",
    "jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec|mon|tue|wed|thu|fri|sat|sun"
);
/// The name of a thread or logger, or the host and program of a syslog file.
const PREFIX_NAME: &str = r"\[[^\]\n]*\]|- \S+ - |\S+ \S+\[\d+\]:";
const QUOTED: &str = r#""(?:[^"\\]|\\.)*""#;

/// Returns the stages that drop a line if `log` could match it because of a guessed or unknown level. `matchers` has
/// the text matchers of `log`.
pub(super) fn guard_stages(log: &LogExpr, matchers: &[&Matcher]) -> Result<Vec<Stage>, MatcherError> {
    let matchers: Vec<&Matcher> =
        matchers.iter().copied().filter(|matcher| matcher.name == DETECTED_LEVEL).collect();
    // A template or a renamed label can select any level.
    let reference_count = log.referenced_labels().into_iter().filter(|name| *name == DETECTED_LEVEL).count();
    let is_read_indirectly = reference_count > matchers.len();

    // The level is metadata, so a negative matcher in the stream selector excludes nothing.
    let in_selector = log.matchers.iter().filter(|matcher| matcher.name == DETECTED_LEVEL);
    let mut stages: Vec<Stage> = in_selector.cloned().map(LabelFilter::Text).map(Stage::Label).collect();

    let is_negative = |matcher: &Matcher| matches!(matcher.op, MatchOp::NotEqual | MatchOp::NotRegex);
    if is_read_indirectly
        || matchers.iter().any(|matcher| is_negative(matcher) && matcher.matches(UNKNOWN_LEVEL))
    {
        stages.push(Stage::Label(text_filter(DETECTED_LEVEL, MatchOp::NotEqual, UNKNOWN_LEVEL)?));
    }

    let mut line_checks = Vec::new();
    for (level, prefix_words) in LEVELS {
        if is_read_indirectly || matchers.iter().any(|matcher| matcher.matches(level)) {
            let words = names(level, NameScope::MarkedWord).chain(prefix_words.iter().copied());
            let words = &Vec::from_iter(words).join("|");
            let is_other_level = text_filter(DETECTED_LEVEL, MatchOp::NotEqual, level)?;
            let is_stated = text_filter(LINE_LABEL, MatchOp::Regex, &statement_pattern(level, words))?;
            let has_no_word = text_filter(LINE_LABEL, MatchOp::NotRegex, &mention_pattern(level, words))?;
            line_checks.push(or(or(is_other_level, is_stated), has_no_word));
        }
    }
    let Some(mut is_certain) = line_checks.into_iter().reduce(and) else { return Ok(stages) };

    is_certain = or(text_filter("severity_number", MatchOp::Regex, "[1-9].*")?, is_certain);
    is_certain = or(text_filter("PRIORITY", MatchOp::Regex, "0|1|2|3|4|5|6|7")?, is_certain);
    // A field with an unknown number does not prevent a guess.
    for name in LEVEL_FIELDS.into_iter().chain(LEVEL_NAMES).filter(|name| !name.contains('.')) {
        is_certain = or(text_filter(name, MatchOp::Regex, ".*[^0-9+-].*")?, is_certain);
    }

    let value = LabelValue::Template("{{__line__}}".to_owned());
    stages.push(Stage::LabelFormat(vec![LabelFormat { label: LINE_LABEL.to_owned(), value }]));
    stages.push(Stage::Label(is_certain));
    Ok(stages)
}

/// Returns the pattern of the lines that state a level.
fn statement_pattern(level: &str, words: &str) -> String {
    let word = format!("(?:{words})[1-9]?");

    // A level in a prefix has capitals or a delimiter. `debug server crashed` is a sentence.
    let capitals = format!(r"(?-i:{})(?:[\s:,\[\])>|\x1b]|$)", word.to_ascii_uppercase());
    let delimited = format!(r"{word}(?:[:\t\x1b]| *[\]>|])");
    let prefix =
        format!(r"(?:{PREFIX_PART}|{COLOR}|{PREFIX_NAME})*(?:\w+\.|\[\w+:)?(?:{capitals}|{delimited})");
    let klog = format!(r"(?-i:{})\d\d\d\d ", level[..1].to_ascii_uppercase());

    let pair = format!(r#"[\w.@-]+=(?:{QUOTED}|[^\s"]*)\s"#);
    let logfmt = format!(r#"(?:{PREFIX_PART}|{COLOR}|{pair})*{LEVEL_KEY}(?:{COLOR})*="?{word}\b"#);

    // Nested objects are skipped, except for the `log.level` of the Elastic Common Schema.
    let flat = format!(r#"[^"{{}}]|{QUOTED}"#);
    let members = (0..3).fold(format!("(?:{flat})*"), |inner, _| format!(r"(?:{flat}|\{{{inner}\}})*"));
    let json = format!(
        r#"\s*\{{{members}(?:"log"\s*:\s*\{{(?:{flat})*)?"{LEVEL_KEY}"\s*:\s*"(?:\\u001b\[[0-9;]*m)*{word}\b"#
    );

    format!("(?i:{prefix}|{klog}|{logfmt}|{json}).*")
}

/// Returns the pattern of the lines from which a level can be guessed.
fn mention_pattern(level: &str, words: &str) -> String {
    let word = format!(r"(?:^|[^a-z]|{COLOR})(?:{words})(?:[^a-z]|$)");
    if level == "error" { format!(".*(?i:{word}|{TRACEBACK}).*") } else { format!(".*(?i:{word}).*") }
}

fn text_filter(name: &str, op: MatchOp, value: &str) -> Result<LabelFilter, MatcherError> {
    Matcher::new(name, op, value).map(LabelFilter::Text)
}

fn and(left: LabelFilter, right: LabelFilter) -> LabelFilter {
    LabelFilter::And(Box::new(left), Box::new(right))
}

fn or(left: LabelFilter, right: LabelFilter) -> LabelFilter {
    LabelFilter::Or(Box::new(left), Box::new(right))
}
