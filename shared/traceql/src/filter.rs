//! Compiles span filter expressions and evaluates them on spans.

use std::collections::BTreeSet;

use tricord_model::AnchoredPattern;
use tricord_model::agent_ids::parse_native_trace_id;

use crate::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use crate::spans::{AttributeValues, SERVICE_NAME, SpanSource, TraceTree};
use crate::value::{Status, Value};

/// A compiled expression that is evaluated on one span at a time. Besides filter conditions, it also
/// represents the arguments of `by()` and of aggregates.
#[derive(Clone, Debug)]
pub struct SpanFilter {
    pub(crate) node: FilterNode,
}

#[derive(Clone, Debug)]
pub(crate) enum FilterNode {
    Value(Value<'static>),
    Attribute(Attribute),
    Not(Box<Self>),
    Minus(Box<Self>),
    /// An existence check. The flag is true for `!= nil` and false for `= nil`.
    Exists(Box<Self>, bool),
    /// A regex match. The flag is true for a negated match.
    Regex(Box<Self>, AnchoredPattern, bool),
    Binary(Op, Box<Self>, Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
    /// True if a single event or link satisfies all conditions.
    SameMember(Scope, Vec<Self>),
    /// True if the span has no parent.
    IsRoot,
}

/// The span on which an expression is evaluated, with its trace if available.
#[derive(Clone, Copy)]
pub(crate) struct EvalContext<'a> {
    spans: &'a dyn SpanSource,
    /// `None` if the span is evaluated without its trace. Trace-level attributes then have no value.
    tree: Option<&'a TraceTree<'a>>,
    /// Whether `spans` also provides the trace-level attributes.
    has_trace_attributes: bool,
    span: usize,
    /// The scope and index of the event or link being evaluated.
    member: Option<(Scope, usize)>,
}

impl SpanFilter {
    /// Compiles an expression. The parser has already validated its regular expressions.
    #[must_use]
    pub fn new(expr: &Expr) -> Self {
        let mut operands = Vec::new();
        collect_conjuncts(expr, &mut operands);
        // If the filter has no `||`, all event conditions must match the same event, and all link conditions
        // the same link. With `||`, they may match different events or links.
        let node = if contains_or(expr) {
            compile(expr)
        } else {
            conjunction(operands.into_iter().map(compile).collect())
        };
        Self { node }
    }

    /// Returns the top-level conditions, all of which must be true.
    fn required_nodes(&self) -> Vec<&FilterNode> {
        let mut required = Vec::new();
        let mut pending = vec![&self.node];
        while let Some(node) = pending.pop() {
            match node {
                FilterNode::And(operands) => pending.extend(operands.iter().rev()),
                node => required.push(node),
            }
        }
        required
    }

    /// Returns the span and resource attributes that the filter requires to equal a nonempty string, as
    /// key-value pairs.
    #[must_use]
    pub fn required_strings(&self) -> Vec<(&str, &str)> {
        let required_string = |node| match node {
            &FilterNode::Binary(Op::Equal, ref left, ref right) => match (&**left, &**right) {
                (
                    FilterNode::Attribute(Attribute::Named(Scope::Span | Scope::Resource | Scope::Any, key)),
                    FilterNode::Value(Value::Text(text)),
                ) if !text.is_empty() => Some((&**key, &**text)),
                _ => None,
            },
            _ => None,
        };
        self.required_nodes().into_iter().filter_map(required_string).collect()
    }

    /// Returns the nonempty string that the filter requires `resource.service.name` to equal.
    #[must_use]
    pub fn required_service(&self) -> Option<&str> {
        self.required_nodes().into_iter().find_map(|node| {
            let FilterNode::Binary(Op::Equal, left, right) = node else { return None };
            match (&**left, &**right) {
                (
                    FilterNode::Attribute(Attribute::Named(Scope::Resource, key)),
                    FilterNode::Value(Value::Text(text)),
                ) if key == SERVICE_NAME && !text.is_empty() => Some(&**text),
                _ => None,
            }
        })
    }

    /// Returns whether the filter only matches spans with error status.
    #[must_use]
    pub fn requires_error_status(&self) -> bool {
        let is_status = |node: &FilterNode| {
            matches!(node, FilterNode::Attribute(Attribute::Intrinsic(Intrinsic::Status)))
        };
        let is_error = |node: &FilterNode| matches!(node, FilterNode::Value(Value::Status(Status::Error)));
        self.required_nodes().into_iter().any(|node| {
            matches!(node, FilterNode::Binary(Op::Equal, left, right)
                if is_status(left) && is_error(right) || is_error(left) && is_status(right))
        })
    }

    /// Returns the attribute if the expression is a bare attribute that does not belong to events or links.
    pub(crate) fn as_attribute(&self) -> Option<&Attribute> {
        match &self.node {
            FilterNode::Attribute(attribute) if attribute.of_many().is_none() => Some(attribute),
            _ => None,
        }
    }

    /// Returns whether a span of a trace matches.
    #[must_use]
    pub fn matches(&self, spans: &dyn SpanSource, tree: &TraceTree<'_>, span: usize) -> bool {
        EvalContext { tree: Some(tree), ..EvalContext::without_trace(spans, span) }.matches(&self.node)
    }

    /// Returns whether a span matches, without access to its trace. The expression must be span-local, such
    /// as a result of [`span_local_condition`].
    #[must_use]
    pub fn matches_locally(&self, spans: &dyn SpanSource, span: usize) -> bool {
        EvalContext::without_trace(spans, span).matches(&self.node)
    }

    /// Returns the value of the expression for a span.
    pub(crate) fn evaluate<'a>(
        &'a self,
        spans: &'a dyn SpanSource,
        tree: Option<&'a TraceTree<'a>>,
        span: usize,
    ) -> AttributeValues<'a> {
        EvalContext { tree, ..EvalContext::without_trace(spans, span) }.evaluate(&self.node)
    }
}

/// Returns a condition that every matching span satisfies and that can be evaluated without the rest of the
/// trace, or `None` if there is no such condition.
#[must_use]
pub fn span_local_condition(expr: &Expr) -> Option<Expr> {
    match expr {
        Expr::Binary(Op::And, left, right) => match (span_local_condition(left), span_local_condition(right))
        {
            (Some(left), Some(right)) => Some(Expr::Binary(Op::And, Box::new(left), Box::new(right))),
            (left, right) => left.or(right),
        },
        Expr::Binary(Op::Or, left, right) => Some(Expr::Binary(
            Op::Or,
            Box::new(span_local_condition(left)?),
            Box::new(span_local_condition(right)?),
        )),
        expr => is_span_local(expr).then(|| expr.clone()),
    }
}

/// Like [`span_local_condition`], but also returns `None` if the condition is the constant `true`.
pub(crate) fn nontrivial_local_condition(expr: &Expr) -> Option<Expr> {
    span_local_condition(expr).filter(|expr| *expr != Expr::Value(Value::Bool(true)))
}

/// Returns a span-local condition that every matching span or its parent satisfies, or `None` if there is no
/// such condition.
pub(crate) fn span_or_parent_condition(expr: &Expr) -> Option<Expr> {
    if let Some(local) = nontrivial_local_condition(expr) {
        return Some(local);
    }
    match expr {
        Expr::Binary(Op::And, left, right) => {
            span_or_parent_condition(left).or_else(|| span_or_parent_condition(right))
        }
        Expr::Binary(Op::Or, left, right) => Some(Expr::Binary(
            Op::Or,
            Box::new(span_or_parent_condition(left)?),
            Box::new(span_or_parent_condition(right)?),
        )),
        // A comparison or `!= nil` on a parent attribute is false for a span without a parent, so a match
        // implies that the parent exists.
        Expr::Binary(op, ..) if op.is_comparison() => rewrite_for_parent(expr),
        Expr::Exists(_, true) => rewrite_for_parent(expr),
        _ => None,
    }
}

/// Rewrites an expression that references only `parent.` attributes so that it can be evaluated on the parent
/// itself.
fn rewrite_for_parent(expr: &Expr) -> Option<Expr> {
    let boxed = |expr: &Expr| rewrite_for_parent(expr).map(Box::new);
    Some(match expr {
        Expr::Value(_) => expr.clone(),
        Expr::Attribute(Attribute::OfParent(operand)) => Expr::Attribute((**operand).clone()),
        Expr::Attribute(_) => return None,
        Expr::Not(operand) => Expr::Not(boxed(operand)?),
        Expr::Minus(operand) => Expr::Minus(boxed(operand)?),
        Expr::Exists(operand, exists) => Expr::Exists(boxed(operand)?, *exists),
        Expr::OfOne(scope, operand) => Expr::OfOne(*scope, boxed(operand)?),
        Expr::Binary(op, left, right) => Expr::Binary(*op, boxed(left)?, boxed(right)?),
    })
}

/// Returns whether the expression can be evaluated on a span without the rest of its trace.
#[must_use]
pub fn is_span_local(expr: &Expr) -> bool {
    match expr {
        expr if is_root_check(expr) => true,
        Expr::Value(_) => true,
        Expr::Attribute(attribute) => !attribute.is_of_trace(),
        Expr::Not(operand) | Expr::Minus(operand) | Expr::Exists(operand, _) | Expr::OfOne(_, operand) => {
            is_span_local(operand)
        }
        Expr::Binary(_, left, right) => is_span_local(left) && is_span_local(right),
    }
}

/// Recognizes `nestedSetParent < 0` and its equivalents, which Grafana uses to select root spans.
fn is_root_check(expr: &Expr) -> bool {
    let Expr::Binary(op, left, right) = expr else { return false };
    matches!(**left, Expr::Attribute(Attribute::Intrinsic(Intrinsic::NestedSetParent)))
        && matches!(
            (op, &**right),
            (Op::Less, Expr::Value(Value::Int(0)))
                | (Op::Equal | Op::LessOrEqual, Expr::Value(Value::Int(-1)))
        )
}

/// Appends the operands of a chain of `&&` to `out`.
pub(crate) fn collect_conjuncts<'a>(expr: &'a Expr, out: &mut Vec<&'a Expr>) {
    match expr {
        Expr::Binary(Op::And, left, right) => {
            collect_conjuncts(left, out);
            collect_conjuncts(right, out);
        }
        expr => out.push(expr),
    }
}

fn contains_or(expr: &Expr) -> bool {
    match expr {
        // An `||` inside `some(…)` does not affect the enclosing expression.
        Expr::Value(_) | Expr::Attribute(_) | Expr::OfOne(..) => false,
        Expr::Not(operand) | Expr::Minus(operand) | Expr::Exists(operand, _) => contains_or(operand),
        Expr::Binary(op, left, right) => *op == Op::Or || contains_or(left) || contains_or(right),
    }
}

/// Returns the scope if the expression references event or link attributes outside `some(…)`.
fn member_scope(expr: &Expr) -> Option<Scope> {
    match expr {
        Expr::Value(_) | Expr::OfOne(..) => None,
        Expr::Attribute(attribute) => attribute.of_many(),
        Expr::Not(operand) | Expr::Minus(operand) | Expr::Exists(operand, _) => member_scope(operand),
        Expr::Binary(_, left, right) => member_scope(left).or_else(|| member_scope(right)),
    }
}

/// Builds the conjunction of `operands`. All event conditions must match the same event, and all link
/// conditions the same link.
fn conjunction(operands: Vec<FilterNode>) -> FilterNode {
    let mut nodes = Vec::new();
    let (mut event_conditions, mut link_conditions) = (Vec::new(), Vec::new());
    for node in operands {
        match node {
            FilterNode::SameMember(Scope::Event, mut conditions) => event_conditions.append(&mut conditions),
            FilterNode::SameMember(_, mut conditions) => link_conditions.append(&mut conditions),
            node => nodes.push(node),
        }
    }
    for (scope, conditions) in [(Scope::Event, event_conditions), (Scope::Link, link_conditions)] {
        if !conditions.is_empty() {
            nodes.push(FilterNode::SameMember(scope, conditions));
        }
    }
    match (nodes.pop(), nodes.is_empty()) {
        (Some(node), true) => node,
        (last, _) => {
            nodes.extend(last);
            FilterNode::And(nodes)
        }
    }
}

/// If `operand` is a trace ID and `value` a string literal, returns the literal without leading zeros,
/// because trace IDs are compared in that form. An agent's native ID is converted first.
fn normalize_trace_id(operand: &Expr, value: &Expr) -> Option<Value<'static>> {
    let is_trace_id =
        matches!(operand, Expr::Attribute(Attribute::Intrinsic(Intrinsic::TraceId | Intrinsic::LinkTraceId)));
    match value {
        Expr::Value(Value::Text(text)) if is_trace_id => {
            let text = parse_native_trace_id(text).map_or_else(|| text.to_string(), |id| id.to_string());
            Some(Value::Text(text.trim_start_matches('0').to_owned().into()))
        }
        _ => None,
    }
}

fn compile(expr: &Expr) -> FilterNode {
    let node = compile_node(expr);
    match (expr, member_scope(expr)) {
        (Expr::Binary(op, ..), Some(scope)) if op.is_comparison() => {
            FilterNode::SameMember(scope, vec![node])
        }
        _ => node,
    }
}

fn compile_node(expr: &Expr) -> FilterNode {
    let boxed = |expr: &Expr| Box::new(compile(expr));
    match expr {
        expr if is_root_check(expr) => FilterNode::IsRoot,
        Expr::Value(value) => FilterNode::Value(value.clone()),
        Expr::Attribute(attribute) => FilterNode::Attribute(attribute.clone()),
        Expr::Not(operand) => FilterNode::Not(boxed(operand)),
        Expr::Minus(operand) => FilterNode::Minus(boxed(operand)),
        Expr::Exists(operand, exists) => FilterNode::Exists(boxed(operand), *exists),
        // The `And` wrapper keeps `conjunction` from merging this condition with others, which may match
        // different events.
        Expr::OfOne(scope, operand) => {
            FilterNode::And(vec![FilterNode::SameMember(*scope, vec![compile(operand)])])
        }
        Expr::Binary(Op::And, left, right) => FilterNode::And(vec![compile(left), compile(right)]),
        Expr::Binary(Op::Or, left, right) => FilterNode::Or(vec![compile(left), compile(right)]),
        Expr::Binary(op @ (Op::Regex | Op::NotRegex), left, right) => match &**right {
            Expr::Value(Value::Text(pattern)) => match AnchoredPattern::new(pattern) {
                Ok(regex) => FilterNode::Regex(boxed(left), regex, *op == Op::NotRegex),
                Err(_) => FilterNode::Value(Value::Bool(false)),
            },
            _ => FilterNode::Value(Value::Bool(false)),
        },
        Expr::Binary(op, left, right) => {
            let normalized_literal =
                |operand, value| normalize_trace_id(operand, value).map(|id| Box::new(FilterNode::Value(id)));
            let (left_literal, right_literal) =
                (normalized_literal(right, left), normalized_literal(left, right));
            FilterNode::Binary(
                *op,
                left_literal.unwrap_or_else(|| boxed(left)),
                right_literal.unwrap_or_else(|| boxed(right)),
            )
        }
    }
}

impl FilterNode {
    /// Adds the attributes that the expression references to `out`. Returns whether the span's values for
    /// those attributes are sufficient to evaluate it.
    pub(crate) fn collect_attributes<'n>(&'n self, out: &mut BTreeSet<&'n Attribute>) -> bool {
        self.collect_attributes_inner(false, out)
    }

    /// Returns whether the node directly tests an attribute, against a literal or for its existence.
    pub(crate) fn is_plain_test(&self) -> bool {
        let is_leaf = |node: &Self| matches!(node, Self::Attribute(_) | Self::Value(_));
        match self {
            Self::Binary(_, left, right) => is_leaf(left) && is_leaf(right),
            Self::Regex(operand, ..) | Self::Exists(operand, _) => is_leaf(operand),
            _ => false,
        }
    }

    /// Like [`FilterNode::collect_attributes`], but for rollups, which also record whether a span is a root.
    pub(crate) fn collect_rollup_attributes<'n>(&'n self, out: &mut BTreeSet<&'n Attribute>) -> bool {
        self.collect_attributes_inner(true, out)
    }

    fn collect_attributes_inner<'n>(
        &'n self,
        has_root_flag: bool,
        out: &mut BTreeSet<&'n Attribute>,
    ) -> bool {
        match self {
            Self::Value(_) => true,
            Self::Attribute(attribute) => {
                out.insert(attribute);
                attribute.of_many().is_none()
            }
            Self::Not(operand)
            | Self::Minus(operand)
            | Self::Exists(operand, _)
            | Self::Regex(operand, ..) => operand.collect_attributes_inner(has_root_flag, out),
            Self::Binary(_, left, right) => {
                left.collect_attributes_inner(has_root_flag, out)
                    & right.collect_attributes_inner(has_root_flag, out)
            }
            Self::And(operands) | Self::Or(operands) => operands.iter().fold(true, |is_sufficient, node| {
                is_sufficient & node.collect_attributes_inner(has_root_flag, out)
            }),
            Self::SameMember(_, operands) => {
                for node in operands {
                    node.collect_attributes_inner(has_root_flag, out);
                }
                false
            }
            Self::IsRoot => has_root_flag,
        }
    }
}

impl<'a> EvalContext<'a> {
    /// Creates a context for a span whose trace is not available.
    pub(crate) fn without_trace(spans: &'a dyn SpanSource, span: usize) -> Self {
        Self { spans, tree: None, has_trace_attributes: false, span, member: None }
    }

    /// Creates a context for a single span that also provides the trace-level attributes.
    pub(crate) fn with_all_attributes(span: &'a dyn SpanSource) -> Self {
        Self { has_trace_attributes: true, ..Self::without_trace(span, 0) }
    }

    pub(crate) fn matches(self, node: &'a FilterNode) -> bool {
        match node {
            FilterNode::And(operands) => operands.iter().all(|node| self.matches(node)),
            FilterNode::Or(operands) => operands.iter().any(|node| self.matches(node)),
            FilterNode::Exists(operand, exists) => self.evaluate(operand).items.is_empty() != *exists,
            FilterNode::Regex(operand, regex, negated) => {
                let values = self.evaluate(operand);
                let matches = |value: &Value<'_>| match value {
                    Value::Text(text) => regex.is_match(text) != *negated,
                    _ => false,
                };
                if *negated {
                    !values.items.is_empty() && values.items.iter().all(matches)
                } else {
                    values.items.iter().any(matches)
                }
            }
            FilterNode::Binary(op, left, right) if op.is_comparison() => {
                let (left, right) = (self.evaluate(left), self.evaluate(right));
                let mut pairs =
                    left.items.iter().flat_map(|left| right.items.iter().map(move |right| (left, right)));
                match op {
                    // For lists, `!=` requires that no element is equal.
                    Op::NotEqual => {
                        !left.items.is_empty()
                            && !right.items.is_empty()
                            && pairs.all(|(left, right)| left.holds(*op, right))
                    }
                    _ => pairs.any(|(left, right)| left.holds(*op, right)),
                }
            }
            // Inside `some(…)`, the event or link has already been selected.
            FilterNode::SameMember(scope, operands)
                if self.member.is_some_and(|(member_scope, _)| member_scope == *scope) =>
            {
                operands.iter().all(|node| self.matches(node))
            }
            FilterNode::SameMember(scope, operands) => {
                (0..self.spans.member_count(self.span, *scope)).any(|member_index| {
                    let context = Self { member: Some((*scope, member_index)), ..self };
                    operands.iter().all(|node| context.matches(node))
                })
            }
            FilterNode::IsRoot => self.spans.header(self.span).parent_id == [0; 8],
            FilterNode::Not(operand) => self.evaluate_bool(operand) == Some(false),
            node => self.evaluate_bool(node) == Some(true),
        }
    }

    /// Evaluates an expression to a boolean. Returns `None` if it has another type or no value.
    fn evaluate_bool(self, node: &'a FilterNode) -> Option<bool> {
        match node {
            FilterNode::Value(_) | FilterNode::Attribute(_) | FilterNode::Minus(_) => {
                match self.evaluate(node).items.as_slice() {
                    [Value::Bool(boolean)] => Some(*boolean),
                    _ => None,
                }
            }
            FilterNode::Not(operand) => self.evaluate_bool(operand).map(|boolean| !boolean),
            FilterNode::Binary(op, ..) if !op.is_comparison() => None,
            node => Some(self.matches(node)),
        }
    }

    fn evaluate(self, node: &'a FilterNode) -> AttributeValues<'a> {
        match node {
            FilterNode::Value(value) => value.borrowed().into(),
            FilterNode::Attribute(attribute) => self.attribute(attribute),
            FilterNode::Minus(operand) => match self.evaluate(operand).items.as_slice() {
                [value] => Value::Int(0)
                    .compute(Op::Subtract, value)
                    .map_or_else(AttributeValues::default, Into::into),
                _ => AttributeValues::default(),
            },
            FilterNode::Binary(op, left, right) if !op.is_comparison() => {
                match (self.evaluate(left).items.as_slice(), self.evaluate(right).items.as_slice()) {
                    ([left], [right]) => {
                        left.compute(*op, right).map_or_else(AttributeValues::default, Into::into)
                    }
                    _ => AttributeValues::default(),
                }
            }
            node => self
                .evaluate_bool(node)
                .map_or_else(AttributeValues::default, |boolean| Value::Bool(boolean).into()),
        }
    }

    fn attribute(self, attribute: &Attribute) -> AttributeValues<'a> {
        if attribute.is_of_trace() && !self.has_trace_attributes {
            return self
                .tree
                .map_or_else(AttributeValues::default, |tree| tree.attribute_values(self.span, attribute));
        }
        let Some(scope) = attribute.of_many() else { return self.spans.values(self.span, attribute, 0) };
        if let Some((_, member)) = self.member.filter(|(member_scope, _)| *member_scope == scope) {
            return self.spans.values(self.span, attribute, member);
        }
        let mut combined = AttributeValues::default();
        for member in 0..self.spans.member_count(self.span, scope) {
            let values = self.spans.values(self.span, attribute, member);
            combined.is_list |= values.is_list;
            combined.items.extend(values.items);
        }
        combined
    }
}
