//! Passes a session's queries to the SQL engine, and authorizes each of them again.

use std::collections::HashMap;
use std::sync::Arc;

use tricord_auth::Authenticator;
use tricord_proxy_engine::QueryContext;
use tricord_proxy_sql::datafusion::scalar::ScalarValue;
use tricord_proxy_sql::{QueryDescription, SqlEngine, SqlQuery, SqlResult};
use tricord_runtime::now_ms;

use crate::error::Result;
use crate::functions::SessionFunctions;
use crate::settings::{PARTIAL_RESPONSE, PUSHDOWN, SessionSettings};
use crate::startup::AuthenticatedClient;

/// Parameter values by the number of their placeholder, such as "1".
pub(crate) type Parameters = HashMap<String, ScalarValue>;

/// Runs queries on behalf of one client.
pub(crate) struct QueryRunner {
    pub(crate) sql: Arc<SqlEngine>,
    pub(crate) authenticator: Authenticator,
    pub(crate) client: AuthenticatedClient,
}

impl QueryRunner {
    /// Plans a query. `declared` has a typed NULL for each parameter whose type the client declared.
    pub(crate) async fn describe(
        &self,
        text: &str,
        declared: Parameters,
        settings: &SessionSettings,
    ) -> Result<QueryDescription> {
        let context = self.authorize(settings).await?;
        Ok(self.sql.describe(context, self.query(text, declared, settings)).await?)
    }

    pub(crate) async fn execute(
        &self,
        text: &str,
        parameters: Parameters,
        settings: &SessionSettings,
    ) -> Result<SqlResult> {
        let context = self.authorize(settings).await?;
        Ok(self.sql.execute(context, self.query(text, parameters, settings)).await?)
    }

    /// Checks the client's credentials against the current configuration, and returns a query's context.
    async fn authorize(&self, settings: &SessionSettings) -> Result<QueryContext> {
        let tenant = self.authenticator.authorize_read(&self.client.login, Some(&self.client.tenant)).await?;
        let context = self.sql.engine().federated_context(tenant.into(), now_ms(), "");
        let context = context.with_partial_results(settings.is_on(PARTIAL_RESPONSE));
        Ok(match settings.statement_timeout() {
            Some(timeout) => context.with_timeout(timeout),
            None => context,
        })
    }

    fn query(&self, text: &str, parameters: Parameters, settings: &SessionSettings) -> SqlQuery {
        let mut query = SqlQuery::new(text);
        query.parameters = parameters;
        query.pushdown = settings.is_on(PUSHDOWN);
        query.extension = Some(Arc::new(SessionFunctions {
            user: self.client.user.clone(),
            database: self.client.tenant.as_str().to_owned(),
            settings: settings.clone(),
        }));
        query
    }
}
