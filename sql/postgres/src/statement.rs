//! Prepared statements, the portals that bind them to parameters, and the limits on both.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use jiff::tz::TimeZone;
use pgwire::messages::extendedquery::Bind;
use tokio::time::Instant;

use crate::command::Command;
use crate::cursor::{Cursor, ResultColumn};
use crate::error::{Error, Result, sqlstate};
use crate::runner::Parameters;
use crate::transport::STALL_TIMEOUT;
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
    /// Decodes the values of the statement's parameters.
    pub(crate) fn decode_parameters(
        &self,
        values: &[Option<Bytes>],
        formats: &[i16],
        zone: &TimeZone,
    ) -> Result<Parameters> {
        let (given, required) = (values.len(), self.parameter_oids.len());
        if given != required {
            let message = format!("the statement requires {required} parameters, but {given} were bound");
            return Err(Error::new(sqlstate::PROTOCOL_VIOLATION, message));
        }
        let (mut parameters, mut total_bytes) = (Parameters::new(), 0);
        for (index, (value, oid)) in values.iter().zip(&self.parameter_oids).enumerate() {
            let (number, is_binary) = (index + 1, is_binary(formats, index)?);
            let value = decode_parameter(*oid, is_binary, value.as_deref(), zone).map_err(|reason| {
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
        Ok(parameters)
    }

    fn size_bytes(&self) -> usize {
        let columns =
            self.columns.iter().flatten().map(|column| size_of::<ResultColumn>() + column.name.len());
        self.text_bytes + size_of_val(self.parameter_oids.as_slice()) + columns.sum::<usize>()
    }
}

/// The progress of a portal.
pub(crate) enum PortalState {
    Bound(Arc<PreparedStatement>, Parameters),
    /// The client has fetched some rows. The query is dropped unless it continues before the given time.
    Suspended(Box<Cursor>, Instant),
    Expired,
    Complete,
}

impl PortalState {
    /// Returns the state of a query that waits for the client to fetch more rows.
    pub(crate) fn suspended(cursor: Cursor) -> Self {
        Self::Suspended(Box::new(cursor), Instant::now() + STALL_TIMEOUT)
    }
}

/// The origin of a portal, which determines how long it exists.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PortalKind {
    /// A portal of the extended protocol, which also ends with an error.
    Protocol,
    /// A cursor, which ends with its transaction.
    Cursor,
    /// A cursor `WITH HOLD`, which ends if the transaction that declared it is rolled back.
    UncommittedHeldCursor,
    HeldCursor,
}

/// A statement with parameter values and result formats, or a cursor.
pub(crate) struct Portal {
    pub(crate) kind: PortalKind,
    pub(crate) columns: Option<Vec<ResultColumn>>,
    pub(crate) state: PortalState,
}

impl Portal {
    pub(crate) fn new(statement: Arc<PreparedStatement>, bind: &Bind, zone: &TimeZone) -> Result<Self> {
        let parameters = statement.decode_parameters(&bind.parameters, &bind.parameter_format_codes, zone)?;
        let mut columns = statement.columns.clone();
        for (index, column) in columns.iter_mut().flatten().enumerate() {
            column.is_binary = is_binary(&bind.result_column_format_codes, index)?;
        }
        Ok(Self { kind: PortalKind::Protocol, columns, state: PortalState::Bound(statement, parameters) })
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
                    format!("cursor or portal {name:?} already exists"),
                ));
            }
            if self.portals.len() >= MAX_PORTALS {
                self.portals.retain(|_, portal| {
                    portal.kind != PortalKind::Protocol || !matches!(portal.state, PortalState::Complete)
                });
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
        let missing =
            || Error::new(sqlstate::INVALID_CURSOR_NAME, format!("cursor or portal {name:?} does not exist"));
        self.portals.remove(name).ok_or_else(missing)
    }

    /// Returns the columns of a portal's rows.
    pub(crate) fn portal_columns(&mut self, name: &str) -> Result<Option<Vec<ResultColumn>>> {
        let portal = self.take_portal(name)?;
        let columns = portal.columns.clone();
        self.portals.insert(name.to_owned(), portal);
        Ok(columns)
    }

    pub(crate) fn cursor_names(&self) -> Vec<String> {
        let cursors = self.portals.iter().filter(|(_, portal)| portal.kind != PortalKind::Protocol);
        cursors.map(|(name, _)| name.clone()).collect()
    }

    /// Closes the portals that do not outlive a transaction.
    pub(crate) fn end_transaction(&mut self, is_committed: bool) {
        let first_kept =
            if is_committed { PortalKind::UncommittedHeldCursor } else { PortalKind::HeldCursor };
        self.portals.retain(|_, portal| portal.kind >= first_kept);
        self.portals.values_mut().for_each(|portal| portal.kind = PortalKind::HeldCursor);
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
