//! Admits SQL queries and runs them on a runtime of their own.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use datafusion::execution::{SendableRecordBatchStream, SessionState, TaskContext};
use datafusion::physical_plan::execute_stream;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tricord_agent_control::ControlPlane;
use tricord_engine::resources::QueryResources;
use tricord_engine::sql::{admit, within_deadline};
use tricord_engine::{Engine, Error as EngineError, QueryContext};
use tricord_fragment::sql::SerializedPlan;
use tricord_model::allocation;

use crate::error::SqlError;
use crate::query::{QueryDescription, SqlQuery};
use crate::result::{ResultMessage, SqlResult, task_ended};
use crate::scope::QueryScope;
use crate::spill::SpillDirectory;
use crate::{logical, physical, session};

/// An `async fn` is compiled in the crate that awaits it. Boxing keeps each caller from compiling DataFusion's
/// planner again.
type SqlFuture<'a, T> = BoxFuture<'a, Result<T, SqlError>>;

/// The planner recurses over syntax trees and is compiled without optimization. Only the pages that a thread
/// touches use memory.
const STACK_BYTES: usize = 64 << 20;
/// The maximum number of partitions in which the proxy's part of a query runs. Each has its own buffers.
const MAX_PARTITIONS: usize = 8;
/// A query that waits this long for its client lets the next query run.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings that apply only to SQL.
#[derive(Clone, Debug)]
pub struct SqlSettings {
    /// Maximum number of rows in a result.
    pub max_rows: u64,
    /// Maximum total size of the spill files of all queries. 0 disables spilling.
    pub max_spill_bytes: u64,
    /// A directory that is used only for spill files. `None` uses the system's temporary directory.
    pub spill_dir: Option<PathBuf>,
}

/// Plans and runs SQL queries.
///
/// DataFusion computes on its runtime's threads for long stretches, which would delay lease heartbeats and
/// writes on the process's main runtime.
pub struct SqlEngine {
    engine: Arc<Engine>,
    control_plane: Arc<ControlPlane>,
    /// Returns a session with the functions and settings that all queries share.
    ///
    /// The trait object hides `SessionState`, which contains the whole SQL syntax tree. The compiler would
    /// otherwise prove that those types are `Send` again for every future that refers to this engine, which
    /// adds about 70% to the compile time of the proxy.
    new_session: Arc<dyn Fn() -> SessionState + Send + Sync>,
    partitions: usize,
    spill: SpillDirectory,
    max_rows: u64,
    spawner: Handle,
    /// `None` only while the engine is dropped.
    runtime: Option<Runtime>,
}

impl SqlEngine {
    /// Starts the runtime for SQL queries, and empties the spill directory.
    ///
    /// # Errors
    /// Fails if the runtime's threads cannot be started.
    pub fn new(
        engine: Arc<Engine>,
        control_plane: Arc<ControlPlane>,
        settings: &SqlSettings,
    ) -> Result<Self, SqlError> {
        tricord_sql::memory::meter_spawned_tasks();

        let spill = SpillDirectory::open(settings.spill_dir.as_deref(), settings.max_spill_bytes)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .thread_name("sql")
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()
            .map_err(|error| EngineError::Internal(format!("cannot start the threads for SQL: {error}")))?;
        let partitions = runtime.metrics().num_workers().min(MAX_PARTITIONS);
        let template = session::template(partitions, engine.memory());

        Ok(Self {
            partitions: template.config().target_partitions(),
            new_session: Arc::new(move || template.clone()),
            engine,
            control_plane,
            spill,
            max_rows: settings.max_rows,
            spawner: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    /// Returns the query engine, which creates the context of a query.
    #[must_use]
    pub fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Checks a plan that the entry point of a federation has sent for a scan with `scan_width` columns. Returns
    /// `None` if the data nodes must not run it.
    pub async fn sanitize_plan(&self, plan: SerializedPlan, scan_width: usize) -> Option<SerializedPlan> {
        let check = async move { tricord_sql::codec::sanitize_plan(plan, scan_width) };
        AbortOnDropHandle::new(self.spawner.spawn(check)).await.ok()?
    }

    /// Plans a query without running it.
    ///
    /// # Errors
    /// Fails if the query is invalid or is not admitted.
    pub fn describe(&self, context: QueryContext, query: SqlQuery) -> SqlFuture<'_, QueryDescription> {
        Box::pin(self.describe_query(context, query))
    }

    async fn describe_query(
        &self,
        context: QueryContext,
        query: SqlQuery,
    ) -> Result<QueryDescription, SqlError> {
        let (context, permit) = admit(&self.engine, context).await?;
        let scope =
            Arc::new(QueryScope::new(Arc::clone(&self.engine), &self.control_plane, context.clone(), &query));
        let new_session = Arc::clone(&self.new_session);
        let memory = self.engine.memory().query();
        let _guard = memory.claim();
        let describe = memory.run(async move {
            let _permit = permit;
            let (state, statement) = session::open(new_session(), &scope, &query).await?;
            logical::describe(&state, statement, &query).await
        });

        let task = AbortOnDropHandle::new(self.spawner.spawn(describe));
        within_deadline(&context, task).await?.map_err(|_| task_ended())??
    }

    /// Waits for a permit, plans a query and starts it. Dropping the future cancels the query.
    ///
    /// # Errors
    /// Fails if the query is invalid or is not admitted.
    pub fn execute(&self, context: QueryContext, query: SqlQuery) -> SqlFuture<'_, SqlResult> {
        Box::pin(self.start_query(context, query))
    }

    async fn start_query(&self, context: QueryContext, query: SqlQuery) -> Result<SqlResult, SqlError> {
        let (context, permit) = admit(&self.engine, context).await?;
        let scope = Arc::new(QueryScope::new(Arc::clone(&self.engine), &self.control_plane, context, &query));

        // The reservation of the memory pool must belong to the query.
        let memory = self.engine.memory().query();
        let guard = memory.claim();
        let environment = allocation::with_account(Some(memory.clone()), || {
            self.spill.query_environment(self.engine.memory(), self.partitions)
        })?;

        let new_session = Arc::clone(&self.new_session);
        let task_scope = Arc::clone(&scope);
        let max_rows = self.max_rows;
        let (schema_sender, schema) = oneshot::channel();
        let (sender, messages) = mpsc::channel(1);
        let start = async move {
            let (state, statement) = session::open(new_session(), &task_scope, &query).await?;
            let plan = logical::plan(&state, statement, &query).await?;
            let plan = physical::plan(&state, &plan).await?;
            Ok::<_, SqlError>(execute_stream(
                plan,
                Arc::new(TaskContext::from(&state).with_runtime(environment)),
            )?)
        };
        let start = Arc::clone(&memory).run(start);

        let task_memory = Arc::clone(&memory);
        let context = scope.context().clone();
        let task = AbortOnDropHandle::new(self.spawner.spawn(async move {
            // The task holds the permit, because a cancelled query computes until it next yields.
            let mut permit = permit;
            let batches = match start.await.map_err(SqlError::from).flatten() {
                Ok(batches) => batches,
                Err(error) => return drop(schema_sender.send(Err(error))),
            };
            let _ = schema_sender.send(Ok(batches.schema()));
            // The deadline also frees the memory of a query whose client has stopped reading.
            let sending = task_memory.run(send_batches(batches, &sender, max_rows, &mut permit));
            let end = within_deadline(&context, sending).await;
            let end = end.map(|sent| sent.map_err(SqlError::from).flatten());
            drop(permit);
            let _ = sender.send(end.map_err(SqlError::from).flatten().map(|()| None)).await;
        }));
        let schema = within_deadline(scope.context(), schema).await?.map_err(|_| task_ended())??;
        Ok(SqlResult {
            schema,
            scope,
            messages: Some(messages),
            memory,
            last_batch: None,
            _task: (task, guard),
        })
    }
}

impl Drop for SqlEngine {
    fn drop(&mut self) {
        // A blocking shutdown is not allowed in an async context.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

async fn send_batches(
    mut batches: SendableRecordBatchStream,
    sender: &mpsc::Sender<ResultMessage>,
    max_rows: u64,
    permit: &mut QueryResources,
) -> Result<(), SqlError> {
    let mut rows = 0;
    while let Some(batch) = batches.try_next().await? {
        rows += batch.num_rows() as u64;
        if rows > max_rows {
            return Err(SqlError::Limit(format!(
                "the result has more than {max_rows} rows; add LIMIT, or raise the proxy's sql_max_rows"
            )));
        }
        if timeout(SLOW_CLIENT_TIMEOUT, sender.reserve()).await.is_err() {
            permit.release_permit();
        }
        if batch.num_rows() > 0 && sender.send(Ok(Some(batch))).await.is_err() {
            break;
        }
    }
    Ok(())
}
