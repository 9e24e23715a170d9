//! Fast path for parsing labels in the layout that nearly all remote write 1.0 clients use: the labels come
//! first in a series, each has a name followed by a value, and all lengths fit in one byte.
//!
//! In this layout the tags and lengths are ASCII, so one UTF-8 check covers all labels. Any other layout is
//! left to the general protobuf reader.

/// Protobuf tags of `TimeSeries.labels`, `Label.name` and `Label.value`.
const LABEL_TAG: u8 = 0x0a;
const NAME_TAG: u8 = 0x0a;
const VALUE_TAG: u8 = 0x12;
/// Each label has three tags and three lengths in addition to its name and value.
const LABEL_OVERHEAD_BYTES: usize = 6;

/// Returns the encoded labels at the start of a `TimeSeries` message, up to the first field that is not a
/// label or is longer than 127 bytes.
#[must_use]
pub fn leading_labels(series: &[u8]) -> &[u8] {
    let mut end = 0;
    while let Some([LABEL_TAG, len @ 0..0x80]) = series.get(end..end + 2) {
        end += 2 + usize::from(*len);
    }
    series.get(..end).unwrap_or_default()
}

/// Appends the label pairs to `pairs` in the client's order, stopping at the first label with a different
/// layout. Returns the number of bytes consumed.
pub fn parse_wire_labels<'a>(labels: &'a [u8], pairs: &mut Vec<(&'a str, &'a str)>) -> usize {
    let Ok(text) = std::str::from_utf8(labels) else { return 0 };
    let mut consumed = 0;
    while let Some(pair) = pair_at(text, consumed) {
        pairs.push(pair);
        consumed += LABEL_OVERHEAD_BYTES + pair.0.len() + pair.1.len();
    }
    consumed
}

fn pair_at(text: &str, offset: usize) -> Option<(&str, &str)> {
    let bytes = text.as_bytes();
    let [LABEL_TAG, label_len, NAME_TAG, name_len] = *bytes.get(offset..)?.first_chunk::<4>()? else {
        return None;
    };
    let name_end = offset + 4 + usize::from(name_len);
    let [VALUE_TAG, value_len] = *bytes.get(name_end..)?.first_chunk::<2>()? else { return None };
    let value_end = name_end + 2 + usize::from(value_len);
    let is_complete = usize::from(label_len) == value_end - offset - 2;
    // A length byte of 128 or more would start a multibyte varint, which this layout does not allow. No
    // explicit check is needed: in valid UTF-8, such a byte starts a multibyte character, so the slice would
    // begin inside that character and `get` returns `None`.
    if is_complete {
        Some((text.get(offset + 4..name_end)?, text.get(name_end + 2..value_end)?))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn write(pairs: &[(String, String)]) -> Vec<u8> {
        let mut out = Vec::new();
        for (name, value) in pairs {
            out.extend_from_slice(&[
                LABEL_TAG,
                (name.len() + value.len() + 4) as u8,
                NAME_TAG,
                name.len() as u8,
            ]);
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(&[VALUE_TAG, value.len() as u8]);
            out.extend_from_slice(value.as_bytes());
        }
        out
    }

    proptest! {
        #[test]
        fn parses_short_labels(
            pairs in prop::collection::vec(("[a-zü]{0,20}", ".{0,20}"), 0..8),
            rest in prop::collection::vec(any::<u8>(), 0..9),
        ) {
            let pairs: Vec<_> = pairs.into_iter().filter(|(n, v)| n.len() + v.len() < 124).collect();
            let labels = write(&pairs);
            let series = [&labels[..], &[0x12], &rest].concat();
            prop_assert_eq!(leading_labels(&series), &labels[..]);
            let mut parsed = Vec::new();
            prop_assert_eq!(parse_wire_labels(&labels, &mut parsed), labels.len());
            prop_assert_eq!(parsed, pairs.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect::<Vec<_>>());
        }

        #[test]
        fn stops_at_other_encodings(bytes in prop::collection::vec(prop_oneof![Just(LABEL_TAG), Just(VALUE_TAG), 0u8..9, any::<u8>()], 0..60)) {
            let labels = leading_labels(&bytes);
            prop_assert!(bytes.starts_with(labels));
            let mut pairs = Vec::new();
            let consumed = parse_wire_labels(labels, &mut pairs);
            let owned: Vec<_> = pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
            prop_assert_eq!(write(&owned), &labels[..consumed]);
        }
    }
}
