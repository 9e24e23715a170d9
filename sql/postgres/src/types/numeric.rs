//! Converts between decimal text and the binary format of `numeric`: four 16-bit fields (digit count, weight
//! of the first digit, sign and decimal scale), followed by digits in base 10,000.

use bytes::{BufMut, BytesMut};

const POSITIVE: u16 = 0;
const NEGATIVE: u16 = 0x4000;
/// The sign fields that represent special values.
const SPECIAL_VALUES: [(u16, &str); 3] = [(0xC000, "NaN"), (0xD000, "Infinity"), (0xF000, "-Infinity")];
/// Limit on the decimal digits on either side of the point.
const MAX_DIGITS: usize = 100;

/// Writes text such as `-12.50` in the binary format. Returns `None` for any other notation.
pub(super) fn encode(text: &str, out: &mut BytesMut) -> Option<()> {
    let (sign, unsigned) = text.strip_prefix('-').map_or((POSITIVE, text), |unsigned| (NEGATIVE, unsigned));
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let (whole_width, fraction_width) = (whole.len().next_multiple_of(4), fraction.len().next_multiple_of(4));
    let padded = format!("{whole:0>whole_width$}{fraction:0<fraction_width$}");
    let digits = (0..padded.len()).step_by(4).map(|start| padded.get(start..start + 4)?.parse::<u16>().ok());
    let digits = digits.collect::<Option<Vec<u16>>>()?;
    let leading_zeros = digits.iter().take_while(|digit| **digit == 0).count();
    let digits = &digits[leading_zeros..];
    let weight = if digits.is_empty() { 0 } else { (whole_width / 4) as i16 - 1 - leading_zeros as i16 };
    out.put_u16(digits.len() as u16);
    out.put_i16(weight);
    out.put_u16(sign);
    out.put_u16(fraction.len() as u16);
    digits.iter().for_each(|digit| out.put_u16(*digit));
    Some(())
}

/// Returns the text of a value in the binary format, or `None` if it is malformed or too long.
pub(super) fn decode(bytes: &[u8]) -> Option<String> {
    let fields: Vec<u16> = bytes.as_chunks::<2>().0.iter().map(|field| u16::from_be_bytes(*field)).collect();
    let (&[count, weight, sign, scale], digits) = fields.split_first_chunk::<4>()?;
    if let Some((_, text)) = SPECIAL_VALUES.iter().find(|(special, _)| *special == sign) {
        return Some((*text).to_owned());
    }
    let (weight, scale) = (i32::from(weight as i16), usize::from(scale));
    let is_valid = digits.len() == usize::from(count) && digits.iter().all(|digit| *digit < 10_000);
    if !is_valid || scale > MAX_DIGITS || weight > MAX_DIGITS as i32 / 4 {
        return None;
    }
    let digit_text = |power: i32| {
        let digit = usize::try_from(weight - power).ok().and_then(|index| digits.get(index));
        format!("{:04}", digit.copied().unwrap_or(0))
    };
    let whole: String = (0..=weight.max(0)).rev().map(digit_text).collect();
    let fraction: String = (1..=scale.div_ceil(4) as i32).map(|position| digit_text(-position)).collect();
    let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty()).unwrap_or("0");
    let (minus, point) = (if sign == NEGATIVE { "-" } else { "" }, if scale > 0 { "." } else { "" });
    Some(format!("{minus}{whole}{point}{}", &fraction[..scale]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_a_round_trip() {
        for text in ["0", "0.00", "-12.50", "10000", "123456789.00001", "0.000000001"] {
            let mut bytes = BytesMut::new();
            encode(text, &mut bytes).unwrap();
            assert_eq!(decode(&bytes).as_deref(), Some(text));
        }
    }
}
