//! Tests that run promqltest scripts against the in-memory PromQL evaluator.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the tests report how many cases passed")]

mod cases;
mod evaluate;
mod promqltest;
mod sharding;
mod upstream_parser;
