//! Scheduled rules, which process each period of time exactly once: SQL rules and roll-ups.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::ser::{Serialize, SerializeMap, Serializer};
use tricord_model::Tenant;
use tricord_model::text::format_duration;
use tricord_yaml::{FieldReader, YamlNode};

use super::RuleGroup;
use super::rollup::{ROLLUP_FIELDS, Rollup, reserved_label_error};
use super::sql::{SQL_RULE_FIELDS, SqlSink};

/// The delay of rules that write metrics, which alerts read and which later samples can correct.
const METRICS_DELAY_MS: i64 = 60_000;
/// How late a line or span may arrive and still be seen by rules, in milliseconds.
pub const MAX_LATENESS_MS: i64 = 5 * 60_000;
/// Every period writes to a journal or a file, to which no ingest limit applies.
const MIN_INTERVAL_MS: i64 = 1_000;
const MAX_NAME_BYTES: usize = 128;

/// A SQL rule or a roll-up.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ScheduledRule {
    /// The name of the metric, table or directory. It contains only letters, digits, `_` and `:`.
    pub name: String,
    /// The computation that runs for each period.
    pub task: ScheduledTask,
    /// The SQL query, which can use the parameters `$start` and `$end`, or the selector of a roll-up.
    pub query: String,
    /// How long after its end a period runs, in milliseconds.
    pub delay_ms: i64,
    /// The group's labels merged with the rule's labels.
    pub labels: BTreeMap<String, String>,
}

/// The computation of a [`ScheduledRule`].
#[derive(Clone, Debug, PartialEq)]
pub enum ScheduledTask {
    /// Runs a SQL query and writes its result to this sink.
    Sql(SqlSink),
    /// Aggregates the series of a metric.
    Rollup(Rollup),
}

impl ScheduledRule {
    /// Returns `SINK:NAME` or `rollup:NAME`, which identifies the rule and its stored progress within a
    /// tenant.
    #[must_use]
    pub fn id(&self) -> String {
        match &self.task {
            ScheduledTask::Sql(sink) => format!("{}:{}", sink.as_str(), self.name),
            ScheduledTask::Rollup(_) => format!("rollup:{}", self.name),
        }
    }

    /// Returns the fields of a roll-up, or `None` for a SQL rule.
    #[must_use]
    pub fn rollup(&self) -> Option<&Rollup> {
        match &self.task {
            ScheduledTask::Sql(_) => None,
            ScheduledTask::Rollup(rollup) => Some(rollup),
        }
    }

    /// Returns the tenant that receives the rule's samples, if the rule names one.
    #[must_use]
    pub fn target_tenant(&self) -> Option<&Tenant> {
        self.rollup()?.target_tenant.as_ref()
    }

    /// Returns whether the rule may write `metric`.
    pub(crate) fn may_write_metric(&self, metric: &str) -> bool {
        let Some(suffix) = metric.strip_prefix(self.name.as_str()) else { return false };
        match &self.task {
            ScheduledTask::Rollup(rollup) => rollup.kind.suffixes().contains(&suffix),
            ScheduledTask::Sql(SqlSink::Metrics) => {
                suffix.is_empty() || suffix.strip_prefix('_').is_some_and(|name| self.may_have_column(name))
            }
            ScheduledTask::Sql(_) => false,
        }
    }

    /// Returns whether `name` is an alias or a whole item of a select list. The actual columns are unknown until the query
    /// runs.
    fn may_have_column(&self, name: &str) -> bool {
        let query = self.query.to_ascii_lowercase().replace(',', " , ");
        let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ',');
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).chain([","]).collect();

        words.windows(3).any(|window| match window {
            ["as", word, _] | ["select" | "distinct" | ",", word, "," | "from"] => {
                word.eq_ignore_ascii_case(name)
            }
            _ => false,
        })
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

    /// Returns the start of the first period of a rule that is new at `now_ms`. A roll-up's backfill is
    /// limited to `catch_up_ms`.
    #[must_use]
    pub fn first_start_ms(&self, interval_ms: i64, now_ms: i64, catch_up_ms: i64) -> i64 {
        let backfill_ms = self.rollup().map_or(0, |rollup| rollup.backfill_ms.min(catch_up_ms));
        self.latest_start_ms(interval_ms, now_ms.saturating_sub(backfill_ms))
    }

    /// Reads an element of the `rules` of `group`, or returns `None` if it is not a scheduled rule. The rule
    /// is valid only if `reader` records no error.
    pub(super) fn read(reader: &mut FieldReader, node: &YamlNode, group: &RuleGroup) -> Option<Self> {
        let mut probe = FieldReader { ignore_unknown_fields: true, ..FieldReader::default() };
        let markers = probe.fields(node, "a rule", &["sql", "rollup", "expr"]);
        let is_rollup = markers.get("rollup").is_some();
        let (fields, (name, query, task)) = if is_rollup {
            let fields = reader.fields(node, "a roll-up", &ROLLUP_FIELDS);
            let (name, selector, rollup) = Rollup::read(reader, &fields);
            (fields, (name, selector, ScheduledTask::Rollup(rollup)))
        } else if markers.get("sql").is_some() && markers.get("expr").is_none() {
            let fields = reader.fields(node, "a SQL rule", &SQL_RULE_FIELDS);
            let (name, query, sink) = SqlSink::read(reader, &fields);
            (fields, (name, query, ScheduledTask::Sql(sink)))
        } else {
            return None;
        };
        let mut labels = group.labels.clone();
        for (label, (value, position)) in reader.string_map(&fields, "labels") {
            if let Some(message) = super::label_name_error(&label) {
                reader.report_error(position, message);
            }
            labels.insert(label, value);
        }
        if is_rollup && let Some(message) = labels.keys().find_map(|label| reserved_label_error(label)) {
            reader.report_error(fields.position_of("labels"), message);
        }
        let delay_ms = reader.duration_ms(&fields, "delay").or(group.query_offset_ms);
        let default_delay_ms = match task {
            ScheduledTask::Sql(SqlSink::Table { .. } | SqlSink::Parquet) => MAX_LATENESS_MS,
            ScheduledTask::Sql(SqlSink::Metrics) | ScheduledTask::Rollup(_) => METRICS_DELAY_MS,
        };
        let rule = Self { name, task, query, delay_ms: delay_ms.unwrap_or(default_delay_ms), labels };
        let (kind, identity) = if is_rollup { ("roll-ups", "name") } else { ("SQL rules", "sink and name") };
        let mut reject = |message: String| reader.report_error(node.position, message);
        if group.scheduled_rules.iter().any(|other| other.id() == rule.id()) {
            reject(format!("an earlier rule in the group has the same {identity}"));
        }
        if group.limit > 0 || !group.source_tenants.is_empty() {
            reject(format!("a group with {kind} cannot set limit or source_tenants"));
        }
        if group.interval_ms.is_some_and(|interval_ms| interval_ms < MIN_INTERVAL_MS) {
            reject(format!("the interval of a group with {kind} must be at least 1s"));
        }
        Some(rule)
    }
}

/// Returns an error message if `name` is not valid for a metric, or else for a table or directory.
pub(super) fn name_error(name: &str, is_metric: bool) -> Option<String> {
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

impl Serialize for ScheduledRule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match &self.task {
            ScheduledTask::Sql(sink) => sink.write(&mut map, &self.name, &self.query)?,
            ScheduledTask::Rollup(rollup) => rollup.write(&mut map, &self.name, &self.query)?,
        }
        map.serialize_entry("delay", &format_duration(self.delay_ms))?;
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
    fn backfill_is_limited_to_the_catch_up_period() {
        let text = "{name: g, rules: [{rollup: r, selector: m, type: counter, delay: 0s, backfill: 5m}]}";
        let group = RuleGroup::parse(text).unwrap();
        assert_eq!(group.scheduled_rules[0].first_start_ms(60_000, 600_000, 3_600_000), 240_000);
        assert_eq!(group.scheduled_rules[0].first_start_ms(60_000, 600_000, 120_000), 420_000);
    }

    #[test]
    fn tables_and_files_wait_for_late_data() {
        let rules = "{table: t, sql: SELECT 1}, {parquet: p, sql: SELECT 1}, {metrics: m, sql: SELECT 1}";
        let group = RuleGroup::parse(&format!("{{name: g, rules: [{rules}]}}")).unwrap();
        let delays_ms: Vec<i64> = group.scheduled_rules.iter().map(|rule| rule.delay_ms).collect();
        assert_eq!(delays_ms, [300_000, 300_000, 60_000]);
    }

    #[test]
    fn periods_are_aligned_and_wait_for_the_delay() {
        let group = RuleGroup::parse("{name: g, rules: [{table: t, sql: SELECT 1, delay: 5s}]}").unwrap();
        assert_eq!(group.scheduled_rules[0].latest_start_ms(60_000, 184_999), 60_000);
        assert_eq!(group.scheduled_rules[0].latest_start_ms(60_000, 185_000), 120_000);
        assert_eq!(ScheduledRule::period_from(60_000, 60_000), 60_000..120_000);
        assert_eq!(ScheduledRule::period_from(70_000, 60_000), 70_000..120_000);
    }
}
