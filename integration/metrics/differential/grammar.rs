//! Generates random PromQL expressions, optionally with type errors.
//!
//! Only features of Prometheus 2.42 are generated. Subquery ranges get a few extra milliseconds, so that no
//! step falls on the left boundary, which is inclusive before Prometheus 3.0 and exclusive since.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tricord_model::{MatchOp, Matcher};
use tricord_promql::ast::{
    Aggregate, AggregateOp, AtModifier, Binary, BinaryOp, Call, Cardinality, Duration, Expr, ExprKind,
    Grouping, MatrixSelector, NumberLiteral, Subquery, UnaryOp, ValueType, VectorMatching, VectorSelector,
};
use tricord_promql::functions::Function;

use super::data::{DURATION_S, START_S};

/// Added to each subquery range so that no step falls on its left boundary.
const SUBQUERY_RANGE_EXTRA_MS: i64 = 137;

/// The metrics of a data set, and one name that matches nothing.
const METRICS: [&str; 8] = ["g0", "g1", "c0_total", "c1_total", "h_bucket", "n0", "one", "none"];

/// Functions that take one instant vector.
const INSTANT_FUNCTIONS: [Function; 34] = {
    use Function as F;
    [
        F::Abs,
        F::Absent,
        F::Acos,
        F::Acosh,
        F::Asin,
        F::Asinh,
        F::Atan,
        F::Atanh,
        F::Ceil,
        F::Cos,
        F::Cosh,
        F::DayOfMonth,
        F::DayOfWeek,
        F::DayOfYear,
        F::DaysInMonth,
        F::Deg,
        F::Exp,
        F::Floor,
        F::HistogramCount,
        F::HistogramSum,
        F::Hour,
        F::Ln,
        F::Log10,
        F::Log2,
        F::Minute,
        F::Month,
        F::Rad,
        F::Sgn,
        F::Sin,
        F::Sqrt,
        F::Tan,
        F::Tanh,
        F::Timestamp,
        F::Year,
    ]
};

/// Functions that take one range vector.
const RANGE_FUNCTIONS: [Function; 20] = {
    use Function as F;
    [
        F::AbsentOverTime,
        F::AvgOverTime,
        F::Changes,
        F::CountOverTime,
        F::Delta,
        F::Deriv,
        F::Idelta,
        F::Increase,
        F::Irate,
        F::LastOverTime,
        F::MaxOverTime,
        F::MinOverTime,
        F::PresentOverTime,
        F::Rate,
        F::Resets,
        F::StddevOverTime,
        F::StdvarOverTime,
        F::SumOverTime,
        F::Rate,
        F::Increase,
    ]
};

/// Builds an expression without a source position.
pub(super) fn node(kind: ExprKind) -> Expr {
    Expr { pos: Default::default(), kind }
}

pub(super) fn number(value: f64) -> Expr {
    node(ExprKind::Number(NumberLiteral { value, duration: false }))
}

/// Generator of random expressions. Each method generates one production of the grammar.
pub(super) struct ExprGenerator<'a> {
    pub(super) rng: &'a mut StdRng,
    /// Probability that an operand gets a random type instead of the required type.
    pub(super) type_error_probability: f64,
    /// Number of enclosing subqueries. Subqueries are not nested, because that would multiply the evaluation
    /// cost.
    subquery_depth: usize,
}

impl<'a> ExprGenerator<'a> {
    pub(super) fn new(rng: &'a mut StdRng, type_error_probability: f64) -> Self {
        Self { rng, type_error_probability, subquery_depth: 0 }
    }

    /// Generates a complete query, usually an instant vector.
    pub(super) fn query(&mut self) -> Expr {
        let depth = self.rng.random_range(1..=4);
        match self.rng.random_range(0..40) {
            0 => self.scalar(depth),
            1 => self.matrix(depth),
            2 => node(ExprKind::String("text".to_owned())),
            3 | 4 => {
                let func = if self.chance(0.5) { Function::Sort } else { Function::SortDesc };
                self.call(func, |g| vec![g.vector(depth)])
            }
            _ => self.vector(depth),
        }
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(self.rng).expect("there is at least one choice")
    }

    fn call(&mut self, func: Function, args: impl FnOnce(&mut Self) -> Vec<Expr>) -> Expr {
        let args = args(self);
        node(ExprKind::Call(Call { func, args }))
    }

    /// Generates an expression of the given type, unless a type error is injected.
    pub(super) fn expr_with_type(&mut self, value_type: ValueType, depth: usize) -> Expr {
        match value_type {
            ValueType::Scalar => self.scalar(depth),
            ValueType::Vector => self.vector(depth),
            ValueType::Matrix => self.matrix(depth),
            ValueType::String => node(ExprKind::String(self.pick(&["a", "b", "new"]).to_owned())),
        }
    }

    fn maybe_random_type(&mut self, depth: usize) -> Option<Expr> {
        let types = [ValueType::Scalar, ValueType::Vector, ValueType::Matrix, ValueType::String];
        (self.type_error_probability > 0.0 && self.rng.random_bool(self.type_error_probability)).then(|| {
            let value_type = self.pick(&types);
            self.expr_with_type(value_type, depth.saturating_sub(1))
        })
    }

    fn vector(&mut self, depth: usize) -> Expr {
        if let Some(replacement) = self.maybe_random_type(depth) {
            return replacement;
        }
        if depth == 0 {
            return self.instant_selector();
        }
        let depth = depth - 1;
        match self.rng.random_range(0..100) {
            0..12 => self.instant_selector(),
            12..16 => node(ExprKind::Paren(Box::new(self.vector(depth)))),
            16..20 => {
                let op = self.pick(&[UnaryOp::Minus, UnaryOp::Minus, UnaryOp::Plus]);
                node(ExprKind::Unary(op, Box::new(self.vector(depth))))
            }
            20..32 => self.vector_scalar_binary(depth),
            32..46 => self.vector_vector_binary(depth),
            46..62 => self.aggregate(depth),
            62..82 => self.range_function_call(depth),
            82..92 => {
                let func = self.pick(&INSTANT_FUNCTIONS);
                self.call(func, |g| vec![g.vector(depth)])
            }
            _ => self.special_function_call(depth),
        }
    }

    fn scalar(&mut self, depth: usize) -> Expr {
        if let Some(replacement) = self.maybe_random_type(depth) {
            return replacement;
        }
        if depth == 0 || self.chance(0.5) {
            return self.literal();
        }
        let depth = depth - 1;
        match self.rng.random_range(0..8) {
            0 => self.call(Function::Time, |_| Vec::new()),
            1 => self.call(Function::Pi, |_| Vec::new()),
            2 => node(ExprKind::Unary(UnaryOp::Minus, Box::new(self.scalar(depth)))),
            3 => node(ExprKind::Paren(Box::new(self.scalar(depth)))),
            4 | 5 => self.call(Function::Scalar, |g| vec![g.vector(depth)]),
            _ => {
                let op = self.operator(false);
                let (lhs, rhs) = (self.operand(depth, Self::scalar), self.operand(depth, Self::scalar));
                binary(op, lhs, rhs, op.is_comparison(), None)
            }
        }
    }

    fn literal(&mut self) -> Expr {
        let value = match self.rng.random_range(0..10) {
            0 => self.pick(&[f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0]),
            1..=4 => self.rng.random_range(-3..10) as f64,
            5..=6 => self.pick(&[0.1, 0.25, 0.5, 0.9, 0.99]),
            _ => self.rng.random_range(-800..800) as f64 / 8.0,
        };
        number(value)
    }

    /// Generates an operand, in parentheses if operator precedence could change its meaning when printed.
    fn operand(&mut self, depth: usize, generate: impl FnOnce(&mut Self, usize) -> Expr) -> Expr {
        let expr = generate(self, depth);
        match expr.kind {
            ExprKind::Binary(_) | ExprKind::Unary(..) => node(ExprKind::Paren(Box::new(expr))),
            _ => expr,
        }
    }

    fn operator(&mut self, allow_set_operators: bool) -> BinaryOp {
        use BinaryOp as B;
        let arithmetic = [B::Add, B::Sub, B::Mul, B::Div, B::Mod, B::Pow, B::Atan2];
        match self.rng.random_range(0..10) {
            0..=4 => self.pick(&arithmetic),
            5 | 6 if allow_set_operators => self.pick(&[B::And, B::Or, B::Unless]),
            5..=7 => self.pick(&[B::Lss, B::Lte, B::Gtr, B::Gte, B::Eql, B::Neq]),
            _ => self.pick(&[B::Add, B::Sub, B::Mul]),
        }
    }

    fn vector_scalar_binary(&mut self, depth: usize) -> Expr {
        let op = self.operator(false);
        let return_bool = op.is_comparison() && self.chance(0.4);
        let vector = self.operand(depth, Self::vector);
        let scalar = self.operand(depth.min(1), Self::scalar);
        let (lhs, rhs) = if self.chance(0.7) { (vector, scalar) } else { (scalar, vector) };
        binary(op, lhs, rhs, return_bool, None)
    }

    fn vector_vector_binary(&mut self, depth: usize) -> Expr {
        let op = self.operator(true);
        let return_bool = op.is_comparison() && self.chance(0.4);
        let (lhs, rhs) = (self.operand(depth, Self::vector), self.operand(depth, Self::vector));
        let matching = self.matching(op);
        binary(op, lhs, rhs, return_bool, Some(matching))
    }

    fn matching(&mut self, op: BinaryOp) -> VectorMatching {
        let mut matching = VectorMatching {
            card: if op.is_set() { Cardinality::ManyToMany } else { Cardinality::OneToOne },
            on: false,
            labels: Vec::new(),
            include: Vec::new(),
            fill_left: None,
            fill_right: None,
        };
        if self.chance(0.5) {
            matching.on = self.chance(0.6);
            matching.labels = self.label_names();
            if !op.is_set() && self.chance(0.5) {
                matching.card = self.pick(&[Cardinality::ManyToOne, Cardinality::OneToMany]);
                if self.chance(0.4) {
                    matching.include = self.label_names();
                    let matching_labels = matching.labels.clone();
                    matching.include.retain(|label| !matching.on || !matching_labels.contains(label));
                }
            }
        }
        matching
    }

    fn label_names(&mut self) -> Vec<String> {
        let mut names = Vec::new();
        for (name, probability) in
            [("a", 0.5), ("b", 0.4), ("c", 0.1), ("le", 0.15), ("__name__", 0.08), ("no", 0.05)]
        {
            if self.chance(probability) {
                names.push(name.to_owned());
            }
        }
        names
    }

    fn aggregate(&mut self, depth: usize) -> Expr {
        use AggregateOp as A;
        let op = self.pick(&[
            A::Sum,
            A::Sum,
            A::Avg,
            A::Count,
            A::Min,
            A::Max,
            A::Group,
            A::Stddev,
            A::Stdvar,
            A::Topk,
            A::Bottomk,
            A::CountValues,
            A::Quantile,
        ]);
        let param = match op {
            A::Topk | A::Bottomk => Some(number(self.rng.random_range(-1..5) as f64)),
            A::Quantile if self.chance(0.8) => {
                Some(number(self.pick(&[0.0, 0.1, 0.5, 0.9, 1.0, -1.0, 2.0, f64::NAN])))
            }
            A::Quantile => Some(self.scalar(depth.min(1))),
            A::CountValues => Some(node(ExprKind::String(self.pick(&["v", "a", "c"]).to_owned()))),
            _ => None,
        };
        let grouping = Grouping { without: self.chance(0.3), labels: self.label_names() };
        let param = match self.maybe_random_type(depth) {
            Some(replacement) if param.is_some() => Some(replacement),
            _ => param,
        };
        let expr = self.vector(depth);
        node(ExprKind::Aggregate(Box::new(Aggregate { op, param, expr, grouping })))
    }

    fn range_function_call(&mut self, depth: usize) -> Expr {
        match self.rng.random_range(0..10) {
            0 => self.call(Function::QuantileOverTime, |g| vec![g.scalar(depth.min(1)), g.matrix(depth)]),
            1 => self.call(Function::PredictLinear, |g| vec![g.matrix(depth), number(600.0)]),
            _ => {
                let func = self.pick(&RANGE_FUNCTIONS);
                self.call(func, |g| vec![g.matrix(depth)])
            }
        }
    }

    fn special_function_call(&mut self, depth: usize) -> Expr {
        use Function as F;
        let string_literal = |text: &str| node(ExprKind::String(text.to_owned()));
        match self.rng.random_range(0..10) {
            0 => self.call(F::Clamp, |g| vec![g.vector(depth), g.scalar(0), g.scalar(0)]),
            1 => {
                let func = self.pick(&[F::ClampMin, F::ClampMax]);
                self.call(func, |g| vec![g.vector(depth), g.scalar(1)])
            }
            2 => self.call(F::Round, |g| {
                if g.chance(0.5) { vec![g.vector(depth)] } else { vec![g.vector(depth), g.literal()] }
            }),
            3 => self.call(F::Vector, |g| vec![g.scalar(depth)]),
            4 | 5 => {
                let (source_label, regex) = (
                    self.pick(&["a", "b", "le", "__name__", "no"]),
                    self.pick(&["(.*)", "x|y", "([a-z])(.*)", "", "(?P<n>.+)"]),
                );
                let (target_label, template) = (
                    self.pick(&["a", "c", "new", "__name__"]),
                    self.pick(&["$1", "${1}_", "$n-$2", "", "$$x"]),
                );
                self.call(F::LabelReplace, |g| {
                    vec![
                        g.vector(depth),
                        string_literal(target_label),
                        string_literal(template),
                        string_literal(source_label),
                        string_literal(regex),
                    ]
                })
            }
            6 => {
                let target_label = self.pick(&["a", "new", "__name__"]);
                self.call(F::LabelJoin, |g| {
                    vec![
                        g.vector(depth),
                        string_literal(target_label),
                        string_literal("-"),
                        string_literal("a"),
                        string_literal("b"),
                    ]
                })
            }
            7 if self.chance(0.4) => {
                self.call(F::HistogramFraction, |g| vec![g.scalar(0), g.scalar(0), g.vector(depth)])
            }
            7..=8 => {
                let inner = self.classic_buckets();
                self.call(F::HistogramQuantile, |g| vec![g.scalar(0), inner])
            }
            _ => self.call(F::HistogramQuantile, |g| vec![g.scalar(0), g.vector(depth)]),
        }
    }

    /// Generates a typical bucket argument for `histogram_quantile`.
    fn classic_buckets(&mut self) -> Expr {
        let selector = VectorSelector {
            name: "h_bucket".to_owned(),
            matchers: vec![Matcher::equal("__name__", "h_bucket")],
            ..VectorSelector::default()
        };
        let range = self.range();
        let rate = self.call(Function::Rate, |_| {
            vec![node(ExprKind::MatrixSelector(MatrixSelector { selector: selector.clone(), range }))]
        });
        match self.rng.random_range(0..3) {
            0 => node(ExprKind::VectorSelector(selector)),
            1 => rate,
            _ => {
                let grouping = Grouping { without: false, labels: vec!["le".to_owned()] };
                let sum = Aggregate { op: AggregateOp::Sum, param: None, expr: rate, grouping };
                node(ExprKind::Aggregate(Box::new(sum)))
            }
        }
    }

    fn matrix(&mut self, depth: usize) -> Expr {
        if let Some(replacement) = self.maybe_random_type(depth) {
            return replacement;
        }
        if depth == 0 || self.subquery_depth > 0 || self.chance(0.7) {
            let selector = self.selector();
            let range = self.range();
            return node(ExprKind::MatrixSelector(MatrixSelector { selector, range }));
        }
        self.subquery_depth += 1;
        let inner = self.vector(depth - 1);
        self.subquery_depth -= 1;
        let expr = match inner.kind {
            ExprKind::Binary(_) | ExprKind::Unary(..) => node(ExprKind::Paren(Box::new(inner))),
            _ => inner,
        };
        let seconds = self.pick(&[20, 60, 150, 300, 600]);
        let step = if self.chance(0.3) {
            None
        } else {
            Some(Duration::Constant(self.pick(&[5, 15, 30, 60, 77]) * 1000))
        };
        let (offset, at) = self.time_modifiers();
        let range = Duration::Constant(seconds * 1000 + SUBQUERY_RANGE_EXTRA_MS);
        node(ExprKind::Subquery(Box::new(Subquery { expr, range, step, offset, at })))
    }

    fn range(&mut self) -> Duration {
        Duration::Constant(self.pick(&[10, 45, 60, 120, 300, 600, 1800]) * 1000)
    }

    fn time_modifiers(&mut self) -> (Duration, Option<AtModifier>) {
        let offset = if self.chance(0.15) { self.pick(&[-120, -15, 7, 60, 300, 900]) * 1000 } else { 0 };
        let at = match self.rng.random_range(0..40) {
            0 => Some(AtModifier::Start),
            1 => Some(AtModifier::End),
            2 => Some(AtModifier::Time((START_S + self.rng.random_range(0..DURATION_S)) * 1000)),
            _ => None,
        };
        (Duration::Constant(offset), at)
    }

    fn instant_selector(&mut self) -> Expr {
        let selector = self.selector();
        node(ExprKind::VectorSelector(selector))
    }

    fn selector(&mut self) -> VectorSelector {
        let name = match self.rng.random_range(0..20) {
            0 => "",
            1..=5 => "g0",
            6..=8 => "c0_total",
            _ => self.pick(&METRICS),
        };
        let mut matchers = Vec::new();
        if name.is_empty() {
            let pattern = self.pick(&["g.*", "g0|c0_total", "[a-z]0.*", "g1"]);
            matchers.extend(Matcher::new("__name__", MatchOp::Regex, pattern).ok());
        }
        for (label, probability) in [("a", 0.25), ("b", 0.2), ("c", 0.08), ("le", 0.05), ("no", 0.03)] {
            if self.chance(probability) {
                let op = self.pick(&[MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex]);
                let value = match op {
                    MatchOp::Equal | MatchOp::NotEqual => self.pick(&["x", "y", "1", "", "ü", "+Inf"]),
                    _ => self.pick(&["x|y", ".*", ".+", "[x-z]", "", "1", "x.*", "(?i)X", ".*x.*|1"]),
                };
                matchers.extend(Matcher::new(label, op, value).ok());
            }
        }
        if !name.is_empty() {
            matchers.push(Matcher::equal("__name__", name));
        }
        let (offset, at) = self.time_modifiers();
        VectorSelector { name: name.to_owned(), matchers, offset, at, ..VectorSelector::default() }
    }
}

fn binary(op: BinaryOp, lhs: Expr, rhs: Expr, return_bool: bool, matching: Option<VectorMatching>) -> Expr {
    node(ExprKind::Binary(Box::new(Binary { op, lhs, rhs, return_bool, matching })))
}
