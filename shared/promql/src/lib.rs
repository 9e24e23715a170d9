//! PromQL: parser, typed plan and pure evaluation over columns of steps.
//!
//! Nothing here reads a clock, a file or a socket: time, samples and limits are arguments, so a data node, the proxy
//! and a test run exactly the same code.

pub mod aggregate;
mod annotations;
pub mod ast;
mod calendar;
mod error;
pub mod eval;
pub mod format;
pub mod functions;
pub mod histogram;
pub mod json;
mod kernels;
mod lexer;
pub mod parser;
pub mod seasonal;
pub mod storage;
mod summation;
mod text;
pub mod value;
mod value_codec;
mod value_type;
mod visit;
