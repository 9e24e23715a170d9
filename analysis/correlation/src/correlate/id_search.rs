//! The queries that find a trace ID, or an ID such as an order ID, in span attributes and log fields.

use tricord_api::types::correlate::Relation;
use tricord_engine::Error;
use tricord_model::text::quote;
use tricord_model::{TraceId, escape_regexp};
use tricord_traceql::ast::{Attribute, Scope};

use super::scope::ALL_STREAMS;
use crate::log_fields::to_field_name;
use crate::period::Period;

const MAX_NAME_BYTES: usize = 200;
const MAX_VALUE_BYTES: usize = 500;

/// A search for one ID.
#[derive(Debug)]
pub(super) struct IdSearch {
    pub(super) relation: Relation,
    pub(super) target: String,
    pub(super) period: Period,
    /// Disjoint LogQL pipelines: for the records that have the ID as metadata, and for the records that have it
    /// only in the line. Storage skips most blocks for both.
    pub(super) log_filters: Vec<String>,
    /// The TraceQL conditions to try, in order. Storage skips blocks only for the first, which compares strings.
    pub(super) span_conditions: Vec<String>,
}

impl IdSearch {
    /// Creates a search for the log lines of a trace. A trace ID is unique, so it may be anywhere in a line.
    pub(super) fn from_trace_id(id: TraceId, native_id: Option<&str>, period: Period) -> Self {
        let target = id.to_string();
        // Tracers with 64-bit IDs log only 16 digits.
        let digits = target.strip_prefix("0000000000000000").unwrap_or(&target);
        let mut log_filters =
            vec![format!("| trace_id=\"{id}\""), format!("|= \"{digits}\" | trace_id!=\"{id}\"")];
        if let Some(native_id) = native_id.filter(|text| !text.contains(digits)) {
            // A native ID ends in a counter, so it can be part of another trace's ID.
            let pattern = format!("(^|[^0-9A-Za-z_.-]){}([^0-9A-Za-z]|$)", escape_regexp(native_id));
            let (text, pattern) = (quote(native_id), quote(&pattern));
            log_filters.push(format!("|= {text} |~ {pattern} != \"{digits}\" | trace_id!=\"{id}\""));
        }
        Self { relation: Relation::Trace, target, period, log_filters, span_conditions: Vec::new() }
    }

    pub(super) fn from_field(name: &str, value: &str, period: Period) -> Result<Self, Error> {
        let words: Vec<&str> =
            name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
        if words.is_empty()
            || value.is_empty()
            || name.len() > MAX_NAME_BYTES
            || value.len() > MAX_VALUE_BYTES
        {
            return Err(Error::invalid_parameter(
                "id",
                format!(
                    "expected NAME=VALUE, with a name of up to {MAX_NAME_BYTES} bytes that has an ASCII letter or \
                     digit, and a value of 1 to {MAX_VALUE_BYTES} bytes"
                ),
            ));
        }
        let (field, quoted) = (to_field_name(name), quote(value));
        // Matches `order_id=42`, `"orderId": "42"` and `"order":{"id":42}`, but not `order_id=421`.
        let pattern = format!(
            r#"(^|[^0-9A-Za-z])(?i:{})[\\"' :=]+{}([^0-9A-Za-z_-]|$)"#,
            words.join("[^0-9A-Za-z]{0,6}"),
            escape_regexp(value)
        );
        let line_filter = format!("|= {quoted} |~ {}", quote(&pattern));
        let field_filter = format!("| {field}={quoted}");
        // A label filter cannot name a field that is a LogQL keyword or starts with a digit.
        let log_filters = match tricord_logql::parse(&format!("{ALL_STREAMS} {field_filter} | drop {field}"))
        {
            Ok(_) => vec![field_filter, format!("{line_filter} | {field}!={quoted}")],
            Err(_) => vec![line_filter],
        };
        let attribute = Attribute::Named(Scope::Any, name.to_owned());
        let mut span_conditions = vec![format!("{attribute} = {quoted}")];
        if value.parse::<i64>().is_ok_and(|number| number >= 0 && number.to_string() == value) {
            span_conditions.push(format!("{attribute} = {value}"));
        }
        Ok(Self {
            relation: Relation::Id,
            target: format!("{name}={value}"),
            period,
            log_filters,
            span_conditions,
        })
    }
}
