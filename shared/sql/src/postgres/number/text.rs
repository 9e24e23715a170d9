//! Converts numbers and booleans from and to text.

use std::fmt::{Display, LowerExp};

/// Returns PostgreSQL's text for a `double precision` value, such as `1`, `0.25` or `1e+20`.
#[must_use]
pub fn float_text(value: f64) -> String {
    shortest_text(value, 15)
}

/// Returns PostgreSQL's text for a `real` value.
#[must_use]
pub fn real_text(value: f32) -> String {
    shortest_text(value, 6)
}

/// Returns the shortest digits that identify a float. They have an exponent if it is below -4 or at least `limit`.
fn shortest_text<F: Copy + Display + LowerExp + Into<f64>>(value: F, limit: i32) -> String {
    if value.into().is_infinite() {
        return if value.into() > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }

    let scientific = format!("{value:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent))) if !(-4..limit).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => value.to_string(),
    }
}
