//! Prepares and runs the statements of a session, for both the simple and the extended protocol.

use std::sync::Arc;

use bytes::Bytes;
use jiff::tz::TimeZone;
use pgwire::messages::data::DataRow;
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, TransactionStatus};
use tricord_sql_planner::datafusion::arrow::array::{ArrayRef, StringArray};

use super::Session;
use crate::command::{Command, CursorDeclaration};
use crate::cursor::{Cursor, ResultColumn, data_row, result_columns, row_description, row_fields};
use crate::error::{Error, Result, sqlstate};
use crate::parameters::declared_oids;
use crate::runner::Parameters;
use crate::statement::{Portal, PortalKind, PortalState, PreparedStatement, StatementStore};
use crate::transport::{STALL_TIMEOUT, Transport};
use crate::types::decode::decode_parameter;
use crate::types::encode::ColumnEncoder;
use crate::types::{PgType, is_unspecified};

impl Session<'_> {
    /// Runs a statement. `columns` is the description of its rows that the client already has, if any.
    pub(super) async fn run_statement(
        &mut self,
        command: &Command,
        parameters: Parameters,
        columns: Option<Vec<ResultColumn>>,
        max_rows: usize,
    ) -> Result<PortalState> {
        let tag = match command {
            Command::Query(text) => return self.run_query(text, parameters, columns, max_rows).await,
            Command::Execute { name, arguments } => {
                let statement = self.store.statement(name)?;
                let Command::Query(text) = &statement.command else {
                    return Err(Error::new(sqlstate::FEATURE_NOT_SUPPORTED, "EXECUTE can only run a query"));
                };
                let values = self.evaluate_arguments(arguments.as_deref(), parameters).await?;
                let parameters = statement.decode_parameters(&values, &[], &self.time_zone())?;
                return self.run_query(text, parameters, columns, max_rows).await;
            }
            Command::Prepare { name, parameter_oids, query } => {
                self.prepare(name.clone(), Command::Query(query.clone()), query, parameter_oids).await?;
                "PREPARE".to_owned()
            }
            Command::Copy(copy) => {
                let cursor = self.start_query(&copy.query, parameters, copy.is_binary()).await?;
                let count = copy.send(cursor, self.transport, &mut self.cancel).await?;
                format!("COPY {count}")
            }
            Command::Declare(declaration) => self.declare(declaration, parameters).await?,
            Command::Fetch { cursor, count, is_move } => {
                let columns = self.describe_rows(command, columns)?;
                let fetched = self.fetch(cursor, *count, columns).await?;
                format!("{} {fetched}", if *is_move { "MOVE" } else { "FETCH" })
            }
            _ => {
                self.describe_rows(command, columns)?;
                return self.run_command(command).map(|()| PortalState::Complete);
            }
        };
        self.transport.send(CommandComplete::new(tag))?;
        Ok(PortalState::Complete)
    }

    /// Returns the columns of a command other than a query, or `None` if it returns no rows.
    fn command_columns(&mut self, command: &Command) -> Result<Option<Vec<ResultColumn>>> {
        Ok(match command {
            Command::Show(name) => {
                Some(vec![ResultColumn { name: name.clone(), pg_type: PgType::TEXT, is_binary: false }])
            }
            Command::Fetch { cursor, is_move: false, .. } => self.store.portal_columns(cursor)?,
            Command::Execute { name, .. } => self.store.statement(name)?.columns.clone(),
            _ => None,
        })
    }

    /// Returns the columns of a command, and sends their description unless the client already has it.
    fn describe_rows(
        &mut self,
        command: &Command,
        known: Option<Vec<ResultColumn>>,
    ) -> Result<Option<Vec<ResultColumn>>> {
        if known.is_some() {
            return Ok(known);
        }
        let Some(columns) = self.command_columns(command)? else { return Ok(None) };
        self.transport.send(row_description(&columns))?;
        Ok(Some(columns))
    }

    async fn start_query(&mut self, text: &str, parameters: Parameters, is_binary: bool) -> Result<Cursor> {
        let started = self.runner.execute(text, parameters, self.store.cursor_names());
        let result = self.transport.run_interruptibly(&mut self.cancel, started).await?;
        let columns = result_columns(result.schema(), is_binary)?;
        Cursor::new(result, columns, self.time_zone())
    }

    async fn run_query(
        &mut self,
        text: &str,
        parameters: Parameters,
        columns: Option<Vec<ResultColumn>>,
        max_rows: usize,
    ) -> Result<PortalState> {
        let mut cursor = self.start_query(text, parameters, false).await?;
        match columns {
            Some(columns) => cursor.set_columns(columns)?,
            None => self.transport.send(row_description(cursor.columns()))?,
        }
        self.send_rows(cursor, max_rows).await
    }

    /// Sends up to `max_rows` rows of a query, and the message that ends them.
    pub(super) async fn send_rows(&mut self, mut cursor: Cursor, max_rows: usize) -> Result<PortalState> {
        let send = |row: DataRow, transport: &mut Transport| transport.send(row);
        let sent = cursor.fetch(max_rows, self.transport, &mut self.cancel, send).await?;
        if sent == max_rows {
            return self.transport.send(PortalSuspended::new()).map(|()| PortalState::suspended(cursor));
        }
        self.transport.send(CommandComplete::new(format!("SELECT {sent}"))).map(|()| PortalState::Complete)
    }

    /// Returns the text of each value in the argument list of `EXECUTE`.
    async fn evaluate_arguments(
        &mut self,
        list: Option<&str>,
        parameters: Parameters,
    ) -> Result<Vec<Option<Bytes>>> {
        let mut values = Vec::new();
        if let Some(list) = list {
            let mut cursor = self.start_query(&format!("VALUES ({list})"), parameters, false).await?;
            let collect = |row: DataRow, _: &mut Transport| {
                values.extend(row_fields(&row).map(|field| field.map(Bytes::copy_from_slice)));
                Ok(())
            };
            cursor.fetch(1, self.transport, &mut self.cancel, collect).await?;
        }
        Ok(values)
    }

    /// Opens a cursor and returns the command tag.
    async fn declare(&mut self, declaration: &CursorDeclaration, parameters: Parameters) -> Result<String> {
        let cursor = self.start_query(&declaration.query, parameters, declaration.is_binary).await?;
        let kind = if declaration.is_held { PortalKind::UncommittedHeldCursor } else { PortalKind::Cursor };
        let columns = Some(cursor.columns().to_vec());
        let portal = Portal { kind, columns, state: PortalState::suspended(cursor) };
        self.store.add_portal(declaration.name.clone(), portal)?;
        Ok("DECLARE CURSOR".to_owned())
    }

    /// Sends up to `count` rows of a cursor as `columns`, or skips them if that is `None`. Returns their number.
    async fn fetch(&mut self, name: &str, count: usize, columns: Option<Vec<ResultColumn>>) -> Result<usize> {
        let mut portal = self.store.take_portal(name)?;
        let mut fetched = 0;
        match std::mem::replace(&mut portal.state, PortalState::Complete) {
            PortalState::Suspended(mut cursor, _) => {
                let is_sent = columns.is_some();
                columns.map_or(Ok(()), |columns| cursor.set_columns(columns))?;
                let send = |row: DataRow, transport: &mut Transport| {
                    if is_sent { transport.send(row) } else { Ok(()) }
                };
                fetched = cursor.fetch(count, self.transport, &mut self.cancel, send).await?;
                if fetched == count {
                    portal.state = PortalState::suspended(*cursor);
                }
            }
            PortalState::Complete => {}
            PortalState::Expired => return Err(expired()),
            PortalState::Bound(..) => {
                return Err(Error::new(
                    sqlstate::INVALID_CURSOR_NAME,
                    format!("portal {name:?} is not a cursor"),
                ));
            }
        }
        self.store.portals.insert(name.to_owned(), portal);
        Ok(fetched)
    }

    /// Determines the types of a statement's parameters and rows, and stores it.
    pub(super) async fn prepare(
        &mut self,
        name: String,
        command: Command,
        text: &str,
        declared: &[u32],
    ) -> Result<()> {
        // The placeholders in `PREPARE` belong to the statement that it creates.
        let mut oids = if matches!(command, Command::Prepare { .. }) {
            Vec::new()
        } else {
            declared_oids(text, declared)?
        };
        let mut columns = self.command_columns(&command)?;
        if let Command::Query(query) | Command::Declare(CursorDeclaration { query, .. }) = &command {
            let described = self.runner.describe(query, typed_nulls(&oids));
            let description = self.transport.run_interruptibly(&mut self.cancel, described).await?;
            if matches!(command, Command::Query(_)) {
                columns = Some(result_columns(&description.schema, false)?);
            }
            for (index, oid) in oids.iter_mut().enumerate().filter(|(_, oid)| is_unspecified(**oid)) {
                let inferred = description.parameter_types.get(&(index + 1).to_string());
                *oid = inferred.and_then(Option::as_ref).map_or(PgType::TEXT, PgType::from_arrow).oid();
            }
        }
        let text_bytes = name.len() + text.len();
        self.store
            .add_statement(name, PreparedStatement { command, parameter_oids: oids, columns, text_bytes })
    }

    /// Runs a command that does not need the SQL engine.
    fn run_command(&mut self, command: &Command) -> Result<()> {
        let tag = match command {
            Command::Show(name) => {
                // The text and binary formats of a text value are the same.
                let value: ArrayRef =
                    Arc::new(StringArray::from(vec![self.runner.settings.lock().get(name)?]));
                self.transport
                    .send(data_row(&[ColumnEncoder::new(&value, PgType::TEXT, false, TimeZone::UTC)?], 0)?)?;
                "SHOW"
            }
            Command::Set { name, value, is_local, tag } => {
                if let Some(warning) = self.runner.settings.lock().set(name, value.as_deref(), *is_local)? {
                    self.transport.send_warning(&warning)?;
                }
                *tag
            }
            Command::ResetAll => {
                self.runner.settings.lock().reset_all();
                "RESET"
            }
            Command::Begin => {
                self.runner.settings.lock().begin_transaction();
                self.status = TransactionStatus::Transaction;
                "BEGIN"
            }
            Command::Commit => self.end_transaction(self.status != TransactionStatus::Error),
            Command::Rollback => self.end_transaction(false),
            Command::Savepoint(_) | Command::RollbackToSavepoint
                if self.status == TransactionStatus::Idle =>
            {
                return Err(Error::new(
                    sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                    "savepoints require a transaction",
                ));
            }
            Command::RollbackToSavepoint => {
                self.status = TransactionStatus::Transaction;
                "ROLLBACK"
            }
            Command::Deallocate(Some(name)) => {
                self.store.statement(name)?;
                self.store.statements.remove(name);
                "DEALLOCATE"
            }
            Command::Deallocate(None) => {
                self.store.statements.clear();
                "DEALLOCATE ALL"
            }
            Command::Close(name) => {
                self.store.take_portal(name)?;
                "CLOSE CURSOR"
            }
            Command::CloseAll => {
                self.store.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Command::DiscardAll => {
                self.store = StatementStore::default();
                self.runner.settings.lock().reset_all();
                "DISCARD ALL"
            }
            Command::Savepoint(tag) | Command::Ignored(tag) => *tag,
            _ => return self.transport.send(EmptyQueryResponse::new()),
        };
        self.transport.send(CommandComplete::new(tag.to_owned()))
    }

    /// Ends the transaction and returns the command tag.
    fn end_transaction(&mut self, is_committed: bool) -> &'static str {
        self.runner.settings.lock().end_transaction(is_committed);
        self.store.end_transaction(is_committed);
        self.status = TransactionStatus::Idle;
        if is_committed { "COMMIT" } else { "ROLLBACK" }
    }
}

pub(super) fn expired() -> Error {
    let message = format!("timeout: no rows were fetched for {} seconds", STALL_TIMEOUT.as_secs());
    Error::new(sqlstate::QUERY_CANCELED, message)
}

/// Returns a NULL of the declared type for each parameter that has one.
fn typed_nulls(oids: &[u32]) -> Parameters {
    let declared = oids.iter().enumerate().filter(|(_, oid)| !is_unspecified(**oid));
    declared
        .filter_map(|(index, oid)| {
            Some(((index + 1).to_string(), decode_parameter(*oid, false, None, &TimeZone::UTC).ok()?))
        })
        .collect()
}
