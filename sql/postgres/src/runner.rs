//! Passes a session's queries to the SQL engine, and authorizes each of them again.

use std::collections::HashMap;
use std::sync::Arc;

use tricord_auth::Authenticator;
use tricord_engine::QueryContext;
use tricord_runtime::now_ms;
use tricord_sql_planner::datafusion::scalar::ScalarValue;
use tricord_sql_planner::{PostgresSession, QueryDescription, SqlEngine, SqlQuery, SqlResult};

use crate::error::Result;
use crate::settings::{DEFAULT_TIME_ZONE, PARTIAL_RESPONSE, PUSHDOWN, SharedSettings};
use crate::startup::AuthenticatedClient;
use crate::types::PgType;

/// Parameter values by the number of their placeholder, such as "1".
pub(crate) type Parameters = HashMap<String, ScalarValue>;

/// Runs queries on behalf of one client.
pub(crate) struct QueryRunner {
    pub(crate) sql: Arc<SqlEngine>,
    pub(crate) authenticator: Authenticator,
    pub(crate) client: AuthenticatedClient,
    pub(crate) process_id: i32,
    pub(crate) settings: Arc<SharedSettings>,
}

impl QueryRunner {
    /// Plans a query. `declared` has a typed NULL for each parameter whose type the client declared.
    pub(crate) async fn describe(&self, text: &str, declared: Parameters) -> Result<QueryDescription> {
        let context = self.authorize().await?;
        Ok(self.sql.describe(context, self.query(text, declared, Vec::new())).await?)
    }

    /// Starts a query. `cursors` has the names of the session's open cursors.
    pub(crate) async fn execute(
        &self,
        text: &str,
        parameters: Parameters,
        cursors: Vec<String>,
    ) -> Result<SqlResult> {
        let context = self.authorize().await?;
        Ok(self.sql.execute(context, self.query(text, parameters, cursors)).await?)
    }

    /// Checks the client's credentials against the current configuration, and returns a query's context.
    async fn authorize(&self) -> Result<QueryContext> {
        let tenant = self.authenticator.authorize_read(&self.client.login, Some(&self.client.tenant)).await?;
        let settings = self.settings.lock();
        let context = self.sql.engine().federated_context(tenant.into(), now_ms(), "");
        let context = context.with_partial_results(settings.is_on(PARTIAL_RESPONSE));
        Ok(match settings.statement_timeout() {
            Some(timeout) => context.with_timeout(timeout),
            None => context,
        })
    }

    fn query(&self, text: &str, parameters: Parameters, cursors: Vec<String>) -> SqlQuery {
        let settings = self.settings.lock();
        let mut query = SqlQuery::new(text);
        query.parameters = parameters;
        query.pushdown = settings.is_on(PUSHDOWN);
        query.time_zone =
            Some(settings.time_zone_name()).filter(|name| *name != DEFAULT_TIME_ZONE).map(str::to_owned);
        query.session = Some(Arc::new(PostgresSession {
            user: self.client.user.clone(),
            database: self.client.tenant.as_str().to_owned(),
            process_id: self.process_id,
            cursors,
            settings: self.settings.clone(),
            type_oid: |data_type| PgType::from_arrow(data_type).oid(),
        }));
        query
    }
}
