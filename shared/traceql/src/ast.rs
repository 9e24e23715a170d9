//! TraceQL as a tree.

pub use crate::operator::Op;
use crate::value::Value;

/// A whole query.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// What it asks for.
    pub body: Body,
    /// `with(name=value, …)`
    pub hints: Vec<(String, Value<'static>)>,
}

impl Query {
    /// Whether spans count for those that samplers left out, as they do unless a hint says `extrapolate=false`.
    #[must_use]
    pub fn is_weighed(&self) -> bool {
        !self.hints.iter().any(|(name, value)| name == "extrapolate" && *value == Value::Bool(false))
    }
}

/// What a query asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// Traces with their spans.
    Spans(Vec<Stage>),
    /// Series.
    Series(Series),
}

/// A stage of a pipeline. What goes through it are sets of spans of one trace.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// Keeps spans.
    Spans(Spans),
    /// `count() > 2`: keeps sets.
    Aggregate(Aggregate),
    /// `by(…)`: cuts sets by a value.
    Group(Expr),
    /// `coalesce()`: makes one set of all.
    Coalesce,
    /// `select(…)`: has attributes in the answer.
    Select(Vec<Attribute>),
}

/// An expression that chooses spans of a trace.
#[derive(Clone, Debug, PartialEq)]
pub enum Spans {
    /// `{ … }`
    Filter(Expr),
    /// `( … | … )`
    Pipeline(Vec<Stage>),
    /// Two of them.
    Binary(SpansOp, Box<Self>, Box<Self>),
}

/// How two sets of spans are joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpansOp {
    /// `&&`: both, where both have any.
    And,
    /// `||`: both.
    Or,
    /// By their places in the trace.
    Structure(Relation, Form),
}

/// How a span of the right side stands to one of the left.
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

/// Which spans a structural operator returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Those of the right side that stand so to one of the left.
    Right,
    /// `!`: those of the right side that stand so to none of the left.
    Not,
    /// `&`: those of both sides that stand so to one another.
    Both,
}

/// `avg(duration) > 2s`
#[derive(Clone, Debug, PartialEq)]
pub struct Aggregate {
    /// The function.
    pub function: Function,
    /// What it is made of; nothing for `count()`.
    pub of: Option<Expr>,
    /// How it is compared.
    pub op: Op,
    /// With what.
    pub with: Value<'static>,
}

/// What is made of the spans of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Function {
    /// How many there are.
    Count,
    /// The mean.
    Avg,
    /// The least.
    Min,
    /// The greatest.
    Max,
    /// The sum.
    Sum,
}

/// An expression on one span.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// A value that stands there.
    Value(Value<'static>),
    /// What a span has.
    Attribute(Attribute),
    /// `!x`
    Not(Box<Self>),
    /// `-x`
    Minus(Box<Self>),
    /// `x != nil`, or `x = nil` where false.
    Exists(Box<Self>, bool),
    /// `some(event, x)`: whether it holds for one event, or for one link.
    OfOne(Scope, Box<Self>),
    /// Two of them.
    Binary(Op, Box<Self>, Box<Self>),
}

/// What a span has: a field, or an attribute by its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Attribute {
    /// A field.
    Intrinsic(Intrinsic),
    /// An attribute, and where it is looked for.
    Named(Scope, String),
    /// An attribute of the span's parent.
    OfParent(Box<Self>),
}

/// Where an attribute is looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// In the span, else in its resource.
    Any,
    /// In the span.
    Span,
    /// In the resource.
    Resource,
    /// In the instrumentation scope.
    Instrumentation,
    /// In the span's events.
    Event,
    /// In the span's links.
    Link,
}

/// A field of a span, of its trace, or of what belongs to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "they are what they are called")]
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

/// Series made of spans.
#[derive(Clone, Debug, PartialEq)]
pub enum Series {
    /// A function over the spans of a pipeline.
    Of(Box<Metric>),
    /// `topk(3)` and the like, applied to the series.
    Second(Box<Self>, Second),
    /// Two of them, point by point.
    Binary(Op, Box<Self>, Box<Self>),
    /// A number.
    Number(f64),
}

impl Series {
    /// The metrics in it, from the left to the right.
    #[must_use]
    pub fn metrics(&self) -> Vec<&Metric> {
        match self {
            Self::Of(metric) => vec![metric],
            Self::Second(of, _) => of.metrics(),
            Self::Binary(_, left, right) => [left.metrics(), right.metrics()].concat(),
            Self::Number(_) => Vec::new(),
        }
    }
}

/// What the names of attributes of the parent begin with.
pub(crate) const PARENT: &str = "parent.";

/// Whether a character ends the name of an attribute that stands without quotes.
pub(crate) fn ends_name(c: char) -> bool {
    c.is_whitespace() || "{}()=~!<>&|^,".contains(c)
}

/// `{ … } | rate() by(name)`
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// The spans.
    pub spans: Vec<Stage>,
    /// The function.
    pub function: MetricFunction,
    /// Its groups.
    pub by: Vec<Attribute>,
}

/// What is made of the spans of each step.
#[derive(Clone, Debug, PartialEq)]
pub enum MetricFunction {
    /// How many a second.
    Rate,
    /// How many.
    CountOverTime,
    /// The sum of their values.
    SumOverTime(Attribute),
    /// The mean.
    AvgOverTime(Attribute),
    /// The least.
    MinOverTime(Attribute),
    /// The greatest.
    MaxOverTime(Attribute),
    /// Quantiles.
    QuantileOverTime(Attribute, Vec<f64>),
    /// Counts by powers of two.
    HistogramOverTime(Attribute),
    /// Counts by all attributes, for a selection and the rest.
    Compare(Compare),
}

/// `compare({ status = error }, 10, start, end)`
#[derive(Clone, Debug, PartialEq)]
pub struct Compare {
    /// What selects spans.
    pub selection: Expr,
    /// How many values of each attribute are wanted.
    pub top: usize,
    /// From when to when spans are selected, in nanoseconds.
    pub range: Option<(i64, i64)>,
}

/// What is done with series.
#[derive(Clone, Debug, PartialEq)]
pub enum Second {
    /// Only the greatest at each step.
    TopK(usize),
    /// Only the least.
    BottomK(usize),
    /// Only the points for which it holds.
    Filter(Op, f64),
}

impl Intrinsic {
    /// All, each with its name and, where it has one, a second one.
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

    /// Whether Tempo has no such field.
    #[must_use]
    pub fn is_extension(self) -> bool {
        use Intrinsic::{EndTime, EventTime, LinkState, ResourceSchema, ScopeSchema, StartTime, TraceState};
        matches!(
            self,
            StartTime | EndTime | TraceState | ResourceSchema | ScopeSchema | EventTime | LinkState
        )
    }

    /// A field by one of its names.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let mut names = Self::NAMES.iter();
        names.find(|(_, first, second)| *first == name || *second == name).map(|(field, ..)| *field)
    }

    /// Its name in answers.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(field, ..)| *field == self).map_or("", |(_, name, _)| *name)
    }
}

impl Scope {
    /// What the names of its attributes begin with.
    pub(crate) fn prefix(self) -> &'static str {
        Self::PREFIXES.iter().find(|(scope, _)| *scope == self).map_or("", |(_, prefix)| *prefix)
    }

    /// All, each with what the names of its attributes begin with.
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
    /// Its name in answers: between quotes only where it would end early without them.
    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Self::Named(scope, name) if !name.contains(ends_name) => format!("{}{name}", scope.prefix()),
            _ => self.to_string(),
        }
    }

    /// Whether it belongs to the events of a span, or to its links, of which there may be many.
    #[must_use]
    pub fn of_many(&self) -> Option<Scope> {
        match self {
            Self::Named(scope @ (Scope::Event | Scope::Link), _) => Some(*scope),
            Self::Intrinsic(Intrinsic::EventName | Intrinsic::EventTimeSinceStart | Intrinsic::EventTime) => {
                Some(Scope::Event)
            }
            Self::Intrinsic(Intrinsic::LinkTraceId | Intrinsic::LinkSpanId | Intrinsic::LinkState) => {
                Some(Scope::Link)
            }
            _ => None,
        }
    }

    /// Whether the span alone does not tell it.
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
