//! The list of table functions and their signatures.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{TableFunctionArgs, TableFunctionImpl, TableProvider};
use datafusion::error::{DataFusionError, Result};
use datafusion::prelude::SessionContext;
use futures::future::BoxFuture;

use super::arguments::CallArguments;
use super::lazy_table::{BatchStream, LazyTable, ScanRequest};
use super::{attributes, logql, profiles, promql, traceql};
use crate::scope::QueryScope;

/// One form of a table function.
struct FunctionSignature {
    parameters: &'static [&'static str],
    schema: fn() -> SchemaRef,
    fetch: fn(ScanRequest, CallArguments) -> BoxFuture<'static, Result<BatchStream>>,
}

const FUNCTIONS: &[(&str, &[FunctionSignature])] = &[
    (
        "promql",
        &[
            FunctionSignature {
                parameters: &["query", "time"],
                schema: promql::schema,
                fetch: |request, arguments| Box::pin(promql::fetch_instant(request, arguments)),
            },
            FunctionSignature {
                parameters: &["query", "start", "end", "step"],
                schema: promql::schema,
                fetch: |request, arguments| Box::pin(promql::fetch_range(request, arguments)),
            },
        ],
    ),
    (
        "logql",
        &[
            FunctionSignature {
                parameters: &["query", "start", "end"],
                schema: logql::lines_schema,
                fetch: |request, arguments| Box::pin(logql::fetch_lines(request, arguments)),
            },
            FunctionSignature {
                parameters: &["query", "start", "end", "step"],
                schema: logql::series_schema,
                fetch: |request, arguments| Box::pin(logql::fetch_series(request, arguments)),
            },
        ],
    ),
    (
        "traceql",
        &[FunctionSignature {
            parameters: &["query", "start", "end"],
            schema: traceql::schema,
            fetch: |request, arguments| Box::pin(traceql::fetch(request, arguments)),
        }],
    ),
    (
        "profile_stacks",
        &[FunctionSignature {
            parameters: &["query", "start", "end"],
            schema: profiles::stacks_schema,
            fetch: |request, arguments| Box::pin(profiles::fetch_stacks(request, arguments)),
        }],
    ),
    (
        "attribute_keys",
        &[FunctionSignature {
            parameters: &["table", "start", "end"],
            schema: attributes::keys_schema,
            fetch: |request, arguments| Box::pin(attributes::fetch_keys(request, arguments)),
        }],
    ),
    (
        "attribute_values",
        &[FunctionSignature {
            parameters: &["table", "key", "start", "end"],
            schema: attributes::values_schema,
            fetch: |request, arguments| Box::pin(attributes::fetch_values(request, arguments)),
        }],
    ),
];

pub(super) fn register(session: &SessionContext, scope: &Arc<QueryScope>) {
    for &(name, signatures) in FUNCTIONS {
        session.register_udtf(name, Arc::new(EngineFunction { name, signatures, scope: Arc::clone(scope) }));
    }
}

/// A table function. The number of arguments determines its columns. Their values are checked only when the
/// plan is executed, so that a query with unbound parameters can be described.
struct EngineFunction {
    name: &'static str,
    signatures: &'static [FunctionSignature],
    scope: Arc<QueryScope>,
}

impl fmt::Debug for EngineFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineFunction").field("name", &self.name).finish_non_exhaustive()
    }
}

impl TableFunctionImpl for EngineFunction {
    fn call_with_args(&self, args: TableFunctionArgs<'_, '_>) -> Result<Arc<dyn TableProvider>> {
        let (name, exprs) = (self.name, args.exprs());
        let Some(signature) = self.signatures.iter().find(|form| form.parameters.len() == exprs.len()) else {
            let forms = self.signatures.iter().map(|form| format!("{name}({})", form.parameters.join(", ")));
            let usage = forms.collect::<Vec<_>>().join(" or ");
            return Err(DataFusionError::Plan(format!("wrong number of arguments; use {usage}")));
        };
        let (arguments, fetch) = (CallArguments::new(name, signature.parameters, exprs), signature.fetch);
        let table = LazyTable::new(&self.scope, (signature.schema)(), move |request| {
            fetch(request, arguments.clone())
        });
        Ok(Arc::new(table))
    }
}
