//! A simplified version of the ingester's log level detection that is sufficient for the recorded data.

use serde_json::Value;

const KEYS: [&str; 5] = ["level", "severity", "lvl", "severity_text", "log.level"];

fn normal(text: &str) -> Option<&'static str> {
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

fn is_key(name: &str) -> bool {
    KEYS.iter().any(|key| name.eq_ignore_ascii_case(key))
}

/// Searches a JSON object for a log level field, descending into at most `depth` nested objects.
fn of_json(value: &Value, depth: usize) -> Option<&'static str> {
    let fields = value.as_object()?;
    let own = fields.iter().filter(|(name, _)| is_key(name));
    own.filter_map(|(_, value)| normal(value.as_str()?))
        .next()
        .or_else(|| fields.values().filter(|_| depth > 0).find_map(|value| of_json(value, depth - 1)))
}

fn of_logfmt(line: &str) -> Option<&'static str> {
    let pairs = line.split_whitespace().filter_map(|word| word.split_once('='));
    pairs.filter(|(name, _)| is_key(name)).find_map(|(_, value)| normal(value.trim_matches('"')))
}

/// Returns the level named by the first word that is a level name.
fn of_words(line: &str) -> Option<&'static str> {
    let words = line.split(|c: char| c.is_whitespace() || "[](){}\",;=".contains(c));
    let names = ["trace", "debug", "info", "warn", "warning", "error", "err", "critical", "fatal"];
    let is_name = |word: &&str| names.iter().any(|name| word.eq_ignore_ascii_case(name));
    words.map(|word| word.strip_suffix(':').unwrap_or(word)).find(is_name).and_then(normal)
}

/// Detects the level of a line from its stream labels, its metadata or its text, in that order.
pub(crate) fn detect<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>, line: &str) -> String {
    if let Some((_, value)) = labels.into_iter().find(|(name, value)| is_key(name) && !value.is_empty()) {
        return normal(value).map_or_else(|| value.to_owned(), str::to_owned);
    }
    let json = serde_json::from_str::<Value>(line).ok();
    let keyed = match &json {
        Some(value) => of_json(value, 2),
        None => of_logfmt(line),
    };
    keyed.or_else(|| of_words(line)).unwrap_or("unknown").to_owned()
}
