//! Label sets: sorted, immutable, cheap to clone.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_128;

use crate::codec::{CodecError, Reader, Writer};

/// The label that holds a metric's name.
pub const METRIC_NAME: &str = "__name__";

/// A label set, sorted by name, with no empty values and no duplicate names.
///
/// All names and values share one string allocation, and cloning only increments a reference count.
#[derive(Clone)]
pub struct Labels(Arc<PackedLabels>);

struct PackedLabels {
    /// Alternating names and values, without separators.
    text: Box<str>,
    /// End offset of each name and value in `text`.
    ends: Box<[u32]>,
}

impl Labels {
    /// Returns the empty label set.
    #[must_use]
    pub fn empty() -> Self {
        LabelsBuilder::new().finish()
    }

    /// Builds a label set from pairs in any order. If a name repeats, the last value wins. Labels with empty
    /// values are dropped.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut builder = LabelsBuilder::new();
        for (name, value) in pairs {
            builder.set(name, value);
        }
        builder.finish()
    }

    /// Builds a label set from pairs that are sorted by name. Returns `None` if they are unsorted, repeat a
    /// name or have an empty value.
    ///
    /// Unlike [`Labels::from_pairs`], this copies the strings only once, which matters when every sample
    /// arrives with its labels.
    #[must_use]
    pub fn from_ascending(pairs: &[(&str, &str)]) -> Option<Self> {
        let is_ascending = pairs.windows(2).all(|window| window[0].0 < window[1].0);
        let has_no_empty_values = pairs.iter().all(|(_, value)| !value.is_empty());
        (is_ascending && has_no_empty_values).then(|| Self::from_sorted(pairs))
    }

    /// Like [`Labels::from_ascending`], but without validation. Use it for pairs taken in order from another
    /// label set.
    #[must_use]
    pub fn from_sorted<N: AsRef<str>, V: AsRef<str>>(pairs: &[(N, V)]) -> Self {
        let size = pairs.iter().map(|(n, v)| n.as_ref().len() + v.as_ref().len()).sum();
        let mut text = String::with_capacity(size);
        let mut ends = Vec::with_capacity(pairs.len() * 2);
        for (name, value) in pairs {
            text.push_str(name.as_ref());
            ends.push(text.len() as u32);
            text.push_str(value.as_ref());
            ends.push(text.len() as u32);
        }
        Self(Arc::new(PackedLabels { text: text.into_boxed_str(), ends: ends.into_boxed_slice() }))
    }

    /// Returns the number of labels.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.0.ends.len() / 2
    }

    /// Returns whether the set has no labels.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.ends.is_empty()
    }

    #[inline]
    fn string_at(&self, index: usize) -> &str {
        let start = if index == 0 { 0 } else { self.0.ends[index - 1] as usize };
        &self.0.text[start..self.0.ends[index] as usize]
    }

    /// Iterates over the `(name, value)` pairs in name order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> + '_ {
        (0..self.len()).map(|i| (self.string_at(2 * i), self.string_at(2 * i + 1)))
    }

    /// Returns the value of a label, or `None` if the label is missing.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        // Label sets are small, and most names differ in length, so a linear scan is faster than a binary search.
        let PackedLabels { text, ends } = &*self.0;
        let mut start = 0;
        for pair in ends.as_chunks::<2>().0 {
            let [name_end, value_end] = pair.map(|end| end as usize);
            if start + name.len() == name_end && text.as_bytes()[start..name_end] == *name.as_bytes() {
                return Some(&text[name_end..value_end]);
            }
            start = value_end;
        }
        None
    }

    /// Returns the metric name, or an empty string if there is none.
    #[must_use]
    pub fn name(&self) -> &str {
        self.get(METRIC_NAME).unwrap_or("")
    }

    /// Returns a builder initialized with these labels.
    #[must_use]
    pub fn to_builder(&self) -> LabelsBuilder {
        LabelsBuilder { pairs: self.iter().map(|(n, v)| (n.to_owned(), v.to_owned())).collect() }
    }

    /// Returns the labels whose names satisfy `keep`.
    #[must_use]
    pub fn filtered(&self, mut keep: impl FnMut(&str) -> bool) -> Self {
        let source = &*self.0;
        let mut ends: SmallVec<[u32; 64]> = SmallVec::new();
        // Adjacent labels are copied together.
        let mut ranges: SmallVec<[Range<usize>; 8]> = SmallVec::new();
        let mut start = 0;
        let mut removed_bytes = 0;

        for &[name_end, value_end] in source.ends.as_chunks::<2>().0 {
            if keep(&source.text[start as usize..name_end as usize]) {
                ends.push(name_end - removed_bytes);
                ends.push(value_end - removed_bytes);
                match ranges.last_mut().filter(|last| last.end == start as usize) {
                    Some(last) => last.end = value_end as usize,
                    None => ranges.push(start as usize..value_end as usize),
                }
            } else {
                removed_bytes += value_end - start;
            }
            start = value_end;
        }
        if ends.len() == source.ends.len() {
            return self.clone();
        }

        let mut text = String::with_capacity(source.text.len() - removed_bytes as usize);
        ranges.into_iter().for_each(|range| text.push_str(&source.text[range]));
        Self(Arc::new(PackedLabels { text: text.into_boxed_str(), ends: ends.as_slice().into() }))
    }

    /// Returns these labels without `__name__`.
    #[must_use]
    pub fn without_name(&self) -> Self {
        self.filtered(|n| n != METRIC_NAME)
    }

    /// Returns the 128-bit XXH3 hash of the encoded labels. Equal sets have the same fingerprint on every
    /// machine.
    #[must_use]
    pub fn fingerprint(&self) -> u128 {
        let mut bytes = Vec::with_capacity(self.0.text.len() + self.0.ends.len() * 2 + 2);
        self.encode(&mut Writer::new(&mut bytes));
        Self::fingerprint_encoded(&bytes)
    }

    /// Computes the fingerprint from the output of [`Labels::encode`] without decoding it.
    #[must_use]
    pub fn fingerprint_encoded(encoded: &[u8]) -> u128 {
        xxh3_128(encoded)
    }

    /// Writes the pairs as a count and length-prefixed strings.
    pub fn encode(&self, out: &mut Writer<'_>) {
        Self::encode_pairs(self.iter(), out);
    }

    /// Writes pairs, which must be sorted by name, in the format of [`Labels::encode`].
    pub fn encode_pairs<'a>(pairs: impl ExactSizeIterator<Item = (&'a str, &'a str)>, out: &mut Writer<'_>) {
        out.u64(pairs.len() as u64);
        for (name, value) in pairs {
            out.str(name);
            out.str(value);
        }
    }

    /// Decodes the output of [`Labels::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated, is not valid UTF-8, or is not sorted by name.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let count = input.count(2)?;
        let mut strings: SmallVec<[&[u8]; 64]> = SmallVec::new();
        for _ in 0..2 * count {
            strings.push(input.bytes()?);
        }
        if !strings.iter().step_by(2).is_sorted_by(|a, b| a < b) {
            return Err(CodecError::Invalid("labels are not sorted"));
        }

        let mut text = Vec::with_capacity(strings.iter().map(|string| string.len()).sum());
        let append = |string: &&[u8]| {
            text.extend_from_slice(string);
            text.len() as u32
        };
        let ends: Box<[u32]> = strings.iter().map(append).collect();

        // Validating one long text is much faster than validating many short ones.
        let is_split_correctly = |text: &String| ends.iter().all(|end| text.is_char_boundary(*end as usize));
        let text = String::from_utf8(text).ok().filter(is_split_correctly);
        let text = text.ok_or(CodecError::Invalid("string is not valid UTF-8"))?;
        Ok(Self(Arc::new(PackedLabels { text: text.into_boxed_str(), ends })))
    }

    /// Skips one encoded label set without decoding it and returns its bytes.
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated.
    pub fn skip<'a>(input: &mut Reader<'a>) -> Result<&'a [u8], CodecError> {
        let bytes = input.rest();
        for _ in 0..input.count(2)? {
            input.bytes()?;
            input.bytes()?;
        }
        Ok(&bytes[..bytes.len() - input.rest().len()])
    }

    /// Decodes a label set that must span all of `bytes`.
    ///
    /// # Errors
    /// Same as [`Labels::decode`], or if there are trailing bytes.
    pub fn decode_all(bytes: &[u8]) -> Result<Self, CodecError> {
        let input = &mut Reader::new(bytes);
        let labels = Self::decode(input)?;
        if input.is_empty() { Ok(labels) } else { Err(CodecError::Invalid("trailing bytes after labels")) }
    }
}

impl Default for Labels {
    fn default() -> Self {
        Self::empty()
    }
}

impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || (self.0.ends == other.0.ends && self.0.text == other.0.text)
    }
}

impl Eq for Labels {}

impl Hash for Labels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.text.hash(state);
        self.0.ends.hash(state);
    }
}

impl Ord for Labels {
    /// Compares pair by pair, first by name and then by value. As in Prometheus, a set that is a prefix of
    /// another sorts first.
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }

        let (left, right) = (&*self.0, &*other.0);
        let common_len = common_prefix_len(left.text.as_bytes(), right.text.as_bytes());
        // Skip the leading names and values that end at the same offset in both sets and lie within the
        // common prefix, because they are equal. The next name or value decides the order.
        let ends = left.ends.iter().zip(&right.ends);
        let equal_strings = ends.take_while(|(a, b)| a == b && **a as usize <= common_len).count();
        if equal_strings == left.ends.len().min(right.ends.len()) {
            return left.ends.len().cmp(&right.ends.len());
        }
        self.string_at(equal_strings).cmp(other.string_at(equal_strings))
    }
}

fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    let len = a.len().min(b.len());
    let ((a_words, _), (b_words, _)) = (a[..len].as_chunks::<8>(), b[..len].as_chunks::<8>());
    let equal_bytes = a_words.iter().zip(b_words).take_while(|(a, b)| a == b).count() * 8;
    equal_bytes + a[equal_bytes..len].iter().zip(&b[equal_bytes..len]).take_while(|(a, b)| a == b).count()
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (i, (name, value)) in self.iter().enumerate() {
            if i > 0 {
                f.write_str(", ")?;
            }
            write!(f, "{name}={value:?}")?;
        }
        f.write_str("}")
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pairs = std::collections::BTreeMap::<String, String>::deserialize(deserializer)?;
        Ok(Self::from_sorted(&Vec::from_iter(pairs.iter().filter(|(_, value)| !value.is_empty()))))
    }
}

/// A mutable builder for [`Labels`].
#[derive(Clone, Debug, Default)]
pub struct LabelsBuilder {
    /// Sorted by name at all times.
    pairs: Vec<(String, String)>,
}

impl LabelsBuilder {
    /// Creates an empty builder.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a label; an empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        match self.pairs.binary_search_by(|(n, _)| n.as_str().cmp(name)) {
            Ok(index) if value.is_empty() => drop(self.pairs.remove(index)),
            Ok(index) => value.clone_into(&mut self.pairs[index].1),
            Err(_) if value.is_empty() => {}
            Err(index) => self.pairs.insert(index, (name.to_owned(), value.to_owned())),
        }
        self
    }

    /// Removes a label if it is present.
    pub fn remove(&mut self, name: &str) -> &mut Self {
        self.set(name, "")
    }

    /// Returns the current value of a label.
    #[must_use]
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// Builds the label set.
    #[must_use]
    pub fn finish(&self) -> Labels {
        Labels::from_sorted(&self.pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_character_that_spans_a_name_and_its_value() {
        let [first, second] = *"é".as_bytes() else { unreachable!() };
        assert!(Labels::decode_all(&[1, 1, first, 1, second]).is_err());
        assert_eq!(Labels::decode_all(&[1, 1, b'a', 2, first, second]), Ok(Labels::from_pairs([("a", "é")])));
    }

    #[test]
    fn from_ascending_validates_pairs() {
        let pairs = [("a", "1"), ("b", "2")];
        assert_eq!(Labels::from_ascending(&pairs), Some(Labels::from_pairs(pairs)));
        for invalid in [[("b", "1"), ("a", "2")], [("a", "1"), ("a", "2")], [("a", ""), ("b", "2")]] {
            assert_eq!(Labels::from_ascending(&invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn pairs_are_sorted_deduplicated_and_never_empty() {
        let labels = Labels::from_pairs([("b", "2"), ("a", "1"), ("b", "3"), ("c", "")]);
        assert_eq!(labels.iter().collect::<Vec<_>>(), [("a", "1"), ("b", "3")]);
        assert_eq!((labels.get("b"), labels.get("c")), (Some("3"), None));
    }

    #[test]
    fn orders_by_pairs_not_by_concatenated_text() {
        let short = Labels::from_pairs([("a", "1"), ("b", "1")]);
        let long = Labels::from_pairs([("a", "10")]);
        assert!(short < long);
        assert!(Labels::empty() < short);
    }

    proptest::proptest! {
        #[test]
        fn ordering_matches_pairwise_comparison(
            a in proptest::collection::btree_map("[ab]{1,3}", "[abü]{1,10}", 0..5),
            b in proptest::collection::btree_map("[ab]{1,3}", "[abü]{1,10}", 0..5),
            common in proptest::collection::btree_map("[AB]{1,3}", "[ab]{1,3}", 0..5),
        ) {
            let with_common = |extra: &std::collections::BTreeMap<String, String>| {
                Labels::from_pairs(common.iter().chain(extra).map(|(name, value)| (&**name, &**value)))
            };
            let (a, b) = (with_common(&a), with_common(&b));
            proptest::prop_assert_eq!(a.cmp(&b), a.iter().cmp(b.iter()));
            proptest::prop_assert_eq!(a.cmp(&a), Ordering::Equal);
        }
    }

    #[test]
    fn equality_respects_string_boundaries() {
        let left = Labels::from_pairs([("ab", "c")]);
        let right = Labels::from_pairs([("a", "bc")]);
        assert_ne!(left, right);
        assert_ne!(left.fingerprint(), right.fingerprint());
    }

    #[test]
    fn encoding_round_trips_and_rejects_unsorted_input() {
        let labels = Labels::from_pairs([("__name__", "up"), ("job", "ü")]);
        let mut bytes = Vec::new();
        labels.encode(&mut Writer::new(&mut bytes));
        assert_eq!(Labels::fingerprint_encoded(&bytes), labels.fingerprint());
        let with_trailing_byte = [&bytes[..], &[7]].concat();
        let mut input = Reader::new(&with_trailing_byte);
        assert_eq!((Labels::skip(&mut input), input.rest()), (Ok(&bytes[..]), &[7u8][..]));
        assert!(Labels::skip(&mut Reader::new(&bytes[..bytes.len() - 1])).is_err());
        assert_eq!(Labels::decode_all(&bytes), Ok(labels.clone()));
        assert!(Labels::decode_all(&with_trailing_byte).is_err());
        assert_eq!(Labels::decode(&mut Reader::new(&bytes)), Ok(labels));
        let unsorted = [2, 1, b'b', 1, b'x', 1, b'a', 1, b'x'];
        assert!(Labels::decode(&mut Reader::new(&unsorted)).is_err());
    }
}
