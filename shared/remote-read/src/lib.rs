//! The client side of Prometheus remote read, and the decoder for the chunks in its responses and in TSDB
//! blocks. `tricord import` and Prometheus members of a federation use it.
//!
//! The crate is synchronous and sends no requests. Every length in the input is checked before memory is
//! allocated for it.

pub mod chunk;
mod error;
mod protocol;

pub use error::Error;
pub use protocol::{SeriesSink, encode_request, read_response};
