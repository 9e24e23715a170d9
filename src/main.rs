//! The `tricord` executable.

use std::process::ExitCode;

// Linking this crate installs the global allocator.
use tricord_allocator::release_startup_pages_later;

/// The Git commit of the sources. `TRICORD_COMMIT` takes precedence, for builds without a repository.
///
/// Only this file depends on the commit. With a build script, every commit would recompile the library and
/// the integration tests.
const COMMIT: &str = match option_env!("TRICORD_COMMIT") {
    Some(commit) if !commit.is_empty() => commit,
    // `--dirty` is omitted because it can rewrite the index, which would cause another build.
    _ => git_version::git_version!(args = ["--always", "--abbrev=12", "--exclude=*"], fallback = "unknown"),
};

fn main() -> ExitCode {
    #[cfg(target_env = "gnu")]
    tricord_allocator::limit_glibc_heap();

    if !cfg!(debug_assertions) {
        release_startup_pages_later();
    }
    tricord::run(COMMIT)
}
