//! A query as a client submits it.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, SchemaRef};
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
    /// The session of a PostgreSQL client, whose queries can also read `pg_catalog`.
    pub session: Option<Arc<PostgresSession>>,
    /// Whether to look up the reasons why counts of spans can be wrong.
    pub checks_span_counts: bool,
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
            session: None,
            checks_span_counts: true,
        }
    }
}

/// The state of a PostgreSQL connection that its queries can read.
pub struct PostgresSession {
    /// The name with which the client logged in.
    pub user: String,
    /// The name of the tenant.
    pub database: String,
    /// The number that identifies the session in cancel requests.
    pub process_id: i32,
    /// The names of the open cursors.
    pub cursors: Vec<String>,
    /// The run-time parameters.
    pub settings: Arc<dyn SettingStore>,
    /// Returns the OID of the type as which the client receives a column.
    pub type_oid: fn(&DataType) -> u32,
}

/// The run-time parameters of a PostgreSQL connection.
pub trait SettingStore: Send + Sync {
    /// Returns the name and the value of each parameter.
    fn list(&self) -> Vec<(&'static str, String)>;

    /// Changes a parameter, until the end of the transaction if `is_local` is set.
    ///
    /// # Errors
    /// Returns a message if the parameter is unknown or the value is invalid.
    fn change(&self, name: &str, value: &str, is_local: bool) -> Result<(), String>;
}

/// The types of a query's result and parameters.
#[derive(Clone, Debug)]
pub struct QueryDescription {
    /// The columns of the result.
    pub schema: SchemaRef,
    /// The type of each placeholder if it can be inferred, by name without the `$`.
    pub parameter_types: HashMap<String, Option<DataType>>,
}
