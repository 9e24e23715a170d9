//! `/api/v1/sql`, and the decoding of Parquet uploads. Without the feature `sql`, both respond with an error.

#[cfg(not(feature = "sql"))]
mod disabled;
#[cfg(feature = "sql")]
mod query;
#[cfg(feature = "sql")]
mod upload;

#[cfg(not(feature = "sql"))]
pub(super) use self::disabled::{query, read_parquet, sanitize_plan};
#[cfg(feature = "sql")]
pub(super) use self::{query::query, query::sanitize_plan, upload::read_parquet};
