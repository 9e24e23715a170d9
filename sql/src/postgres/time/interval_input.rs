//! Parses the text of an interval.

use datafusion::common::{Result, exec_datafusion_err};

use super::Interval;
use super::calendar::{DAY, HOUR, MINUTE, SECOND};
use super::input::{parse_clock, take_while};
use super::interval::{DAYS_PER_MONTH, Unit, negate, new_interval};

/// Parses an interval such as `1.5 days`, `1h 30min ago`, `1-2 3 04:05:06`, `600` or `P1DT2H`.
///
/// # Errors
/// Fails if the text is malformed, or if the interval is out of range.
pub fn parse_interval(text: &str) -> Result<Interval> {
    let lowercase = text.trim().to_ascii_lowercase();
    let without_ago = lowercase.strip_suffix("ago");

    let mut sum = QuantitySum::default();
    let parsed = match lowercase.strip_prefix('p') {
        Some(designators) => sum.add_iso_8601(designators),
        None => sum.add_quantities(without_ago.unwrap_or(&lowercase)),
    };
    parsed
        .filter(|()| !sum.units.is_empty())
        .ok_or_else(|| exec_datafusion_err!("invalid input syntax for type interval: \"{text}\""))?;

    let span = new_interval(sum.months, sum.days, sum.nanos)?;
    if without_ago.is_some() { negate(span) } else { Ok(span) }
}

#[derive(Default)]
struct QuantitySum {
    months: i128,
    days: i128,
    nanos: i128,
    /// The units so far. Each may occur only once.
    units: Vec<Unit>,
}

impl QuantitySum {
    fn add_quantities(&mut self, mut rest: &str) -> Option<()> {
        let is_blank = |character: char| character.is_whitespace() || matches!(character, ',' | '@');
        take_while(&mut rest, is_blank);
        while !rest.is_empty() {
            let sign = take_sign(&mut rest)?;
            let number = take_while(&mut rest, |character| matches!(character, '0'..='9' | '.' | ':'));
            if number.contains(':') {
                self.claim(&[Unit::Nanos(HOUR), Unit::Nanos(MINUTE), Unit::Nanos(SECOND)])?;
                self.nanos += sign * parse_clock(number)?;
            } else if let Some(months) = rest.strip_prefix('-') {
                rest = months;
                let months: u8 = take_while(&mut rest, |digit| digit.is_ascii_digit()).parse().ok()?;
                let is_complete = rest.is_empty() || rest.starts_with(is_blank);
                self.claim(&[Unit::Months(1)]).filter(|()| months < 12 && is_complete)?;
                self.months += sign * (i128::from(number.parse::<u32>().ok()?) * 12 + i128::from(months));
            } else {
                take_while(&mut rest, is_blank);
                let unit = match take_while(&mut rest, |letter| letter.is_ascii_alphabetic()) {
                    "" if rest.is_empty() => Unit::Nanos(SECOND),
                    // A number without a unit counts days if a time follows it.
                    "" if rest.split(is_blank).next()?.contains(':') => Unit::Days(1),
                    name => Unit::parse(name).ok()?,
                };
                self.add(sign, number, unit)?;
            }
            take_while(&mut rest, is_blank);
        }
        Some(())
    }

    fn add_iso_8601(&mut self, text: &str) -> Option<()> {
        let (date, time) = text.split_once('t').unwrap_or((text, ""));
        for (mut rest, is_time) in [(date, false), (time, true)] {
            while !rest.is_empty() {
                let sign = take_sign(&mut rest)?;
                let number = take_while(&mut rest, |character| matches!(character, '0'..='9' | '.'));
                let unit = match (take_while(&mut rest, |letter| letter.is_ascii_alphabetic()), is_time) {
                    ("m", false) => Unit::Months(1),
                    (name @ ("y" | "w" | "d"), false) | (name @ ("h" | "m" | "s"), true) => {
                        Unit::parse(name).ok()?
                    }
                    _ => return None,
                };
                self.add(sign, number, unit)?;
            }
        }
        Some(())
    }

    fn claim(&mut self, units: &[Unit]) -> Option<()> {
        let is_new = units.iter().all(|unit| !self.units.contains(unit));
        is_new.then(|| self.units.extend(units))
    }

    /// Adds a quantity. The fraction of a year is rounded to months, and other fractions carry over.
    fn add(&mut self, sign: i128, number: &str, unit: Unit) -> Option<()> {
        self.claim(&[unit])?;
        number.parse::<f64>().ok()?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let whole = i128::from(format!("0{whole}").parse::<u64>().ok()?);
        let fraction: f64 = format!("0.{fraction}").parse().ok()?;

        let (field, size, carried_days) = match unit {
            Unit::Months(1) => (&mut self.months, 1, Some(DAYS_PER_MONTH)),
            Unit::Months(size) => (&mut self.months, size, None),
            Unit::Days(size) => (&mut self.days, size, Some(size)),
            Unit::Nanos(size) => (&mut self.nanos, size, None),
        };
        *field += sign * whole * i128::from(size);
        match carried_days.map(|days| fraction * days as f64) {
            None => *field += sign * (fraction * size as f64).round_ties_even() as i128,
            Some(days) => {
                self.days += sign * days as i128;
                self.nanos += sign * (days.fract() * (DAY / 1_000) as f64).round() as i128 * 1_000;
            }
        }
        Some(())
    }
}

fn take_sign(rest: &mut &str) -> Option<i128> {
    let sign = take_while(rest, |character| matches!(character, '+' | '-'));
    take_while(rest, char::is_whitespace);
    (sign.len() < 2).then_some(if sign == "-" { -1 } else { 1 })
}
