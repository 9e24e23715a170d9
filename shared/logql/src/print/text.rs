//! Formats numbers and byte sizes as Go does.

use tricord_model::text::float_g;

/// Formats a number with six decimal places, or with full precision if six would change its value.
pub(super) fn format_six_decimals(value: f64) -> String {
    let text = format!("{value:.6}");
    if text.parse() == Ok(value) { text } else { float_g(value) }
}

/// Formats a size such as `20kB` or `1.5MB`. Falls back to plain bytes if a larger unit would lose precision.
pub(super) fn format_bytes(size: u64) -> String {
    let units = ["kB", "MB", "GB", "TB"];
    let power = size.checked_ilog10().unwrap_or(0) / 3;
    let unit = power.checked_sub(1).and_then(|index| units.get(index as usize));
    let tenth = 1000u64.pow(power) / 10;
    match unit {
        Some(unit) if size.is_multiple_of(tenth) && size / tenth < 100 => {
            format!("{}.{}{unit}", size / tenth / 10, size / tenth % 10)
        }
        Some(unit) if size.is_multiple_of(tenth * 10) => format!("{}{unit}", size / tenth / 10),
        // The lexer would treat `0B` as the start of a binary literal.
        _ if size == 0 => "0kB".to_owned(),
        _ => format!("{size}B"),
    }
}
