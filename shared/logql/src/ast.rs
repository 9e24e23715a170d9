//! A LogQL query as a tree. Printing it gives text that parses back to the same tree.

use tricord_model::Matcher;
pub use tricord_series::Comparison;

/// A whole query.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// Lines.
    Log(LogExpr),
    /// Numbers.
    Metric(MetricExpr),
}

/// Streams, and what their lines go through.
#[derive(Clone, Debug, PartialEq)]
pub struct LogExpr {
    /// All must hold for a stream's labels.
    pub matchers: Vec<Matcher>,
    /// In their order.
    pub stages: Vec<Stage>,
}

/// A step of a pipeline.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// `|= "x"` and its kin.
    Line(LineFilter),
    /// `json`, `logfmt`, …
    Parser(Parser),
    /// `| status >= 500 and method = "GET"`
    Label(LabelFilter),
    /// `line_format "{{.msg}}"`: the template's text.
    LineFormat(String),
    /// `label_format a=b, c="{{.d}}"`
    LabelFormat(Vec<LabelFormat>),
    /// `decolorize`
    Decolorize,
    /// `drop a, b="x"`
    Drop(Vec<LabelPick>),
    /// `keep a, b="x"`
    Keep(Vec<LabelPick>),
}

/// A test of the line's text.
#[derive(Clone, Debug, PartialEq)]
pub struct LineFilter {
    /// How.
    pub op: LineOp,
    /// For `|=`, `|~` and `|>` one of them must hold, for the others none may.
    pub any: Vec<LineNeedle>,
}

/// How a line is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineOp {
    /// `|=`
    Contains,
    /// `!=`
    NotContains,
    /// `|~`, not anchored
    Matches,
    /// `!~`
    NotMatches,
    /// `|>`
    Pattern,
    /// `!>`
    NotPattern,
}

/// What a line is tested for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineNeedle {
    /// A text, a regular expression or a pattern, by the operator.
    Text(String),
    /// `ip("10.0.0.0/8")`, only with `|=` and `!=`.
    Ip(String),
}

/// What makes labels of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parser {
    /// `json`, or `json a="b.c[0]", d`: label and path; an empty list takes all fields.
    Json(Vec<Extraction>),
    /// `logfmt [--strict] [--keep-empty] a="b", c`
    Logfmt {
        /// Whether a malformed pair is an error.
        strict: bool,
        /// Whether keys without a value are kept.
        keep_empty: bool,
        /// Label and key; an empty list takes all pairs.
        fields: Vec<Extraction>,
    },
    /// `regexp "(?P<name>…)"`
    Regexp(String),
    /// `pattern "<ip> - <_>"`
    Pattern(String),
    /// `unpack`
    Unpack,
}

/// A label that a parser makes of one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extraction {
    /// The label.
    pub label: String,
    /// The path of the field; the label's own name where none was given.
    pub path: String,
}

/// A test of labels.
#[derive(Clone, Debug, PartialEq)]
pub enum LabelFilter {
    /// `a="x"`, `a=~"re"`, …
    Text(Matcher),
    /// `a >= 5`
    Number(String, Comparison, f64),
    /// `a > 250ms`, in nanoseconds.
    Duration(String, Comparison, i64),
    /// `a > 20KB`
    Bytes(String, Comparison, u64),
    /// `a = ip("10.0.0.0/8")`
    Ip {
        /// The label.
        label: String,
        /// `=` rather than `!=`.
        is_equal: bool,
        /// An address, a range or a prefix.
        pattern: String,
    },
    /// Both.
    And(Box<LabelFilter>, Box<LabelFilter>),
    /// Any of both.
    Or(Box<LabelFilter>, Box<LabelFilter>),
}

/// One part of `label_format`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelFormat {
    /// The label that gets a value.
    pub label: String,
    /// Where it comes from.
    pub value: LabelValue,
}

/// Where `label_format` takes a value from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabelValue {
    /// Another label, which goes: `a=b`.
    Rename(String),
    /// A template's text: `a="{{.b}}"`.
    Template(String),
}

/// A label that is dropped or kept.
#[derive(Clone, Debug, PartialEq)]
pub enum LabelPick {
    /// In any case.
    Name(String),
    /// Where its value matches.
    Matching(Matcher),
}

/// An expression with numbers.
#[derive(Clone, Debug, PartialEq)]
pub enum MetricExpr {
    /// `rate({…} | … [5m])`
    Range(RangeAggregation),
    /// `sum by (a) (…)`
    Vector(VectorAggregation),
    /// `a / on (x) b`
    Binary(Box<Binary>),
    /// `label_replace(v, "dst", "$1", "src", "re")`
    LabelReplace(Box<LabelReplace>),
    /// `5`
    Number(f64),
    /// `vector(5)`
    VectorOf(f64),
}

/// A function of the lines in a range before each step.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeAggregation {
    /// The function.
    pub op: RangeOp,
    /// φ of `quantile_over_time`.
    pub param: Option<f64>,
    /// The lines.
    pub log: LogExpr,
    /// What makes numbers of them; without it they are counted.
    pub unwrap: Option<Unwrap>,
    /// The range's length, in nanoseconds.
    pub range_ns: i64,
    /// How much earlier it ends, in nanoseconds.
    pub offset_ns: i64,
    /// `by` or `without`, where the function takes it.
    pub grouping: Option<Grouping>,
}

/// The functions over a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RangeOp {
    /// `count_over_time`
    Count,
    /// `rate`: lines, or with `unwrap` their sum, a second
    Rate,
    /// `rate_counter`
    RateCounter,
    /// `bytes_over_time`
    Bytes,
    /// `bytes_rate`
    BytesRate,
    /// `absent_over_time`
    Absent,
    /// `sum_over_time`
    Sum,
    /// `avg_over_time`
    Avg,
    /// `min_over_time`
    Min,
    /// `max_over_time`
    Max,
    /// `stddev_over_time`
    Stddev,
    /// `stdvar_over_time`
    Stdvar,
    /// `quantile_over_time`
    Quantile,
    /// `first_over_time`
    First,
    /// `last_over_time`
    Last,
}

/// `| unwrap bytes(x) | y = "z"`
#[derive(Clone, Debug, PartialEq)]
pub struct Unwrap {
    /// The label with the number.
    pub label: String,
    /// How it is written.
    pub conversion: Conversion,
    /// The label filters behind it.
    pub filters: Vec<LabelFilter>,
}

/// How a number is written in a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conversion {
    /// As a number.
    None,
    /// As a size: `bytes(x)`.
    Bytes,
    /// As a duration, in seconds: `duration(x)`.
    Duration,
    /// The same: `duration_seconds(x)`.
    DurationSeconds,
}

/// `by (a, b)` or `without (a, b)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grouping {
    /// `without` rather than `by`.
    pub without: bool,
    /// The labels, as written.
    pub labels: Vec<String>,
}

/// An aggregation over series.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorAggregation {
    /// The operator.
    pub op: VectorOp,
    /// k of `topk` and its kin.
    pub param: Option<u64>,
    /// Over what.
    pub expr: Box<MetricExpr>,
    /// The groups; none is one group of all.
    pub grouping: Option<Grouping>,
}

/// The aggregations over series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VectorOp {
    /// `sum`
    Sum,
    /// `avg`
    Avg,
    /// `min`
    Min,
    /// `max`
    Max,
    /// `count`
    Count,
    /// `stddev`
    Stddev,
    /// `stdvar`
    Stdvar,
    /// `topk`
    Topk,
    /// `bottomk`
    Bottomk,
    /// `approx_topk`
    ApproxTopk,
    /// `sort`
    Sort,
    /// `sort_desc`
    SortDesc,
}

/// An operator between two expressions.
#[derive(Clone, Debug, PartialEq)]
pub struct Binary {
    /// The operator.
    pub op: BinaryOp,
    /// The left side.
    pub left: MetricExpr,
    /// The right side.
    pub right: MetricExpr,
    /// Whether a comparison answers 0 or 1.
    pub return_bool: bool,
    /// `on` or `ignoring`; none matches all labels.
    pub matching: Option<Matching>,
}

/// Which series of two sides belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Matching {
    /// `on` rather than `ignoring`.
    pub on: bool,
    /// The labels.
    pub labels: Vec<String>,
    /// `group_left` or `group_right` with the labels that it takes along.
    pub group: Option<(Side, Vec<String>)>,
}

/// The side with many series for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// `group_left`
    Left,
    /// `group_right`
    Right,
}

/// The operators between expressions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BinaryOp {
    /// `or`
    Or,
    /// `and`
    And,
    /// `unless`
    Unless,
    /// `+`
    Add,
    /// `-`
    Sub,
    /// `*`
    Mul,
    /// `/`
    Div,
    /// `%`
    Mod,
    /// `^`
    Pow,
    /// `==`, `>` and so on
    Compare(Comparison),
}

/// `label_replace(expr, "dst", "replacement", "src", "regex")`
#[derive(Clone, Debug, PartialEq)]
pub struct LabelReplace {
    /// Of these series.
    pub expr: MetricExpr,
    /// The label that is set.
    pub dst: String,
    /// To what; `$1` is the first group.
    pub replacement: String,
    /// The label that is looked at.
    pub src: String,
    /// With what, anchored.
    pub regex: String,
}
