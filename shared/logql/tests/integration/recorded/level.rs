//! A simplified version of the ingester's log level detection that is sufficient for the recorded data.

use serde_json::Value;

const LEVEL_KEYS: [&str; 5] = ["level", "severity", "lvl", "severity_text", "log.level"];

fn canonical_level(text: &str) -> Option<&'static str> {
    Some(match text.to_ascii_lowercase().as_str() {
        "trace" | "trc" => "trace",
        "debug" | "dbg" => "debug",
        "info" | "inf" | "information" => "info",
        "warn" | "wrn" | "warning" => "warn",
        "error" | "err" => "error",
        "critical" => "critical",
        "fatal" => "fatal",
        _ => return None,
    })
}

fn is_level_key(name: &str) -> bool {
    LEVEL_KEYS.iter().any(|key| name.eq_ignore_ascii_case(key))
}

/// Searches a JSON object for a log level field, descending into at most `depth` nested objects.
fn level_from_json(value: &Value, depth: usize) -> Option<&'static str> {
    let fields = value.as_object()?;
    let level_fields = fields.iter().filter(|(name, _)| is_level_key(name));
    level_fields
        .filter_map(|(_, value)| canonical_level(value.as_str()?))
        .next()
        .or_else(|| fields.values().filter(|_| depth > 0).find_map(|value| level_from_json(value, depth - 1)))
}

fn level_from_logfmt(line: &str) -> Option<&'static str> {
    let pairs = line.split_whitespace().filter_map(|word| word.split_once('='));
    pairs
        .filter(|(name, _)| is_level_key(name))
        .find_map(|(_, value)| canonical_level(value.trim_matches('"')))
}

/// Returns the level named by the first word that is a level name.
fn level_from_words(line: &str) -> Option<&'static str> {
    let words = line.split(|c: char| c.is_whitespace() || "[](){}\",;=".contains(c));
    let names = ["trace", "debug", "info", "warn", "warning", "error", "err", "critical", "fatal"];
    let is_name = |word: &&str| names.iter().any(|name| word.eq_ignore_ascii_case(name));
    words.map(|word| word.strip_suffix(':').unwrap_or(word)).find(is_name).and_then(canonical_level)
}

/// Detects the level of a line from its stream labels, its metadata or its text, in that order.
pub(crate) fn detect_level<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>, line: &str) -> String {
    if let Some((_, value)) = labels.into_iter().find(|(name, value)| is_level_key(name) && !value.is_empty())
    {
        return canonical_level(value).map_or_else(|| value.to_owned(), str::to_owned);
    }
    let json = serde_json::from_str::<Value>(line).ok();
    let field_level = match &json {
        Some(value) => level_from_json(value, 2),
        None => level_from_logfmt(line),
    };
    field_level.or_else(|| level_from_words(line)).unwrap_or("unknown").to_owned()
}
