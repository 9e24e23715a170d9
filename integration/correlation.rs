//! Tests of the APIs and commands that correlate metrics, logs and traces.

mod causes;
mod compare;
mod impact;
mod source_links;
mod tags;
