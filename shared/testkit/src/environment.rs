//! Test parameters from environment variables, such as seeds and the repetitions that `make soak` raises.

use std::str::FromStr;

/// Returns the value of the environment variable `name`, or `default` if it is not set.
///
/// # Panics
/// Panics if the value is not a number.
#[must_use]
pub fn env_number<T: FromStr>(name: &str, default: T) -> T {
    let Ok(text) = std::env::var(name) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a valid number"))
}
