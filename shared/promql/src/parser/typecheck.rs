//! Validates a parsed syntax tree: operand types, argument types and modifiers.
//!
//! As in Prometheus, this pass also finalizes the vector matching of binary operators. Set operators become
//! many-to-many, and an operator with a scalar operand has no matching.

use tricord_model::text::quote;

use super::ParseError;
use crate::ast::{AggregateOp, Binary, Call, Cardinality, Expr, ExprKind, Pos, ValueType, VectorSelector};
use crate::functions::Function;
use crate::seasonal::{SeasonalPeriods, is_seasonal};

/// Type-checks a tree that was parsed from `input`.
pub(super) fn check(input: &str, expr: &mut Expr) -> Result<(), ParseError> {
    TypeChecker { input }.check_expr(expr).map(|_| ())
}

struct TypeChecker<'a> {
    input: &'a str,
}

type CheckResult<T = ()> = Result<T, ParseError>;

impl TypeChecker<'_> {
    fn reject<T>(&self, pos: Pos, message: impl Into<String>) -> CheckResult<T> {
        Err(ParseError::new(self.input, pos, message.into()))
    }

    /// Checks an expression, children first, and returns its type.
    fn check_expr(&self, expr: &mut Expr) -> CheckResult<ValueType> {
        let pos = expr.pos;
        match &mut expr.kind {
            ExprKind::Paren(inner) => return self.check_expr(inner),
            ExprKind::Unary(_, inner) => {
                let found = self.check_expr(inner)?;
                if !matches!(found, ValueType::Scalar | ValueType::Vector) {
                    let message = format!(
                        "unary expression only allowed on expressions of type scalar or instant vector, got {:?}",
                        found.describe()
                    );
                    return self.reject(pos, message);
                }
                return Ok(found);
            }
            ExprKind::Binary(binary) => return self.check_binary(binary, pos),
            ExprKind::Aggregate(aggregate) => {
                self.expect_type(&mut aggregate.expr, ValueType::Vector, "aggregation expression")?;
                if let Some(param) = &mut aggregate.param {
                    let is_count_values = aggregate.op == AggregateOp::CountValues;
                    let expected = if is_count_values { ValueType::String } else { ValueType::Scalar };
                    self.expect_type(param, expected, "aggregation parameter")?;
                }
            }
            ExprKind::Call(call) => self.check_call(call, pos)?,
            ExprKind::VectorSelector(selector) => self.check_selector(selector, pos)?,
            ExprKind::MatrixSelector(matrix) => self.check_selector(&matrix.selector, pos)?,
            ExprKind::Subquery(subquery) => {
                let found = self.check_expr(&mut subquery.expr)?;
                if found != ValueType::Vector {
                    let message =
                        format!("subquery is only allowed on instant vector, got {} instead", found.as_str());
                    return self.reject(pos, message);
                }
            }
            ExprKind::Number(_) | ExprKind::String(_) | ExprKind::Remote(_) => {}
        }
        // For the remaining node kinds, `value_type` does not recurse, so the pass stays linear.
        Ok(expr.value_type())
    }

    fn expect_type(&self, expr: &mut Expr, expected: ValueType, context: &str) -> CheckResult {
        let found = self.check_expr(expr)?;
        if found == expected {
            return Ok(());
        }
        self.reject(
            expr.pos,
            format!("expected type {} in {context}, got {}", expected.describe(), found.describe()),
        )
    }

    fn check_binary(&self, binary: &mut Binary, pos: Pos) -> CheckResult<ValueType> {
        let (left, right) = (self.check_expr(&mut binary.lhs)?, self.check_expr(&mut binary.rhs)?);
        let op = binary.op;
        if binary.return_bool && !op.is_comparison() {
            let message = "bool modifier can only be used on comparison operators";
            return self.reject(self.operator_pos(binary), message);
        }
        let both_scalars = left == ValueType::Scalar && right == ValueType::Scalar;
        if op.is_comparison() && !binary.return_bool && both_scalars {
            return self
                .reject(self.operator_pos(binary), "comparisons between scalars must use BOOL modifier");
        }
        if let Some(matching) = &binary.matching
            && matching.on
            && let Some(label) = matching.labels.iter().find(|label| matching.include.contains(label))
        {
            let message = format!("label {} must not occur in ON and GROUP clause at once", quote(label));
            return self.reject(self.operator_pos(binary), message);
        }
        for (side, found) in [(&binary.lhs, left), (&binary.rhs, right)] {
            if !matches!(found, ValueType::Scalar | ValueType::Vector) {
                let message = "binary expression must contain only scalar and instant vector types";
                return self.reject(side.pos, message);
            }
        }
        self.check_matching(binary, left == ValueType::Vector && right == ValueType::Vector, pos)?;
        Ok(if both_scalars { ValueType::Scalar } else { ValueType::Vector })
    }

    fn check_matching(&self, binary: &mut Binary, both_vectors: bool, pos: Pos) -> CheckResult {
        let op = binary.op;
        let Some(matching) = &mut binary.matching else { return Ok(()) };
        let has_fill = matching.fill_left.is_some() || matching.fill_right.is_some();
        if !both_vectors {
            if !matching.labels.is_empty() {
                return self.reject(pos, "vector matching only allowed between instant vectors");
            }
            if has_fill {
                return self.reject(pos, "filling in missing series only allowed between instant vectors");
            }
            if op.is_set() {
                let message =
                    format!("set operator {} not allowed in binary scalar expression", quote(op.as_str()));
                return self.reject(pos, message);
            }
            binary.matching = None;
            return Ok(());
        }
        if op.is_set() {
            if matches!(matching.card, Cardinality::OneToMany | Cardinality::ManyToOne) {
                return self.reject(pos, format!("no grouping allowed for {} operation", quote(op.as_str())));
            }
            if has_fill {
                return self.reject(pos, "filling in missing series not allowed for set operators");
            }
            matching.card = Cardinality::ManyToMany;
        }
        Ok(())
    }

    /// Returns the position of the operator and its modifiers.
    fn operator_pos(&self, binary: &Binary) -> Pos {
        let between =
            self.input.get(binary.lhs.pos.end as usize..binary.rhs.pos.start as usize).unwrap_or("");
        let leading_spaces = between.len() - between.trim_start_matches([' ', '\t', '\n', '\r']).len();
        let end = between.trim_end_matches([' ', '\t', '\n', '\r']).len();
        let start = binary.lhs.pos.end;
        Pos { start: start + leading_spaces as u32, end: start + end.max(leading_spaces) as u32 }
    }

    fn check_call(&self, call: &mut Call, pos: Pos) -> CheckResult {
        let signature = call.func.signature();
        let (name, found) = (quote(signature.name), call.args.len());
        let declared = signature.args.len();
        if signature.variadic == 0 {
            if declared != found {
                let message = format!("expected {declared} argument(s) in call to {name}, got {found}");
                return self.reject(pos, message);
            }
        } else {
            let min_args = declared.saturating_sub(1);
            let max_args = usize::try_from(signature.variadic).ok().map(|extra| min_args + extra);
            if min_args > found {
                let message =
                    format!("expected at least {min_args} argument(s) in call to {name}, got {found}");
                return self.reject(pos, message);
            }
            if let Some(max_args) = max_args.filter(|max_args| *max_args < found) {
                let message =
                    format!("expected at most {max_args} argument(s) in call to {name}, got {found}");
                return self.reject(pos, message);
            }
        }
        if call.func == Function::Info && found > 1 {
            self.check_info_selector(&call.args[1], pos)?;
        }
        let context = format!("call to function {name}");
        for (index, arg) in call.args.iter_mut().enumerate() {
            // The second argument of `info` was checked above. Unlike other selectors, it may match every
            // series.
            if call.func == Function::Info && index == 1 {
                continue;
            }
            if let Some(expected) = signature.args.get(index).or(signature.args.last()) {
                self.expect_type(arg, *expected, &context)?;
            }
        }
        if call.func == Function::LabelReplace
            && let Some(ExprKind::String(pattern)) = call.args.get(4).map(|arg| &arg.without_parens().kind)
        {
            // Compile the pattern only to charge it to the query's regex budget. As in Prometheus, an invalid
            // pattern is not reported until evaluation.
            let _ = tricord_model::compile_anchored(pattern);
        }
        if is_seasonal(call.func) {
            SeasonalPeriods::from_call(call)
                .map_err(|(pos, message)| ParseError::new(self.input, pos, message))?;
        }
        Ok(())
    }

    fn check_info_selector(&self, arg: &Expr, pos: Pos) -> CheckResult {
        let found = arg.value_type();
        if found != ValueType::Vector {
            let message = format!(
                "expected type {} in call to function \"info\", got {}",
                ValueType::Vector.describe(),
                found.describe()
            );
            return self.reject(pos, message);
        }
        match &arg.kind {
            ExprKind::VectorSelector(selector) if selector.name.is_empty() => Ok(()),
            ExprKind::VectorSelector(_) => {
                self.reject(arg.pos, "expected label selectors only, got vector selector instead")
            }
            _ => self.reject(arg.pos, "expected label selectors only"),
        }
    }

    fn check_selector(&self, selector: &VectorSelector, pos: Pos) -> CheckResult {
        if selector.name.is_empty() {
            if selector.matchers.iter().all(tricord_model::Matcher::matches_empty) {
                return self.reject(pos, "vector selector must contain at least one non-empty matcher");
            }
            return Ok(());
        }
        // The last matcher is the one that the parser generated from the metric name, so skip it.
        let explicit_matchers = &selector.matchers[..selector.matchers.len().saturating_sub(1)];
        match explicit_matchers.iter().find(|m| m.name == tricord_model::METRIC_NAME) {
            Some(duplicate) => {
                let message = format!(
                    "metric name must not be set twice: {} or {}",
                    quote(&selector.name),
                    quote(&duplicate.value)
                );
                self.reject(pos, message)
            }
            None => Ok(()),
        }
    }
}
