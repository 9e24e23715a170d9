//! Errors in decoding fragments and partials, and in compiling searches.

/// An error in decoding a fragment or partial, or in compiling a search.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not a valid encoding of this version or an older one.
    #[error("cannot read a {subject}: {reason}")]
    Encoding {
        /// Either `fragment` or `partial`.
        subject: &'static str,
        /// The reason why decoding failed.
        reason: String,
    },
    /// The sender uses a newer version.
    #[error(
        "{subject} has version {found}, but this node supports only versions up to {supported}; upgrade \
         this node"
    )]
    Version {
        /// Either `fragment` or `partial`.
        subject: &'static str,
        /// The sender's version.
        found: u8,
        /// The latest version that this node supports.
        supported: u8,
    },
    /// A search has no TraceQL equivalent.
    #[error("invalid trace search: {0}")]
    Search(String),
}
