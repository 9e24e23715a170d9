//! The fields of roll-ups, which aggregate the series of one metric per period according to its type.

use serde::ser::SerializeMap;
use tricord_model::text::format_duration;
use tricord_model::{METRIC_NAME, MatchOp, Matcher, Tenant};
use tricord_promql::ast::Grouping;
use tricord_promql::parser::parse_selector;
use tricord_yaml::{FieldReader, MapFields};

use super::scheduled::name_error;

pub(super) const ROLLUP_FIELDS: [&str; 12] = [
    "rollup",
    "selector",
    "type",
    "by",
    "without",
    "output",
    "schema",
    "lookback",
    "backfill",
    "target_tenant",
    "delay",
    "labels",
];
/// The label of a classic histogram's buckets.
pub(crate) const BUCKET_LABEL: &str = "le";
/// The label of a summary's quantiles.
pub(crate) const QUANTILE_LABEL: &str = "quantile";
/// The error for a rule or a series with quantiles.
pub(crate) const QUANTILES_ERROR: &str = "the quantiles of a summary cannot be aggregated; roll up its \
    _sum and _count series with type: counter, or use a histogram";
const DEFAULT_LOOKBACK_MS: i64 = 15 * 60_000;
/// The highest resolution at which one histogram per minute takes at most a tenth of the space of a noisy
/// gauge with one sample per second. `bench/workloads/rollups.py` measures it.
const DEFAULT_SCHEMA: i32 = 1;

/// The fields that only roll-ups have.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Rollup {
    /// The types of the input and the output.
    pub kind: RollupKind,
    /// The name of the input metric. For a classic histogram, it has no suffix.
    pub metric: String,
    /// The other matchers of the selector.
    pub matchers: Vec<Matcher>,
    /// The labels to keep or drop, as written.
    pub grouping: Grouping,
    /// How far before a period all series of a counter or histogram are read, in milliseconds.
    pub lookback_ms: i64,
    /// How far in the past a new rule starts, in milliseconds.
    pub backfill_ms: i64,
    /// The tenant that receives the output, or `None` for the tenant of the rule.
    pub target_tenant: Option<Tenant>,
}

/// The types of the input and the output of a [`Rollup`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollupKind {
    /// Counters become a counter.
    Counter,
    /// Classic and native histograms become a histogram of the same form.
    Histogram,
    /// Gauges become the minimum, maximum, sum and count of each period.
    GaugeStats,
    /// Gauges become a native gauge histogram of each period's values.
    GaugeHistogram {
        /// The bucket resolution, from -4 to 8.
        schema: i32,
    },
}

impl RollupKind {
    /// Returns the value of the field `type`.
    #[must_use]
    pub fn type_name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Histogram => "histogram",
            Self::GaugeStats | Self::GaugeHistogram { .. } => "gauge",
        }
    }

    /// Returns whether each period yields increments, which storage adds to a running total.
    #[must_use]
    pub fn is_cumulative(self) -> bool {
        matches!(self, Self::Counter | Self::Histogram)
    }

    /// Returns the suffixes of the output metrics. Those of a histogram also apply to its input.
    pub(crate) fn suffixes(self) -> &'static [&'static str] {
        match self {
            Self::Counter | Self::GaugeHistogram { .. } => &[""],
            Self::Histogram => &["", "_bucket", "_sum", "_count"],
            Self::GaugeStats => &["_min", "_max", "_sum", "_count"],
        }
    }

    /// Returns `None` after reporting an error.
    fn read(reader: &mut FieldReader, fields: &MapFields<'_>) -> Option<Self> {
        let (type_name, output) = (reader.string(fields, "type"), reader.string(fields, "output"));
        let schema = reader.integer(fields, "schema");
        let kind = match (type_name.as_deref(), output.as_deref(), schema) {
            (Some("summary"), ..) => Err(("type", QUANTILES_ERROR)),
            (Some("counter"), None, None) => Ok(Self::Counter),
            (Some("histogram"), None, None) => Ok(Self::Histogram),
            (Some("counter" | "histogram"), ..) => Err(("type", "output and schema require type: gauge")),
            (Some("gauge"), None | Some("stats"), None) => Ok(Self::GaugeStats),
            (Some("gauge"), None | Some("stats"), _) => Err(("schema", "schema requires output: histogram")),
            (Some("gauge"), Some("histogram"), None) => Ok(Self::GaugeHistogram { schema: DEFAULT_SCHEMA }),
            (Some("gauge"), Some("histogram"), Some(schema @ -4..=8)) => {
                Ok(Self::GaugeHistogram { schema: schema as i32 })
            }
            (Some("gauge"), Some("histogram"), _) => Err(("schema", "schema must be between -4 and 8")),
            (Some("gauge"), ..) => Err(("output", "output must be stats or histogram")),
            _ => Err(("type", "type must be counter, histogram or gauge")),
        };
        kind.map_err(|(field, message)| reader.report_error(fields.position_of(field), message)).ok()
    }
}

impl Rollup {
    /// Reads the name, the selector and the other fields of a roll-up.
    pub(super) fn read(reader: &mut FieldReader, fields: &MapFields<'_>) -> (String, String, Self) {
        let name = reader.string(fields, "rollup").unwrap_or_default();
        if let Some(message) = name_error(&name, true) {
            reader.report_error(fields.position_of("rollup"), message);
        }
        let kind = RollupKind::read(reader, fields).unwrap_or(RollupKind::Counter);
        let selector = reader.string(fields, "selector").unwrap_or_default();
        let (metric, matchers) = split_selector(&selector, kind)
            .map_err(|message| reader.report_error(fields.position_of("selector"), message))
            .unwrap_or_default();
        let lookback_ms = reader.duration_ms(fields, "lookback");
        if lookback_ms.is_some_and(|lookback_ms| lookback_ms <= 0 || !kind.is_cumulative()) {
            let message = "lookback is only allowed for counters and histograms, and must be greater than 0";
            reader.report_error(fields.position_of("lookback"), message);
        }
        let target_tenant = reader.string(fields, "target_tenant").and_then(|tenant| {
            Tenant::new(&tenant)
                .map_err(|error| reader.report_error(fields.position_of("target_tenant"), error.to_string()))
                .ok()
        });
        // This applies to any target tenant, because a rule file does not know its own tenant.
        if kind.suffixes().iter().any(|suffix| format!("{name}{suffix}") == metric) {
            let message = format!("the roll-up would write to its input {metric}; choose another name");
            reader.report_error(fields.position_of("rollup"), message);
        }
        let rollup = Self {
            kind,
            metric,
            matchers,
            grouping: read_grouping(reader, fields),
            lookback_ms: lookback_ms.unwrap_or(DEFAULT_LOOKBACK_MS),
            backfill_ms: reader.duration_ms(fields, "backfill").unwrap_or(0),
            target_tenant,
        };
        (name, selector, rollup)
    }

    /// Writes the fields that [`Self::read`] reads.
    pub(super) fn write<M: SerializeMap>(
        &self,
        map: &mut M,
        name: &str,
        selector: &str,
    ) -> Result<(), M::Error> {
        map.serialize_entry("rollup", name)?;
        map.serialize_entry("selector", selector)?;
        map.serialize_entry("type", self.kind.type_name())?;
        let Grouping { without, labels } = &self.grouping;
        if !(*without && labels.is_empty()) {
            map.serialize_entry(if *without { "without" } else { "by" }, labels)?;
        }
        if let RollupKind::GaugeHistogram { schema } = self.kind {
            map.serialize_entry("output", "histogram")?;
            map.serialize_entry("schema", &schema)?;
        }
        if self.kind.is_cumulative() {
            map.serialize_entry("lookback", &format_duration(self.lookback_ms))?;
        }
        if self.backfill_ms > 0 {
            map.serialize_entry("backfill", &format_duration(self.backfill_ms))?;
        }
        if let Some(tenant) = &self.target_tenant {
            map.serialize_entry("target_tenant", tenant.as_str())?;
        }
        Ok(())
    }
}

/// Parses a selector, and returns its metric name and its other matchers.
fn split_selector(selector: &str, kind: RollupKind) -> Result<(String, Vec<Matcher>), String> {
    if selector.trim().is_empty() {
        return Err("the roll-up has no input; set selector".to_owned());
    }
    let matchers = parse_selector(selector).map_err(|error| format!("invalid selector: {error}"))?;
    let (names, matchers): (Vec<Matcher>, Vec<Matcher>) =
        matchers.into_iter().partition(|matcher| matcher.name == METRIC_NAME);
    let metric = match names.as_slice() {
        [name] if name.op == MatchOp::Equal && !name.value.is_empty() => name.value.clone(),
        _ => return Err("the selector must name exactly one metric".to_owned()),
    };
    if matchers.iter().any(|matcher| matcher.name == QUANTILE_LABEL && !matcher.matches_empty()) {
        return Err(QUANTILES_ERROR.to_owned());
    }
    let selects_buckets =
        metric.ends_with("_bucket") || matchers.iter().any(|matcher| matcher.name == BUCKET_LABEL);
    if kind == RollupKind::Histogram && selects_buckets {
        return Err("select the whole histogram, without the suffix _bucket or the label le".to_owned());
    }
    Ok((metric, matchers))
}

/// Reads `by` or `without`. A rule with neither keeps all labels.
fn read_grouping(reader: &mut FieldReader, fields: &MapFields<'_>) -> Grouping {
    let without = fields.get("by").is_none();
    if !without && fields.get("without").is_some() {
        reader.report_error(fields.position_of("without"), "set either by or without, not both");
    }
    let field = if without { "without" } else { "by" };
    let labels = reader.string_list(fields, field);
    for label in &labels {
        let error = match label.as_str() {
            "" | METRIC_NAME => Some(format!("{field} cannot contain the label {label:?}")),
            BUCKET_LABEL if !without => None,
            other => reserved_label_error(other),
        };
        if let Some(message) = error {
            reader.report_error(fields.position_of(field), message);
        }
    }
    Grouping { without, labels }
}

/// Returns an error message if a roll-up must not drop or set `label`.
pub(super) fn reserved_label_error(label: &str) -> Option<String> {
    match label {
        BUCKET_LABEL => {
            Some("a roll-up cannot drop or set the label le, which identifies a bucket".to_owned())
        }
        QUANTILE_LABEL => Some(QUANTILES_ERROR.to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::file::RuleGroup;

    #[test]
    fn rollups_round_trip_through_yaml() {
        let text = r#"{name: g, labels: {a: b}, rules: [
            {rollup: a, selector: 'm{job=~"x.*"}', type: counter, by: [], lookback: 1h, backfill: 2h},
            {rollup: b, selector: '{"m.n"}', type: histogram, without: [pod], target_tenant: archive},
            {rollup: c, selector: m, type: gauge, output: stats, delay: 5s},
            {rollup: d, selector: m, type: gauge, output: histogram, schema: -1},
            {table: d, sql: SELECT 1}]}"#;
        let group = RuleGroup::parse(text).unwrap();
        let ids: Vec<String> = group.scheduled_rules.iter().map(|rule| rule.id()).collect();
        assert_eq!(ids, ["rollup:a", "rollup:b", "rollup:c", "rollup:d", "table:d"]);
        assert_eq!(RuleGroup::parse(&tricord_yaml::to_string(&group).unwrap()).unwrap(), group);
    }

    #[test]
    fn rejects_invalid_rollups() {
        for (fields, expected) in [
            ("selector: m", "type must be"),
            ("type: counter", "set selector"),
            ("selector: m, type: summary", "quantiles of a summary"),
            (r#"selector: 'm{quantile="0.9"}', type: gauge"#, "quantiles of a summary"),
            ("selector: m, type: gauge, by: [quantile]", "quantiles of a summary"),
            ("selector: 'rate(m[1m])', type: counter", "invalid selector"),
            (r#"selector: '{__name__=~"m.*"}', type: counter"#, "exactly one metric"),
            ("selector: m_bucket, type: histogram", "whole histogram"),
            ("selector: m, type: histogram, without: [le]", "label le"),
            ("selector: m, type: histogram, labels: {le: '1'}", "label le"),
            ("selector: m, type: counter, by: [a], without: [b]", "not both"),
            ("selector: m, type: counter, by: [__name__]", "cannot contain"),
            ("selector: m, type: counter, output: histogram", "require type: gauge"),
            ("selector: m, type: gauge, schema: 2", "requires output: histogram"),
            ("selector: m, type: gauge, output: histogram, schema: 9", "between -4 and 8"),
            ("selector: m, type: gauge, lookback: 1m", "only allowed for counters"),
            ("selector: m, type: counter, target_tenant: a/journals", "tenant"),
            ("selector: r_max, type: gauge", "its input r_max"),
            ("selector: m, type: counter, expr: up", "no field expr"),
        ] {
            let errors =
                RuleGroup::parse(&format!("{{name: g, rules: [{{rollup: r, {fields}}}]}}")).unwrap_err();
            assert!(errors.len() == 1 && errors[0].message.contains(expected), "{fields}: {errors:?}");
        }
    }
}
