//! Translates Jaeger's structured filters to TraceQL.
//!
//! A filter is a tree of operator calls on attributes, fields and constants, which a single span must
//! satisfy. Constants arrive as strings with an optional type. An untyped constant takes the type of the
//! field that it is compared with. If it is compared with an attribute, it matches as every type that it can
//! be parsed as.

mod constants;
mod error;
mod words;

use tricord_model::{compile_search, with_regex_budget};
use tricord_proxy_engine::Error;
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op, Scope, Spans, Stage};
use tricord_traceql::spans::service_name;
use tricord_traceql::value::Value;

use super::pb;
use constants::{FIELDS, KINDS, STATUSES, Type, readings};
use error::wrong;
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
const SHOWN: usize = 300;
/// The strings of a longer list are combined into one regex, because TraceQL limits the number of operators.
const MAX_COMPARED: usize = 16;

/// Returns the TraceQL query that is equivalent to `filter`.
///
/// # Errors
/// [`Error::BadData`] if the filter is invalid or refers to an unsupported field.
pub(super) fn query(filter: &pb::Call) -> Result<String, Error> {
    let condition = with_regex_budget(|| Reader { within: None }.call(filter)).map_err(wrong)??;
    let stage = Stage::Spans(Spans::Filter(condition));
    let text = stage.to_string();
    // Parsing the query detects type mismatches and enforces the operator limit.
    tricord_traceql::parse(&text).map_err(|error| {
        // Keep the message short, because gRPC sends it in a header.
        let (error, shown) = (error.to_string(), text.chars().take(SHOWN).collect::<String>());
        let error: String = error.chars().take(SHOWN).collect();
        wrong(format!("{error}, in the TraceQL {shown}"))
    })?;
    Ok(text)
}

/// A reference to an attribute or field of a span.
struct Reference {
    /// The TraceQL attributes that may hold the value. An attribute without a level may be on the span or the
    /// resource.
    places: Vec<Attribute>,
    /// The type of a field, or `None` for an attribute.
    holds: Option<Type>,
}

/// One side of a comparison.
enum Operand<'a> {
    Reference(Reference),
    /// The constant's value and its declared type, which may be empty.
    Constant(&'a str, &'a str),
}

fn any(op: Op, mut all: Vec<Expr>) -> Expr {
    // Build a balanced tree, because the parser limits the nesting depth.
    match all.len() {
        0 => Expr::Value(Value::Bool(op == Op::And)),
        1 => all.remove(0),
        count => {
            let right = all.split_off(count / 2);
            Expr::Binary(op, Box::new(any(op, all)), Box::new(any(op, right)))
        }
    }
}

fn not(expr: Expr) -> Expr {
    Expr::Not(Box::new(expr))
}

fn attribute(attribute: &Attribute) -> Box<Expr> {
    Box::new(Expr::Attribute(attribute.clone()))
}

/// Returns a condition that `attr` is set. Every span has all string fields, so they count as set only if
/// they are not empty.
fn exists(place: &Attribute, holds: Option<Type>) -> Expr {
    let none = match place {
        Attribute::Intrinsic(Intrinsic::ParentId) => "0".repeat(16),
        _ => String::new(),
    };
    match holds {
        Some(Type::Text) => {
            Expr::Binary(Op::NotEqual, attribute(place), Box::new(Expr::Value(Value::Text(none.into()))))
        }
        _ => Expr::Exists(attribute(place), true),
    }
}

/// Translates a subexpression of a filter.
#[derive(Clone, Copy)]
struct Reader {
    /// The scope (event or link) of the enclosing `some` call, if any.
    within: Option<Scope>,
}

impl Reader {
    fn predicate(self, of: &pb::Expression) -> Result<Expr, Error> {
        match &of.term {
            Some(Term::Call(call)) => self.call(call),
            _ => Err(wrong("and, or, not and some take calls, not values")),
        }
    }

    fn call(self, pb::Call { op, args }: &pb::Call) -> Result<Expr, Error> {
        let two = || match args.as_slice() {
            [left, right] => Ok((left, right)),
            _ => Err(wrong(format!("{op} takes two operands, not {}", args.len()))),
        };
        let one = || match args.as_slice() {
            [one] => Ok(one),
            _ => Err(wrong(format!("{op} takes one operand, not {}", args.len()))),
        };
        let all = || args.iter().map(|of| self.predicate(of)).collect::<Result<Vec<_>, Error>>();
        let compared = |with| two().and_then(|(left, right)| self.compared(with, left, right));
        match op.as_str() {
            "and" | "or" if args.is_empty() => Err(wrong(format!("{op} takes at least one operand"))),
            "and" => all().map(|all| any(Op::And, all)),
            "or" => all().map(|all| any(Op::Or, all)),
            "not" => self.predicate(one()?).map(not),
            "eq" => compared(Op::Equal),
            "ne" => compared(Op::NotEqual),
            "gt" => compared(Op::Greater),
            "lt" => compared(Op::Less),
            "gte" => compared(Op::GreaterOrEqual),
            "lte" => compared(Op::LessOrEqual),
            "regex" => two().and_then(|(of, pattern)| self.matching(of, pattern)),
            "exists" => {
                let reference = self.reference(one()?)?;
                Ok(self.each(&reference, |place| exists(place, reference.holds)))
            }
            "in" => two().and_then(|(of, list)| self.among(of, list)),
            "not_in" => {
                let (of, list) = two()?;
                Ok(self.none(&self.reference(of)?, self.among(of, list)?))
            }
            "phrase" | "fulltext" => two().and_then(|(of, list)| self.searched(op == "phrase", of, list)),
            "some" => two().and_then(|(of, predicate)| self.some(of, predicate)),
            other => Err(wrong(format!("there is no call {other:?}: use one of {}", OPERATORS.join(", ")))),
        }
    }

    fn some(self, of: &pb::Expression, predicate: &pb::Expression) -> Result<Expr, Error> {
        let level = match &of.term {
            Some(Term::Nested(nested)) => nested.level.as_str(),
            _ => "",
        };
        let scope = match level {
            "event" => Scope::Event,
            "link" => Scope::Link,
            _ => return Err(wrong("some takes the nested events or links first")),
        };
        if self.within == Some(scope) {
            return Err(wrong(format!("one some over {level}s cannot stand within another")));
        }
        let predicate = Self { within: Some(scope) }.predicate(predicate)?;
        Ok(Expr::OfOne(scope, Box::new(predicate)))
    }

    fn reference(self, of: &pb::Expression) -> Result<Reference, Error> {
        match self.operand(of)? {
            Operand::Reference(reference) => Ok(reference),
            Operand::Constant(text, _) => {
                Err(wrong(format!("{text:?} is a constant where a field or an attribute belongs")))
            }
        }
    }

    fn operand(self, of: &pb::Expression) -> Result<Operand<'_>, Error> {
        let scope = |level: &str| {
            let known = LEVELS.iter().find(|(name, _)| *name == level).map(|(_, scope)| *scope);
            known.ok_or_else(|| wrong(format!("there is no level {level:?}")))
        };
        Ok(match &of.term {
            Some(Term::Attr(pb::AttributeReference { key, level })) => {
                let scopes = match level.as_str() {
                    "" => vec![Scope::Span, Scope::Resource],
                    level => vec![scope(level)?],
                };
                let places = scopes.into_iter().map(|scope| Attribute::Named(scope, key.clone()));
                Operand::Reference(Reference { places: places.collect(), holds: None })
            }
            Some(Term::Field(pb::FieldReference { name, level })) => {
                scope(level)?;
                let level = if level == "instrumentation" { "scope" } else { level };
                let field = FIELDS.iter().find(|(of, known, ..)| *of == level && known == name);
                let (place, holds) = match (field, level, name.as_str()) {
                    (Some((.., field, holds)), ..) => (Attribute::Intrinsic(*field), *holds),
                    (None, "resource", "service") => (service_name(), Type::Text),
                    _ => return Err(wrong(format!("there is no field {name:?} of the level {level:?}"))),
                };
                Operand::Reference(Reference { places: vec![place], holds: Some(holds) })
            }
            Some(Term::Scalar(pb::Scalar { value, r#type })) => Operand::Constant(value, r#type),
            Some(Term::Nested(_)) => return Err(wrong("nested events and links are for some alone")),
            Some(Term::List(_)) => return Err(wrong("lists are for in and not_in alone")),
            Some(Term::Call(_)) => return Err(wrong("a call is no value to compare")),
            None => return Err(wrong("an operand is empty")),
        })
    }

    /// Returns an expression that is true if `condition` is true for any attribute of `reference`. Outside
    /// `some`, each comparison may match a different event or link.
    fn each(self, reference: &Reference, holds: impl Fn(&Attribute) -> Expr) -> Expr {
        let at = |place: &Attribute| match place.of_many().filter(|scope| self.within != Some(*scope)) {
            Some(scope) => Expr::OfOne(scope, Box::new(holds(place))),
            None => holds(place),
        };
        any(Op::Or, reference.places.iter().map(at).collect())
    }

    /// Returns an expression that is true if `reference` is set and `condition` is false.
    fn none(self, reference: &Reference, is_so: Expr) -> Expr {
        let exists = self.each(reference, |place| exists(place, reference.holds));
        any(Op::And, vec![exists, not(is_so)])
    }

    fn compared(self, op: Op, left: &pb::Expression, right: &pb::Expression) -> Result<Expr, Error> {
        let (reference, op, other) = match (self.operand(left)?, self.operand(right)?) {
            (Operand::Reference(reference), other) => (reference, op, other),
            (constant, Operand::Reference(reference)) => (reference, op.mirrored(), constant),
            _ => return Err(wrong("a comparison of two constants names nothing that a span has")),
        };
        let is_negated = op == Op::NotEqual;
        let op = if is_negated { Op::Equal } else { op };
        let others: Vec<Expr> = match &other {
            Operand::Reference(Reference { holds: Some(other), .. })
                if reference.holds.is_some_and(|holds| holds != *other) =>
            {
                return Err(wrong("a comparison needs two sides of one kind: two texts, times or durations"));
            }
            Operand::Reference(other) => other.places.iter().map(|place| *attribute(place)).collect(),
            Operand::Constant(text, says) => {
                let values = readings(reference.holds, text, says, op != Op::Equal)?;
                values.into_iter().map(Expr::Value).collect()
            }
        };
        let holds = self.each(&reference, |place| {
            let compare = |other: &Expr| Expr::Binary(op, attribute(place), Box::new(other.clone()));
            any(Op::Or, others.iter().map(compare).collect())
        });
        Ok(if is_negated { self.none(&reference, holds) } else { holds })
    }

    fn among(self, of: &pb::Expression, list: &pb::Expression) -> Result<Expr, Error> {
        let reference = self.reference(of)?;
        let list = match &list.term {
            Some(Term::List(list)) if !list.values.is_empty() => list,
            _ => return Err(wrong("in and not_in take a list that is not empty")),
        };
        let values = list.values.iter().map(|text| readings(reference.holds, text, &list.r#type, false));
        let mut values: Vec<Value<'static>> = values.collect::<Result<Vec<_>, Error>>()?.concat();
        let mut pattern = None;
        // Trace IDs have several equivalent spellings, which a regex would not match.
        let is_id = |place: &Attribute| {
            matches!(place, Attribute::Intrinsic(Intrinsic::TraceId | Intrinsic::LinkTraceId))
        };
        if values.len() > MAX_COMPARED && !reference.places.iter().any(is_id) {
            let (texts, others): (Vec<_>, Vec<_>) =
                values.into_iter().partition(|value| matches!(value, Value::Text(_)));
            let texts: Vec<String> = texts
                .iter()
                .filter_map(|value| if let Value::Text(text) = value { Some(&**text) } else { None })
                .map(words::literally)
                .collect();
            (values, pattern) = (others, (!texts.is_empty()).then(|| texts.join("|")));
        }
        Ok(self.each(&reference, |place| {
            let matches = pattern.as_ref().map(|pattern| {
                let pattern = Expr::Value(Value::Text(pattern.clone().into()));
                Expr::Binary(Op::Regex, attribute(place), Box::new(pattern))
            });
            let equal = |value: &Value<'static>| {
                Expr::Binary(Op::Equal, attribute(place), Box::new(Expr::Value(value.clone())))
            };
            any(Op::Or, matches.into_iter().chain(values.iter().map(equal)).collect())
        }))
    }

    /// Translates `phrase` (`in_order`) or `fulltext`. A single value must contain all words: consecutively
    /// for `phrase`, in any order for `fulltext`.
    fn searched(self, in_order: bool, of: &pb::Expression, list: &pb::Expression) -> Result<Expr, Error> {
        let (reference, words) = match (&of.term, &list.term) {
            (Some(Term::Attr(_)), Some(Term::List(list))) if !list.values.is_empty() => {
                (self.reference(of)?, list)
            }
            _ => return Err(wrong("phrase and fulltext take an attribute and a list of words")),
        };
        if !matches!(words.r#type.as_str(), "" | "string") {
            return Err(wrong("phrase and fulltext take words, which are of type string"));
        }
        let words = || words.values.iter().map(String::as_str);
        let patterns = match in_order {
            true => vec![words::phrase(words())?],
            false => words().map(|word| words::phrase([word].into_iter())).collect::<Result<_, _>>()?,
        };
        Ok(self.each(&reference, |place| {
            let has = |pattern: &String| {
                let pattern = Expr::Value(Value::Text(pattern.clone().into()));
                Expr::Binary(Op::Regex, attribute(place), Box::new(pattern))
            };
            any(Op::And, patterns.iter().map(has).collect())
        }))
    }

    /// Translates `regex`. Unlike in TraceQL, the pattern may match anywhere in the string.
    fn matching(self, of: &pb::Expression, pattern: &pb::Expression) -> Result<Expr, Error> {
        let reference = self.reference(of)?;
        let Operand::Constant(pattern, "" | "string") = self.operand(pattern)? else {
            return Err(wrong("regex takes a pattern, which is a text"));
        };
        let regex =
            compile_search(pattern).map_err(|error| wrong(format!("{pattern:?}: {}", error.message)))?;
        let fits = |name: &str| regex.is_match(name.as_bytes());
        let values: Vec<Value<'static>> = match reference.holds {
            None | Some(Type::Text) => {
                let anywhere = Value::Text(format!("(?s:.*)(?-s:{pattern})(?s:.*)").into());
                return Ok(self.each(&reference, |place| {
                    Expr::Binary(Op::Regex, attribute(place), Box::new(Expr::Value(anywhere.clone())))
                }));
            }
            Some(Type::Kind) => KINDS.into_iter().filter(|kind| fits(kind.name())).map(Value::Kind).collect(),
            Some(Type::Status) => {
                STATUSES.into_iter().filter(|status| fits(status.name())).map(Value::Status).collect()
            }
            Some(Type::Duration | Type::Time) => {
                return Err(wrong("regex takes texts, which times and durations are not"));
            }
        };
        Ok(self.each(&reference, |place| {
            let equal = |value: &Value<'static>| {
                Expr::Binary(Op::Equal, attribute(place), Box::new(Expr::Value(value.clone())))
            };
            any(Op::Or, values.iter().map(equal).collect())
        }))
    }
}

#[cfg(test)]
mod tests;
