//! Tests of metric queries. Windows are compared with a naive implementation, and expressions with explicit
//! expected results.

mod expressions;
mod windows;
