//! A fast test that rules out a match anywhere in a buffer, such as an encoded span or a JSON line.
//!
//! The regex cannot search such a buffer itself, because anchors and word boundaries refer to the ends of a
//! value. The prefilters of `regex-automata` need literals, which a pattern such as `\d{16}` does not have.

use regex_syntax::hir::{Class, Hir, HirKind};
use tricord_otlp::schema::tag;

/// Maximum length of a window, which has one bit per position.
const MAX_WINDOW_BYTES: usize = u32::BITS as usize;
/// Maximum number of positions to which a repetition is expanded.
const MAX_REPEATED_POSITIONS: usize = 256;
/// The characters that JSON can escape without `\u`.
const SHORT_ESCAPES: &[u8] = b"\"\\/\x08\x0c\n\r\t";

/// A set of ASCII characters, with one bit for each.
type AsciiSet = u128;
/// The position that represents any text of any length.
const GAP: AsciiSet = 0;

/// A window of consecutive characters that every match contains.
#[derive(Clone, Debug)]
pub(super) struct Prefilter {
    /// For each byte, a bit for each position of the window at which it may occur.
    positions: Box<[u32; 256]>,
    /// The length of the window, or 0 if nothing can be ruled out.
    len: usize,
    has_short_escapes: bool,
    /// Whether the window can be a part of an integer's decimal text.
    is_numeric: bool,
}

impl Prefilter {
    /// Selects the most selective window of a pattern.
    pub(super) fn new(pattern: &Hir) -> Self {
        let selectivity =
            |window: &&[AsciiSet]| window.iter().map(|set| 7 - set.count_ones().ilog2()).sum::<u32>();
        let sets = required_sets(pattern);
        let windows = sets.split(|set| *set == GAP).flat_map(|run| run.chunks(MAX_WINDOW_BYTES));
        let window = windows.max_by_key(selectivity).unwrap_or_default();

        let mut positions = Box::new([0_u32; 256]);
        for (index, set) in window.iter().enumerate() {
            for byte in (0..128_usize).filter(|byte| (*set >> *byte) & 1 == 1) {
                positions[byte] |= 1 << index;
            }
        }

        Self {
            positions,
            len: window.len(),
            has_short_escapes: window.iter().any(|set| set & ascii_set(SHORT_ESCAPES) != 0),
            is_numeric: window.iter().all(|set| set & ascii_set(b"-0123456789") != 0),
        }
    }

    /// Returns a filter for the keys that can become the field `name`. They contain its last word.
    pub(super) fn for_field(name: &str) -> Self {
        let word = name.rsplit('_').find(|word| !word.is_empty()).unwrap_or_default().as_bytes();
        // A key in another script becomes code points, such as `u540d`.
        let is_code_point = |part: &[u8]| part[0] == b'u' && part[1..].iter().all(u8::is_ascii_hexdigit);

        Self::new(&if word.windows(5).any(is_code_point) { Hir::empty() } else { Hir::literal(word) })
    }

    /// Returns whether `bytes` contain the window. The search reads backward from the window's end and skips
    /// past the first byte that does not fit, as BNDM does, so it reads only a part of the bytes.
    #[inline]
    pub(super) fn is_found(&self, bytes: &[u8]) -> bool {
        let positions = |byte: u8| self.positions[usize::from(byte)];
        if self.len < 2 {
            return self.len == 0 || bytes.iter().any(|byte| positions(*byte) != 0);
        }

        let mut end = self.len - 1;
        while end < bytes.len() {
            // The positions of the window at which the bytes that were read can start.
            let mut starts = (positions(bytes[end]) >> 1) & positions(bytes[end - 1]);
            let mut read = 2;
            while starts != 0 {
                if read == self.len {
                    return true;
                }
                starts = (starts >> 1) & positions(bytes[end - read]);
                read += 1;
            }
            end += self.len - read + 1;
        }
        false
    }

    /// Returns whether `bytes` have a JSON escape that can hide the window, in any number of nested strings.
    pub(super) fn may_be_escaped(&self, bytes: &[u8]) -> bool {
        memchr::memchr_iter(b'\\', bytes)
            .any(|offset| self.has_short_escapes || bytes.get(offset + 1) == Some(&b'u'))
    }

    /// Returns whether an OTLP message may have an integer whose decimal text contains the window.
    pub(super) fn may_be_in_varint(&self, message: &[u8]) -> bool {
        // Each further digit takes more than 3 bits, and each continuation byte holds 7.
        let continued_bytes = (self.len.saturating_sub(1) * 3 / 7).min(9);
        let is_long_enough = |offset: usize| {
            message[offset + 1..].iter().take_while(|byte| **byte >= 0x80).nth(continued_bytes - 1).is_some()
        };

        self.is_numeric
            && memchr::memchr_iter(tag::INT, message)
                .any(|offset| continued_bytes == 0 || is_long_enough(offset))
    }
}

/// Returns the set of `bytes`, which must be ASCII.
fn ascii_set(bytes: &[u8]) -> AsciiSet {
    bytes.iter().fold(0, |set, byte| set | (1_u128 << *byte))
}

/// Returns the set of the inclusive `ranges`, or [`GAP`] if they are not all ASCII.
fn range_set(mut ranges: impl Iterator<Item = (u32, u32)>) -> AsciiSet {
    let add = |set: AsciiSet, (first, last): (u32, u32)| {
        (last < 128).then(|| (first..=last).fold(set, |set, code| set | (1_u128 << code)))
    };
    ranges.try_fold(0, add).unwrap_or(GAP)
}

/// Returns the characters of a pattern's matches. Each run between gaps occurs in every match. The first run is
/// at its start and the last is at its end, but runs may overlap.
fn required_sets(pattern: &Hir) -> Vec<AsciiSet> {
    match pattern.kind() {
        HirKind::Empty | HirKind::Look(_) => Vec::new(),
        HirKind::Literal(literal) => {
            literal.0.iter().map(|byte| if byte.is_ascii() { ascii_set(&[*byte]) } else { GAP }).collect()
        }
        HirKind::Class(Class::Unicode(class)) => {
            vec![range_set(class.iter().map(|range| (u32::from(range.start()), u32::from(range.end()))))]
        }
        HirKind::Class(Class::Bytes(class)) => {
            vec![range_set(class.iter().map(|range| (u32::from(range.start()), u32::from(range.end()))))]
        }
        HirKind::Capture(capture) => required_sets(&capture.sub),
        HirKind::Concat(parts) => parts.iter().flat_map(required_sets).collect(),
        HirKind::Repetition(repetition) => {
            let once = required_sets(&repetition.sub);
            let count = (repetition.min as usize).min(MAX_REPEATED_POSITIONS / once.len().max(1));
            let required = once.repeat(count);
            if repetition.max == Some(count as u32) {
                required
            } else {
                [required.clone(), vec![GAP], required].concat()
            }
        }
        HirKind::Alternation(branches) => {
            let mut branches: Vec<Vec<AsciiSet>> = branches.iter().map(required_sets).collect();
            let prefix = common_prefix(&branches);

            branches.iter_mut().for_each(|branch| branch.reverse());
            let mut suffix = common_prefix(&branches);
            suffix.reverse();
            [prefix, vec![GAP], suffix].concat()
        }
    }
}

/// Returns the union of the branches' sets at each position, up to the first gap or end of a branch.
fn common_prefix(branches: &[Vec<AsciiSet>]) -> Vec<AsciiSet> {
    let union_at = |index: usize| -> Option<AsciiSet> {
        let mut sets = branches.iter().map(|branch| branch.get(index).copied().filter(|set| *set != GAP));
        sets.try_fold(GAP, |all, set| Some(all | set?))
    };
    (0..MAX_WINDOW_BYTES).map_while(union_at).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tricord_model::protobuf::put;
    use tricord_model::{compile_search, parse_search};

    use super::*;

    fn prefilter(pattern: &str) -> Prefilter {
        Prefilter::new(&parse_search(pattern).unwrap())
    }

    #[test]
    fn rules_out_text_without_a_match() {
        for (pattern, matching, other) in [
            (r"password=(\S+)", "a password=x", "the password is wrong, token=x"),
            (r"\b\d{12}(\d{4})\b", "card 4111111111111111", "411111111111111 and 411111111111111"),
            (r"(?i)(pin|card)=\w", "PIN=1", "pin 1, card 2, other=3"),
            (r"\S+@\S+", "a@b", "a b"),
        ] {
            let filter = prefilter(pattern);
            assert!(filter.is_found(matching.as_bytes()) && !filter.is_found(other.as_bytes()), "{pattern}");
        }
    }

    #[test]
    fn finds_the_smallest_and_negative_integers_of_each_length() {
        for digits in 1..=19_u32 {
            let filter = prefilter(&format!(r"\d{{{digits}}}"));
            for number in [10_i64.pow(digits - 1), i64::MIN] {
                let mut value = Vec::new();
                put::varint(3, number as u64, &mut value);
                assert!(filter.may_be_in_varint(&value), "{number}");
            }
        }
        assert!(!prefilter(r"\d{16}").may_be_in_varint(&[tag::INT, 0xc8, 1]));
    }

    fn any_pattern() -> impl Strategy<Value = String> {
        let atoms = vec!["a", "b", "ab", "é", "[ab]", "[^a]", ".", r"\b", "^", "$", "(?i:k)"];
        let repeats = vec!["?", "*", "+", "{2}", "{1,3}"];
        prop::sample::select(atoms).prop_map(str::to_owned).prop_recursive(3, 16, 4, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| parts.concat()),
                prop::collection::vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join("|"))),
                (inner, prop::sample::select(repeats.clone()))
                    .prop_map(|(part, repeat)| format!("({part}){repeat}")),
            ]
        })
    }

    proptest! {
        #[test]
        fn never_rules_out_a_match(pattern in any_pattern(), texts in prop::collection::vec("[abéK ]{0,12}", 30)) {
            let (regex, filter) = (compile_search(&pattern).unwrap(), prefilter(&pattern));
            for text in texts.iter().filter(|text| regex.is_match(text.as_str())) {
                prop_assert!(filter.is_found(text.as_bytes()), "{}", text);
            }
        }
    }
}
