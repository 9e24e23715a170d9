//! Progress messages and errors of commands.

use std::io::Write;

/// Writes `text` to stderr, bypassing the log. Write errors are ignored.
pub fn print(text: &str) {
    let _ = std::io::stderr().lock().write_all(text.as_bytes());
}
