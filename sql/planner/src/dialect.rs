//! The rewrites that give a query PostgreSQL's meaning where DataFusion differs or has none.
//!
//! A rewrite runs in one of three phases. Each area has a module with its rewrites for all phases, and the
//! functions that they call are in [`tricord_sql::postgres`].
//!
//! 1. [`rewrite_syntax`] changes the syntax tree, for constructs that DataFusion's planner rejects.
//!    [`name_columns`] runs before it, and [`resolve_names`] after it, when the tables are known.
//! 2. [`expr_planners`] plan the operators whose result has another type than in DataFusion.
//! 3. [`analyzer_rules`] change the plan. After type coercion, all casts are explicit and the operands of an
//!    operator have their final types, so [`TYPED_REWRITES`] replace expressions with others of the same type.

mod arrays;
pub(crate) mod calls;
mod casts;
mod clauses;
mod collisions;
mod ctes;
mod joins;
mod json;
mod names;
mod numbers;
mod plans;
pub(crate) mod row_order;
mod rows;
mod scopes;
mod set_functions;
mod subqueries;
pub(crate) mod syntax;
mod text;
mod time;
mod untyped;

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, Result};
use datafusion::config::ConfigOptions;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::planner::{ExprPlanner, RelationPlanner};
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::optimizer::{Analyzer, AnalyzerRule};
use datafusion::sql::sqlparser::ast::{self, Query};
use tricord_sql::functions;

use crate::error::SqlError;
use crate::traversal::{RewritePlan, RewriteTree, visit_expressions_mut, visit_mut};
pub(crate) use clauses::count_duplicates;
pub(crate) use json::can_read_members_early;
pub(crate) use names::{count_values, name_columns, remove_suffixes};
pub(crate) use numbers::guard_conditions;
pub(crate) use plans::replace_input;
pub(crate) use scopes::resolve_names;
pub(crate) use subqueries::share_outer_rows;
pub(crate) use text::rewrite_tokens;

/// Changes an expression of the syntax tree, after its parts have been changed.
type SyntaxRewrite = fn(&mut ast::Expr) -> Result<(), SqlError>;
/// Returns the replacement of an expression, after its parts have been replaced. It must have the same type.
type TypedRewrite = fn(&Expr, &RewriteContext<'_>) -> Result<Option<Expr>>;

const SYNTAX_REWRITES: &[SyntaxRewrite] = &[
    text::rewrite_syntax,
    json::rewrite_syntax,
    arrays::rewrite_syntax,
    rows::rewrite_syntax,
    clauses::fill_exists,
    clauses::keep_constant_keys,
    time::rewrite_syntax,
    numbers::rewrite_syntax,
];

/// The first rewrite that returns a replacement wins.
const TYPED_REWRITES: &[TypedRewrite] = &[
    time::replace_cast,
    time::compare_by_length,
    numbers::replace_float_cast,
    numbers::equate_zeros,
    text::replace_regex,
    text::replace_slow_like,
    arrays::replace_cast,
    casts::replace_cast,
    clauses::replace_null_safe_comparison,
];

/// The information that a [`TypedRewrite`] needs about the query.
struct RewriteContext<'a> {
    /// The columns that the expression can refer to.
    schema: &'a DFSchema,
}

/// Rewrites the syntax tree of a query.
pub(crate) fn rewrite_syntax(query: &mut Query) -> Result<(), SqlError> {
    let ControlFlow::<Infallible>::Continue(()) = visit_expressions_mut(query, |expr| {
        numbers::extend_prefix_operand(expr);
        ControlFlow::Continue(())
    });

    let rewrite =
        |expr: &mut ast::Expr| rewrite_expr(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue);
    visit_expressions_mut(query, rewrite).break_value().map_or(Ok(()), Err)?;

    set_functions::rewrite_query(query);
    visit_mut(query, &mut clauses::ClauseRewriter).break_value().map_or(Ok(()), Err)
}

fn rewrite_expr(expr: &mut ast::Expr) -> Result<(), SqlError> {
    SYNTAX_REWRITES.iter().try_for_each(|rewrite| rewrite(expr))
}

/// Returns all expression planners, in the order in which they must be tried.
pub(crate) fn expr_planners() -> Vec<Arc<dyn ExprPlanner>> {
    let mut planners: Vec<Arc<dyn ExprPlanner>> = vec![
        Arc::new(collisions::ExactNamePlanner),
        Arc::new(text::TextPlanner),
        Arc::new(arrays::ArrayPlanner),
        Arc::new(json::JsonPlanner),
        Arc::new(time::TimePlanner),
        Arc::new(untyped::UntypedPlanner),
    ];
    planners.extend(functions::expr_planners());
    planners
}

/// Returns the planners of the tables that [`rewrite_syntax`] prepares.
pub(crate) fn relation_planners() -> Vec<Arc<dyn RelationPlanner>> {
    vec![Arc::new(set_functions::UnnestPlanner), Arc::new(ctes::RecursiveTermPlanner)]
}

/// Returns all analyzer rules, in the order in which they run.
pub(crate) fn analyzer_rules() -> Vec<Arc<dyn AnalyzerRule + Send + Sync>> {
    let mut rules = Analyzer::new().rules;
    rules.insert(0, Arc::new(numbers::NumberRule));
    rules.insert(0, Arc::new(json::JsonRule));
    rules.push(Arc::new(TypedRewriteRule));
    rules.push(Arc::new(time::IntervalOrderRule));
    rules.push(Arc::new(subqueries::SubqueryRule));
    rules
}

/// Rewrites an argument of a table function, which is evaluated before the analyzer rules run.
pub(crate) fn rewrite_argument(argument: Expr, config: &ConfigOptions) -> Result<Expr> {
    let schema = DFSchema::empty();
    let settings = SimplifyContext::builder().with_config_options(Arc::new(config.clone())).build();
    let coerced = ExprSimplifier::new(settings).coerce(numbers::rewrite_constant(argument)?, &schema)?;
    coerced.rewrite_up(|part| rewrite_typed(part, &RewriteContext { schema: &schema })).data()
}

/// Returns the text of a literal that is not NULL.
pub(crate) fn text_literal(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str()?
}

/// Returns a call of one of Tricord's functions.
fn call(name: &str, arguments: Vec<Expr>) -> Result<Expr> {
    Ok(functions::scalar_function(name)?.call(arguments))
}

/// Returns the syntax tree of a function call.
pub(crate) fn call_syntax(name: &str, arguments: Vec<ast::Expr>) -> ast::Expr {
    let argument = |expr| ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr));
    ast::Expr::Function(ast::Function {
        name: ast::Ident::new(name).into(),
        uses_odbc_syntax: false,
        parameters: ast::FunctionArguments::None,
        args: ast::FunctionArguments::List(ast::FunctionArgumentList {
            duplicate_treatment: None,
            args: arguments.into_iter().map(argument).collect(),
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// Rewrites all parts of a node's expressions from the bottom up, and keeps the names of its columns.
fn rewrite_parts(
    node: LogicalPlan,
    mut rewrite: impl FnMut(Expr) -> Result<Transformed<Expr>>,
) -> Result<Transformed<LogicalPlan>> {
    let names = NamePreserver::new(&node);
    let mut rewrite_column = |expr: Expr| -> Result<Transformed<Expr>> {
        let name = names.save(&expr);
        Ok(expr.rewrite_up(&mut rewrite)?.update_data(|expr| name.restore(expr)))
    };
    node.rewrite_each_expression(|expr| match expr {
        Expr::GroupingSet(_) => expr.rewrite_children(&mut rewrite_column),
        _ => rewrite_column(expr),
    })
}

/// Applies [`TYPED_REWRITES`] to all expressions of a plan.
#[derive(Debug)]
struct TypedRewriteRule;

impl AnalyzerRule for TypedRewriteRule {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let rewrite_node = |node: LogicalPlan| {
            let schema = merge_schema(&node.inputs());
            let context = RewriteContext { schema: &schema };
            // The bounds must be replaced before their casts are.
            let node = rewrite_parts(node, time::clamp_bounds)?;
            let node =
                node.transform_data(|node| rewrite_parts(node, |part| rewrite_typed(part, &context)))?;
            // A function's result is nullable even if the expression that it replaces was not.
            node.map_data(LogicalPlan::recompute_schema)
        };
        plan.rewrite_up_with_subqueries(rewrite_node).data()
    }

    fn name(&self) -> &str {
        "postgres_expressions"
    }
}

fn rewrite_typed(expr: Expr, context: &RewriteContext<'_>) -> Result<Transformed<Expr>> {
    for rewrite in TYPED_REWRITES {
        if let Some(replacement) = rewrite(&expr, context)? {
            return Ok(Transformed::yes(replacement));
        }
    }
    Ok(Transformed::no(expr))
}
