//! Tests of authentication, authorization and TLS.

pub(crate) mod access;
mod rpc_tls;
mod tokens;
pub(crate) mod web_config;
