//! Compiles span filter expressions and evaluates them on spans.

use std::collections::BTreeSet;

use regex_automata::meta::Regex;
use tricord_model::compile_anchored;

use crate::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use crate::spans::{Spans, Tree, Values};
use crate::value::{Status, Value};

/// A compiled expression that is evaluated on one span at a time.
#[derive(Clone, Debug)]
pub struct Filter {
    pub(crate) node: Node,
}

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Value(Value<'static>),
    Attribute(Attribute),
    Not(Box<Self>),
    Minus(Box<Self>),
    Exists(Box<Self>, bool),
    /// A regex match. The flag is true for a negated match.
    Regex(Box<Self>, Regex, bool),
    Binary(Op, Box<Self>, Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
    /// True if a single event or link satisfies all conditions.
    OfOne(Scope, Vec<Self>),
    /// True if the span has no parent.
    IsRoot,
}

/// The span on which an expression is evaluated, with its trace if available.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    spans: &'a dyn Spans,
    /// `None` if the span is evaluated without its trace. Trace-level attributes then have no value.
    tree: Option<&'a Tree>,
    span: usize,
    /// The scope and index of the event or link being evaluated.
    member: Option<(Scope, usize)>,
}

impl Filter {
    /// Compiles an expression. The parser has already validated its regular expressions.
    #[must_use]
    pub fn new(expr: &Expr) -> Self {
        let mut all = Vec::new();
        conjuncts(expr, &mut all);
        let node = match has_alternatives(expr) {
            true => compile(expr),
            false => together(all.into_iter().map(compile).collect()),
        };
        Self { node }
    }

    /// Returns the top-level conditions, all of which must be true.
    fn all(&self) -> &[Node] {
        if let Node::And(all) = &self.node { all } else { std::slice::from_ref(&self.node) }
    }

    /// Returns the span and resource attributes that the filter requires to equal a nonempty string, as
    /// key-value pairs.
    #[must_use]
    pub fn texts(&self) -> Vec<(&str, &str)> {
        let text = |node| match node {
            &Node::Binary(Op::Equal, ref left, ref right) => match (&**left, &**right) {
                (
                    Node::Attribute(Attribute::Named(Scope::Span | Scope::Resource | Scope::Any, key)),
                    Node::Value(Value::Text(text)),
                ) if !text.is_empty() => Some((&**key, &**text)),
                _ => None,
            },
            _ => None,
        };
        self.all().iter().filter_map(text).collect()
    }

    /// Returns whether the filter only matches spans with error status.
    #[must_use]
    pub fn wants_failed(&self) -> bool {
        let is_status =
            |node: &Node| matches!(node, Node::Attribute(Attribute::Intrinsic(Intrinsic::Status)));
        let is_error = |node: &Node| matches!(node, Node::Value(Value::Status(Status::Error)));
        self.all().iter().any(|node| {
            matches!(node, Node::Binary(Op::Equal, left, right)
                if is_status(left) && is_error(right) || is_error(left) && is_status(right))
        })
    }

    /// Returns the attribute if the expression is a bare attribute that does not belong to events or links.
    pub(crate) fn attribute(&self) -> Option<&Attribute> {
        match &self.node {
            Node::Attribute(attribute) if attribute.of_many().is_none() => Some(attribute),
            _ => None,
        }
    }

    /// Returns whether a span of a trace matches.
    #[must_use]
    pub fn holds(&self, spans: &dyn Spans, tree: &Tree, span: usize) -> bool {
        Place { spans, tree: Some(tree), span, member: None }.holds(&self.node)
    }

    /// Returns whether a span matches, without access to its trace. The expression must be span-local, such
    /// as a result of [`span_local_condition`].
    #[must_use]
    pub fn holds_alone(&self, spans: &dyn Spans, span: usize) -> bool {
        Place::alone(spans, span).holds(&self.node)
    }

    /// Returns the value of the expression for a span.
    pub(crate) fn value<'a>(
        &'a self,
        spans: &'a dyn Spans,
        tree: Option<&'a Tree>,
        span: usize,
    ) -> Values<'a> {
        Place { spans, tree, span, member: None }.value(&self.node)
    }
}

/// Returns a condition that every matching span satisfies and that can be evaluated without the rest of the
/// trace, or `None` if there is no such condition.
#[must_use]
pub fn local_part(expr: &Expr) -> Option<Expr> {
    match expr {
        Expr::Binary(Op::And, left, right) => match (local_part(left), local_part(right)) {
            (Some(left), Some(right)) => Some(Expr::Binary(Op::And, Box::new(left), Box::new(right))),
            (left, right) => left.or(right),
        },
        Expr::Binary(Op::Or, left, right) => {
            Some(Expr::Binary(Op::Or, Box::new(local_part(left)?), Box::new(local_part(right)?)))
        }
        expr => is_local(expr).then(|| expr.clone()),
    }
}

/// Like [`span_local_condition`], but also returns `None` if the condition is the constant `true`.
pub(crate) fn own_part(expr: &Expr) -> Option<Expr> {
    local_part(expr).filter(|expr| *expr != Expr::Value(Value::Bool(true)))
}

/// Returns a span-local condition that every matching span or its parent satisfies, or `None` if there is no
/// such condition.
pub(crate) fn part_of_one(expr: &Expr) -> Option<Expr> {
    if let Some(own) = own_part(expr) {
        return Some(own);
    }
    match expr {
        Expr::Binary(Op::And, left, right) => part_of_one(left).or_else(|| part_of_one(right)),
        Expr::Binary(Op::Or, left, right) => {
            Some(Expr::Binary(Op::Or, Box::new(part_of_one(left)?), Box::new(part_of_one(right)?)))
        }
        // A comparison or `!= nil` on a parent attribute is false for a span without a parent, so a match
        // implies that the parent exists.
        Expr::Binary(op, ..) if op.is_comparison() => of_parent(expr),
        Expr::Exists(_, true) => of_parent(expr),
        _ => None,
    }
}

/// Rewrites an expression that references only `parent.` attributes so that it can be evaluated on the parent
/// itself.
fn of_parent(expr: &Expr) -> Option<Expr> {
    let boxed = |expr: &Expr| of_parent(expr).map(Box::new);
    Some(match expr {
        Expr::Value(_) => expr.clone(),
        Expr::Attribute(Attribute::OfParent(of)) => Expr::Attribute((**of).clone()),
        Expr::Attribute(_) => return None,
        Expr::Not(of) => Expr::Not(boxed(of)?),
        Expr::Minus(of) => Expr::Minus(boxed(of)?),
        Expr::Exists(of, exists) => Expr::Exists(boxed(of)?, *exists),
        Expr::OfOne(scope, of) => Expr::OfOne(*scope, boxed(of)?),
        Expr::Binary(op, left, right) => Expr::Binary(*op, boxed(left)?, boxed(right)?),
    })
}

/// Returns whether the expression can be evaluated on a span without the rest of its trace.
#[must_use]
pub fn is_local(expr: &Expr) -> bool {
    match expr {
        expr if asks_root(expr) => true,
        Expr::Value(_) => true,
        Expr::Attribute(attribute) => !attribute.is_of_trace(),
        Expr::Not(of) | Expr::Minus(of) | Expr::Exists(of, _) | Expr::OfOne(_, of) => is_local(of),
        Expr::Binary(_, left, right) => is_local(left) && is_local(right),
    }
}

/// Recognizes `nestedSetParent < 0` and its equivalents, which Grafana uses to select root spans.
fn asks_root(expr: &Expr) -> bool {
    let Expr::Binary(op, left, right) = expr else { return false };
    matches!(**left, Expr::Attribute(Attribute::Intrinsic(Intrinsic::NestedSetParent)))
        && matches!(
            (op, &**right),
            (Op::Less, Expr::Value(Value::Int(0)))
                | (Op::Equal | Op::LessOrEqual, Expr::Value(Value::Int(-1)))
        )
}

/// Appends the operands of a chain of `&&` to `out`.
pub(crate) fn conjuncts<'a>(expr: &'a Expr, out: &mut Vec<&'a Expr>) {
    match expr {
        Expr::Binary(Op::And, left, right) => {
            conjuncts(left, out);
            conjuncts(right, out);
        }
        expr => out.push(expr),
    }
}

fn has_alternatives(expr: &Expr) -> bool {
    match expr {
        // An `||` inside `some(…)` does not affect the enclosing expression.
        Expr::Value(_) | Expr::Attribute(_) | Expr::OfOne(..) => false,
        Expr::Not(of) | Expr::Minus(of) | Expr::Exists(of, _) => has_alternatives(of),
        Expr::Binary(op, left, right) => *op == Op::Or || has_alternatives(left) || has_alternatives(right),
    }
}

/// Returns the scope if the expression references event or link attributes outside `some(…)`.
fn scope(expr: &Expr) -> Option<Scope> {
    match expr {
        Expr::Value(_) | Expr::OfOne(..) => None,
        Expr::Attribute(attribute) => attribute.of_many(),
        Expr::Not(of) | Expr::Minus(of) | Expr::Exists(of, _) => scope(of),
        Expr::Binary(_, left, right) => scope(left).or_else(|| scope(right)),
    }
}

/// Builds the conjunction of `operands`. All event conditions must match the same event, and all link
/// conditions the same link.
fn together(all: Vec<Node>) -> Node {
    let mut nodes = Vec::new();
    let (mut of_events, mut of_links) = (Vec::new(), Vec::new());
    for node in all {
        match node {
            Node::OfOne(Scope::Event, mut of) => of_events.append(&mut of),
            Node::OfOne(_, mut of) => of_links.append(&mut of),
            node => nodes.push(node),
        }
    }
    for (scope, of) in [(Scope::Event, of_events), (Scope::Link, of_links)] {
        if !of.is_empty() {
            nodes.push(Node::OfOne(scope, of));
        }
    }
    match (nodes.pop(), nodes.is_empty()) {
        (Some(node), true) => node,
        (last, _) => {
            nodes.extend(last);
            Node::And(nodes)
        }
    }
}

/// If `operand` is a trace ID and `value` a string literal, returns the literal without leading zeros,
/// because trace IDs are compared in that form.
fn without_zeros(of: &Expr, value: &Expr) -> Option<Value<'static>> {
    let is_trace_id =
        matches!(of, Expr::Attribute(Attribute::Intrinsic(Intrinsic::TraceId | Intrinsic::LinkTraceId)));
    match value {
        Expr::Value(Value::Text(text)) if is_trace_id => {
            Some(Value::Text(text.trim_start_matches('0').to_owned().into()))
        }
        _ => None,
    }
}

fn compile(expr: &Expr) -> Node {
    let node = compile_plain(expr);
    match (expr, scope(expr)) {
        (Expr::Binary(op, ..), Some(scope)) if op.is_comparison() => Node::OfOne(scope, vec![node]),
        _ => node,
    }
}

fn compile_plain(expr: &Expr) -> Node {
    let boxed = |expr: &Expr| Box::new(compile(expr));
    match expr {
        expr if asks_root(expr) => Node::IsRoot,
        Expr::Value(value) => Node::Value(value.clone()),
        Expr::Attribute(attribute) => Node::Attribute(attribute.clone()),
        Expr::Not(of) => Node::Not(boxed(of)),
        Expr::Minus(of) => Node::Minus(boxed(of)),
        Expr::Exists(of, exists) => Node::Exists(boxed(of), *exists),
        // The `And` wrapper keeps `conjunction` from merging this condition with others, which may match
        // different events.
        Expr::OfOne(scope, of) => Node::And(vec![Node::OfOne(*scope, vec![compile(of)])]),
        Expr::Binary(Op::And, left, right) => Node::And(vec![compile(left), compile(right)]),
        Expr::Binary(Op::Or, left, right) => Node::Or(vec![compile(left), compile(right)]),
        Expr::Binary(op @ (Op::Regex | Op::NotRegex), left, right) => match &**right {
            Expr::Value(Value::Text(pattern)) => match compile_anchored(pattern) {
                Ok(regex) => Node::Regex(boxed(left), regex, *op == Op::NotRegex),
                Err(_) => Node::Value(Value::Bool(false)),
            },
            _ => Node::Value(Value::Bool(false)),
        },
        Expr::Binary(op, left, right) => {
            let id = |of, value| without_zeros(of, value).map(|id| Box::new(Node::Value(id)));
            let (a, b) = (id(right, left), id(left, right));
            Node::Binary(*op, a.unwrap_or_else(|| boxed(left)), b.unwrap_or_else(|| boxed(right)))
        }
    }
}

impl Node {
    /// Adds the attributes that the expression references to `out`. Returns whether the span's values for
    /// those attributes are sufficient to evaluate it.
    pub(crate) fn attributes<'n>(&'n self, out: &mut BTreeSet<&'n Attribute>) -> bool {
        self.asked(false, out)
    }

    /// Like [`FilterNode::collect_attributes`], but for rollups, which also record whether a span is a root.
    pub(crate) fn asked_of_counts<'n>(&'n self, out: &mut BTreeSet<&'n Attribute>) -> bool {
        self.asked(true, out)
    }

    fn asked<'n>(&'n self, knows_roots: bool, out: &mut BTreeSet<&'n Attribute>) -> bool {
        match self {
            Self::Value(_) => true,
            Self::Attribute(attribute) => {
                out.insert(attribute);
                attribute.of_many().is_none()
            }
            Self::Not(of) | Self::Minus(of) | Self::Exists(of, _) | Self::Regex(of, ..) => {
                of.asked(knows_roots, out)
            }
            Self::Binary(_, left, right) => left.asked(knows_roots, out) & right.asked(knows_roots, out),
            Self::And(all) | Self::Or(all) => {
                all.iter().fold(true, |is_all, node| is_all & node.asked(knows_roots, out))
            }
            Self::OfOne(..) => false,
            Self::IsRoot => knows_roots,
        }
    }
}

impl<'a> Place<'a> {
    /// Creates a context for a span whose trace is not available.
    pub(crate) fn alone(spans: &'a dyn Spans, span: usize) -> Self {
        Self { spans, tree: None, span, member: None }
    }

    pub(crate) fn holds(self, node: &'a Node) -> bool {
        match node {
            Node::And(all) => all.iter().all(|node| self.holds(node)),
            Node::Or(any) => any.iter().any(|node| self.holds(node)),
            Node::Exists(of, exists) => self.value(of).items.is_empty() != *exists,
            Node::Regex(of, regex, negated) => {
                let found = self.value(of);
                let matches = |value: &Value<'_>| match value {
                    Value::Text(text) => regex.is_match(text.as_bytes()) != *negated,
                    _ => false,
                };
                match negated {
                    true => !found.items.is_empty() && found.items.iter().all(matches),
                    false => found.items.iter().any(matches),
                }
            }
            Node::Binary(op, left, right) if op.is_comparison() => {
                let (left, right) = (self.value(left), self.value(right));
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
            Node::OfOne(scope, all) if self.member.is_some_and(|(of, _)| of == *scope) => {
                all.iter().all(|node| self.holds(node))
            }
            Node::OfOne(scope, all) => (0..self.spans.members(self.span, *scope)).any(|at| {
                let place = Self { member: Some((*scope, at)), ..self };
                all.iter().all(|node| place.holds(node))
            }),
            Node::IsRoot => self.spans.head(self.span).parent == [0; 8],
            Node::Not(of) => self.truth(of) == Some(false),
            node => self.truth(node) == Some(true),
        }
    }

    /// Evaluates an expression to a boolean. Returns `None` if it has another type or no value.
    fn truth(self, node: &'a Node) -> Option<bool> {
        match node {
            Node::Value(_) | Node::Attribute(_) | Node::Minus(_) => match self.value(node).items.as_slice() {
                [Value::Bool(truth)] => Some(*truth),
                _ => None,
            },
            Node::Not(of) => self.truth(of).map(|truth| !truth),
            Node::Binary(op, ..) if !op.is_comparison() => None,
            node => Some(self.holds(node)),
        }
    }

    fn value(self, node: &'a Node) -> Values<'a> {
        match node {
            Node::Value(value) => value.borrowed().into(),
            Node::Attribute(attribute) => self.attribute(attribute),
            Node::Minus(of) => match self.value(of).items.as_slice() {
                [value] => {
                    Value::Int(0).compute(Op::Subtract, value).map_or_else(Values::default, Into::into)
                }
                _ => Values::default(),
            },
            Node::Binary(op, left, right) if !op.is_comparison() => {
                match (self.value(left).items.as_slice(), self.value(right).items.as_slice()) {
                    ([left], [right]) => left.compute(*op, right).map_or_else(Values::default, Into::into),
                    _ => Values::default(),
                }
            }
            node => self.truth(node).map_or_else(Values::default, |truth| Value::Bool(truth).into()),
        }
    }

    fn attribute(self, attribute: &Attribute) -> Values<'a> {
        if attribute.is_of_trace() {
            return self
                .tree
                .map_or_else(Values::default, |tree| tree.value(self.spans, self.span, attribute));
        }
        let Some(scope) = attribute.of_many() else { return self.spans.values(self.span, attribute, 0) };
        if let Some((_, member)) = self.member.filter(|(found, _)| *found == scope) {
            return self.spans.values(self.span, attribute, member);
        }
        let mut all = Values::default();
        for member in 0..self.spans.members(self.span, scope) {
            let values = self.spans.values(self.span, attribute, member);
            all.is_list |= values.is_list;
            all.items.extend(values.items);
        }
        all
    }
}
