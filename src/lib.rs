//! The `tricord` program. This is the only package that loads the server's settings, and the only one that
//! depends on all roles.
//!
//! Dependencies point one way: `cli` parses the command line and runs commands, `server` starts and stops the
//! roles of a process, and [`config`] loads the settings and the files that they reference. The library
//! exists for the executable and the fuzz targets; it has no stable API.

mod build_info;
mod cli;
pub mod config;
mod server;

pub use cli::run;
