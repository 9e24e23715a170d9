//! Serializes rule groups in the rule file format, with any serde serializer. Parsing the output yields an
//! equal group.

use std::collections::BTreeMap;

use serde::ser::{Serialize, SerializeMap, Serializer};
use tricord_model::text::format_duration;

use super::{Rule, RuleFile, RuleGroup};

impl Serialize for RuleFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry("groups", &self.groups)?;
        map.end()
    }
}

impl Serialize for RuleGroup {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &self.name)?;
        if let Some(ms) = self.interval_ms {
            map.serialize_entry("interval", &format_duration(ms))?;
        }
        if let Some(ms) = self.query_offset_ms {
            map.serialize_entry("query_offset", &format_duration(ms))?;
        }
        if self.limit > 0 {
            map.serialize_entry("limit", &self.limit)?;
        }
        serialize_if_not_empty(&mut map, "labels", &self.labels)?;
        if !self.source_tenants.is_empty() {
            map.serialize_entry("source_tenants", &self.source_tenants)?;
        }
        if self.align_to_interval {
            map.serialize_entry("align_evaluation_time_on_interval", &true)?;
        }
        if let Some(language) = self.language {
            map.serialize_entry("language", language.as_str())?;
        }
        if self.scheduled_rules.is_empty() {
            map.serialize_entry("rules", &self.rules)?
        } else {
            map.serialize_entry("rules", &self.scheduled_rules)?
        }
        map.end()
    }
}

impl Serialize for Rule {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        let alerting = self.alerting();
        map.serialize_entry(if alerting.is_some() { "alert" } else { "record" }, &self.name)?;
        map.serialize_entry("expr", self.expression.text())?;
        if let Some(language) = self.language {
            map.serialize_entry("language", language.as_str())?;
        }
        if let Some(alerting) = alerting {
            for (field, ms) in [("for", alerting.for_ms), ("keep_firing_for", alerting.keep_firing_for_ms)] {
                if ms > 0 {
                    map.serialize_entry(field, &format_duration(ms))?;
                }
            }
        }
        serialize_if_not_empty(&mut map, "labels", &self.rule_labels)?;
        if let Some(alerting) = alerting {
            serialize_if_not_empty(&mut map, "annotations", &alerting.annotations)?;
        }
        map.end()
    }
}

fn serialize_if_not_empty<M: SerializeMap>(
    map: &mut M,
    name: &str,
    pairs: &BTreeMap<String, String>,
) -> Result<(), M::Error> {
    if pairs.is_empty() { Ok(()) } else { map.serialize_entry(name, pairs) }
}
