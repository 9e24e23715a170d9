//! Requests for the unit tests of the ingester's decoders and receivers. Unlike the clients of this crate, they can
//! be invalid.

#![allow(missing_docs, reason = "the protocols define these fields")]

pub mod loki;
pub mod pprof;
pub mod remote_write;
