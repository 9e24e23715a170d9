//! Errors in decoding fragments and partials.

/// An error in decoding a fragment or partial.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not a valid encoding of this version or an older one.
    #[error("cannot read a {what}: {why}")]
    Encoding {
        /// Either `fragment` or `partial`.
        what: &'static str,
        /// The reason why decoding failed.
        why: String,
    },
    /// The sender uses a newer version.
    #[error("{what} has version {found}, this build knows versions up to {known}: upgrade this node")]
    Version {
        /// Either `fragment` or `partial`.
        what: &'static str,
        /// The sender's version.
        found: u8,
        /// The latest version that this node supports.
        known: u8,
    },
}
