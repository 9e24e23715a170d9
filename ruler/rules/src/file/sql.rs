//! Scheduled SQL rules, which run a query once per period and store the result in a sink. The query is not
//! parsed here, because only the SQL engine can validate it.

use serde::ser::SerializeMap;
use tricord_model::text::format_duration;
use tricord_yaml::{FieldReader, MapFields};

use super::scheduled::name_error;

pub(super) const SQL_RULE_FIELDS: [&str; 7] =
    ["sql", "metrics", "table", "parquet", "delay", "retention", "labels"];
const DEFAULT_RETENTION_MS: i64 = 30 * 86_400_000;

/// The destination of the results of a SQL rule.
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

    /// Writes the fields that [`Self::read`] reads.
    pub(super) fn write<M: SerializeMap>(self, map: &mut M, name: &str, query: &str) -> Result<(), M::Error> {
        map.serialize_entry(self.as_str(), name)?;
        map.serialize_entry("sql", query)?;
        match self {
            Self::Table { retention_ms } => map.serialize_entry("retention", &format_duration(retention_ms)),
            Self::Metrics | Self::Parquet => Ok(()),
        }
    }

    /// Reads the name, the query and the sink of a SQL rule.
    pub(super) fn read(reader: &mut FieldReader, fields: &MapFields<'_>) -> (String, String, Self) {
        let retention = reader.duration_ms(fields, "retention");
        let table = Self::Table { retention_ms: retention.unwrap_or(DEFAULT_RETENTION_MS) };
        let mut sinks: Vec<(Self, String)> = [Self::Metrics, table, Self::Parquet]
            .into_iter()
            .filter_map(|sink| Some((sink, reader.string(fields, sink.as_str())?)))
            .collect();
        if sinks.len() != 1 {
            reader.report_error(
                fields.position,
                "a SQL rule must set exactly one of metrics, table and parquet",
            );
        } else if let Some(message) = name_error(&sinks[0].1, sinks[0].0 == Self::Metrics) {
            reader.report_error(fields.position_of(sinks[0].0.as_str()), message);
        }
        let (sink, name) = sinks.pop().unwrap_or((table, String::new()));
        if retention.is_some_and(|retention_ms| retention_ms <= 0 || sink != table) {
            let message = "retention is only allowed with table, and must be greater than 0";
            reader.report_error(fields.position_of("retention"), message);
        }
        let query = reader.string(fields, "sql").unwrap_or_default();
        if query.trim().is_empty() {
            reader.report_error(fields.position_of("sql"), "the rule has no query; set sql");
        }
        (name, query, sink)
    }
}

#[cfg(test)]
mod tests {
    use crate::file::RuleGroup;

    #[test]
    fn sql_rules_round_trip_through_yaml() {
        let text = "{name: g, query_offset: 5m, labels: {a: b}, rules: [{table: t, sql: SELECT 1, retention: 7d}, \
                    {metrics: 'shop:t', sql: SELECT 1, delay: 0s, labels: {c: d}}]}";
        let group = RuleGroup::parse(text).unwrap();
        let summary: Vec<_> = group.scheduled_rules.iter().map(|rule| (rule.id(), rule.delay_ms)).collect();
        assert_eq!(summary, [("table:t".to_owned(), 300_000), ("metrics:shop:t".to_owned(), 0)]);
        assert_eq!(RuleGroup::parse(&tricord_yaml::to_string(&group).unwrap()).unwrap(), group);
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
}
