//! Errors with their SQLSTATE codes.

use std::io;

use pgwire::error::PgWireError;
use tricord_auth::LoginError;
use tricord_engine::{Error as EngineError, ErrorKind};
use tricord_sql_planner::SqlError;
use tricord_sql_planner::datafusion::arrow::error::ArrowError;

/// The SQLSTATE codes in use, under PostgreSQL's condition names.
pub(crate) mod sqlstate {
    pub(crate) const SUCCESSFUL_COMPLETION: &str = "00000";
    pub(crate) const WARNING: &str = "01000";
    pub(crate) const CONNECTION_FAILURE: &str = "08006";
    pub(crate) const PROTOCOL_VIOLATION: &str = "08P01";
    pub(crate) const FEATURE_NOT_SUPPORTED: &str = "0A000";
    pub(crate) const DATA_EXCEPTION: &str = "22000";
    pub(crate) const INVALID_PARAMETER_VALUE: &str = "22023";
    pub(crate) const READ_ONLY_SQL_TRANSACTION: &str = "25006";
    pub(crate) const NO_ACTIVE_SQL_TRANSACTION: &str = "25P01";
    pub(crate) const IN_FAILED_SQL_TRANSACTION: &str = "25P02";
    pub(crate) const INVALID_SQL_STATEMENT_NAME: &str = "26000";
    pub(crate) const INVALID_AUTHORIZATION_SPECIFICATION: &str = "28000";
    pub(crate) const INVALID_PASSWORD: &str = "28P01";
    pub(crate) const INVALID_CURSOR_NAME: &str = "34000";
    pub(crate) const INVALID_CATALOG_NAME: &str = "3D000";
    pub(crate) const SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION: &str = "42000";
    pub(crate) const INSUFFICIENT_PRIVILEGE: &str = "42501";
    pub(crate) const SYNTAX_ERROR: &str = "42601";
    pub(crate) const UNDEFINED_OBJECT: &str = "42704";
    pub(crate) const DUPLICATE_CURSOR: &str = "42P03";
    pub(crate) const DUPLICATE_PREPARED_STATEMENT: &str = "42P05";
    pub(crate) const INSUFFICIENT_RESOURCES: &str = "53000";
    pub(crate) const TOO_MANY_CONNECTIONS: &str = "53300";
    pub(crate) const PROGRAM_LIMIT_EXCEEDED: &str = "54000";
    pub(crate) const OBJECT_NOT_IN_PREREQUISITE_STATE: &str = "55000";
    pub(crate) const QUERY_CANCELED: &str = "57014";
    pub(crate) const ADMIN_SHUTDOWN: &str = "57P01";
    pub(crate) const IDLE_SESSION_TIMEOUT: &str = "57P05";
    pub(crate) const SYSTEM_ERROR: &str = "58000";
    pub(crate) const INTERNAL_ERROR: &str = "XX000";
}

/// An error that is sent to the client.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    pub(crate) code: &'static str,
    pub(crate) message: String,
    /// Whether the error closes the connection.
    pub(crate) is_fatal: bool,
}

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), is_fatal: false }
    }

    pub(crate) fn fatal(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), is_fatal: true }
    }
}

impl From<SqlError> for Error {
    fn from(error: SqlError) -> Self {
        let code = match &error {
            SqlError::Syntax(_) => sqlstate::SYNTAX_ERROR,
            SqlError::Invalid(_) => sqlstate::SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION,
            SqlError::NotPermitted(_) => sqlstate::READ_ONLY_SQL_TRANSACTION,
            SqlError::Execution(_) => sqlstate::DATA_EXCEPTION,
            SqlError::Limit(_) => sqlstate::PROGRAM_LIMIT_EXCEEDED,
            SqlError::Engine(EngineError::Overloaded { .. }) => sqlstate::INSUFFICIENT_RESOURCES,
            SqlError::Engine(error) => match error.kind() {
                ErrorKind::BadData => sqlstate::INVALID_PARAMETER_VALUE,
                ErrorKind::Execution => sqlstate::DATA_EXCEPTION,
                ErrorKind::Timeout | ErrorKind::Canceled => sqlstate::QUERY_CANCELED,
                ErrorKind::Unavailable => sqlstate::SYSTEM_ERROR,
                ErrorKind::NotFound => sqlstate::UNDEFINED_OBJECT,
                ErrorKind::Internal => sqlstate::INTERNAL_ERROR,
            },
        };
        Self::new(code, error.to_string())
    }
}

impl From<LoginError> for Error {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Unauthenticated(message) => Self::fatal(sqlstate::INVALID_PASSWORD, message),
            LoginError::Forbidden(message) => Self::fatal(sqlstate::INSUFFICIENT_PRIVILEGE, message),
            LoginError::Unavailable(message) => Self::new(sqlstate::INSUFFICIENT_RESOURCES, message),
        }
    }
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        Self::new(sqlstate::DATA_EXCEPTION, error.to_string())
    }
}

impl From<PgWireError> for Error {
    fn from(error: PgWireError) -> Self {
        Self::fatal(sqlstate::PROTOCOL_VIOLATION, error.to_string())
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::fatal(sqlstate::CONNECTION_FAILURE, error.to_string())
    }
}
