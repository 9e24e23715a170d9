//! Tests with a fake transport.
