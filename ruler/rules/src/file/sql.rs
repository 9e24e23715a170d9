//! Scheduled SQL rules, which run a query once per period and store the result in a sink. The query is not
//! parsed here, because only the SQL engine can validate it.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::ser::{Serialize, SerializeMap, Serializer};
use tricord_promql::format::format_duration;
use tricord_yaml::{FieldReader, YamlNode};

use super::RuleGroup;

const SQL_RULE_FIELDS: [&str; 7] = ["sql", "metrics", "table", "parquet", "delay", "retention", "labels"];
const DEFAULT_DELAY_MS: i64 = 60_000;
const DEFAULT_RETENTION_MS: i64 = 30 * 86_400_000;
/// Every period writes to a journal or a file, to which no ingest limit applies.
const MIN_INTERVAL_MS: i64 = 1_000;
const MAX_NAME_BYTES: usize = 128;

/// A scheduled SQL rule.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SqlRule {
    /// The name of the metric, table or directory. It contains only letters, digits, `_` and `:`.
    pub name: String,
    /// The destination of the results.
    pub sink: SqlSink,
    /// The query, which can use the parameters `$start` and `$end`.
    pub query: String,
    /// How long after its end a period runs, in milliseconds.
    pub delay_ms: i64,
    /// The group's labels merged with the rule's labels.
    pub labels: BTreeMap<String, String>,
}

/// The destination of the results of a [`SqlRule`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SqlSink {
    /// Samples at the end of each period.
    Metrics,
    /// A table in the schema `scheduled`.
    Table {
        /// How long a period is kept after its end, in milliseconds.
        retention_ms: i64,
    },
    /// One Parquet file per period.
    Parquet,
}

impl SqlSink {
    /// Returns the field that selects the sink in rule files.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Table { .. } => "table",
            Self::Parquet => "parquet",
        }
    }
}

impl SqlRule {
    /// Returns `SINK:NAME`, which identifies the rule and its stored progress within a tenant.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}:{}", self.sink.as_str(), self.name)
    }

    /// Returns the period that starts at `start_ms`. It ends at the next multiple of the interval, so periods
    /// neither overlap nor leave a gap if the interval changes.
    #[must_use]
    pub fn period_from(start_ms: i64, interval_ms: i64) -> Range<i64> {
        start_ms..(start_ms - start_ms.rem_euclid(interval_ms)).saturating_add(interval_ms)
    }

    /// Returns the start of the latest period that is due at `now_ms`.
    #[must_use]
    pub fn latest_start_ms(&self, interval_ms: i64, now_ms: i64) -> i64 {
        let time_ms = now_ms.saturating_sub(self.delay_ms).saturating_sub(interval_ms).max(0);
        time_ms - time_ms % interval_ms
    }

    /// Returns whether an element of `rules` is a SQL rule.
    pub(super) fn is_sql_rule(node: &YamlNode) -> bool {
        let mut reader = FieldReader { ignore_unknown_fields: true, ..FieldReader::default() };
        let fields = reader.fields(node, "a rule", &["sql", "expr"]);
        fields.get("sql").is_some() && fields.get("expr").is_none()
    }

    /// Reads a rule of `group`. The rule is valid only if `reader` records no error.
    pub(super) fn read(reader: &mut FieldReader, node: &YamlNode, group: &RuleGroup) -> Self {
        let fields = reader.fields(node, "a SQL rule", &SQL_RULE_FIELDS);
        let retention = reader.duration_ms(&fields, "retention");
        let table = SqlSink::Table { retention_ms: retention.unwrap_or(DEFAULT_RETENTION_MS) };
        let mut sinks: Vec<(SqlSink, String)> = [SqlSink::Metrics, table, SqlSink::Parquet]
            .into_iter()
            .filter_map(|sink| Some((sink, reader.string(&fields, sink.as_str())?)))
            .collect();
        if sinks.len() != 1 {
            reader
                .report_error(node.position, "a SQL rule must set exactly one of metrics, table and parquet");
        } else if let Some(message) = name_error(sinks[0].0, &sinks[0].1) {
            reader.report_error(fields.position_of(sinks[0].0.as_str()), message);
        }
        let (sink, name) = sinks.pop().unwrap_or((table, String::new()));
        if retention.is_some_and(|retention_ms| retention_ms <= 0 || sink != table) {
            let message = "retention is only allowed with table, and must be greater than 0";
            reader.report_error(fields.position_of("retention"), message);
        }
        let query = reader.string(&fields, "sql").unwrap_or_default();
        if query.trim().is_empty() {
            reader.report_error(fields.position_of("sql"), "the rule has no query; set sql");
        }
        let mut labels = group.labels.clone();
        for (label, (value, position)) in reader.string_map(&fields, "labels") {
            if let Some(message) = super::label_name_error(&label) {
                reader.report_error(position, message);
            }
            labels.insert(label, value);
        }
        let delay_ms = reader.duration_ms(&fields, "delay").or(group.query_offset_ms);
        let rule = Self { name, sink, query, delay_ms: delay_ms.unwrap_or(DEFAULT_DELAY_MS), labels };
        if group.sql_rules.iter().any(|other| other.id() == rule.id()) {
            reader.report_error(node.position, "an earlier rule in the group has the same sink and name");
        }
        if group.limit > 0 || !group.source_tenants.is_empty() {
            reader.report_error(node.position, "a group with SQL rules cannot set limit or source_tenants");
        }
        if group.interval_ms.is_some_and(|interval_ms| interval_ms < MIN_INTERVAL_MS) {
            reader.report_error(node.position, "the interval of a group with SQL rules must be at least 1s");
        }
        rule
    }
}

fn name_error(sink: SqlSink, name: &str) -> Option<String> {
    let is_metric = sink == SqlSink::Metrics;
    let is_allowed = |byte: u8| {
        matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_') || (is_metric && matches!(byte, b'A'..=b'Z' | b':'))
    };
    let is_valid = name.len() <= MAX_NAME_BYTES
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(is_allowed);
    let allowed = if is_metric { "letters, digits, _ and :" } else { "lowercase letters, digits and _" };
    (!is_valid).then(|| {
        format!("invalid name {name:?}; use up to {MAX_NAME_BYTES} {allowed}, and start with a letter")
    })
}

impl Serialize for SqlRule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry(self.sink.as_str(), &self.name)?;
        map.serialize_entry("sql", &self.query)?;
        map.serialize_entry("delay", &format_duration(self.delay_ms))?;
        if let SqlSink::Table { retention_ms } = self.sink {
            map.serialize_entry("retention", &format_duration(retention_ms))?;
        }
        if !self.labels.is_empty() {
            map.serialize_entry("labels", &self.labels)?;
        }
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sql_rules_round_trip_through_yaml() {
        let text = "{name: g, query_offset: 5m, labels: {a: b}, rules: [{table: t, sql: SELECT 1, retention: 7d}, \
                    {metrics: 'shop:t', sql: SELECT 1, delay: 0s, labels: {c: d}}]}";
        let group = RuleGroup::parse(text).unwrap();
        let summary: Vec<_> = group.sql_rules.iter().map(|rule| (rule.id(), rule.delay_ms)).collect();
        assert_eq!(summary, [("table:t".to_owned(), 300_000), ("metrics:shop:t".to_owned(), 0)]);
        assert_eq!(RuleGroup::parse(&serde_yaml_ng::to_string(&group).unwrap()).unwrap(), group);
    }

    #[test]
    fn rejects_invalid_sql_rules() {
        for (rules, expected) in [
            ("{sql: SELECT 1}", "exactly one of"),
            ("{sql: SELECT 1, table: a, parquet: a}", "exactly one of"),
            ("{sql: SELECT 1, parquet: ../other}", "invalid name"),
            ("{sql: SELECT 1, metrics: a, retention: 1d}", "only allowed with table"),
            ("{sql: ' ', table: a}", "no query"),
            ("{sql: SELECT 1, table: a}, {sql: SELECT 2, table: a}", "same sink and name"),
            ("{sql: SELECT 1, table: a}, {record: b, expr: up}", "group of their own"),
        ] {
            let errors = RuleGroup::parse(&format!("{{name: g, rules: [{rules}]}}")).unwrap_err();
            assert!(errors.len() == 1 && errors[0].message.contains(expected), "{rules}: {errors:?}");
        }
        assert!(RuleGroup::parse("{name: g, interval: 999ms, rules: [{table: t, sql: SELECT 1}]}").is_err());
    }

    #[test]
    fn periods_are_aligned_and_wait_for_the_delay() {
        let group = RuleGroup::parse("{name: g, rules: [{table: t, sql: SELECT 1, delay: 5s}]}").unwrap();
        assert_eq!(group.sql_rules[0].latest_start_ms(60_000, 184_999), 60_000);
        assert_eq!(group.sql_rules[0].latest_start_ms(60_000, 185_000), 120_000);
        assert_eq!(SqlRule::period_from(60_000, 60_000), 60_000..120_000);
        assert_eq!(SqlRule::period_from(70_000, 60_000), 70_000..120_000);
    }
}
