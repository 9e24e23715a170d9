//! The errors of SQL queries.

use datafusion::error::DataFusionError;
use tricord_engine::Error as EngineError;
use tricord_runtime::QueryMemoryError;
use tricord_sql::pipeline::error_message;

/// The reason why a query failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SqlError {
    /// The text is not valid SQL.
    #[error("{0}")]
    Syntax(String),
    /// The query names an unknown table, column or function, or has a type error.
    #[error("{0}")]
    Invalid(String),
    /// The statement is not a query.
    #[error("{0}")]
    NotPermitted(String),
    /// The query cannot be evaluated on the data, for example because a cast fails.
    #[error("{0}")]
    Execution(String),
    /// The query exceeds a limit.
    #[error("{0}")]
    Limit(String),
    /// An error of the query engine or a data node.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<SqlError> for EngineError {
    fn from(error: SqlError) -> Self {
        match error {
            SqlError::Syntax(message) | SqlError::Invalid(message) | SqlError::NotPermitted(message) => {
                Self::BadData(message)
            }
            SqlError::Execution(message) | SqlError::Limit(message) => Self::Execution(message),
            SqlError::Engine(error) => error,
        }
    }
}

impl From<QueryMemoryError> for SqlError {
    fn from(error: QueryMemoryError) -> Self {
        Self::Limit(error.to_string())
    }
}

impl From<SqlError> for DataFusionError {
    fn from(error: SqlError) -> Self {
        Self::External(Box::new(error))
    }
}

impl From<DataFusionError> for SqlError {
    fn from(error: DataFusionError) -> Self {
        use DataFusionError as E;
        let message = error_message(&error);
        match error.find_root() {
            E::External(source) => source.downcast_ref::<Self>().cloned().unwrap_or(Self::Execution(message)),
            E::SQL(source, _) => {
                Self::Syntax(source.to_string().replacen("sql parser error", "syntax error", 1))
            }
            E::NotImplemented(_) if message.contains("Physical plan does not support") => Self::Invalid(
                "this form of correlated subquery is not supported; use a join, DISTINCT ON or a window function"
                    .to_owned(),
            ),
            E::Plan(_) | E::SchemaError(..) | E::NotImplemented(_) => Self::Invalid(message),
            _ if message.contains("max_temp_directory_size") => Self::Limit(
                "the query needs too much memory, and its spill files exceed half of the free disk space or the \
                 proxy's sql_max_spill_bytes".to_owned(),
            ),
            E::ResourcesExhausted(_) if message.contains("merge memory") => Self::Limit(
                "the rows are too large to sort in the query's memory; select fewer columns, or raise the setting \
                 memory_limit".to_owned(),
            ),
            E::ResourcesExhausted(_) => Self::Limit(message),
            _ => Self::Execution(message),
        }
    }
}
