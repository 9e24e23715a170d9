//! The LogQL syntax tree. A printed tree parses back to the same tree.

use tricord_model::{Matcher, named_enum};
pub use tricord_series::Comparison;

/// A complete query.
#[derive(Clone, Debug, PartialEq)]
pub enum Expr {
    /// A log query, which returns lines.
    Log(LogExpr),
    /// A metric query, which returns series or a scalar.
    Metric(MetricExpr),
}

/// A stream selector and its pipeline.
#[derive(Clone, Debug, PartialEq)]
pub struct LogExpr {
    /// The stream selector. A stream must satisfy all matchers.
    pub matchers: Vec<Matcher>,
    /// The pipeline stages, in order.
    pub stages: Vec<Stage>,
}

/// A pipeline stage.
#[derive(Clone, Debug, PartialEq)]
pub enum Stage {
    /// A line filter, such as `|= "x"`.
    Line(LineFilter),
    /// `json`, `logfmt`, …
    Parser(Parser),
    /// `| status >= 500 and method = "GET"`
    Label(LabelFilter),
    /// `line_format "{{.msg}}"`, with the template source.
    LineFormat(String),
    /// `label_format a=b, c="{{.d}}"`
    LabelFormat(Vec<LabelFormat>),
    /// `decolorize`
    Decolorize,
    /// `drop a, b="x"`
    Drop(Vec<LabelSelector>),
    /// `keep a, b="x"`
    Keep(Vec<LabelSelector>),
}

/// A filter on the content of a log line.
#[derive(Clone, Debug, PartialEq)]
pub struct LineFilter {
    /// The operator.
    pub op: LineOp,
    /// The alternatives, joined by `or`. For `|=`, `|~` and `|>`, at least one must match. For the negated
    /// operators, none may match.
    pub any: Vec<LineNeedle>,
}

named_enum! {
    /// A line filter operator.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum LineOp {
        Contains = "|=",
        NotContains = "!=",
        /// The regex is not anchored.
        Matches = "|~",
        NotMatches = "!~",
        Pattern = "|>",
        NotPattern = "!>",
    }
}

/// An operand of a line filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineNeedle {
    /// A substring, regex or pattern, depending on the operator.
    Text(String),
    /// `ip("10.0.0.0/8")`, only with `|=` and `!=`.
    Ip(String),
}

/// A parser stage, which extracts labels from a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Parser {
    /// `json` or `json a="b.c[0]", d`. An empty list extracts all fields.
    Json(Vec<Extraction>),
    /// `logfmt [--strict] [--keep-empty] a="b", c`
    Logfmt {
        /// Whether a malformed pair is an error.
        strict: bool,
        /// Whether keys without a value are kept.
        keep_empty: bool,
        /// The keys to extract. An empty list extracts all pairs.
        fields: Vec<Extraction>,
    },
    /// `regexp "(?P<name>…)"`
    Regexp(String),
    /// `pattern "<ip> - <_>"`
    Pattern(String),
    /// `unpack`
    Unpack,
}

/// A field that a parser stage extracts into a label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extraction {
    /// The name of the label.
    pub label: String,
    /// The JSON path or logfmt key. Defaults to the label name.
    pub path: String,
}

/// A label filter expression.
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
        /// The label to test.
        label: String,
        /// Whether the operator is `=` rather than `!=`.
        is_equal: bool,
        /// An IP address, a range or a CIDR prefix.
        pattern: String,
    },
    /// Both filters must match.
    And(Box<LabelFilter>, Box<LabelFilter>),
    /// At least one filter must match.
    Or(Box<LabelFilter>, Box<LabelFilter>),
}

/// One assignment in a `label_format` stage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelFormat {
    /// The label to set.
    pub label: String,
    /// The source of its value.
    pub value: LabelValue,
}

/// The source of a label value in `label_format`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LabelValue {
    /// `a=b`: takes the value of another label and removes that label.
    Rename(String),
    /// `a="{{.b}}"`: renders a template.
    Template(String),
}

/// An argument of `drop` or `keep`.
#[derive(Clone, Debug, PartialEq)]
pub enum LabelSelector {
    /// Selects the label regardless of its value.
    Name(String),
    /// Selects the label if its value matches.
    Matching(Matcher),
}

/// A metric expression.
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

/// An aggregation over the lines in the time range that ends at each step.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeAggregation {
    /// The function.
    pub op: RangeOp,
    /// φ of `quantile_over_time`.
    pub param: Option<f64>,
    /// The stream selector and pipeline.
    pub log: LogExpr,
    /// The `unwrap` stage. Without it, the function counts lines or bytes.
    pub unwrap: Option<Unwrap>,
    /// The length of the range, in nanoseconds.
    pub range_ns: i64,
    /// How far `offset` shifts the range into the past, in nanoseconds.
    pub offset_ns: i64,
    /// The `by` or `without` clause, for functions that support grouping.
    pub grouping: Option<Grouping>,
}

named_enum! {
    /// A range aggregation function.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum RangeOp {
        Count = "count_over_time",
        /// Lines per second, or with `unwrap` the sum of the values per second.
        Rate = "rate",
        RateCounter = "rate_counter",
        Bytes = "bytes_over_time",
        BytesRate = "bytes_rate",
        Absent = "absent_over_time",
        Sum = "sum_over_time",
        Avg = "avg_over_time",
        Min = "min_over_time",
        Max = "max_over_time",
        Stddev = "stddev_over_time",
        Stdvar = "stdvar_over_time",
        Quantile = "quantile_over_time",
        First = "first_over_time",
        Last = "last_over_time",
    }
}

/// `| unwrap bytes(x) | y = "z"`
#[derive(Clone, Debug, PartialEq)]
pub struct Unwrap {
    /// The label that holds the sample value.
    pub label: String,
    /// The format of the label value.
    pub conversion: Conversion,
    /// The label filters that follow the `unwrap`.
    pub filters: Vec<LabelFilter>,
}

/// How `unwrap` converts a label value to a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conversion {
    /// Parses a plain number.
    None,
    /// `bytes(x)`: parses a byte size.
    Bytes,
    /// `duration(x)`: parses a duration and converts it to seconds.
    Duration,
    /// `duration_seconds(x)`: equivalent to `duration(x)`.
    DurationSeconds,
}

/// `by (a, b)` or `without (a, b)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grouping {
    /// Whether the clause is `without` rather than `by`.
    pub without: bool,
    /// The label names, in query order.
    pub labels: Vec<String>,
}

/// An aggregation over series.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorAggregation {
    /// The operator.
    pub op: VectorOp,
    /// The `k` of `topk`, `bottomk` and `approx_topk`.
    pub param: Option<u64>,
    /// The expression to aggregate.
    pub expr: Box<MetricExpr>,
    /// The `by` or `without` clause. `None` puts all series into one group.
    pub grouping: Option<Grouping>,
}

named_enum! {
    /// A vector aggregation operator.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum VectorOp {
        Sum = "sum",
        Avg = "avg",
        Min = "min",
        Max = "max",
        Count = "count",
        Stddev = "stddev",
        Stdvar = "stdvar",
        Topk = "topk",
        Bottomk = "bottomk",
        ApproxTopk = "approx_topk",
        Sort = "sort",
        SortDesc = "sort_desc",
    }
}

/// A binary operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Binary {
    /// The operator.
    pub op: BinaryOp,
    /// The left operand.
    pub left: MetricExpr,
    /// The right operand.
    pub right: MetricExpr,
    /// Whether a comparison has the `bool` modifier, and returns 0 or 1 instead of filtering.
    pub return_bool: bool,
    /// The `on` or `ignoring` clause. `None` matches on all labels.
    pub matching: Option<VectorMatching>,
}

/// Specifies how a binary operation pairs the series of its operands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VectorMatching {
    /// Whether the clause is `on` rather than `ignoring`.
    pub on: bool,
    /// The label names in the clause.
    pub labels: Vec<String>,
    /// `group_left` or `group_right`, with the labels to copy from the "one" side.
    pub group: Option<(Side, Vec<String>)>,
}

/// The "many" side of a many-to-one match.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// `group_left`
    Left,
    /// `group_right`
    Right,
}

/// A binary operator.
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
    /// The input series.
    pub expr: MetricExpr,
    /// The label to set.
    pub dst: String,
    /// The new value, in which `$1` refers to the first capture group.
    pub replacement: String,
    /// The label whose value is matched.
    pub src: String,
    /// The regex, which must match the entire value.
    pub regex: String,
}
