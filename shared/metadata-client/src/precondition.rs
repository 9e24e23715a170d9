//! Entity tags, and the conditions of compare-and-swap.

use std::fmt;

use tricord_model::Labels;

/// A hash of a stored object. Unlike a revision, it stays valid after a restore or a recovery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ETag(u128);

impl ETag {
    /// Returns the tag of an encoded object.
    #[must_use]
    pub fn from_content(content: &[u8]) -> Self {
        Self(Labels::fingerprint_encoded(content))
    }
}

/// Formats the value of an `ETag` header.
impl fmt::Display for ETag {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "\"{:032x}\"", self.0)
    }
}

/// The state that an object must have for a change to apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Precondition {
    /// The change always applies.
    #[default]
    Unconditional,
    /// The object must not exist.
    Absent,
    /// The object must exist.
    Exists,
    /// The object must have one of these tags.
    Matches(Vec<ETag>),
}

impl Precondition {
    /// The error message for a request whose `If-Match` header does not match.
    pub const FAILURE_MESSAGE: &str = "precondition failed: If-Match does not match the current ETag; read the object again and repeat the change";

    /// Parses the values of a request's `If-Match` headers. A malformed tag matches nothing.
    #[must_use]
    pub fn from_if_match(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let values: Vec<String> =
            values.into_iter().map(|value| String::from_utf8_lossy(value.as_ref()).into_owned()).collect();
        let tags: Vec<&str> = values.iter().flat_map(|value| value.split(',')).map(str::trim).collect();

        // Reverse proxies mark a tag as weak when they compress the response.
        let parse = |tag: &str| u128::from_str_radix(tag.trim_start_matches("W/").trim_matches('"'), 16).ok();
        match tags.as_slice() {
            [] => Self::Unconditional,
            ["*"] => Self::Exists,
            tags => Self::Matches(tags.iter().copied().filter_map(parse).map(ETag).collect()),
        }
    }

    /// Returns whether an object satisfies the condition. `current` is `None` if the object does not exist.
    #[must_use]
    pub fn is_satisfied(&self, current: Option<ETag>) -> bool {
        match self {
            Self::Unconditional => true,
            Self::Absent => current.is_none(),
            Self::Exists => current.is_some(),
            Self::Matches(tags) => current.is_some_and(|tag| tags.contains(&tag)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn if_match_accepts_only_listed_tags() {
        let tag = ETag::from_content(b"current");
        let check = |values: &[&str], expected: bool| {
            let precondition = Precondition::from_if_match(values);
            assert_eq!(precondition.is_satisfied(Some(tag)), expected, "{values:?}");
            assert_eq!(precondition.is_satisfied(None), values.is_empty(), "{values:?}");
        };

        check(&[], true);
        check(&["*"], true);
        check(&["other", &format!("\"1\", W/{tag}")], true);
        check(&["\"1\""], false);
        check(&[""], false);
    }
}
