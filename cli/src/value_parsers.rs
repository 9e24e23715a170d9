//! Parsers for the values of flags.

use std::time::Duration;

use tricord_model::{ByteSize, HumanDuration};

/// Parses a duration. A plain number means seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let parsed = text.parse().map(HumanDuration::from_secs).or_else(|_| text.parse::<HumanDuration>());
    parsed.map(Duration::from).map_err(|error| error.to_string())
}

/// Returns a parser for byte sizes that rejects values below `minimum`.
pub fn min_size_parser(minimum: ByteSize) -> impl Fn(&str) -> Result<ByteSize, String> + Clone {
    move |text| match text.parse::<ByteSize>() {
        Ok(size) if size >= minimum => Ok(size),
        Ok(_) => {
            Err(format!("{text} is below the minimum of {} bytes; use {minimum} or more", minimum.as_u64()))
        }
        Err(error) => Err(error.to_string()),
    }
}
