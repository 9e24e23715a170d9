//! The HTTP APIs through which clients get and inspect their credentials: sign-in to the web UI, users, API tokens and
//! `whoami`. Sessions, users and tokens are stored in the metadata group, and `tricord_auth` verifies them.

pub mod identity_provider;
pub mod sign_in;
pub mod token_api;
pub mod tokens;
pub mod whoami;
