//! Numbers and booleans.

mod text;

pub use text::{float_text, real_text};
