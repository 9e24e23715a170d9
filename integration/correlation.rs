//! Tests of the APIs and commands that correlate metrics, logs and traces.

mod causes;
mod compare;
mod correlate;
mod impact;
mod source_links;
