//! Traverses syntax trees and logical plans with visitors behind trait objects.
//!
//! The functions of sqlparser and DataFusion compile the traversal of all node types again for each visitor and
//! closure. The functions here compile it once for each node type or `Break` type.

use std::ops::ControlFlow;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{Expr as LogicalExpr, LogicalPlan};
use datafusion::sql::sqlparser::ast::{
    Expr, GroupByExpr, Ident, ObjectName, OrderBy, OrderByExpr, Query, Select, Statement, TableFactor,
    ValueWithSpan, Visit, VisitMut, Visitor, VisitorMut,
};

type RewriteFn<'a, T> = &'a mut dyn FnMut(T) -> Result<Transformed<T>>;

/// The rewriting methods of [`TreeNode`].
pub(crate) trait RewriteTree: TreeNode {
    fn rewrite_up(
        self,
        mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>,
    ) -> Result<Transformed<Self>> {
        self.transform_up::<RewriteFn<'_, Self>>(&mut rewrite)
    }

    fn rewrite_down(
        self,
        mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>,
    ) -> Result<Transformed<Self>> {
        self.transform_down::<RewriteFn<'_, Self>>(&mut rewrite)
    }

    fn rewrite_children(
        self,
        mut rewrite: impl FnMut(Self) -> Result<Transformed<Self>>,
    ) -> Result<Transformed<Self>> {
        self.map_children::<RewriteFn<'_, Self>>(&mut rewrite)
    }
}

impl<T: TreeNode> RewriteTree for T {}

/// The rewriting methods of [`LogicalPlan`].
pub(crate) trait RewritePlan: Into<LogicalPlan> {
    fn rewrite_up_with_subqueries(
        self,
        mut rewrite: impl FnMut(LogicalPlan) -> Result<Transformed<LogicalPlan>>,
    ) -> Result<Transformed<LogicalPlan>> {
        self.into().transform_up_with_subqueries::<RewriteFn<'_, LogicalPlan>>(&mut rewrite)
    }

    /// Rewrites the expressions of this node, but neither their operands nor the node's inputs.
    fn rewrite_each_expression(
        self,
        mut rewrite: impl FnMut(LogicalExpr) -> Result<Transformed<LogicalExpr>>,
    ) -> Result<Transformed<LogicalPlan>> {
        self.into().map_expressions::<RewriteFn<'_, LogicalExpr>>(&mut rewrite)
    }
}

impl RewritePlan for LogicalPlan {}

/// Passes each call on to a trait object, which sqlparser does not accept as a visitor.
struct ForwardingVisitor<'a, V: ?Sized>(&'a mut V);

macro_rules! forward_hooks {
    ($($node:ty: $($hook:ident),+;)+) => {
        impl<V: Visitor + ?Sized> Visitor for ForwardingVisitor<'_, V> {
            type Break = V::Break;

            $($(fn $hook(&mut self, node: &$node) -> ControlFlow<V::Break> {
                self.0.$hook(node)
            })+)+
        }

        impl<V: VisitorMut + ?Sized> VisitorMut for ForwardingVisitor<'_, V> {
            type Break = V::Break;

            $($(fn $hook(&mut self, node: &mut $node) -> ControlFlow<V::Break> {
                self.0.$hook(node)
            })+)+
        }
    };
}

forward_hooks! {
    Query: pre_visit_query, post_visit_query;
    Select: pre_visit_select, post_visit_select;
    ObjectName: pre_visit_relation, post_visit_relation;
    TableFactor: pre_visit_table_factor, post_visit_table_factor;
    Expr: pre_visit_expr, post_visit_expr;
    Statement: pre_visit_statement, post_visit_statement;
    ValueWithSpan: pre_visit_value, post_visit_value;
    Ident: pre_visit_ident, post_visit_ident;
    OrderBy: pre_visit_order_by, post_visit_order_by;
    OrderByExpr: pre_visit_order_by_expr, post_visit_order_by_expr;
    GroupByExpr: pre_visit_group_by, post_visit_group_by;
}

pub(crate) fn visit<B>(node: &impl Visit, visitor: &mut dyn Visitor<Break = B>) -> ControlFlow<B> {
    node.visit(&mut ForwardingVisitor(visitor))
}

pub(crate) fn visit_mut<B>(
    node: &mut impl VisitMut,
    visitor: &mut dyn VisitorMut<Break = B>,
) -> ControlFlow<B> {
    node.visit(&mut ForwardingVisitor(visitor))
}

/// Calls `action` on each expression, before its operands.
pub(crate) fn visit_expressions<B>(
    node: &impl Visit,
    action: impl FnMut(&Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    visit(node, &mut ExpressionVisitor(action))
}

/// Calls `action` on each expression, after its operands.
pub(crate) fn visit_expressions_mut<B>(
    node: &mut impl VisitMut,
    action: impl FnMut(&mut Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    visit_mut(node, &mut ExpressionVisitor(action))
}

struct ExpressionVisitor<F>(F);

impl<B, F: FnMut(&Expr) -> ControlFlow<B>> Visitor for ExpressionVisitor<F> {
    type Break = B;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}

impl<B, F: FnMut(&mut Expr) -> ControlFlow<B>> VisitorMut for ExpressionVisitor<F> {
    type Break = B;

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}
