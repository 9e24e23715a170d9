//! Prepared statements, the portals that bind them to parameters, and the limits on both.

use std::collections::HashMap;
use std::sync::Arc;

use pgwire::messages::extendedquery::Bind;
use tokio::time::Instant;

use crate::command::Command;
use crate::cursor::{Cursor, ResultColumn};
use crate::error::{Error, Result, sqlstate};
use crate::runner::Parameters;
use crate::types::decode::decode_parameter;

const MAX_STATEMENTS: usize = 1_000;
/// Limit on the total size of a session's prepared statements.
const MAX_STATEMENTS_BYTES: usize = 8 << 20;
const MAX_PORTALS: usize = 16;
/// Limit on the memory of a portal's parameters. A decoded array can be a hundred times its size in the message.
const MAX_PARAMETERS_BYTES: usize = 4 << 20;

/// A parsed and described statement.
pub(crate) struct PreparedStatement {
    pub(crate) command: Command,
    pub(crate) parameter_oids: Vec<u32>,
    /// The result's columns, or `None` if the command returns no rows.
    pub(crate) columns: Option<Vec<ResultColumn>>,
    /// The length of the statement's name and text.
    pub(crate) text_bytes: usize,
}

impl PreparedStatement {
    fn size_bytes(&self) -> usize {
        let columns =
            self.columns.iter().flatten().map(|column| size_of::<ResultColumn>() + column.name.len());
        self.text_bytes + size_of_val(self.parameter_oids.as_slice()) + columns.sum::<usize>()
    }
}

/// The progress of a portal.
pub(crate) enum PortalState {
    Bound(Parameters),
    /// The client has fetched some rows. The query is dropped unless it continues before the given time.
    Suspended(Box<Cursor>, Instant),
    Expired,
    Complete,
}

/// A prepared statement with parameter values and result formats.
pub(crate) struct Portal {
    pub(crate) statement: Arc<PreparedStatement>,
    pub(crate) columns: Option<Vec<ResultColumn>>,
    pub(crate) state: PortalState,
}

impl Portal {
    pub(crate) fn new(statement: Arc<PreparedStatement>, bind: &Bind) -> Result<Self> {
        let (given, required) = (bind.parameters.len(), statement.parameter_oids.len());
        if given != required {
            let message = format!("the statement requires {required} parameters, but {given} were bound");
            return Err(Error::new(sqlstate::PROTOCOL_VIOLATION, message));
        }
        let (mut parameters, mut total_bytes) = (Parameters::new(), 0);
        for (index, (value, oid)) in bind.parameters.iter().zip(&statement.parameter_oids).enumerate() {
            let (number, is_binary) = (index + 1, is_binary(&bind.parameter_format_codes, index)?);
            let value = decode_parameter(*oid, is_binary, value.as_deref()).map_err(|reason| {
                Error::new(
                    sqlstate::INVALID_PARAMETER_VALUE,
                    format!("invalid parameter ${number}: {reason}"),
                )
            })?;
            total_bytes += value.size();
            if total_bytes > MAX_PARAMETERS_BYTES {
                let message =
                    format!("the decoded parameters exceed the limit of {MAX_PARAMETERS_BYTES} bytes");
                return Err(Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
            }
            parameters.insert(number.to_string(), value);
        }
        let mut columns = statement.columns.clone();
        for (index, column) in columns.iter_mut().flatten().enumerate() {
            column.is_binary = is_binary(&bind.result_column_format_codes, index)?;
        }
        Ok(Self { statement, columns, state: PortalState::Bound(parameters) })
    }

    fn expiry(&self) -> Option<Instant> {
        match &self.state {
            PortalState::Suspended(_, expiry) => Some(*expiry),
            _ => None,
        }
    }
}

/// Returns whether a value has the binary format. A single format code applies to all values.
fn is_binary(codes: &[i16], index: usize) -> Result<bool> {
    match if codes.len() > 1 { codes.get(index).copied() } else { codes.first().copied().or(Some(0)) } {
        Some(0) => Ok(false),
        Some(1) => Ok(true),
        _ => Err(Error::new(sqlstate::PROTOCOL_VIOLATION, "missing or unknown format code")),
    }
}

/// The prepared statements and portals of a session by name. The unnamed ones have the empty name.
#[derive(Default)]
pub(crate) struct StatementStore {
    pub(crate) statements: HashMap<String, Arc<PreparedStatement>>,
    pub(crate) portals: HashMap<String, Portal>,
}

impl StatementStore {
    pub(crate) fn statement(&self, name: &str) -> Result<Arc<PreparedStatement>> {
        self.statements.get(name).cloned().ok_or_else(|| {
            let message = format!("prepared statement {name:?} does not exist");
            Error::new(sqlstate::INVALID_SQL_STATEMENT_NAME, message)
        })
    }

    /// Adds a statement. Only the unnamed statement can be replaced, and it is exempt from the limits.
    pub(crate) fn add_statement(&mut self, name: String, statement: PreparedStatement) -> Result<()> {
        if !name.is_empty() {
            if self.statements.contains_key(&name) {
                let message = format!("prepared statement {name:?} already exists");
                return Err(Error::new(sqlstate::DUPLICATE_PREPARED_STATEMENT, message));
            }
            let stored_bytes: usize = self.statements.values().map(|stored| stored.size_bytes()).sum();
            if self.statements.len() >= MAX_STATEMENTS
                || stored_bytes + statement.size_bytes() > MAX_STATEMENTS_BYTES
            {
                let message = format!(
                    "too many prepared statements: the limit is {MAX_STATEMENTS} statements and \
                     {MAX_STATEMENTS_BYTES} bytes per connection; deallocate some"
                );
                return Err(Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
            }
        }
        self.statements.insert(name, Arc::new(statement));
        Ok(())
    }

    /// Adds a portal. Only the unnamed portal can be replaced, and it is exempt from the limit.
    pub(crate) fn add_portal(&mut self, name: String, portal: Portal) -> Result<()> {
        if !name.is_empty() {
            if self.portals.contains_key(&name) {
                return Err(Error::new(
                    sqlstate::DUPLICATE_CURSOR,
                    format!("portal {name:?} already exists"),
                ));
            }
            if self.portals.len() >= MAX_PORTALS {
                self.portals.retain(|_, portal| !matches!(portal.state, PortalState::Complete));
            }
            if self.portals.len() >= MAX_PORTALS {
                let message =
                    format!("too many portals: the limit is {MAX_PORTALS} per connection; close some");
                return Err(Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
            }
        }
        self.portals.insert(name, portal);
        Ok(())
    }

    /// Removes and returns a portal.
    pub(crate) fn take_portal(&mut self, name: &str) -> Result<Portal> {
        let missing = || Error::new(sqlstate::INVALID_CURSOR_NAME, format!("portal {name:?} does not exist"));
        self.portals.remove(name).ok_or_else(missing)
    }

    /// Drops the queries of the portals that have expired by `now`, and returns the next expiry.
    pub(crate) fn expire_portals(&mut self, now: Instant) -> Option<Instant> {
        for portal in self.portals.values_mut() {
            if portal.expiry().is_some_and(|expiry| expiry <= now) {
                portal.state = PortalState::Expired;
            }
        }
        self.portals.values().filter_map(Portal::expiry).min()
    }
}
