//! Translates OTLP metric names, attribute keys and units to their Prometheus equivalents.

use std::borrow::Cow;

use super::TranslationStrategy;

/// The metric type, as far as it determines the suffix of the metric name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SuffixKind {
    /// A monotonic sum, which gets the suffix `_total`.
    MonotonicSum,
    /// A gauge, which gets the suffix `_ratio` if its unit is `1`.
    Gauge,
    /// Any other type.
    Other,
}

/// Unit names by UCUM code. Other units are used unchanged.
const UNITS: &[(&str, &str)] = &[
    ("d", "days"),
    ("h", "hours"),
    ("min", "minutes"),
    ("s", "seconds"),
    ("ms", "milliseconds"),
    ("us", "microseconds"),
    ("ns", "nanoseconds"),
    ("By", "bytes"),
    ("KiBy", "kibibytes"),
    ("MiBy", "mebibytes"),
    ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"),
    ("KBy", "kilobytes"),
    ("MBy", "megabytes"),
    ("GBy", "gigabytes"),
    ("TBy", "terabytes"),
    ("m", "meters"),
    ("V", "volts"),
    ("A", "amperes"),
    ("J", "joules"),
    ("W", "watts"),
    ("g", "grams"),
    ("Cel", "celsius"),
    ("Hz", "hertz"),
    ("1", ""),
    ("%", "percent"),
];

/// Names of the units that follow a slash, such as the `s` in `By/s`.
const PER_UNITS: &[(&str, &str)] = &[
    ("s", "second"),
    ("m", "minute"),
    ("h", "hour"),
    ("d", "day"),
    ("w", "week"),
    ("mo", "month"),
    ("y", "year"),
];

/// Returns the Prometheus name for an OTLP metric, or an empty string if the name cannot be translated.
#[must_use]
pub fn metric_name(name: &str, unit: &str, suffix_kind: SuffixKind, strategy: TranslationStrategy) -> String {
    // Escaping would reduce a non-Latin name to its suffixes, so all such counters would be stored as
    // `total`.
    if strategy.escapes_names() && !name.contains(is_name_char) && !name.is_ascii() {
        return String::new();
    }
    let translated = match (strategy.escapes_names(), strategy.adds_suffixes()) {
        (true, true) => escaped_with_suffixes(name, unit, suffix_kind),
        (true, false) => prefix_leading_digit(split_tokens(name, |c| is_name_char(c) || c == '_').join("_")),
        (false, true) => unescaped_with_suffixes(name, unit, suffix_kind),
        (false, false) => name.to_owned(),
    };
    // Reject a name that escaping reduced to underscores, because many different names would collide.
    if strategy.escapes_names() && translated != name && has_only_underscores(&translated) {
        String::new()
    } else {
        translated
    }
}

/// Returns the label name for an OTLP attribute key, or an empty string if the key cannot be translated.
#[must_use]
pub fn label_name(name: &str, strategy: TranslationStrategy) -> Cow<'_, str> {
    if !strategy.escapes_names() || is_valid_label_name(name.as_bytes()) {
        return Cow::Borrowed(if has_only_underscores(name) { "" } else { name });
    }
    let escaped: String = name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    if escaped.starts_with(|c: char| c.is_ascii_digit()) {
        format!("key_{escaped}").into()
    } else if escaped.starts_with('_') && !escaped.starts_with("__") {
        format!("key{escaped}").into()
    } else if has_only_underscores(&escaped) {
        Cow::Borrowed("")
    } else {
        escaped.into()
    }
}

/// Returns whether an attribute key is a valid label name without translation.
#[inline]
pub(super) fn is_valid_label_name(key: &[u8]) -> bool {
    key.first().is_some_and(u8::is_ascii_alphabetic)
        && key.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

/// Returns the unit for metric metadata, with known UCUM codes spelled out.
#[must_use]
pub fn unit_name(unit: &str) -> String {
    let (main, per) = unit_words(unit);
    let main = sanitize_unit(&main);
    let per = sanitize_unit(&per);
    let joined = if main.is_empty() || per.is_empty() { main + &per } else { format!("{main}_{per}") };
    let name = joined.strip_prefix('_').unwrap_or(&joined);
    name.strip_suffix('_').unwrap_or(name).to_owned()
}

fn has_only_underscores(name: &str) -> bool {
    name.bytes().all(|byte| byte == b'_')
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == ':'
}

fn split_tokens(name: &str, keep: impl Fn(char) -> bool) -> Vec<&str> {
    name.split(|c| !keep(c)).filter(|token| !token.is_empty()).collect()
}

fn prefix_leading_digit(name: String) -> String {
    if name.starts_with(|c: char| c.is_ascii_digit()) { format!("_{name}") } else { name }
}

fn escaped_with_suffixes(name: &str, unit: &str, suffix_kind: SuffixKind) -> String {
    let (main, per) = unit_words(unit);
    let main = sanitize_unit(&main);
    let per = sanitize_unit(&per);

    let mut tokens = split_tokens(name, is_name_char);
    let per = if per == "per_" { "" } else { per.strip_suffix('_').unwrap_or(&per) };
    if !main.is_empty() && !tokens.contains(&&*main) {
        tokens.push(if per.is_empty() { &main } else { main.strip_suffix('_').unwrap_or(&main) });
    }
    // Unlike the main unit, this suffix is appended even if the name already contains it.
    if !per.is_empty() {
        tokens.push(per);
    }

    if let Some(type_word) = type_suffix(unit, suffix_kind) {
        // If the name already contains the suffix, move it to the end.
        tokens.retain(|token| *token != type_word);
        tokens.push(type_word);
    }

    prefix_leading_digit(tokens.join("_"))
}

fn unescaped_with_suffixes(name: &str, unit: &str, suffix_kind: SuffixKind) -> String {
    let (main, per) = unit_words(unit);
    let type_word = type_suffix(unit, suffix_kind).unwrap_or("");
    let name = without_suffix(without_suffix(name, type_word), &per);
    let mut out = name.to_owned();
    let main = if name.ends_with(&main) { "" } else { main.as_str() };
    for suffix in [main, &per, type_word].into_iter().filter(|suffix| !suffix.is_empty()) {
        out.push('_');
        out.push_str(suffix);
    }
    out
}

/// Removes `suffix` and the character before it, unless the result would be empty.
fn without_suffix<'a>(name: &'a str, suffix: &str) -> &'a str {
    let mut shorter = name.strip_suffix(suffix).filter(|_| !suffix.is_empty()).unwrap_or("").chars();
    shorter.next_back();
    if shorter.as_str().is_empty() { name } else { shorter.as_str() }
}

fn type_suffix(unit: &str, suffix_kind: SuffixKind) -> Option<&'static str> {
    match suffix_kind {
        SuffixKind::MonotonicSum => Some("total"),
        SuffixKind::Gauge if unit == "1" => Some("ratio"),
        _ => None,
    }
}

/// Returns the names of the main unit and of the unit after the slash, the latter prefixed with `per_`.
/// Annotations in braces produce an empty name.
fn unit_words(unit: &str) -> (String, String) {
    let word = |code: &str, table: &[(&str, &str)]| {
        let code = code.trim();
        if code.is_empty() || code.contains(['{', '}']) {
            return String::new();
        }
        table.iter().find(|(unit_code, _)| *unit_code == code).map_or(code, |(_, word)| word).to_owned()
    };
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    let per = word(per, PER_UNITS);
    (word(main, UNITS), if per.is_empty() { per } else { format!("per_{per}") })
}

/// Replaces each run of invalid characters in a unit with one underscore. A leading run is removed.
fn sanitize_unit(unit: &str) -> String {
    let mut clean = split_tokens(unit, is_name_char).join("_");
    if !clean.is_empty() && !unit.ends_with(is_name_char) {
        clean.push('_');
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;
    use SuffixKind::{Gauge, MonotonicSum, Other};

    #[track_caller]
    fn check(name: &str, unit: &str, suffix_kind: SuffixKind, strategy: TranslationStrategy, expected: &str) {
        assert_eq!(
            metric_name(name, unit, suffix_kind, strategy),
            expected,
            "{name} in {unit:?}, {strategy:?}"
        );
    }

    #[test]
    fn default_strategy_escapes_and_adds_suffixes() {
        let check = |name, unit, suffix_kind, expected| {
            check(name, unit, suffix_kind, TranslationStrategy::default(), expected)
        };
        check("http.server.request.duration", "s", Other, "http_server_request_duration_seconds");
        check("http.server.requests", "{request}", MonotonicSum, "http_server_requests_total");
        check("system.io.total", "By", MonotonicSum, "system_io_bytes_total");
        check("total_things", "", MonotonicSum, "things_total");
        check("memory.usage_bytes", "By", Gauge, "memory_usage_bytes");
        check("cpu.utilization", "1", Gauge, "cpu_utilization_ratio");
        check("cpu.utilization", "1", MonotonicSum, "cpu_utilization_total");
        check("cpu.utilization", "%", Gauge, "cpu_utilization_percent");
        check("network.io", "By/s", Gauge, "network_io_bytes_per_second");
        check("speed", "m/s", Other, "speed_meters_per_second");
        check("rate", "{packets}/s", Gauge, "rate_per_second");
        check("odd", "foo/bar-baz", Other, "odd_foo_per_bar_baz");
        check("hello__world!!", "", Other, "hello_world");
        check(":recorded:rule", "", Other, ":recorded:rule");
        check("2xx.responses", "", MonotonicSum, "_2xx_responses_total");
        check("größe", "mm", Other, "gr_e_mm");
        check("заказы", "By", MonotonicSum, "");
        check("!!!", "", Other, "");
        check("!!!", "s", Other, "seconds");
        check("requests.per.second", "1/s", Gauge, "requests_per_second_per_second");
        check("seconds.since.start", "{turn}/s", Gauge, "seconds_since_start_per_second");
        check("second.hand", "By/s", Gauge, "second_hand_bytes_per_second");
        check("total.of.total", "", MonotonicSum, "of_total");
        check("area", "m²", Other, "area_m_");
        check("flow", "m³/s", Other, "flow_m_per_second");
        check("flow", "m/-", Other, "flow_meters");
    }

    #[test]
    fn translates_names_with_other_strategies() {
        use TranslationStrategy::{
            NoTranslation, NoUTF8EscapingWithSuffixes as Utf8, UnderscoreEscapingWithoutSuffixes as Bare,
        };
        check("http.server_duration", "s", Other, Bare, "http_server_duration");
        check("3.requests", "1", MonotonicSum, Bare, "_3_requests");
        check("http.server.duration", "s", MonotonicSum, Utf8, "http.server.duration_seconds_total");
        check("http.server.seconds.total", "s", MonotonicSum, Utf8, "http.server.seconds_total");
        check("network.io", "By/s", Gauge, Utf8, "network.io_bytes_per_second");
        check("load", "1", Gauge, Utf8, "load_ratio");
        check("größe.x", "s", MonotonicSum, NoTranslation, "größe.x");
        check("ようこそ", "", Other, Bare, "");
        check("___", "", Other, Bare, "___");
        check("total", "", MonotonicSum, Utf8, "total_total");
        check("subtotal", "", MonotonicSum, Utf8, "su_total");
        check("größe°total", "", MonotonicSum, Utf8, "größe_total");
    }

    #[test]
    fn translates_label_names() {
        let check =
            |name, expected: &str| assert_eq!(label_name(name, TranslationStrategy::default()), expected);
        check("http.method", "http_method");
        check("a-b c", "a_b_c");
        check("a..b", "a__b");
        check("0day", "key_0day");
        check("_private", "key_private");
        check("__reserved__", "__reserved__");
        check("größe", "gr__e");
        check("ようこそ", "");
        check("...", "");
        assert_eq!(label_name("http.method", TranslationStrategy::NoTranslation), "http.method");
        assert_eq!(label_name("ようこそ", TranslationStrategy::NoTranslation), "ようこそ");
        assert_eq!(label_name("___", TranslationStrategy::NoTranslation), "");
        assert!(matches!(label_name("plain_1", TranslationStrategy::default()), Cow::Borrowed("plain_1")));
    }

    #[test]
    fn translates_metadata_units() {
        let cases = [
            ("Cel", "celsius"),
            ("s", "seconds"),
            ("By/s", "bytes_per_second"),
            ("1/s", "per_second"),
            ("1", ""),
        ];
        for (unit, expected) in cases {
            assert_eq!(unit_name(unit), expected, "{unit}");
        }
        assert_eq!((&*unit_name("{request}"), &*unit_name("m²"), &*unit_name("a-b")), ("", "m", "a_b"));
    }
}
