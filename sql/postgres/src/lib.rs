//! Serves SQL over the PostgreSQL wire protocol, version 3.0.
//!
//! A connection passes through `startup` (TLS, authentication and the choice of a tenant) and then belongs to
//! a `session`, which keeps its settings, prepared statements and portals. The session runs commands such as
//! `SET` and `BEGIN` itself and passes queries to the SQL engine. That includes the queries
//! inside `COPY`, `DECLARE` and `PREPARE`, and those on `pg_catalog`.
//!
//! `pgwire` encodes and decodes the messages. Its connection handler is not used, because it buffers messages
//! of up to 1 GiB before authentication.

mod cancel;
mod command;
mod copy;
mod cursor;
mod error;
mod lexer;
mod parameters;
mod runner;
mod server;
mod session;
mod settings;
mod startup;
mod statement;
mod transport;
mod types;

pub use server::{PostgresDeps, serve};
