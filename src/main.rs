//! The `tricord` executable.

use std::process::ExitCode;

// Linking this crate installs the global allocator.
use tricord_allocator as _;

fn main() -> ExitCode {
    tricord::run()
}
