//! Tests of authentication, authorization and TLS.

pub(crate) mod access;
pub(crate) mod browsers;
mod exposure;
mod identity_provider;
mod oidc;
mod revocation;
mod route_table;
mod rpc_tls;
mod sessions;
mod stored_users;
mod tokens;
pub(crate) mod web_config;
mod whoami;
