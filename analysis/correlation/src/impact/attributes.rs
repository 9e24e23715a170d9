//! Groups the affected requests by the values of an attribute.
//!
//! A request has a value if any span of its trace has that value, because the service that knows a customer's
//! tier is rarely the root. A query that groups spans by the attribute would count a request once for each
//! span with the attribute, so that query is used only to find the values. The requests are then counted
//! separately for each value.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tricord_api::types::impact::{AffectedShare, AttributeImpact, ValueImpact};
use tricord_engine::Error;
use tricord_model::text::quote;
use tricord_traceql::ast::{Attribute, Scope};
use tricord_traceql::value::Value;

use super::largest_counts;
use super::queries::{MISSING_VALUE, ROOT_SPAN, SpanCounter, roots_with};

const MAX_ATTRIBUTES: usize = 5;
const MAX_ATTRIBUTE_BYTES: usize = 1024;
/// The maximum number of values of an attribute. Each value takes two queries.
const MAX_VALUES: usize = 20;

/// Parses the `by` parameters. A name without a scope is a span or resource attribute.
pub(super) fn parse(names: &[String]) -> Result<Vec<Attribute>, Error> {
    let invalid = |reason: String| Error::invalid_parameter("by", reason);
    if names.len() > MAX_ATTRIBUTES {
        return Err(invalid(format!("{} attributes exceed the limit of {MAX_ATTRIBUTES}", names.len())));
    }
    let mut attributes = Vec::new();
    for name in names {
        if name.is_empty() || name.len() > MAX_ATTRIBUTE_BYTES {
            return Err(invalid(format!("an attribute name must have 1 to {MAX_ATTRIBUTE_BYTES} bytes")));
        }
        attributes.push(match tricord_traceql::parse_attribute(name) {
            Ok(attribute @ Attribute::Named(..)) => attribute,
            _ => Attribute::Named(Scope::Any, name.clone()),
        });
    }
    Ok(attributes)
}

/// Counts the requests with each value. `target` is the spanset that makes a request affected, and `roots`
/// is the condition for the requests that count toward a total.
pub(super) async fn count_values(
    counter: &SpanCounter<'_>,
    target: &str,
    roots: &str,
    attribute: Attribute,
) -> Result<AttributeImpact, Error> {
    let attribute = attribute.to_string();
    let carriers = format!("{{ {attribute} != nil }}");
    let groups = counter.count_by(&format!("({carriers} && {target}) | {carriers}"), &attribute).await?;
    let span_counts: BTreeMap<(String, String), u64> = groups
        .into_iter()
        .filter_map(|(values, count)| {
            let value = values.first()?;
            Some(((value.to_unquoted_string(), to_literal(value)?), count))
        })
        .collect();
    let candidates =
        largest_counts(counter.session, &format!("values of {attribute}"), span_counts, MAX_VALUES);

    let mut values = Vec::new();
    for ((value, literal), _) in candidates {
        let with_value = format!("{{ {attribute} = {literal} }}");
        let query = roots_with(ROOT_SPAN, &format!("{target} && {with_value}"));
        let affected = counter.count(&query).await?;
        if affected > 0 {
            let total = counter.count(&roots_with(roots, &with_value)).await?;
            values.push(ValueImpact { value, requests: AffectedShare::new(affected, total, query) });
        }
    }
    if values.is_empty() {
        counter.session.warn(format!("no affected request has the attribute {attribute}"));
    }
    values.sort_by_key(|row| Reverse(row.requests.affected));
    Ok(AttributeImpact { attribute, values })
}

/// Returns the TraceQL literal of a group value. Returns `None` for non-finite floats and for the missing
/// value, under which arrays are also grouped.
fn to_literal(value: &Value<'_>) -> Option<String> {
    match value {
        Value::Text(text) if text == MISSING_VALUE => None,
        Value::Text(text) => Some(quote(text)),
        Value::Float(number) if !number.is_finite() => None,
        other => Some(other.to_string()),
    }
}
