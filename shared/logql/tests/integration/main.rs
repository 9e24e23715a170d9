//! Tests of the public API of the LogQL crate.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod parser;
mod parser_random;
mod parser_recorded;
mod pipeline_speed;
mod recorded;
mod templates;
