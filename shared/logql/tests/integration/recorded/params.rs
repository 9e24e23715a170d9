//! Parses recorded request parameters the way the HTTP API does.

use serde_json::Value;
use tricord_series::StepGrid;

use super::data::BASE_NS;

const SECOND_NS: i64 = 1_000_000_000;
/// The default end time of a query.
const NOW_NS: i64 = BASE_NS + 86_400 * SECOND_NS;
/// The maximum query time range: 30 days and one hour.
const MAX_RANGE_NS: i64 = (30 * 24 + 1) * 3600 * SECOND_NS;

pub(crate) struct QueryParams {
    pub(crate) query: String,
    pub(crate) start_ns: i64,
    pub(crate) end_ns: i64,
    pub(crate) step_ns: i64,
    pub(crate) interval_ns: i64,
    pub(crate) limit: usize,
    pub(crate) forward: bool,
}

fn param_string(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Parses a timestamp: fractional seconds, integer seconds (up to ten digits) or nanoseconds. A JSON number
/// is an offset in seconds from `BASE_NS`.
fn parse_time(value: &Value, default: i64) -> Result<i64, String> {
    if let Some(offset) = value.as_f64() {
        return Ok(BASE_NS + (offset * 1000.0).round() as i64 * 1_000_000);
    }
    let seconds = BASE_NS / SECOND_NS + 1200;
    let text = match value.as_str() {
        None => return Ok(default),
        Some("@T0s") => seconds.to_string(),
        Some("@T0ms") => format!("{seconds}000"),
        Some("@T0f") => format!("{seconds}.5"),
        Some(text) => text.to_owned(),
    };
    if text.contains('.') {
        return text.parse::<f64>().map(|time| (time * 1e9) as i64).map_err(|error| error.to_string());
    }
    let number: i64 = text.parse().map_err(|_| format!("invalid timestamp {text:?}"))?;
    Ok(if text.len() <= 10 { number * SECOND_NS } else { number })
}

/// Parses a number of seconds or a duration with units, such as `1h30m`.
fn parse_duration(text: &str) -> Result<i64, String> {
    if let Ok(seconds) = text.parse::<f64>() {
        return Ok((seconds * 1e9) as i64);
    }
    let units = [("ms", 1e6), ("s", 1e9), ("m", 60e9), ("h", 3600e9), ("d", 86_400e9)];
    let (mut rest, mut total) = (text, 0.0);
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, tail) = rest.split_at(digits);
        let (unit, unit_ns) =
            units.iter().find(|(unit, _)| tail.starts_with(unit)).ok_or_else(|| format!("{text:?}"))?;
        total += number.parse::<f64>().map_err(|error| error.to_string())? * unit_ns;
        rest = &tail[unit.len()..];
    }
    Ok(total as i64)
}

fn parse_limit(value: &Value) -> Result<usize, String> {
    let Some(text) = param_string(value) else { return Ok(100) };
    match text.parse::<i64>() {
        Ok(limit @ 1..=50_000) => Ok(limit as usize),
        _ => Err(format!("invalid limit {text}")),
    }
}

impl QueryParams {
    pub(crate) fn from_range_request(params: &Value) -> Result<Self, String> {
        let end_ns = parse_time(&params["end"], NOW_NS)?;
        let since =
            param_string(&params["since"]).map_or(Ok(3600 * SECOND_NS), |since| parse_duration(&since))?;
        let start_ns = parse_time(&params["start"], end_ns - since)?;
        if end_ns < start_ns || end_ns - start_ns > MAX_RANGE_NS {
            return Err("the time range is negative or too long".to_owned());
        }
        let default_step_ns = ((end_ns - start_ns) / SECOND_NS / 250).max(1) * SECOND_NS;
        let step_ns =
            param_string(&params["step"]).map_or(Ok(default_step_ns), |step| parse_duration(&step))?;
        if step_ns <= 0 || (end_ns - start_ns) / step_ns > 11_000 {
            return Err("the step is not positive or yields too many points".to_owned());
        }
        let forward =
            match param_string(&params["direction"]).map(|direction| direction.to_lowercase()).as_deref() {
                None | Some("backward") => false,
                Some("forward") => true,
                Some(other) => return Err(format!("invalid direction {other}")),
            };
        Ok(Self {
            query: param_string(&params["query"]).unwrap_or_default(),
            start_ns,
            end_ns,
            step_ns,
            interval_ns: param_string(&params["interval"])
                .map_or(Ok(0), |interval| parse_duration(&interval))?,
            limit: parse_limit(&params["limit"])?,
            forward,
        })
    }

    pub(crate) fn from_instant_request(params: &Value) -> Result<Self, String> {
        let time_ns = parse_time(&params["time"], NOW_NS)?;
        Ok(Self {
            query: param_string(&params["query"]).unwrap_or_default(),
            start_ns: time_ns,
            end_ns: time_ns,
            step_ns: 1,
            interval_ns: 0,
            limit: parse_limit(&params["limit"])?,
            forward: false,
        })
    }

    /// Returns the step grid, with the start rounded down and the end rounded up to a multiple of the step.
    pub(crate) fn steps(&self) -> StepGrid {
        let round_up = |time: i64| -(-time).div_euclid(self.step_ns) * self.step_ns;
        StepGrid::from_range(
            self.start_ns.div_euclid(self.step_ns) * self.step_ns,
            round_up(self.end_ns),
            self.step_ns,
        )
    }
}
