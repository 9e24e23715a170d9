//! The labels of an alert: their fingerprint, text form and order.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tricord_model::text::quote;

const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;
/// Follows each name and value in the hashed bytes. It cannot occur in UTF-8.
const SEPARATOR: u8 = 0xff;

/// The labels or annotations of an alert, by name.
pub type LabelSet = BTreeMap<String, String>;

/// The identity of an alert, equal to Alertmanager's fingerprint. Its text form is 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    /// Computes the 64-bit FNV-1a hash of the names and values, in name order.
    #[must_use]
    pub fn from_labels(labels: &LabelSet) -> Self {
        let texts = labels.iter().flat_map(|(name, value)| [name, value]);
        let bytes = texts.flat_map(|text| text.bytes().chain([SEPARATOR]));
        Self(bytes.fold(FNV_OFFSET_BASIS, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME)))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

impl FromStr for Fingerprint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_valid = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let hash = u64::from_str_radix(text, 16).ok().filter(|_| is_valid);
        hash.map(Self).ok_or_else(|| format!("invalid fingerprint {text:?}; expected 16 hexadecimal digits"))
    }
}

impl Serialize for Fingerprint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Fingerprint {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Formats labels as `{a="b", c="d"}`, exactly as they appear in a group key of Alertmanager 0.25.
#[must_use]
pub fn format_labels(labels: &LabelSet) -> String {
    let mut pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={}", quote(value))).collect();
    // Alertmanager sorts the formatted pairs instead of the names, so `a1` precedes `a`.
    pairs.sort_unstable();
    format!("{{{}}}", pairs.join(", "))
}

/// Orders the alerts of a notification as Alertmanager does: by `job`, `instance`, the number of labels, and
/// then all labels.
#[must_use]
pub fn compare_alerts(a: &LabelSet, b: &LabelSet) -> Ordering {
    let by_label = |name: &str| {
        let (a, b) = (a.get(name), b.get(name));
        (a.is_none(), a).cmp(&(b.is_none(), b))
    };
    // At the first name that only one alert has, the other alert comes first.
    let by_all_labels = || {
        let mut orderings = a.iter().zip(b).map(|(a, b)| b.0.cmp(a.0).then_with(|| a.1.cmp(b.1)));
        orderings.find(|ordering| ordering.is_ne()).unwrap_or(Ordering::Equal)
    };
    by_label("job").then_with(|| by_label("instance")).then(a.len().cmp(&b.len())).then_with(by_all_labels)
}

/// Returns the value of a label. A missing label has the empty value.
pub(crate) fn label_value<'a>(labels: &'a LabelSet, name: &str) -> &'a str {
    labels.get(name).map_or("", String::as_str)
}

/// Builds a label set from text such as `a=b c=d`.
#[cfg(test)]
pub(crate) fn test_labels(text: &str) -> LabelSet {
    let pairs = text.split_terminator(' ').map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_equal_alertmanagers() {
        for (labels, expected) in [("", "cbf29ce484222325"), ("alertname=Down job=é", "bc14492c5792df05")] {
            let fingerprint = Fingerprint::from_labels(&test_labels(labels));
            assert_eq!(fingerprint.to_string(), expected);
            assert_eq!(expected.parse(), Ok(fingerprint));
        }
        assert_eq!(Fingerprint(10).to_string(), "000000000000000a");
        assert!("a".parse::<Fingerprint>().is_err() && "+00000000000000a".parse::<Fingerprint>().is_err());
    }

    #[test]
    fn formats_labels_like_alertmanager() {
        assert_eq!(format_labels(&LabelSet::new()), "{}");
        let labels = test_labels("a=\"é\\ a1=\t\u{1}\u{a0} a_b=c");
        assert_eq!(format_labels(&labels), r#"{a1="\t\x01\u00a0", a="\"é\\", a_b="c"}"#);
    }

    #[test]
    fn orders_alerts_like_alertmanager() {
        let ascending = [
            "job=a instance=b z=1",
            "job=a instance=c",
            "job=a",
            "job=b",
            "instance=a",
            "b=1",
            "a=1",
            "a=2",
            "a=1 b=1",
        ];
        for (i, a) in ascending.into_iter().enumerate() {
            for (j, b) in ascending.into_iter().enumerate() {
                assert_eq!(compare_alerts(&test_labels(a), &test_labels(b)), i.cmp(&j), "{a} and {b}");
            }
        }
    }
}
