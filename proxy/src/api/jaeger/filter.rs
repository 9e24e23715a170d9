//! Translates Jaeger's structured filters to TraceQL.
//!
//! A filter is a tree of operator calls on attributes, fields and constants, which a single span must
//! satisfy. Constants arrive as strings with an optional type. An untyped constant takes the type of the
//! field that it is compared with. If it is compared with an attribute, it matches as every type that it can
//! be parsed as.

mod constants;
mod error;
mod text_search;

use tricord_engine::Error;
use tricord_model::{compile_search, with_regex_budget};
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op, Scope, Spans, Stage};
use tricord_traceql::spans::service_name;
use tricord_traceql::value::Value;

use super::pb;
use constants::{FIELDS, FieldType, KINDS, STATUSES, parse_constant};
use error::invalid_filter;
use pb::expression::Term;

/// Jaeger's attribute and field levels, with their TraceQL scopes. `instrumentation` is an older name for
/// `scope`.
pub(super) const LEVELS: [(&str, Scope); 6] = [
    ("span", Scope::Span),
    ("resource", Scope::Resource),
    ("scope", Scope::Instrumentation),
    ("instrumentation", Scope::Instrumentation),
    ("event", Scope::Event),
    ("link", Scope::Link),
];
/// The supported operators.
pub(super) const OPERATORS: [&str; 16] = [
    "and", "or", "not", "eq", "ne", "gt", "lt", "gte", "lte", "regex", "exists", "in", "not_in", "some",
    "phrase", "fulltext",
];

/// Maximum length of the generated query, and of its parse error, in an error message.
const MAX_QUERY_CHARS_IN_ERROR: usize = 300;
/// If an `in` or `not_in` list has more values than this, its strings are combined into one regex, because
/// TraceQL limits the number of operators.
const MAX_EQUALITY_COMPARISONS: usize = 16;

/// Returns the TraceQL query that is equivalent to `filter`.
///
/// # Errors
/// [`Error::BadData`] if the filter is invalid or refers to an unsupported field.
pub(super) fn to_traceql(filter: &pb::Call) -> Result<String, Error> {
    let condition = with_regex_budget(|| FilterTranslator { enclosing_scope: None }.translate_call(filter))
        .map_err(invalid_filter)??;
    let stage = Stage::Spans(Spans::Filter(condition));
    let text = stage.to_string();
    // Parsing the query detects type mismatches and enforces the operator limit.
    tricord_traceql::parse(&text).map_err(|error| {
        // Keep the message short, because gRPC sends it in a header.
        let (error, excerpt) =
            (error.to_string(), text.chars().take(MAX_QUERY_CHARS_IN_ERROR).collect::<String>());
        let error: String = error.chars().take(MAX_QUERY_CHARS_IN_ERROR).collect();
        invalid_filter(format!("{error}, in the generated TraceQL query {excerpt}"))
    })?;
    Ok(text)
}

/// A reference to an attribute or field of a span.
struct SpanReference {
    /// The TraceQL attributes that may hold the value. An attribute without a level may be on the span or the
    /// resource.
    attributes: Vec<Attribute>,
    /// The type of a field, or `None` for an attribute.
    field_type: Option<FieldType>,
}

/// One side of a comparison.
enum FilterOperand<'a> {
    SpanReference(SpanReference),
    /// The constant's value and its declared type, which may be empty.
    Constant(&'a str, &'a str),
}

fn join_balanced(op: Op, mut operands: Vec<Expr>) -> Expr {
    // Build a balanced tree, because the parser limits the nesting depth.
    match operands.len() {
        0 => Expr::Value(Value::Bool(op == Op::And)),
        1 => operands.remove(0),
        count => {
            let right = operands.split_off(count / 2);
            Expr::Binary(op, Box::new(join_balanced(op, operands)), Box::new(join_balanced(op, right)))
        }
    }
}

fn not(expr: Expr) -> Expr {
    Expr::Not(Box::new(expr))
}

fn attribute_expr(attribute: &Attribute) -> Box<Expr> {
    Box::new(Expr::Attribute(attribute.clone()))
}

/// Returns a condition that `attr` is set. String fields are always present on a span, so they count as set
/// only if they are not empty.
fn exists_expr(attr: &Attribute, field_type: Option<FieldType>) -> Expr {
    let unset_value = match attr {
        Attribute::Intrinsic(Intrinsic::ParentId) => "0".repeat(16),
        _ => String::new(),
    };
    match field_type {
        Some(FieldType::Text) => Expr::Binary(
            Op::NotEqual,
            attribute_expr(attr),
            Box::new(Expr::Value(Value::Text(unset_value.into()))),
        ),
        _ => Expr::Exists(attribute_expr(attr), true),
    }
}

/// Translates a subexpression of a filter.
#[derive(Clone, Copy)]
struct FilterTranslator {
    /// The scope (event or link) of the enclosing `some` call, if any.
    enclosing_scope: Option<Scope>,
}

impl FilterTranslator {
    fn translate_predicate(self, expression: &pb::Expression) -> Result<Expr, Error> {
        match &expression.term {
            Some(Term::Call(call)) => self.translate_call(call),
            _ => Err(invalid_filter("and, or, not and some take calls as operands, not values")),
        }
    }

    fn translate_call(self, pb::Call { op, args }: &pb::Call) -> Result<Expr, Error> {
        let two_operands = || match args.as_slice() {
            [left, right] => Ok((left, right)),
            _ => Err(invalid_filter(format!("{op} takes two operands, not {}", args.len()))),
        };
        let one_operand = || match args.as_slice() {
            [only] => Ok(only),
            _ => Err(invalid_filter(format!("{op} takes one operand, not {}", args.len()))),
        };
        let predicates = || {
            args.iter()
                .map(|expression| self.translate_predicate(expression))
                .collect::<Result<Vec<_>, Error>>()
        };
        let compare = |comparison| {
            two_operands().and_then(|(left, right)| self.translate_comparison(comparison, left, right))
        };
        match op.as_str() {
            "and" | "or" if args.is_empty() => {
                Err(invalid_filter(format!("{op} takes at least one operand")))
            }
            "and" => predicates().map(|predicates| join_balanced(Op::And, predicates)),
            "or" => predicates().map(|predicates| join_balanced(Op::Or, predicates)),
            "not" => self.translate_predicate(one_operand()?).map(not),
            "eq" => compare(Op::Equal),
            "ne" => compare(Op::NotEqual),
            "gt" => compare(Op::Greater),
            "lt" => compare(Op::Less),
            "gte" => compare(Op::GreaterOrEqual),
            "lte" => compare(Op::LessOrEqual),
            "regex" => {
                two_operands().and_then(|(expression, pattern)| self.translate_regex(expression, pattern))
            }
            "exists" => {
                let reference = self.translate_reference(one_operand()?)?;
                Ok(self.any_attribute(&reference, |attr| exists_expr(attr, reference.field_type)))
            }
            "in" => two_operands().and_then(|(expression, list)| self.translate_in(expression, list)),
            "not_in" => {
                let (expression, list) = two_operands()?;
                Ok(self.exists_and_not(
                    &self.translate_reference(expression)?,
                    self.translate_in(expression, list)?,
                ))
            }
            "phrase" | "fulltext" => two_operands()
                .and_then(|(expression, list)| self.translate_text_search(op == "phrase", expression, list)),
            "some" => {
                two_operands().and_then(|(expression, predicate)| self.translate_some(expression, predicate))
            }
            other => Err(invalid_filter(format!(
                "unknown operator {other:?}: use one of {}",
                OPERATORS.join(", ")
            ))),
        }
    }

    fn translate_some(self, expression: &pb::Expression, predicate: &pb::Expression) -> Result<Expr, Error> {
        let level = match &expression.term {
            Some(Term::Nested(nested)) => nested.level.as_str(),
            _ => "",
        };
        let scope = match level {
            "event" => Scope::Event,
            "link" => Scope::Link,
            _ => return Err(invalid_filter("the first operand of some must be the nested events or links")),
        };
        if self.enclosing_scope == Some(scope) {
            return Err(invalid_filter(format!(
                "some over {level}s cannot be nested in another some over the same level"
            )));
        }
        let predicate = Self { enclosing_scope: Some(scope) }.translate_predicate(predicate)?;
        Ok(Expr::OfOne(scope, Box::new(predicate)))
    }

    fn translate_reference(self, expression: &pb::Expression) -> Result<SpanReference, Error> {
        match self.translate_operand(expression)? {
            FilterOperand::SpanReference(reference) => Ok(reference),
            FilterOperand::Constant(text, _) => {
                Err(invalid_filter(format!("expected a field or an attribute, got the constant {text:?}")))
            }
        }
    }

    fn translate_operand(self, expression: &pb::Expression) -> Result<FilterOperand<'_>, Error> {
        let scope = |level: &str| {
            let known_scope = LEVELS.iter().find(|(name, _)| *name == level).map(|(_, scope)| *scope);
            known_scope.ok_or_else(|| invalid_filter(format!("unknown level {level:?}")))
        };
        Ok(match &expression.term {
            Some(Term::Attr(pb::AttributeReference { key, level })) => {
                let scopes = match level.as_str() {
                    "" => vec![Scope::Span, Scope::Resource],
                    level => vec![scope(level)?],
                };
                let attributes = scopes.into_iter().map(|scope| Attribute::Named(scope, key.clone()));
                FilterOperand::SpanReference(SpanReference {
                    attributes: attributes.collect(),
                    field_type: None,
                })
            }
            Some(Term::Field(pb::FieldReference { name, level })) => {
                scope(level)?;
                let level = if level == "instrumentation" { "scope" } else { level };
                let field = FIELDS
                    .iter()
                    .find(|(field_level, field_name, ..)| *field_level == level && field_name == name);
                let (attr, field_type) = match (field, level, name.as_str()) {
                    (Some((.., field, field_type)), ..) => (Attribute::Intrinsic(*field), *field_type),
                    (None, "resource", "service") => (service_name(), FieldType::Text),
                    _ => return Err(invalid_filter(format!("unknown field {name:?} at level {level:?}"))),
                };
                FilterOperand::SpanReference(SpanReference {
                    attributes: vec![attr],
                    field_type: Some(field_type),
                })
            }
            Some(Term::Scalar(pb::Scalar { value, r#type })) => FilterOperand::Constant(value, r#type),
            Some(Term::Nested(_)) => {
                return Err(invalid_filter(
                    "nested events and links are allowed only as the first operand of some",
                ));
            }
            Some(Term::List(_)) => {
                return Err(invalid_filter("lists are allowed only with in, not_in, phrase and fulltext"));
            }
            Some(Term::Call(_)) => return Err(invalid_filter("a call cannot be used as a value")),
            None => return Err(invalid_filter("an operand is empty")),
        })
    }

    /// Returns an expression that is true if `condition` is true for any attribute of `reference`. Outside
    /// `some`, each comparison may match a different event or link.
    fn any_attribute(self, reference: &SpanReference, condition: impl Fn(&Attribute) -> Expr) -> Expr {
        let for_attribute =
            |attr: &Attribute| match attr.of_many().filter(|scope| self.enclosing_scope != Some(*scope)) {
                Some(scope) => Expr::OfOne(scope, Box::new(condition(attr))),
                None => condition(attr),
            };
        join_balanced(Op::Or, reference.attributes.iter().map(for_attribute).collect())
    }

    /// Returns an expression that is true if `reference` is set and `condition` is false.
    fn exists_and_not(self, reference: &SpanReference, condition: Expr) -> Expr {
        let exists = self.any_attribute(reference, |attr| exists_expr(attr, reference.field_type));
        join_balanced(Op::And, vec![exists, not(condition)])
    }

    fn translate_comparison(
        self,
        op: Op,
        left: &pb::Expression,
        right: &pb::Expression,
    ) -> Result<Expr, Error> {
        let (reference, op, other) = match (self.translate_operand(left)?, self.translate_operand(right)?) {
            (FilterOperand::SpanReference(reference), other) => (reference, op, other),
            (constant, FilterOperand::SpanReference(reference)) => (reference, op.mirrored(), constant),
            _ => {
                return Err(invalid_filter(
                    "cannot compare two constants; one operand must be a field or an attribute",
                ));
            }
        };
        let is_negated = op == Op::NotEqual;
        let op = if is_negated { Op::Equal } else { op };
        let right_operands: Vec<Expr> = match &other {
            FilterOperand::SpanReference(SpanReference { field_type: Some(other), .. })
                if reference.field_type.is_some_and(|left_type| left_type != *other) =>
            {
                return Err(invalid_filter(
                    "cannot compare fields of different types; both must be strings, times or durations",
                ));
            }
            FilterOperand::SpanReference(other) => {
                other.attributes.iter().map(|attr| *attribute_expr(attr)).collect()
            }
            FilterOperand::Constant(text, declared_type) => {
                let values = parse_constant(reference.field_type, text, declared_type, op != Op::Equal)?;
                values.into_iter().map(Expr::Value).collect()
            }
        };
        let condition = self.any_attribute(&reference, |attr| {
            let compare = |other: &Expr| Expr::Binary(op, attribute_expr(attr), Box::new(other.clone()));
            join_balanced(Op::Or, right_operands.iter().map(compare).collect())
        });
        Ok(if is_negated { self.exists_and_not(&reference, condition) } else { condition })
    }

    fn translate_in(self, expression: &pb::Expression, list: &pb::Expression) -> Result<Expr, Error> {
        let reference = self.translate_reference(expression)?;
        let list = match &list.term {
            Some(Term::List(list)) if !list.values.is_empty() => list,
            _ => return Err(invalid_filter("in and not_in take a list with at least one value")),
        };
        let values =
            list.values.iter().map(|text| parse_constant(reference.field_type, text, &list.r#type, false));
        let mut values: Vec<Value<'static>> = values.collect::<Result<Vec<_>, Error>>()?.concat();
        let mut pattern = None;
        // Trace IDs have several equivalent spellings, which a regex would not match.
        let is_id = |attr: &Attribute| {
            matches!(attr, Attribute::Intrinsic(Intrinsic::TraceId | Intrinsic::LinkTraceId))
        };
        if values.len() > MAX_EQUALITY_COMPARISONS && !reference.attributes.iter().any(is_id) {
            let (strings, non_strings): (Vec<_>, Vec<_>) =
                values.into_iter().partition(|value| matches!(value, Value::Text(_)));
            let strings: Vec<String> = strings
                .iter()
                .filter_map(|value| if let Value::Text(text) = value { Some(&**text) } else { None })
                .map(text_search::escape_regex)
                .collect();
            (values, pattern) = (non_strings, (!strings.is_empty()).then(|| strings.join("|")));
        }
        Ok(self.any_attribute(&reference, |attr| {
            let matches = pattern.as_ref().map(|pattern| {
                let pattern = Expr::Value(Value::Text(pattern.clone().into()));
                Expr::Binary(Op::Regex, attribute_expr(attr), Box::new(pattern))
            });
            let equal = |value: &Value<'static>| {
                Expr::Binary(Op::Equal, attribute_expr(attr), Box::new(Expr::Value(value.clone())))
            };
            join_balanced(Op::Or, matches.into_iter().chain(values.iter().map(equal)).collect())
        }))
    }

    /// Translates `phrase` (`in_order`) or `fulltext`. A single value must contain all words: consecutively
    /// for `phrase`, in any order for `fulltext`.
    fn translate_text_search(
        self,
        in_order: bool,
        expression: &pb::Expression,
        list: &pb::Expression,
    ) -> Result<Expr, Error> {
        let (reference, words) = match (&expression.term, &list.term) {
            (Some(Term::Attr(_)), Some(Term::List(list))) if !list.values.is_empty() => {
                (self.translate_reference(expression)?, list)
            }
            _ => return Err(invalid_filter("phrase and fulltext take an attribute and a list of words")),
        };
        if !matches!(words.r#type.as_str(), "" | "string") {
            return Err(invalid_filter("the words of phrase and fulltext must be of type string"));
        }
        let words = || words.values.iter().map(String::as_str);
        let patterns = if in_order {
            vec![text_search::phrase_regex(words())?]
        } else {
            words().map(|word| text_search::phrase_regex([word].into_iter())).collect::<Result<_, _>>()?
        };
        Ok(self.any_attribute(&reference, |attr| {
            let matches_pattern = |pattern: &String| {
                let pattern = Expr::Value(Value::Text(pattern.clone().into()));
                Expr::Binary(Op::Regex, attribute_expr(attr), Box::new(pattern))
            };
            join_balanced(Op::And, patterns.iter().map(matches_pattern).collect())
        }))
    }

    /// Translates `regex`. Unlike in TraceQL, the pattern may match anywhere in the string.
    fn translate_regex(self, expression: &pb::Expression, pattern: &pb::Expression) -> Result<Expr, Error> {
        let reference = self.translate_reference(expression)?;
        let FilterOperand::Constant(pattern, "" | "string") = self.translate_operand(pattern)? else {
            return Err(invalid_filter("the pattern of regex must be a string constant"));
        };
        let regex = compile_search(pattern)
            .map_err(|error| invalid_filter(format!("{pattern:?}: {}", error.message)))?;
        let matches_name = |name: &str| regex.is_match(name.as_bytes());
        let values: Vec<Value<'static>> = match reference.field_type {
            None | Some(FieldType::Text) => {
                let anywhere = Value::Text(format!("(?s:.*)(?-s:{pattern})(?s:.*)").into());
                return Ok(self.any_attribute(&reference, |attr| {
                    Expr::Binary(Op::Regex, attribute_expr(attr), Box::new(Expr::Value(anywhere.clone())))
                }));
            }
            Some(FieldType::Kind) => {
                KINDS.into_iter().filter(|kind| matches_name(kind.as_str())).map(Value::Kind).collect()
            }
            Some(FieldType::Status) => STATUSES
                .into_iter()
                .filter(|status| matches_name(status.as_str()))
                .map(Value::Status)
                .collect(),
            Some(FieldType::Duration | FieldType::Time) => {
                return Err(invalid_filter("regex applies only to strings, not to times or durations"));
            }
        };
        Ok(self.any_attribute(&reference, |attr| {
            let equal = |value: &Value<'static>| {
                Expr::Binary(Op::Equal, attribute_expr(attr), Box::new(Expr::Value(value.clone())))
            };
            join_balanced(Op::Or, values.iter().map(equal).collect())
        }))
    }
}

#[cfg(test)]
mod tests;
