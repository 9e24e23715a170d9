//! The PromQL syntax tree, as of Prometheus 3.14. Each node records its position in the query text.

use std::sync::Arc;

use tricord_model::{Matcher, named_enum};

pub use crate::value_type::ValueType;

/// A byte range in the query text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Pos {
    /// The offset of the first byte.
    pub start: u32,
    /// The offset just past the last byte.
    pub end: u32,
}

/// An expression node and its position in the query text.
#[derive(Clone, Debug)]
pub struct Expr {
    /// The position in the query text.
    pub pos: Pos,
    /// The node type and its contents.
    pub kind: ExprKind,
}

/// Equality ignores positions, so that tests can check `parse(format(e)) == e`.
impl PartialEq for Expr {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind
    }
}

/// The types of expression nodes.
#[derive(Clone, Debug, PartialEq)]
pub enum ExprKind {
    /// `1.5`, `0x1f` or `Inf`. A duration literal such as `5m` is stored in seconds.
    Number(NumberLiteral),
    /// `"text"`
    String(String),
    /// `(…)`
    Paren(Box<Expr>),
    /// `-x`, `+x`
    Unary(UnaryOp, Box<Expr>),
    /// `a + b`
    Binary(Box<Binary>),
    /// `sum by (l) (x)`
    Aggregate(Box<Aggregate>),
    /// `f(x, …)`
    Call(Call),
    /// `m{l="v"}` with offset, `@` and the extended-range modifiers
    VectorSelector(VectorSelector),
    /// `m{l="v"}[5m]`
    MatrixSelector(MatrixSelector),
    /// `x[1h:5m]`
    Subquery(Box<Subquery>),
    /// A placeholder for a subtree that is evaluated remotely. Only the query planner creates it, never the
    /// parser.
    Remote(Remote),
}

/// A reference to the result of a remotely evaluated subtree.
#[derive(Clone, Debug, PartialEq)]
pub struct Remote {
    /// The key of the result in [`RemotePartResults`](crate::eval::RemotePartResults).
    pub id: usize,
    /// The type of the replaced subtree: vector or scalar.
    pub value_type: ValueType,
    /// Whether the subtree is step invariant, meaning that it has the same value at every step.
    pub fixed: bool,
    /// The first selector in the subtree. `info` uses its `@` and `offset` modifiers.
    pub selector: Option<Box<VectorSelector>>,
    /// The query positions of the subtree's nodes, indexed by node number ([`Expr::number_nodes`]). Used for
    /// annotations.
    pub places: Arc<[Pos]>,
}

/// A number literal, which may have been written as a duration.
#[derive(Clone, Copy, Debug)]
pub struct NumberLiteral {
    /// The value, in seconds for a duration.
    pub value: f64,
    /// Whether the literal was written with units, as in `5m`.
    pub duration: bool,
}

impl PartialEq for NumberLiteral {
    fn eq(&self, other: &Self) -> bool {
        self.duration == other.duration && canonical_bits(self.value) == canonical_bits(other.value)
    }
}

named_enum! {
    /// A unary operator.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum UnaryOp {
        Plus = "+",
        Minus = "-",
    }
}

named_enum! {
    /// A binary operator. See [`BinaryOp::precedence`] for the order of operations.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum BinaryOp {
        Add = "+",
        Sub = "-",
        Mul = "*",
        Div = "/",
        Mod = "%",
        Pow = "^",
        Atan2 = "atan2",
        Eql = "==",
        Neq = "!=",
        Lss = "<",
        Lte = "<=",
        Gtr = ">",
        Gte = ">=",
        And = "and",
        Or = "or",
        Unless = "unless",
        /// Keeps the part of a histogram below a bound.
        TrimUpper = "</",
        /// Keeps the part of a histogram above a bound.
        TrimLower = ">/",
    }
}

impl BinaryOp {
    /// Returns the precedence, from 1 (`or`, the lowest) to 6 (`^`, the highest).
    #[must_use]
    pub fn precedence(self) -> u8 {
        match self {
            Self::Or => 1,
            Self::And | Self::Unless => 2,
            Self::Eql | Self::Neq | Self::Lss | Self::Lte | Self::Gtr | Self::Gte => 3,
            Self::TrimUpper | Self::TrimLower => 3,
            Self::Add | Self::Sub => 4,
            Self::Mul | Self::Div | Self::Mod | Self::Atan2 => 5,
            Self::Pow => 6,
        }
    }

    /// Returns whether this is one of `== != < <= > >=`.
    #[must_use]
    pub fn is_comparison(self) -> bool {
        matches!(self, Self::Eql | Self::Neq | Self::Lss | Self::Lte | Self::Gtr | Self::Gte)
    }

    /// Returns whether the operator is allowed in duration expressions.
    #[must_use]
    pub fn is_duration_operator(self) -> bool {
        matches!(self, Self::Add | Self::Sub | Self::Mul | Self::Div | Self::Mod | Self::Pow)
    }

    /// Returns whether this is a set operator: `and`, `or` or `unless`.
    #[must_use]
    pub fn is_set(self) -> bool {
        matches!(self, Self::And | Self::Or | Self::Unless)
    }
}

/// `lhs op rhs`
#[derive(Clone, Debug, PartialEq)]
pub struct Binary {
    /// The operator.
    pub op: BinaryOp,
    /// The left operand.
    pub lhs: Expr,
    /// The right operand.
    pub rhs: Expr,
    /// Whether the comparison has the `bool` modifier.
    pub return_bool: bool,
    /// The vector matching modifiers, or `None` if either operand is a scalar.
    pub matching: Option<VectorMatching>,
}

/// The cardinality of a vector match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cardinality {
    /// The default for arithmetic and comparison operators.
    OneToOne,
    /// `group_left`
    ManyToOne,
    /// `group_right`
    OneToMany,
    /// Set operators.
    ManyToMany,
}

/// The vector matching modifiers of a binary operator.
#[derive(Clone, Debug)]
pub struct VectorMatching {
    /// The cardinality, as set by `group_left` or `group_right`.
    pub card: Cardinality,
    /// `true` for `on`, `false` for `ignoring`.
    pub on: bool,
    /// The labels of `on` or `ignoring`.
    pub labels: Vec<String>,
    /// The labels of `group_left` or `group_right`.
    pub include: Vec<String>,
    /// The value that replaces a missing left operand, from `fill` or `fill_left`.
    pub fill_left: Option<f64>,
    /// The value that replaces a missing right operand, from `fill` or `fill_right`.
    pub fill_right: Option<f64>,
}

impl PartialEq for VectorMatching {
    fn eq(&self, other: &Self) -> bool {
        let fills = |m: &Self| (m.fill_left.map(canonical_bits), m.fill_right.map(canonical_bits));
        (self.card, self.on, &self.labels, &self.include)
            == (other.card, other.on, &other.labels, &other.include)
            && fills(self) == fills(other)
    }
}

/// Returns the bits of a float for equality checks. All NaNs map to the same value.
fn canonical_bits(value: f64) -> u64 {
    if value.is_nan() { f64::NAN.to_bits() } else { value.to_bits() }
}

named_enum! {
    /// Aggregation operators.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum AggregateOp {
        Sum = "sum",
        Avg = "avg",
        Count = "count",
        Min = "min",
        Max = "max",
        Group = "group",
        Stddev = "stddev",
        Stdvar = "stdvar",
        Topk = "topk",
        Bottomk = "bottomk",
        CountValues = "count_values",
        Quantile = "quantile",
        Limitk = "limitk",
        LimitRatio = "limit_ratio",
    }
}

impl AggregateOp {
    /// Returns whether the operator takes a parameter before its operand.
    #[must_use]
    pub fn takes_param(self) -> bool {
        use AggregateOp as A;
        matches!(self, A::Topk | A::Bottomk | A::CountValues | A::Quantile | A::Limitk | A::LimitRatio)
    }
}

/// `op by (labels) (param, expr)`
#[derive(Clone, Debug, PartialEq)]
pub struct Aggregate {
    /// The operator.
    pub op: AggregateOp,
    /// The parameter of operators such as `topk`, `quantile` and `count_values`.
    pub param: Option<Expr>,
    /// The operand.
    pub expr: Expr,
    /// The `by` or `without` clause.
    pub grouping: Grouping,
}

/// A `by (…)` or `without (…)` clause. An aggregation without a clause is equivalent to `by ()`.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Grouping {
    /// `true` for `without`, `false` for `by`.
    pub without: bool,
    /// The labels, as written.
    pub labels: Vec<String>,
}

/// `function(args)`
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// The function.
    pub func: crate::functions::Function,
    /// The arguments.
    pub args: Vec<Expr>,
}

/// `@ …`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtModifier {
    /// A fixed time in milliseconds since the Unix epoch.
    Time(i64),
    /// `@ start()`
    Start,
    /// `@ end()`
    End,
}

/// A duration as written: a constant, or an expression over durations.
#[derive(Clone, Debug, PartialEq)]
pub enum Duration {
    /// Milliseconds.
    Constant(i64),
    /// A duration expression such as `5m + 1m` or `max_of(step(), 1m)`; its value is in seconds.
    Expr(Box<DurationExpr>),
}

impl Default for Duration {
    fn default() -> Self {
        Self::Constant(0)
    }
}

/// The nodes of a duration expression.
#[derive(Clone, Debug, PartialEq)]
pub enum DurationExpr {
    /// A number of seconds or a duration.
    Number(NumberLiteral),
    /// `step()`
    Step,
    /// `range()`
    Range,
    /// `min_of(a, b)`
    MinOf(Box<DurationExpr>, Box<DurationExpr>),
    /// `max_of(a, b)`
    MaxOf(Box<DurationExpr>, Box<DurationExpr>),
    /// `-a`, `+a`
    Unary(UnaryOp, Box<DurationExpr>),
    /// `a + b`, and `- * / % ^`
    Binary(BinaryOp, Box<DurationExpr>, Box<DurationExpr>),
    /// `(a)`
    Paren(Box<DurationExpr>),
}

/// The `anchored` or `smoothed` modifier of a selector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RangeMode {
    /// No modifier.
    #[default]
    Default,
    /// `anchored`: the last sample at or before the start of the range is used as the value at the start.
    Anchored,
    /// `smoothed`: the values at the range boundaries are interpolated.
    Smoothed,
}

/// `name{matchers} offset d @ t`. Equality ignores the order of the matchers.
#[derive(Clone, Debug, Default)]
pub struct VectorSelector {
    /// The metric name before the braces, or an empty string. The name also appears in `matchers`.
    pub name: String,
    /// All matchers, including the one for the metric name.
    pub matchers: Vec<Matcher>,
    /// The `offset` modifier. Positive values look into the past.
    pub offset: Duration,
    /// The `@` modifier.
    pub at: Option<AtModifier>,
    /// The `anchored` or `smoothed` modifier of this selector or of the enclosing range selector.
    pub mode: RangeMode,
}

impl PartialEq for VectorSelector {
    fn eq(&self, other: &Self) -> bool {
        fn sorted(matchers: &[Matcher]) -> Vec<(&str, &str, &str)> {
            let mut keys: Vec<_> =
                matchers.iter().map(|m| (m.name.as_str(), m.op.as_str(), m.value.as_str())).collect();
            keys.sort_unstable();
            keys
        }
        (&self.name, &self.offset, self.at, self.mode) == (&other.name, &other.offset, other.at, other.mode)
            && sorted(&self.matchers) == sorted(&other.matchers)
    }
}

/// `selector[range]`
#[derive(Clone, Debug, PartialEq)]
pub struct MatrixSelector {
    /// The selector, which also holds the `offset` and `@` modifiers that follow the brackets.
    pub selector: VectorSelector,
    /// The range.
    pub range: Duration,
}

/// `expr[range:step] offset d @ t`
#[derive(Clone, Debug, PartialEq)]
pub struct Subquery {
    /// The inner expression, which is evaluated at each step.
    pub expr: Expr,
    /// The range.
    pub range: Duration,
    /// The step, or `None` for the default step.
    pub step: Option<Duration>,
    /// The `offset` modifier. Positive values look into the past.
    pub offset: Duration,
    /// The `@` modifier.
    pub at: Option<AtModifier>,
}
