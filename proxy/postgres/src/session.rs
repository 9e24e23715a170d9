//! The state machine of an authenticated connection: simple queries, extended queries and transactions.
//!
//! All statements are reads, and two of them never share a snapshot. A transaction therefore only determines
//! the status that the client sees and the lifetime of portals and settings.

use std::sync::Arc;
use std::time::Duration;

use pgwire::messages::PgWireFrontendMessage;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use tokio::time::{Instant, sleep_until};
use tricord_proxy_sql::SqlResult;
use tricord_proxy_sql::datafusion::arrow::array::{ArrayRef, StringArray};
use tricord_runtime::Shutdown;

use crate::cancel::CancelReceiver;
use crate::command::Command;
use crate::cursor::{Cursor, ResultColumn, data_row, result_columns, row_description};
use crate::error::{Error, Result, sqlstate};
use crate::lexer::split_statements;
use crate::parameters::declared_oids;
use crate::runner::{Parameters, QueryRunner};
use crate::settings::SessionSettings;
use crate::statement::{Portal, PortalState, PreparedStatement, StatementStore};
use crate::transport::{STALL_TIMEOUT, Transport};
use crate::types::decode::decode_parameter;
use crate::types::encode::ColumnEncoder;
use crate::types::{PgType, is_unspecified};

const IDLE_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// An authenticated connection.
pub(crate) struct Session<'a> {
    transport: &'a mut Transport,
    cancel: CancelReceiver,
    runner: QueryRunner,
    settings: SessionSettings,
    store: StatementStore,
    status: TransactionStatus,
}

impl<'a> Session<'a> {
    pub(crate) fn new(
        transport: &'a mut Transport,
        cancel: CancelReceiver,
        runner: QueryRunner,
        settings: SessionSettings,
    ) -> Self {
        Self {
            transport,
            cancel,
            runner,
            settings,
            store: StatementStore::default(),
            status: TransactionStatus::Idle,
        }
    }

    /// Handles messages until the client terminates the connection or a fatal error occurs.
    pub(crate) async fn run(mut self, shutdown: &Shutdown) -> Result<()> {
        // After an error in an extended query, the protocol skips all messages up to the next Sync.
        let mut is_skipping = false;
        loop {
            self.transport.send(ReadyForQuery::new(self.status))?;
            self.transport.flush().await?;
            let mut message = self.read(shutdown).await?;
            // A cancel request that arrived before this message was meant for an earlier statement.
            self.cancel.reset();
            loop {
                let is_simple_query = matches!(message, PgWireFrontendMessage::Query(_)) && !is_skipping;
                match message {
                    PgWireFrontendMessage::Terminate(_) => return Ok(()),
                    PgWireFrontendMessage::Sync(_) => break,
                    _ if is_skipping => {}
                    request => {
                        if let Err(error) = self.handle(request).await {
                            self.fail(error).await?;
                            is_skipping = true;
                        }
                    }
                }
                if is_simple_query {
                    break;
                }
                self.transport.flush_if_full().await?;
                message = self.read(shutdown).await?;
            }
            is_skipping = false;
            if self.status == TransactionStatus::Idle {
                self.store.portals.clear();
            }
        }
    }

    /// Waits for the next message, and drops the queries of portals that expire before it arrives.
    async fn read(&mut self, shutdown: &Shutdown) -> Result<PgWireFrontendMessage> {
        let idle_deadline = Instant::now() + IDLE_TIMEOUT;
        while Instant::now() < idle_deadline {
            let deadline = self.store.expire_portals(Instant::now()).unwrap_or(idle_deadline);
            tokio::select! {
                biased;
                message = self.transport.read() => return message,
                () = shutdown.cancelled() => {
                    return Err(Error::fatal(sqlstate::ADMIN_SHUTDOWN, "the server is shutting down"));
                }
                () = sleep_until(deadline) => {}
            }
        }
        Err(Error::fatal(sqlstate::IDLE_SESSION_TIMEOUT, "terminating connection due to idle timeout"))
    }

    /// Reports an error and aborts the transaction, or returns the error if it is fatal.
    async fn fail(&mut self, error: Error) -> Result<()> {
        if error.is_fatal {
            return Err(error);
        }
        self.store.portals.clear();
        if self.status == TransactionStatus::Transaction {
            self.status = TransactionStatus::Error;
        }
        self.transport.send_error(&error)?;
        self.transport.flush().await
    }

    async fn handle(&mut self, message: PgWireFrontendMessage) -> Result<()> {
        match message {
            PgWireFrontendMessage::Query(query) => self.run_simple_query(&query.query).await,
            PgWireFrontendMessage::Parse(parse) => self.parse(parse).await,
            PgWireFrontendMessage::Bind(bind) => {
                let statement = self.store.statement(bind.statement_name.as_deref().unwrap_or_default())?;
                self.check_transaction(&statement.command)?;
                let portal = Portal::new(statement, &bind)?;
                self.store.add_portal(bind.portal_name.unwrap_or_default(), portal)?;
                self.transport.send(BindComplete::new())
            }
            PgWireFrontendMessage::Describe(describe) => self.describe(describe),
            PgWireFrontendMessage::Execute(execute) => self.execute(execute).await,
            PgWireFrontendMessage::Close(close) => self.close(close),
            PgWireFrontendMessage::Flush(_) => self.transport.flush().await,
            _ => Err(Error::fatal(sqlstate::PROTOCOL_VIOLATION, "unexpected message type")),
        }
    }

    fn check_transaction(&self, command: &Command) -> Result<()> {
        if self.status == TransactionStatus::Error && !command.is_allowed_in_failed_transaction() {
            let message = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(Error::new(sqlstate::IN_FAILED_SQL_TRANSACTION, message));
        }
        Ok(())
    }

    async fn run_simple_query(&mut self, text: &str) -> Result<()> {
        self.store.portals.remove("");
        let statements = split_statements(text);
        if statements.is_empty() {
            return self.transport.send(EmptyQueryResponse::new());
        }
        for statement in statements {
            let command = Command::parse(statement)?;
            self.check_transaction(&command)?;
            if let Command::Query(text) | Command::Catalog(text) = &command {
                let result = self.start_query(text, Parameters::new()).await?;
                let columns = result_columns(result.schema())?;
                self.transport.send(row_description(&columns))?;
                let cursor = Cursor::new(result, columns)?;
                cursor.fetch(usize::MAX, self.transport, &mut self.cancel).await?;
            } else {
                if let Some(columns) = command_columns(&command) {
                    self.transport.send(row_description(&columns))?;
                }
                self.run_command(&command)?;
            }
            self.transport.flush_if_full().await?;
        }
        Ok(())
    }

    async fn start_query(&mut self, text: &str, parameters: Parameters) -> Result<SqlResult> {
        let started = self.runner.execute(text, parameters, &self.settings);
        self.transport.run_interruptibly(&mut self.cancel, started).await
    }

    async fn parse(&mut self, parse: Parse) -> Result<()> {
        let statements = split_statements(&parse.query);
        if statements.len() > 1 {
            return Err(Error::new(
                sqlstate::SYNTAX_ERROR,
                "a prepared statement must contain a single command",
            ));
        }
        let text = statements.first().copied().unwrap_or_default();
        let command = Command::parse(text)?;
        self.check_transaction(&command)?;
        let mut oids = declared_oids(text, &parse.type_oids)?;
        let mut columns = command_columns(&command);
        if let Command::Query(query) | Command::Catalog(query) = &command {
            let declared =
                if matches!(command, Command::Query(_)) { typed_nulls(&oids) } else { Parameters::new() };
            let described = self.runner.describe(query, declared, &self.settings);
            let description = self.transport.run_interruptibly(&mut self.cancel, described).await?;
            columns = Some(result_columns(&description.schema)?);
            for (index, oid) in oids.iter_mut().enumerate().filter(|(_, oid)| is_unspecified(**oid)) {
                let inferred = description.parameter_types.get(&(index + 1).to_string());
                *oid = inferred.and_then(Option::as_ref).map_or(PgType::TEXT, PgType::from_arrow).oid();
            }
        }
        let name = parse.name.clone().unwrap_or_default();
        let text_bytes = name.len() + text.len();
        self.store
            .add_statement(name, PreparedStatement { command, parameter_oids: oids, columns, text_bytes })?;
        self.transport.send(ParseComplete::new())
    }

    fn describe(&mut self, describe: Describe) -> Result<()> {
        let name = describe.name.unwrap_or_default();
        let description = if describe.target_type == TARGET_TYPE_BYTE_STATEMENT {
            let statement = self.store.statement(&name)?;
            self.transport.send(ParameterDescription::new(statement.parameter_oids.clone()))?;
            statement.columns.as_deref().map(row_description)
        } else {
            let portal = self.store.take_portal(&name)?;
            let description = portal.columns.as_deref().map(row_description);
            self.store.portals.insert(name, portal);
            description
        };
        match description {
            Some(description) => self.transport.send(description),
            None => self.transport.send(NoData::new()),
        }
    }

    async fn execute(&mut self, execute: Execute) -> Result<()> {
        let name = execute.name.unwrap_or_default();
        let Portal { statement, columns, state } = self.store.take_portal(&name)?;
        self.check_transaction(&statement.command)?;
        let mut cursor = None;
        match (state, &statement.command) {
            (PortalState::Bound(mut parameters), Command::Query(text) | Command::Catalog(text)) => {
                if matches!(statement.command, Command::Catalog(_)) {
                    parameters.clear();
                }
                let result = self.start_query(text, parameters).await?;
                cursor = Some(Cursor::new(result, columns.clone().unwrap_or_default())?);
            }
            (PortalState::Bound(_), command) => self.run_command(command)?,
            (PortalState::Suspended(suspended, _), _) => cursor = Some(*suspended),
            (PortalState::Complete, _) => self.transport.send(CommandComplete::new("SELECT 0".to_owned()))?,
            (PortalState::Expired, _) => {
                let message =
                    format!("timeout: no rows were fetched for {} seconds", STALL_TIMEOUT.as_secs());
                return Err(Error::new(sqlstate::QUERY_CANCELED, message));
            }
        }
        let mut state = PortalState::Complete;
        if let Some(cursor) = cursor {
            let max_rows = if execute.max_rows > 0 { execute.max_rows as usize } else { usize::MAX };
            if let Some(suspended) = cursor.fetch(max_rows, self.transport, &mut self.cancel).await? {
                state = PortalState::Suspended(Box::new(suspended), Instant::now() + STALL_TIMEOUT);
            }
        }
        self.store.portals.insert(name, Portal { statement, columns, state });
        Ok(())
    }

    fn close(&mut self, close: Close) -> Result<()> {
        let name = close.name.unwrap_or_default();
        if close.target_type == TARGET_TYPE_BYTE_STATEMENT {
            self.store.statements.remove(&name);
        } else {
            self.store.portals.remove(&name);
        }
        self.transport.send(CloseComplete::new())
    }

    /// Runs a command that does not need the SQL engine.
    fn run_command(&mut self, command: &Command) -> Result<()> {
        let tag = match command {
            Command::Empty | Command::Query(_) | Command::Catalog(_) => {
                return self.transport.send(EmptyQueryResponse::new());
            }
            Command::Show(name) => {
                // The text and binary formats of a text value are the same.
                let value: ArrayRef = Arc::new(StringArray::from(vec![self.settings.get(name)?]));
                self.transport.send(data_row(&[ColumnEncoder::new(&value, PgType::TEXT, false)?], 0)?)?;
                "SHOW"
            }
            Command::Set { name, value, is_local, tag } => {
                if let Some(warning) = self.settings.set(name, value.as_deref(), *is_local)? {
                    self.transport.send_warning(&warning)?;
                }
                *tag
            }
            Command::ResetAll => {
                self.settings.reset_all();
                "RESET"
            }
            Command::Begin => {
                self.settings.begin_transaction();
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
            Command::CloseAll => {
                self.store.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Command::DiscardAll => {
                self.store = StatementStore::default();
                self.settings.reset_all();
                "DISCARD ALL"
            }
            Command::Savepoint(tag) | Command::Ignored(tag) => *tag,
        };
        self.transport.send(CommandComplete::new(tag.to_owned()))
    }

    /// Ends the transaction and returns the command tag.
    fn end_transaction(&mut self, is_committed: bool) -> &'static str {
        self.settings.end_transaction(is_committed);
        self.store.portals.clear();
        self.status = TransactionStatus::Idle;
        if is_committed { "COMMIT" } else { "ROLLBACK" }
    }
}

/// Returns the columns of a session command that returns a row.
fn command_columns(command: &Command) -> Option<Vec<ResultColumn>> {
    let Command::Show(name) = command else { return None };
    Some(vec![ResultColumn { name: name.clone(), pg_type: PgType::TEXT, is_binary: false }])
}

/// Returns a NULL of the declared type for each parameter that has one.
fn typed_nulls(oids: &[u32]) -> Parameters {
    let declared = oids.iter().enumerate().filter(|(_, oid)| !is_unspecified(**oid));
    declared
        .filter_map(|(index, oid)| Some(((index + 1).to_string(), decode_parameter(*oid, false, None).ok()?)))
        .collect()
}
