//! Errors in decoding fragments and partials.

/// Why a fragment or partial could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not what this build writes, nor what an older one wrote.
    #[error("cannot read a {what}: {why}")]
    Encoding {
        /// fragment or partial.
        what: &'static str,
        /// What was found.
        why: String,
    },
    /// A newer build sent it.
    #[error("{what} has version {found}, this build knows versions up to {known}: upgrade this node")]
    Version {
        /// fragment or partial.
        what: &'static str,
        /// The sender's version.
        found: u8,
        /// The newest one known here.
        known: u8,
    },
}
