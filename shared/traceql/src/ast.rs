//! The TraceQL syntax tree.

pub use crate::operator::Op;
use crate::value::Value;

/// A complete TraceQL query.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// The query without its hints.
    pub body: Body,
    /// The hints from `with(name=value, …)`.
    pub hints: Vec<(String, Value<'static>)>,
}

impl Query {
    /// Returns whether metrics weight each span to account for the spans dropped by sampling. True unless the
    /// query has the hint `extrapolate=false`.
    #[must_use]
    pub fn is_weighed(&self) -> bool {
        !self.hints.iter().any(|(name, value)| name == "extrapolate" && *value == Value::Bool(false))
    }

    /// Returns whether the query has the internal hint `zero_bucket=true`. Histograms then count the values
    /// below 2 in bucket 0 instead of omitting them.
    #[must_use]
    pub fn has_zero_bucket(&self) -> bool {
        self.hints.iter().any(|(name, value)| name == "zero_bucket" && *value == Value::Bool(true))
    }

    /// Returns whether the query has the hint `precise=true`. Histograms and quantiles then use 16 buckets per
    /// doubling instead of one.
    #[must_use]
    pub fn is_precise(&self) -> bool {
        self.hints.iter().any(|(name, value)| name == "precise" && *value == Value::Bool(true))
    }

    /// Returns whether the query has the hint `by_end=true`. Metrics other than `compare()` then count each span in
    /// the step in which it ends.
    #[must_use]
    pub fn is_by_end(&self) -> bool {
        self.hints.iter().any(|(name, value)| name == "by_end" && *value == Value::Bool(true))
    }
}

/// The main expression of a query.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// A search, which returns traces with their matching spans.
    Spans(Vec<Stage>),
    /// A metrics query, which returns time series.
    Series(Series),
}

/// A pipeline stage. Stages operate on spansets, which are sets of spans from one trace.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// A spanset expression, which selects spans.
    Spans(Spans),
    /// An aggregate filter such as `count() > 2`, which keeps or drops entire spansets.
    Aggregate(Aggregate),
    /// `by(…)`: splits each spanset by the value of an expression.
    Group(Expr),
    /// `coalesce()`: merges all spansets of a trace into one.
    Coalesce,
    /// `select(…)`: adds attributes to the response.
    Select(Vec<Attribute>),
}

/// A spanset expression, which selects spans from a trace.
#[derive(Clone, Debug, PartialEq)]
pub enum Spans {
    /// A span filter: `{ … }`.
    Filter(Expr),
    /// A parenthesized pipeline: `( … | … )`.
    Pipeline(Vec<Stage>),
    /// Two spanset expressions combined by an operator.
    Binary(SpansOp, Box<Self>, Box<Self>),
}

/// An operator that combines two spansets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpansOp {
    /// `&&`: the union of both sides if neither is empty.
    And,
    /// `||`: the union of both sides.
    Or,
    /// A structural operator, which matches spans by their position in the trace tree.
    Structure(Relation, StructuralResult),
}

/// The relation of a right-hand span to a left-hand span in a structural operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// `>`
    Child,
    /// `>>`
    Descendant,
    /// `<`
    Parent,
    /// `<<`
    Ancestor,
    /// `~`
    Sibling,
}

/// Selects which spans a structural operator returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StructuralResult {
    /// The right-hand spans that are related to a left-hand span.
    Right,
    /// `!` prefix: the right-hand spans that are not related to any left-hand span.
    Not,
    /// `&` prefix: the related spans of both sides.
    Both,
}

/// An aggregate filter such as `avg(duration) > 2s`.
#[derive(Clone, Debug, PartialEq)]
pub struct Aggregate {
    /// The aggregate function.
    pub function: Function,
    /// The function's argument, or `None` for `count()`.
    pub of: Option<Expr>,
    /// The comparison operator.
    pub op: Op,
    /// The value that the aggregate is compared with.
    pub with: Value<'static>,
}

/// An aggregate function over the spans of a spanset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    /// The number of spans.
    Count,
    /// The mean.
    Avg,
    /// The minimum.
    Min,
    /// The maximum.
    Max,
    /// The sum.
    Sum,
}

/// An expression that is evaluated on one span.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// A literal.
    Value(Value<'static>),
    /// An attribute or intrinsic of the span.
    Attribute(Attribute),
    /// `!x`
    Not(Box<Self>),
    /// `-x`
    Minus(Box<Self>),
    /// `x != nil` if the flag is true, and `x = nil` if it is false.
    Exists(Box<Self>, bool),
    /// `some(event, x)` or `some(link, x)`: true if `x` is true for at least one event or link.
    OfOne(Scope, Box<Self>),
    /// A binary operation.
    Binary(Op, Box<Self>, Box<Self>),
}

impl Expr {
    /// Joins conditions with `&&`. Returns `true` if there are none.
    #[must_use]
    pub fn all(conditions: impl IntoIterator<Item = Self>) -> Self {
        let join = |left: Self, right: Self| Self::Binary(Op::And, Box::new(left), Box::new(right));
        conditions.into_iter().reduce(join).unwrap_or(Self::Value(Value::Bool(true)))
    }
}

/// A reference to an intrinsic field or a named attribute.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Attribute {
    /// An intrinsic field such as `duration`.
    Intrinsic(Intrinsic),
    /// An attribute with its scope and key.
    Named(Scope, String),
    /// An attribute of the span's parent.
    OfParent(Box<Self>),
    /// An attribute in a search by tags. It has no syntax, so a tree that contains it does not print as a query.
    Tag(Box<TagAttribute>),
}

/// An attribute whose values are all strings, as the tags of Jaeger's and Tempo's searches are. Unlike a named
/// attribute, it has every value of a repeated key, and the elements of an array of mixed types.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TagAttribute {
    /// The scope, other than [`Scope::Any`].
    pub scope: Scope,
    /// The key.
    pub key: String,
    /// The searched string. A value of another type counts as this string if the string can be parsed to it, as
    /// `0.50` can to 0.5, or JSON to an array. Otherwise it is omitted. Without an operand, all values are formatted.
    pub operand: Option<String>,
}

/// The scope in which an attribute is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// Unscoped: the span attributes, then the resource attributes.
    Any,
    /// The span attributes.
    Span,
    /// The resource attributes.
    Resource,
    /// The instrumentation scope attributes.
    Instrumentation,
    /// The attributes of the span's events.
    Event,
    /// The attributes of the span's links.
    Link,
}

/// A built-in field of a span or of its trace, events, links, resource or instrumentation scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum Intrinsic {
    Duration,
    Name,
    Status,
    StatusMessage,
    Kind,
    SpanId,
    ParentId,
    ChildCount,
    TraceDuration,
    RootName,
    RootService,
    TraceId,
    EventName,
    EventTimeSinceStart,
    LinkTraceId,
    LinkSpanId,
    ScopeName,
    ScopeVersion,
    NestedSetLeft,
    NestedSetRight,
    NestedSetParent,
    StartTime,
    EndTime,
    TraceState,
    ResourceSchema,
    ScopeSchema,
    EventTime,
    LinkState,
}

/// A metrics expression, which computes time series from spans.
#[derive(Clone, Debug, PartialEq)]
pub enum Series {
    /// A metrics function over the spans of a pipeline.
    Of(Box<Metric>),
    /// A second-stage operation such as `topk(3)`, applied to the resulting series.
    Second(Box<Self>, SecondStage),
    /// Pointwise arithmetic on two expressions.
    Binary(Op, Box<Self>, Box<Self>),
    /// A number literal.
    Number(f64),
}

impl Series {
    /// Returns the metrics functions in the expression, from left to right.
    #[must_use]
    pub fn metrics(&self) -> Vec<&Metric> {
        match self {
            Self::Of(metric) => vec![metric],
            Self::Second(inner, _) => inner.metrics(),
            Self::Binary(_, left, right) => [left.metrics(), right.metrics()].concat(),
            Self::Number(_) => Vec::new(),
        }
    }
}

/// Prefix of attributes that refer to the parent span.
pub(crate) const PARENT_PREFIX: &str = "parent.";

/// Returns whether `c` ends an unquoted attribute name.
pub(crate) fn is_name_terminator(c: char) -> bool {
    c.is_whitespace() || "{}()=~!<>&|^,".contains(c)
}

/// A metrics function with its input and grouping, such as `{ … } | rate() by(name)`.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// The pipeline that selects the spans.
    pub spans: Vec<Stage>,
    /// The metrics function.
    pub function: MetricFunction,
    /// The attributes to group by.
    pub by: Vec<Attribute>,
}

/// A function that aggregates the spans of each step.
#[derive(Clone, Debug, PartialEq)]
pub enum MetricFunction {
    /// Spans per second.
    Rate,
    /// The number of spans.
    CountOverTime,
    /// The sum of an attribute.
    SumOverTime(Attribute),
    /// The mean of an attribute.
    AvgOverTime(Attribute),
    /// The minimum of an attribute.
    MinOverTime(Attribute),
    /// The maximum of an attribute.
    MaxOverTime(Attribute),
    /// The given quantiles of an attribute.
    QuantileOverTime(Attribute, Vec<f64>),
    /// A histogram of an attribute, with power-of-two buckets.
    HistogramOverTime(Attribute),
    /// Span counts for every attribute value, separately for a selection and for the remaining spans (the
    /// baseline).
    Compare(Compare),
}

/// The arguments of `compare({ status = error }, 10, start, end)`.
#[derive(Clone, Debug, PartialEq)]
pub struct Compare {
    /// The filter that defines the selection.
    pub selection: Expr,
    /// The maximum number of values to return per attribute.
    pub top: usize,
    /// Restricts the selection to spans that start in this time range, in Unix nanoseconds.
    pub range: Option<(i64, i64)>,
}

/// An operation on the series that a metrics function returns.
#[derive(Clone, Debug, PartialEq)]
pub enum SecondStage {
    /// Keeps the `k` largest values at each step.
    TopK(usize),
    /// Keeps the `k` smallest values at each step.
    BottomK(usize),
    /// Keeps the points that satisfy a comparison with a number.
    Filter(Op, f64),
}

impl Intrinsic {
    /// Every intrinsic with its canonical name and its alternative name, which is empty if there is none.
    pub const NAMES: [(Self, &'static str, &'static str); 28] = [
        (Self::Duration, "duration", "span:duration"),
        (Self::Name, "name", "span:name"),
        (Self::Status, "status", "span:status"),
        (Self::StatusMessage, "statusMessage", "span:statusMessage"),
        (Self::Kind, "kind", "span:kind"),
        (Self::SpanId, "span:id", ""),
        (Self::ParentId, "span:parentID", ""),
        (Self::ChildCount, "span:childCount", ""),
        (Self::TraceDuration, "traceDuration", "trace:duration"),
        (Self::RootName, "rootName", "trace:rootName"),
        (Self::RootService, "rootServiceName", "trace:rootService"),
        (Self::TraceId, "trace:id", ""),
        (Self::EventName, "event:name", ""),
        (Self::EventTimeSinceStart, "event:timeSinceStart", ""),
        (Self::LinkTraceId, "link:traceID", ""),
        (Self::LinkSpanId, "link:spanID", ""),
        (Self::ScopeName, "instrumentation:name", ""),
        (Self::ScopeVersion, "instrumentation:version", ""),
        (Self::NestedSetLeft, "nestedSetLeft", ""),
        (Self::NestedSetRight, "nestedSetRight", ""),
        (Self::NestedSetParent, "nestedSetParent", ""),
        (Self::StartTime, "span:startTime", ""),
        (Self::EndTime, "span:endTime", ""),
        (Self::TraceState, "span:traceState", ""),
        (Self::ResourceSchema, "resource:schemaURL", ""),
        (Self::ScopeSchema, "instrumentation:schemaURL", ""),
        (Self::EventTime, "event:time", ""),
        (Self::LinkState, "link:traceState", ""),
    ];

    /// Returns whether the intrinsic is a Tricord extension that Tempo does not support.
    #[must_use]
    pub fn is_extension(self) -> bool {
        use Intrinsic::{EndTime, EventTime, LinkState, ResourceSchema, ScopeSchema, StartTime, TraceState};
        matches!(
            self,
            StartTime | EndTime | TraceState | ResourceSchema | ScopeSchema | EventTime | LinkState
        )
    }

    /// Looks up an intrinsic by its canonical or alternative name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let mut names = Self::NAMES.iter();
        names
            .find(|(_, short_name, scoped_name)| *short_name == name || *scoped_name == name)
            .map(|(field, ..)| *field)
    }

    /// Returns the canonical name, which responses use.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(field, ..)| *field == self).map_or("", |(_, name, _)| *name)
    }
}

impl Scope {
    /// Returns the prefix of attribute names in this scope.
    pub(crate) fn prefix(self) -> &'static str {
        Self::PREFIXES.iter().find(|(scope, _)| *scope == self).map_or("", |(_, prefix)| *prefix)
    }

    /// Every scope with its attribute name prefix.
    pub const PREFIXES: [(Self, &'static str); 6] = [
        (Self::Any, "."),
        (Self::Span, "span."),
        (Self::Resource, "resource."),
        (Self::Instrumentation, "instrumentation."),
        (Self::Event, "event."),
        (Self::Link, "link."),
    ];
}

impl Attribute {
    /// Returns the name used in responses. It is quoted only if it contains a character that ends an unquoted
    /// name.
    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Self::Named(scope, name) if !name.contains(is_name_terminator) => {
                format!("{}{name}", scope.prefix())
            }
            _ => self.to_string(),
        }
    }

    /// Returns `Scope::Event` or `Scope::Link` if the attribute belongs to events or links, of which a span
    /// can have several.
    #[must_use]
    pub fn of_many(&self) -> Option<Scope> {
        match self {
            Self::Named(scope @ (Scope::Event | Scope::Link), _) => Some(*scope),
            Self::Tag(tag) if matches!(tag.scope, Scope::Event | Scope::Link) => Some(tag.scope),
            Self::Intrinsic(Intrinsic::EventName | Intrinsic::EventTimeSinceStart | Intrinsic::EventTime) => {
                Some(Scope::Event)
            }
            Self::Intrinsic(Intrinsic::LinkTraceId | Intrinsic::LinkSpanId | Intrinsic::LinkState) => {
                Some(Scope::Link)
            }
            _ => None,
        }
    }

    /// Returns whether the value depends on other spans of the trace.
    #[must_use]
    pub fn is_of_trace(&self) -> bool {
        matches!(
            self,
            Self::OfParent(_)
                | Self::Intrinsic(
                    Intrinsic::ChildCount
                        | Intrinsic::TraceDuration
                        | Intrinsic::RootName
                        | Intrinsic::RootService
                        | Intrinsic::NestedSetLeft
                        | Intrinsic::NestedSetRight
                        | Intrinsic::NestedSetParent
                )
        )
    }
}
