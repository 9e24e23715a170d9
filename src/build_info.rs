//! The version, Git commit and Cargo profile of the running binary.

use std::sync::OnceLock;

/// Whether the binary was built with Cargo's `dev` profile, which optimizes only some crates.
pub(crate) const IS_DEV_BUILD: bool = cfg!(debug_assertions);

/// The benchmarks and the packaging scripts look for "development build" in the output of `--version`.
pub(crate) const DEV_BUILD_NOTICE: &str =
    "This development build is only partly optimized; deploy and measure the binary of `make build`.";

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
