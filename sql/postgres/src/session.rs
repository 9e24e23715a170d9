//! The state machine of an authenticated connection: simple queries, extended queries and transactions.
//!
//! All statements are reads, and two of them never share a snapshot. A transaction therefore only determines
//! the status that the client sees and the lifetime of portals and settings.

mod execution;

use std::time::Duration;

use jiff::tz::TimeZone;
use pgwire::messages::PgWireFrontendMessage;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, TARGET_TYPE_BYTE_STATEMENT,
};
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::ParameterStatus;
use tokio::time::{Instant, sleep_until};
use tricord_runtime::Shutdown;

use crate::cancel::CancelReceiver;
use crate::command::Command;
use crate::cursor::row_description;
use crate::error::{Error, Result, sqlstate};
use crate::lexer::split_statements;
use crate::runner::{Parameters, QueryRunner};
use crate::settings::TIME_ZONE;
use crate::statement::{Portal, PortalKind, PortalState, StatementStore};
use crate::transport::Transport;
use execution::expired;

const IDLE_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// An authenticated connection.
pub(crate) struct Session<'a> {
    transport: &'a mut Transport,
    cancel: CancelReceiver,
    runner: QueryRunner,
    store: StatementStore,
    status: TransactionStatus,
    /// The time zone that the client was last notified of.
    reported_zone: String,
}

impl<'a> Session<'a> {
    pub(crate) fn new(transport: &'a mut Transport, cancel: CancelReceiver, runner: QueryRunner) -> Self {
        Self {
            transport,
            cancel,
            runner,
            store: StatementStore::default(),
            status: TransactionStatus::Idle,
            reported_zone: String::new(),
        }
    }

    /// Handles messages until the client terminates the connection or a fatal error occurs.
    pub(crate) async fn run(mut self, shutdown: &Shutdown) -> Result<()> {
        // After an error in an extended query, the protocol skips all messages up to the next Sync.
        let mut is_skipping = false;
        loop {
            self.report_time_zone()?;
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
                self.store.end_transaction(true);
            }
        }
    }

    fn report_time_zone(&mut self) -> Result<()> {
        let settings = self.runner.settings.lock();
        if settings.time_zone_name() == self.reported_zone {
            return Ok(());
        }
        self.reported_zone = settings.time_zone_name().to_owned();
        self.transport.send(ParameterStatus::new(TIME_ZONE.to_owned(), self.reported_zone.clone()))
    }

    fn time_zone(&self) -> TimeZone {
        self.runner.settings.lock().time_zone()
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
        self.store.portals.retain(|_, portal| portal.kind != PortalKind::Protocol);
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
                let portal = Portal::new(statement, &bind, &self.time_zone())?;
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
            self.run_statement(&command, Parameters::new(), None, usize::MAX).await?;
            self.transport.flush_if_full().await?;
        }
        Ok(())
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
        self.prepare(parse.name.clone().unwrap_or_default(), command, text, &parse.type_oids).await?;
        self.transport.send(ParseComplete::new())
    }

    fn describe(&mut self, describe: Describe) -> Result<()> {
        let name = describe.name.unwrap_or_default();
        let description = if describe.target_type == TARGET_TYPE_BYTE_STATEMENT {
            let statement = self.store.statement(&name)?;
            self.transport.send(ParameterDescription::new(statement.parameter_oids.clone()))?;
            statement.columns.as_deref().map(row_description)
        } else {
            self.store.portal_columns(&name)?.as_deref().map(row_description)
        };
        match description {
            Some(description) => self.transport.send(description),
            None => self.transport.send(NoData::new()),
        }
    }

    async fn execute(&mut self, execute: Execute) -> Result<()> {
        let name = execute.name.unwrap_or_default();
        let Portal { kind, columns, state } = self.store.take_portal(&name)?;
        let max_rows = if execute.max_rows > 0 { execute.max_rows as usize } else { usize::MAX };
        let state = match state {
            PortalState::Bound(statement, parameters) => {
                self.check_transaction(&statement.command)?;
                self.run_statement(&statement.command, parameters, columns.clone(), max_rows).await?
            }
            PortalState::Suspended(cursor, _) => self.send_rows(*cursor, max_rows).await?,
            PortalState::Complete => {
                self.transport.send(CommandComplete::new("SELECT 0".to_owned()))?;
                PortalState::Complete
            }
            PortalState::Expired => return Err(expired()),
        };
        self.store.portals.insert(name, Portal { kind, columns, state });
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
}
