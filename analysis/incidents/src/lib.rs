//! Finds problems without rules, and tracks them over time.
//!
//! `inspection` examines a tenant at one time and returns findings, including the burn rates of `slos`. `incidents`
//! keeps one record for each problem, from its onset to its resolution. `deletion` applies deletes and retention to the text
//! that incidents copy from telemetry. All queries run in a
//! [`CorrelationSession`](tricord_correlation::CorrelationSession).

pub mod deletion;
mod frozen_baselines;
pub mod incidents;
pub mod inspection;
mod matching;
mod quotes;
pub mod slos;
mod store;
