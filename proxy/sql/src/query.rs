//! A query as a client submits it.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::prelude::SessionContext;
use datafusion::scalar::ScalarValue;

/// The text of a query, with its parameters and options.
#[derive(Clone)]
pub struct SqlQuery {
    /// One query, or `EXPLAIN` of one.
    pub text: String,
    /// The values of the placeholders, by name without the `$`. Text is converted to the type of its
    /// placeholder. When a query is only described, a typed NULL declares the type of a parameter.
    pub parameters: HashMap<String, ScalarValue>,
    /// Whether filters and other operators run on the data nodes. This does not affect the result.
    pub pushdown: bool,
    /// Makes the query repeatable: sets `now()`, in Unix nanoseconds, and rejects volatile functions.
    pub fixed_now_ns: Option<i64>,
    /// The time zone of times without one, such as `Asia/Tokyo`. `None` is UTC.
    pub time_zone: Option<String>,
    /// Additional functions and tables.
    pub extension: Option<Arc<dyn SessionExtension>>,
}

impl SqlQuery {
    /// Creates a query without parameters.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            parameters: HashMap::new(),
            pushdown: true,
            fixed_now_ns: None,
            time_zone: None,
            extension: None,
        }
    }
}

/// Adds the functions and tables that only one front end provides.
pub trait SessionExtension: Send + Sync {
    /// Registers them in the new session of a query.
    ///
    /// # Errors
    /// An error fails the query.
    fn register(&self, session: &SessionContext) -> datafusion::error::Result<()>;
}

/// The types of a query's result and parameters.
#[derive(Clone, Debug)]
pub struct QueryDescription {
    /// The columns of the result.
    pub schema: SchemaRef,
    /// The type of each placeholder if it can be inferred, by name without the `$`.
    pub parameter_types: HashMap<String, Option<DataType>>,
}
