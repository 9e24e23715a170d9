//! Parses and validates the definitions of SLOs.

use tricord_api::types::slos::SloDefinition;
use tricord_correlation::period::{DAY_MS, MINUTE_MS, Period};
use tricord_correlation::resource::ServiceId;
use tricord_engine::Error;

use super::import;
use super::increments::{WINDOW_PLACEHOLDER, parse_template};

const MAX_NAME_BYTES: usize = 128;
/// Maximum length of the period of an SLO.
pub const MAX_PERIOD_DAYS: i64 = 90;

fn invalid(problem: impl std::fmt::Display) -> Error {
    Error::BadData(format!("invalid SLO: {problem}"))
}

/// Returns the SLOs of a file in Tricord's format, which has no name, or in that of another tool.
fn parse_file(body: &[u8]) -> Result<Vec<import::ImportedSlo>, Error> {
    let text = str::from_utf8(body).map_err(|_| invalid("the text is not UTF-8"))?;
    let file = tricord_yaml::from_str(text).unwrap_or_default();
    let own = || vec![(String::new(), tricord_yaml::from_str(text).map_err(|error| error.to_string()))];
    Ok(import::convert(&file).unwrap_or_else(own))
}

/// Parses a definition from JSON or YAML. If the file has several SLOs, `name` selects one.
///
/// # Errors
/// [`Error::BadData`] with the position of the problem.
pub fn parse_definition(name: &str, body: &[u8]) -> Result<SloDefinition, Error> {
    let slos = parse_file(body)?;
    let Some((_, definition)) = slos.iter().find(|(own, _)| slos.len() == 1 || own == name) else {
        let names: Vec<&String> = slos.iter().map(|(name, _)| name).collect();
        return Err(invalid(format!("the name must be that of one of the file's SLOs: {names:?}")));
    };
    definition.clone().map_err(invalid)
}

/// Returns the share of the events that may be bad.
pub(super) fn allowed_share(definition: &SloDefinition) -> f64 {
    (100.0 - definition.objective) / 100.0
}

pub(super) fn period_ms(definition: &SloDefinition) -> i64 {
    definition.period.as_millis().cast_signed()
}

/// Returns the period that ends at the last whole minute, so that span roll-ups can serve it.
pub(super) fn period_until(definition: &SloDefinition, time_ms: i64) -> Result<Period, Error> {
    let end_ms = time_ms - time_ms.rem_euclid(MINUTE_MS);
    Ok(Period::new("period", end_ms.saturating_sub(period_ms(definition)), end_ms)?)
}

pub(super) fn service_of(definition: &SloDefinition) -> ServiceId {
    ServiceId {
        environment: definition.environment.clone(),
        namespace: definition.namespace.clone(),
        name: definition.service.clone(),
    }
}

fn check_query(field: &str, query: &str) -> Result<(), String> {
    if !query.contains(WINDOW_PLACEHOLDER) {
        return Err(format!(
            "{field} must count the events in $window, as in sum(increase(requests_total[$window]))"
        ));
    }
    parse_template(query).map(drop).map_err(|error| format!("{field} is not valid PromQL: {error}"))
}

fn find_problem(name: &str, definition: &SloDefinition) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || name.len() > MAX_NAME_BYTES
        || !name.chars().all(is_allowed)
    {
        return Err(format!(
            "the name must have 1 to {MAX_NAME_BYTES} letters, digits or any of -_. and start with a letter or digit"
        ));
    }
    // A fraction such as 0.999 is far more likely a mistake than an objective.
    if !(definition.objective > 1.0 && definition.objective < 100.0) {
        return Err("objective must be a percentage above 1 and below 100, such as 99.9".to_owned());
    }
    if !(1..=MAX_PERIOD_DAYS).any(|days| days * DAY_MS == period_ms(definition)) {
        return Err(format!("period must be a whole number of days from 1d to {MAX_PERIOD_DAYS}d"));
    }

    if definition.bad_query.is_empty() && definition.total_query.is_empty() {
        return match definition.latency_threshold {
            _ if definition.service.is_empty() => {
                Err("set service, or set bad_query and total_query".to_owned())
            }
            Some(threshold) if threshold.0.is_zero() => {
                Err("latency_threshold must be greater than 0".to_owned())
            }
            _ => Ok(()),
        };
    }
    if !definition.endpoint.is_empty() || definition.latency_threshold.is_some() {
        return Err("endpoint and latency_threshold cannot be combined with queries".to_owned());
    }
    check_query("bad_query", &definition.bad_query)?;
    check_query("total_query", &definition.total_query)
}

/// Validates a definition that has no name yet.
///
/// # Errors
/// [`Error::BadData`] with the invalid field.
pub fn check_definition(body: &[u8]) -> Result<(), Error> {
    parse_file(body)?
        .into_iter()
        .try_for_each(|(_, definition)| validate("unnamed", &definition.map_err(invalid)?))
}

pub(super) fn validate(name: &str, definition: &SloDefinition) -> Result<(), Error> {
    find_problem(name, definition).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_definitions_name_the_field() {
        let check = |text: &str| {
            parse_definition("a", text.as_bytes()).and_then(|definition| validate("a", &definition))
        };
        check("\u{feff}objective: 99.9\r\nservice: web\r\nlatency_threshold: 300ms\r\n").unwrap();
        check(r#"{"objective": 99, "bad_query": "increase(a[$window])", "total_query": "increase(b[$window])"}"#).unwrap();

        for threshold in ["1.5s", "500us"] {
            check(&format!("{{objective: 99, service: web, latency_threshold: {threshold}}}")).unwrap();
        }

        for (text, expected) in [
            ("{objective: 99, service: web, latency_threshold: -1s}", "is not a duration"),
            ("{objective: 0.999, service: web}", "objective must be a percentage"),
            ("{objective: 100, service: web}", "objective must be a percentage"),
            ("{objective: 99, service: web, period: 36h}", "whole number of days"),
            ("{objective: 99, servce: web}", "unknown field `servce`"),
            ("{objective: 99}", "set service"),
            ("{objective: 99, bad_query: 'increase(a[$window])'}", "total_query must count"),
            (
                "{objective: 99, bad_query: 'increase(a[$window]', total_query: b}",
                "bad_query is not valid PromQL",
            ),
        ] {
            let error = check(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
