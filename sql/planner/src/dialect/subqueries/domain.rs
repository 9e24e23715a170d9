//! Evaluates a correlated subquery for all outer rows at once.
//!
//! The domain is the set of distinct values of the outer columns that the subquery uses. It is joined with the
//! subquery's tables, and each operator above them treats the rows of each value separately. The method is from
//! "Unnesting Arbitrary Queries" by Neumann and Kemper.
//!
//! The outer rows must be read only once, but materializing them early would keep conditions from reaching their
//! scan. A placeholder therefore stands for them until the plan has been optimized.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, DFSchema, JoinType, Result, plan_err};
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprSchemable, Join, Limit, LogicalPlan, LogicalPlanBuilder, MaterializedCte,
    MaterializedCteId, MaterializedCtePlan, MaterializedCteScan, Union, cast, ident, lit, when,
};

use super::outer_refs::{extract_outer_values, map_outer_columns, outer_columns};
use crate::dialect::plans::{
    add_columns, find_columns, internal_name, keys_match, project, replace_input, with_row_numbers,
};
use crate::dialect::rewrite_parts;
use crate::dialect::row_order::{is_order_key, with_order_keys};
use crate::traversal::{RewritePlan, RewriteTree};

const PLACEHOLDER_NAME: &str = "__outer_rows";
/// Each row of a correlated `VALUES` reads the domain again.
const MAX_VALUES_ROWS: usize = 100;

/// A plan whose columns `keys` have the values of the outer columns that each row belongs to.
pub(super) struct KeyedPlan {
    pub(super) plan: LogicalPlan,
    pub(super) keys: Vec<String>,
}

impl KeyedPlan {
    pub(super) fn key_columns(&self) -> Result<Vec<Expr>> {
        find_columns(&self.plan, &self.keys)
    }
}

/// The distinct values of the outer columns that a subquery uses.
pub(super) struct Domain {
    columns: Vec<Column>,
    /// Copies of `columns` in the outer rows, with unique names.
    outer_rows: KeyedPlan,
}

impl Domain {
    /// Adds keys to `outer` for the columns that `subquery` uses, and returns their domain.
    pub(super) fn new(outer: &mut LogicalPlan, subquery: &mut LogicalPlan) -> Result<Self> {
        *subquery = extract_outer_values(subquery.clone(), outer)?;
        let columns = outer_columns(subquery)?;

        let keys = add_columns(outer, "outer", columns.iter().cloned().map(Expr::Column).collect())?;
        let fields = outer.schema().fields().iter().filter(|field| keys.contains(field.name()));
        let fields = fields.map(|field| field.as_ref().clone().with_nullable(true)).collect();
        let schema = Arc::new(DFSchema::from_unqualified_fields(fields, outer.schema().metadata().clone())?);

        let scan = MaterializedCteScan::new(MaterializedCteId::next(), PLACEHOLDER_NAME, schema);
        let plan = LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan));
        Ok(Self { columns, outer_rows: KeyedPlan { plan, keys } })
    }

    /// Returns the keys in the outer rows, as columns or as references from a subquery.
    pub(super) fn outer_keys(&self, is_in_subquery: bool) -> Vec<Expr> {
        let key = |field: &FieldRef| {
            let column = Column::new_unqualified(field.name());
            if is_in_subquery {
                Expr::OuterReferenceColumn(Arc::clone(field), column)
            } else {
                Expr::Column(column)
            }
        };
        self.outer_rows.plan.schema().fields().iter().map(key).collect()
    }

    /// Returns one row for each value.
    fn values(&self) -> Result<KeyedPlan> {
        let outer_keys = self.outer_rows.key_columns()?;
        let distinct =
            Aggregate::try_new(Arc::new(self.outer_rows.plan.clone()), outer_keys.clone(), Vec::new())?;

        let keys: Vec<String> = outer_keys.iter().map(|_| internal_name("key")).collect();
        let renamed = outer_keys.into_iter().zip(&keys).map(|(key, name)| key.alias(name)).collect();
        Ok(KeyedPlan { plan: project(LogicalPlan::Aggregate(distinct), Vec::new(), renamed)?, keys })
    }

    /// Returns the rows of a subquery for all values.
    pub(super) fn evaluate(&self, plan: LogicalPlan) -> Result<KeyedPlan> {
        if outer_columns(&plan)?.is_empty() {
            let KeyedPlan { plan: values, keys } = self.values()?;
            return Ok(KeyedPlan { plan: LogicalPlanBuilder::from(values).cross_join(plan)?.build()?, keys });
        }

        let columns = plan.schema().columns();
        let rows = match plan {
            LogicalPlan::Subquery(subquery) => self.evaluate(Arc::unwrap_or_clone(subquery.subquery))?,
            LogicalPlan::Sort(sort) => self.evaluate(Arc::unwrap_or_clone(sort.input))?,
            LogicalPlan::Limit(limit) => self.evaluate_limit(limit)?,
            LogicalPlan::Join(join) => self.evaluate_join(join)?,
            LogicalPlan::Union(union) => {
                let inputs = union.inputs.into_iter().map(Arc::unwrap_or_clone).collect();
                self.evaluate_union(inputs, &columns)?
            }
            LogicalPlan::Values(values) => {
                let select = |row: Vec<Expr>| {
                    let row = row.into_iter().zip(&columns).map(|(value, column)| value.alias(&column.name));
                    project(LogicalPlanBuilder::empty(true).build()?, Vec::new(), row.collect())
                };
                if values.values.len() > MAX_VALUES_ROWS {
                    return plan_err!(
                        "VALUES that refers to an outer query can have at most {MAX_VALUES_ROWS} rows"
                    );
                }
                self.evaluate_union(values.values.into_iter().map(select).collect::<Result<_>>()?, &columns)?
            }
            node => self.evaluate_unary(node)?,
        };

        let keys = rows.key_columns()?;
        Ok(KeyedPlan { plan: project(rows.plan, columns, keys)?, keys: rows.keys })
    }

    /// Makes the expressions of `node` use the keys of its input instead of the outer columns.
    fn bind(&self, node: LogicalPlan, keys: &[Expr]) -> Result<LogicalPlan> {
        let node = map_outer_columns(node, &[], &mut |column| {
            let key = self.columns.iter().zip(keys).find(|(outer, _)| **outer == column);
            key.and_then(|(_, key)| key.try_as_col()).cloned().unwrap_or(column)
        })?;
        let node = rewrite_parts(node, |part| match part {
            Expr::OuterReferenceColumn(_, key) => Ok(Transformed::yes(Expr::Column(key))),
            other => Ok(Transformed::no(other)),
        });
        node.data()
    }

    fn evaluate_unary(&self, node: LogicalPlan) -> Result<KeyedPlan> {
        let inputs = node.inputs();
        let [input] = inputs.as_slice() else { return unsupported() };
        let input = self.evaluate((*input).clone())?;
        let keys = input.key_columns()?;
        let mut node = self.bind(replace_input(node, &input.plan)?, &keys)?;

        match &mut node {
            LogicalPlan::Projection(select) => select.expr.extend(keys),
            LogicalPlan::Aggregate(aggregate) => {
                if aggregate.group_expr.iter().any(|group| matches!(group, Expr::GroupingSet(_))) {
                    return unsupported();
                }
                let has_one_row = aggregate.group_expr.is_empty();
                aggregate.group_expr.extend(keys);
                if has_one_row {
                    let aggregates = aggregate.aggr_expr.clone();
                    let groups = KeyedPlan { plan: node.recompute_schema()?, keys: input.keys };
                    return self.add_empty_groups(groups, &aggregates);
                }
            }
            LogicalPlan::Window(window) if !window.window_expr.iter().all(is_order_key) => {
                let partition = |mut part: Expr| {
                    if let Expr::WindowFunction(call) = &mut part {
                        call.params.partition_by.extend(keys.iter().cloned());
                    }
                    Ok(Transformed::yes(part))
                };
                node = rewrite_parts(node, partition)?.data;
            }
            LogicalPlan::Distinct(Distinct::On(distinct)) => {
                if let Some(order) = &mut distinct.sort_expr {
                    order.splice(..0, keys.iter().map(|key| key.clone().sort(true, false)));
                }
                distinct.on_expr.splice(..0, keys.iter().cloned());
                distinct.select_expr.extend(keys);
            }
            LogicalPlan::Filter(_)
            | LogicalPlan::SubqueryAlias(_)
            | LogicalPlan::Distinct(_)
            | LogicalPlan::Unnest(_)
            | LogicalPlan::Window(_) => {}
            _ => return unsupported(),
        }
        Ok(KeyedPlan { plan: node.recompute_schema()?, keys: input.keys })
    }

    /// Adds a row for each value that has no group, because an aggregation without `GROUP BY` always has a result.
    fn add_empty_groups(&self, groups: KeyedPlan, aggregates: &[Expr]) -> Result<KeyedPlan> {
        let values = self.values()?;
        let mut columns = values.key_columns()?;
        for (aggregate, column) in
            aggregates.iter().zip(groups.plan.schema().columns().into_iter().skip(groups.keys.len()))
        {
            let Expr::AggregateFunction(call) = aggregate.clone().unalias_nested().data else {
                return unsupported();
            };
            let name = column.name.clone();
            let result = Expr::Column(column);
            let data_type = result.get_type(groups.plan.schema())?;
            let empty = call.func.default_value(&data_type)?;
            columns.push(if empty.is_null() {
                result
            } else {
                when(result.clone().is_null(), lit(empty)).otherwise(result)?.alias(name)
            });
        }

        let condition = keys_match(values.key_columns()?, groups.key_columns()?)?;
        let joined =
            LogicalPlanBuilder::from(values.plan).join_on(groups.plan, JoinType::Left, [condition])?;
        Ok(KeyedPlan { plan: project(joined.build()?, Vec::new(), columns)?, keys: values.keys })
    }

    fn evaluate_limit(&self, limit: Limit) -> Result<KeyedPlan> {
        let mut input = Arc::unwrap_or_clone(limit.input);
        let order = with_order_keys(&mut input)?;
        let input = self.evaluate(input)?;
        let keys = input.key_columns()?;

        let name = internal_name("position");
        let numbered = with_row_numbers(input.plan, keys.clone(), order, &name)?;
        let count = |count: Option<Box<Expr>>, default: i64| match count {
            Some(count) => when(count.clone().is_null(), lit(default)).otherwise(*count),
            None => Ok(lit(default)),
        };
        let position = cast(ident(name), DataType::Int64) - count(limit.skip, 0)?;
        let is_kept = position.clone().gt(lit(0_i64)).and(position.lt_eq(count(limit.fetch, i64::MAX)?));
        Ok(KeyedPlan { plan: LogicalPlanBuilder::from(numbered).filter(is_kept)?.build()?, keys: input.keys })
    }

    fn evaluate_join(&self, mut join: Join) -> Result<KeyedPlan> {
        let is_left_correlated = !outer_columns(&join.left)?.is_empty();
        let right_columns = outer_columns(&join.right)?;
        let is_lateral = right_columns.iter().any(|column| join.left.schema().has_column(column));

        // If both sides are correlated, the right side becomes a lateral subquery of the left side.
        let side = match join.join_type {
            JoinType::Inner if !is_left_correlated && !is_lateral && !right_columns.is_empty() => {
                &mut join.right
            }
            JoinType::Right if !is_left_correlated => &mut join.right,
            JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti => &mut join.left,
            _ => return unsupported(),
        };
        let rows = self.evaluate((**side).clone())?;
        let keys = rows.key_columns()?;
        *side = Arc::new(rows.plan);
        Ok(KeyedPlan {
            plan: self.bind(LogicalPlan::Join(join), &keys)?.recompute_schema()?,
            keys: rows.keys,
        })
    }

    fn evaluate_union(&self, inputs: Vec<LogicalPlan>, columns: &[Column]) -> Result<KeyedPlan> {
        let keys: Vec<String> = self.columns.iter().map(|_| internal_name("key")).collect();
        let mut branches = Vec::new();
        for input in inputs {
            let own = input.schema().columns().into_iter().zip(columns);
            let mut exprs: Vec<Expr> =
                own.map(|(own, column)| Expr::Column(own).alias(&column.name)).collect();
            let rows = self.evaluate(input)?;
            exprs.extend(rows.key_columns()?.into_iter().zip(&keys).map(|(key, name)| key.alias(name)));
            branches.push(Arc::new(project(rows.plan, Vec::new(), exprs)?));
        }

        let union = match branches.as_slice() {
            [only] => (**only).clone(),
            _ => LogicalPlan::Union(Union::try_new_with_loose_types(branches)?),
        };
        let qualified = columns
            .iter()
            .map(|column| ident(&column.name).alias_qualified(column.relation.clone(), &column.name));
        let exprs = qualified.chain(keys.iter().map(ident)).collect();
        Ok(KeyedPlan { plan: project(union, Vec::new(), exprs)?, keys })
    }
}

fn unsupported<T>() -> Result<T> {
    plan_err!(
        "a subquery that refers to an outer query cannot have grouping sets, FULL JOIN, RIGHT JOIN, \
         or a recursive or materialized WITH query"
    )
}

/// Materializes the outer rows of each subquery in an optimized plan, and makes their placeholders read them.
pub(crate) fn share_outer_rows(plan: LogicalPlan) -> Result<LogicalPlan> {
    let share = |node: LogicalPlan| {
        let LogicalPlan::Join(mut join) = node else { return Ok(Transformed::no(node)) };
        for is_swapped in [false, true] {
            let (outer, subquery) = if is_swapped {
                (&mut join.right, &mut join.left)
            } else {
                (&mut join.left, &mut join.right)
            };
            if !outer.schema().fields().iter().any(|field| field.name().starts_with("__outer")) {
                continue;
            }

            let id = MaterializedCteId::next();
            let scan = MaterializedCteScan::new(id, "outer rows", Arc::clone(outer.schema()));
            let shared = LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan));
            let bound = (**subquery).clone().rewrite_up(|part| read_shared_rows(part, &shared))?;
            if bound.transformed {
                *subquery = Arc::new(bound.data);
                let rows = std::mem::replace(outer, Arc::new(shared));
                let cte =
                    MaterializedCte::try_new(id, "outer rows", rows, Arc::new(LogicalPlan::Join(join)))?;
                return Ok(Transformed::yes(LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte))));
            }
        }
        Ok(Transformed::no(LogicalPlan::Join(join)))
    };
    plan.rewrite_up_with_subqueries(share).data()
}

/// Replaces `node` if it is a placeholder whose keys are in `shared`.
fn read_shared_rows(node: LogicalPlan, shared: &LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if let LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan)) = &node
        && scan.name == PLACEHOLDER_NAME
        && let Ok(keys) = find_columns(shared, &scan.schema.field_names())
    {
        return project(shared.clone(), Vec::new(), keys).map(Transformed::yes);
    }
    Ok(Transformed::no(node))
}
