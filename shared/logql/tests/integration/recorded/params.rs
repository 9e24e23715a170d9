//! Parses recorded request parameters the way the HTTP API does.

use serde_json::Value;
use tricord_series::StepGrid;

use super::data::BASE_NS;

const SECOND: i64 = 1_000_000_000;
/// The default end time of a query.
const NOW_NS: i64 = BASE_NS + 86_400 * SECOND;
/// The maximum query time range: 30 days and one hour.
const LONGEST_NS: i64 = (30 * 24 + 1) * 3600 * SECOND;

pub(crate) struct Params {
    pub(crate) query: String,
    pub(crate) start_ns: i64,
    pub(crate) end_ns: i64,
    pub(crate) step_ns: i64,
    pub(crate) interval_ns: i64,
    pub(crate) limit: usize,
    pub(crate) forward: bool,
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Parses a timestamp: fractional seconds, integer seconds (up to ten digits) or nanoseconds. A JSON number
/// is an offset in seconds from `BASE_NS`.
fn time(value: &Value, default: i64) -> Result<i64, String> {
    if let Some(offset) = value.as_f64() {
        return Ok(BASE_NS + (offset * 1000.0).round() as i64 * 1_000_000);
    }
    let seconds = BASE_NS / SECOND + 1200;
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
    let number: i64 = text.parse().map_err(|_| format!("{text:?} is no time"))?;
    Ok(if text.len() <= 10 { number * SECOND } else { number })
}

/// Parses a number of seconds or a duration with units, such as `1h30m`.
fn duration(text: &str) -> Result<i64, String> {
    if let Ok(seconds) = text.parse::<f64>() {
        return Ok((seconds * 1e9) as i64);
    }
    let units = [("ms", 1e6), ("s", 1e9), ("m", 60e9), ("h", 3600e9), ("d", 86_400e9)];
    let (mut rest, mut total) = (text, 0.0);
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, tail) = rest.split_at(digits);
        let (unit, length) =
            units.iter().find(|(unit, _)| tail.starts_with(unit)).ok_or_else(|| format!("{text:?}"))?;
        total += number.parse::<f64>().map_err(|error| error.to_string())? * length;
        rest = &tail[unit.len()..];
    }
    Ok(total as i64)
}

fn limit(value: &Value) -> Result<usize, String> {
    let Some(text) = text(value) else { return Ok(100) };
    match text.parse::<i64>() {
        Ok(limit @ 1..=50_000) => Ok(limit as usize),
        _ => Err(format!("the limit {text} is none")),
    }
}

impl Params {
    pub(crate) fn of_range(params: &Value) -> Result<Self, String> {
        let end_ns = time(&params["end"], NOW_NS)?;
        let since = text(&params["since"]).map_or(Ok(3600 * SECOND), |since| duration(&since))?;
        let start_ns = time(&params["start"], end_ns - since)?;
        if end_ns < start_ns || end_ns - start_ns > LONGEST_NS {
            return Err("the time is too long, or negative".to_owned());
        }
        let usual = ((end_ns - start_ns) / SECOND / 250).max(1) * SECOND;
        let step_ns = text(&params["step"]).map_or(Ok(usual), |step| duration(&step))?;
        if step_ns <= 0 || (end_ns - start_ns) / step_ns > 11_000 {
            return Err("the step is none, or there are too many".to_owned());
        }
        let forward = match text(&params["direction"]).map(|direction| direction.to_lowercase()).as_deref() {
            None | Some("backward") => false,
            Some("forward") => true,
            Some(other) => return Err(format!("the direction {other} is none")),
        };
        Ok(Self {
            query: text(&params["query"]).unwrap_or_default(),
            start_ns,
            end_ns,
            step_ns,
            interval_ns: text(&params["interval"]).map_or(Ok(0), |interval| duration(&interval))?,
            limit: limit(&params["limit"])?,
            forward,
        })
    }

    pub(crate) fn of_instant(params: &Value) -> Result<Self, String> {
        let time_ns = time(&params["time"], NOW_NS)?;
        Ok(Self {
            query: text(&params["query"]).unwrap_or_default(),
            start_ns: time_ns,
            end_ns: time_ns,
            step_ns: 1,
            interval_ns: 0,
            limit: limit(&params["limit"])?,
            forward: false,
        })
    }

    /// Returns the step grid, with the start rounded down and the end rounded up to a multiple of the step.
    pub(crate) fn steps(&self) -> StepGrid {
        let up = |time: i64| -(-time).div_euclid(self.step_ns) * self.step_ns;
        StepGrid::from_range(
            self.start_ns.div_euclid(self.step_ns) * self.step_ns,
            up(self.end_ns),
            self.step_ns,
        )
    }
}
