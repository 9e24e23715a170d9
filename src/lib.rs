//! The `tricord` program. Only this package reads configuration files and the environment, and only it
//! depends on all roles.
//!
//! Dependencies point one way: `cli` parses the command line and runs commands, `server` starts and stops the
//! roles of a process, and [`config`] loads the settings and the files that they name. The library exists for
//! the executable and the fuzz targets; it has no stable API.

mod cli;
pub mod config;
mod server;

pub use cli::run;
