//! The version and Git commit of the running binary.

use std::sync::OnceLock;

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Records the commit that the executable was built from. Later calls have no effect.
pub(crate) fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the commit, or `unknown` if the library is used without the executable.
pub(crate) fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}

/// Returns the version followed by the commit, such as `1.2.3 (0a1b2c3d4e5f)`.
pub(crate) fn version_with_commit() -> String {
    format!("{} ({})", env!("CARGO_PKG_VERSION"), commit())
}
