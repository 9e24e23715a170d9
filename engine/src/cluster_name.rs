//! The name of a federation member.

use std::fmt;

use crate::error::Error;

const MAX_NAME_BYTES: usize = 63;

/// The validated name of a federation member, which is safe in headers, lists and query text. It is stored
/// inline and padded with zeros, so that the reports that contain it can be copied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterName([u8; MAX_NAME_BYTES]);

impl ClusterName {
    /// Validates a name.
    ///
    /// # Errors
    /// Returns a message with the rules for names.
    pub fn new(name: &str) -> Result<Self, Error> {
        let is_valid = name.len() <= MAX_NAME_BYTES
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        if !is_valid {
            return Err(Error::BadData(format!(
                "invalid name; use 1 to {MAX_NAME_BYTES} letters, digits or any of _.-, starting with a letter \
                 or digit"
            )));
        }
        let mut bytes = [0; MAX_NAME_BYTES];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Ok(Self(bytes))
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default().trim_end_matches('\0')
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}
