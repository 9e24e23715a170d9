//! Rewrites pattern matching, casts to text types, and text functions.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawScalarExpr};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Like, Operator, binary_expr, cast, lit};
use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, CastKind, CharacterLength, UnaryOperator, Value,
};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use tricord_sql::postgres::array::{MAX_UNCHECKED_PATTERN_BYTES, any_function_name, is_slow_like};
use tricord_sql::schema::TEXT;

use super::calls::{as_call, cast_syntax, number_syntax, take, text_syntax};
use super::{RewriteContext, call, call_syntax, text_literal};
use crate::error::SqlError;

/// The collations that sort by code point.
const COLLATIONS: [&str; 6] = ["c", "c.utf8", "c.utf-8", "default", "posix", "ucs_basic"];

/// Removes `COLLATE`, and adds the default characters to `trim(BOTH FROM text)`. The parser accepts the former
/// only in some places, and the latter not at all. Spells out `ISNULL`, which the parser takes for an alias.
pub(crate) fn rewrite_tokens(tokens: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>, SqlError> {
    let keyword = |token: &TokenWithSpan| {
        if let Token::Word(word) = &token.token { word.keyword } else { Keyword::NoKeyword }
    };
    // The tokenizer reads the sign in `json->-1` as a part of the operator.
    let signed_arrow = |token: &TokenWithSpan| match &token.token {
        Token::CustomBinaryOperator(text) if text == "->-" => Some(Token::Arrow),
        Token::CustomBinaryOperator(text) if text == "->>-" => Some(Token::LongArrow),
        _ => None,
    };
    if !tokens.iter().any(|token| {
        matches!(keyword(token), Keyword::COLLATE | Keyword::TRIM)
            || signed_arrow(token).is_some()
            || is_null_test(&token.token)
    }) {
        return Ok(tokens);
    }

    let mut tokens =
        tokens.into_iter().filter(|token| !matches!(token.token, Token::Whitespace(_))).peekable();
    let mut result: Vec<TokenWithSpan> = Vec::new();

    while let Some(token) = tokens.next() {
        if let Some(arrow) = signed_arrow(&token) {
            result.extend([arrow, Token::Minus].map(TokenWithSpan::wrap));
            continue;
        }
        match (keyword(&token), result.as_slice()) {
            (Keyword::COLLATE, _) => {
                let mut name = tokens.next();
                if tokens.next_if(|next| next.token == Token::Period).is_some() {
                    name = tokens.next();
                }
                let name = name.map(|name| name.token.to_string()).unwrap_or_default();
                if !COLLATIONS.contains(&name.trim_matches('"').to_lowercase().as_str()) {
                    return Err(SqlError::Invalid(format!(
                        "the collation {name} is not supported; use \"C\""
                    )));
                }
                continue;
            }
            (_, [.., previous])
                if is_null_test(&token.token)
                    && !matches!(
                        keyword(previous),
                        Keyword::AS | Keyword::BY | Keyword::SELECT | Keyword::WHERE
                    )
                    && !matches!(previous.token, Token::Period | Token::Comma | Token::LParen) =>
            {
                result.extend(["IS", "NULL"].map(Token::make_keyword).map(TokenWithSpan::wrap));
                continue;
            }
            (Keyword::FROM, [.., trim, _, side])
                if keyword(trim) == Keyword::TRIM
                    && matches!(keyword(side), Keyword::BOTH | Keyword::LEADING | Keyword::TRAILING) =>
            {
                result.push(TokenWithSpan::wrap(Token::SingleQuotedString(" ".to_owned())));
            }
            _ => {}
        }
        result.push(token);
    }
    Ok(result)
}

fn is_null_test(token: &Token) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull"))
}

pub(super) fn rewrite_syntax(expr: &mut ast::Expr) -> Result<(), SqlError> {
    use ast::Expr as E;
    if let E::Like { pattern, escape_char, .. } | E::ILike { pattern, escape_char, .. } = expr
        && let Some(escape) = escape_char.take()
    {
        **pattern = call_syntax("like_escape", vec![take(pattern), *escape]);
    }

    *expr = match expr {
        E::Like { negated, any, expr: text, pattern, .. } => {
            let operator =
                if *negated { BinaryOperator::PGNotLikeMatch } else { BinaryOperator::PGLikeMatch };
            let Some(quantified) = quantified_like(text, operator, *any, pattern) else { return Ok(()) };
            quantified
        }
        E::ILike { negated, any, expr: text, pattern, .. } => {
            let operator =
                if *negated { BinaryOperator::PGNotILikeMatch } else { BinaryOperator::PGILikeMatch };
            let Some(quantified) = quantified_like(text, operator, *any, pattern) else { return Ok(()) };
            quantified
        }
        E::BinaryOp {
            left,
            op: op @ (BinaryOperator::PGLikeMatch | BinaryOperator::PGNotLikeMatch),
            right,
        } => {
            let negated = *op == BinaryOperator::PGNotLikeMatch;
            E::Like {
                negated,
                any: false,
                expr: take(left).into(),
                pattern: take(right).into(),
                escape_char: None,
            }
        }
        E::BinaryOp {
            left,
            op: op @ (BinaryOperator::PGILikeMatch | BinaryOperator::PGNotILikeMatch),
            right,
        } => {
            let negated = *op == BinaryOperator::PGNotILikeMatch;
            E::ILike {
                negated,
                any: false,
                expr: take(left).into(),
                pattern: take(right).into(),
                escape_char: None,
            }
        }
        E::BinaryOp { left, op: BinaryOperator::PGStartsWith, right } => {
            call_syntax("starts_with", vec![take(left), take(right)])
        }
        E::SimilarTo { negated, expr: text, pattern, escape_char } => {
            let escape = escape_char.take().map_or_else(|| text_syntax("\\"), |escape| *escape);
            let regex = call_syntax("similar_to_escape", vec![take(pattern), escape]);
            let is_match = call_syntax("regexp_like", vec![take(text), regex]);
            if *negated { E::UnaryOp { op: UnaryOperator::Not, expr: is_match.into() } } else { is_match }
        }
        E::Substring {
            expr: text,
            substring_from: Some(from),
            substring_for: None,
            shorthand: false,
            ..
        } if !matches!(&**from, E::Value(literal) if matches!(literal.value, Value::Number(..))) => {
            call_syntax("substring_from", vec![take(text), take(from)])
        }
        E::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: value, data_type, .. } => {
            let Some(converted) = text_cast(value, data_type) else { return Ok(()) };
            converted
        }
        E::TypedString(literal) => {
            let Some(converted) = text_cast(&mut E::Value(literal.value.clone()), &literal.data_type) else {
                return Ok(());
            };
            converted
        }
        E::Value(ast::ValueWithSpan { value: Value::UnicodeStringLiteral(text), .. }) => text_syntax(text),
        _ => return Ok(()),
    };
    Ok(())
}

/// Converts `LIKE ANY` and `LIKE ALL` to the form that other operators have. The parser takes `ALL` for a function.
fn quantified_like(
    text: &mut ast::Expr,
    compare_op: BinaryOperator,
    is_any: bool,
    pattern: &mut ast::Expr,
) -> Option<ast::Expr> {
    let (quantifier, mut arguments) =
        if is_any { ("some".to_owned(), vec![pattern]) } else { as_call(pattern)? };
    let ([patterns], "all" | "some") = (arguments.as_mut_slice(), quantifier.as_str()) else { return None };

    let left = Box::new(take(text));
    let right = Box::new(take(patterns));
    Some(if quantifier == "all" {
        ast::Expr::AllOp { left, compare_op, right }
    } else {
        ast::Expr::AnyOp { left, compare_op, right, is_some: false }
    })
}

/// Returns whether [`rewrite_syntax`] turns a cast into a call.
pub(super) fn is_text_cast(expr: &ast::Expr) -> bool {
    matches!(expr, ast::Expr::Cast { data_type, .. } if text_cast(&mut text_syntax(""), data_type).is_some())
}

/// Returns the conversion to a type that is stored as text.
fn text_cast(value: &mut ast::Expr, data_type: &ast::DataType) -> Option<ast::Expr> {
    use ast::DataType as T;
    let prefix = |value: &mut ast::Expr, length: u64| {
        call_syntax("left", vec![cast_syntax(take(value), T::Text), number_syntax(length)])
    };

    Some(match data_type {
        T::Uuid => call_syntax("uuid", vec![take(value)]),
        T::JSON => call_syntax("json", vec![take(value)]),
        T::JSONB => call_syntax("jsonb", vec![take(value)]),
        T::Varchar(Some(CharacterLength::IntegerLength { length, .. }))
        | T::CharacterVarying(Some(CharacterLength::IntegerLength { length, .. })) => prefix(value, *length),
        // The padding of `char(n)` has no effect on comparisons or functions.
        T::Char(length) | T::Character(length) => {
            let length =
                if let Some(CharacterLength::IntegerLength { length, .. }) = length { *length } else { 1 };
            call_syntax("rtrim", vec![prefix(value, length)])
        }
        _ => return None,
    })
}

/// Gives the booleans in `concat` and `concat_ws` the text `t` or `f`, and makes `length` count the bytes of `bytea`.
#[derive(Debug)]
pub(super) struct TextPlanner;

impl ExprPlanner for TextPlanner {
    fn plan_scalar(
        &self,
        mut expr: RawScalarExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawScalarExpr>> {
        if let ("character_length", [bytes]) = (expr.func.name(), expr.args.as_slice())
            && matches!(bytes.get_type(schema), Ok(DataType::Binary))
        {
            return call("octet_length", expr.args).map(PlannerResult::Planned);
        }
        if matches!(expr.func.name(), "concat" | "concat_ws") {
            for argument in &mut expr.args {
                if matches!(argument.get_type(schema), Ok(DataType::Boolean)) {
                    *argument = call("output_text", vec![std::mem::take(argument)])?;
                }
            }
        }
        Ok(PlannerResult::Original(expr))
    }
}

/// Leaves a regular expression to DataFusion's operators only if it is plain text. The optimizer turns those into
/// `LIKE`, `=` or `IN`, which narrow a scan, but it does not escape backslashes.
pub(super) fn replace_regex(expr: &Expr, _: &RewriteContext<'_>) -> Result<Option<Expr>> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
            let flags = match op {
                Operator::RegexMatch | Operator::RegexNotMatch => "",
                Operator::RegexIMatch | Operator::RegexNotIMatch => "i",
                _ => return Ok(None),
            };
            if is_plain_text(right) {
                return Ok(None);
            }

            let arguments = [(**left).clone(), (**right).clone(), lit(flags)].map(|text| cast(text, TEXT));
            let is_match = call("regexp_like", arguments.into())?;
            Ok(Some(if matches!(op, Operator::RegexMatch | Operator::RegexIMatch) {
                is_match
            } else {
                !is_match
            }))
        }
        Expr::ScalarFunction(function) if function.name() == "regexp_like" => {
            Ok(match function.args.as_slice() {
                [text, pattern] if is_plain_text(pattern) => {
                    Some(binary_expr(text.clone(), Operator::RegexMatch, pattern.clone()))
                }
                _ => None,
            })
        }
        _ => Ok(None),
    }
}

/// Replaces a `LIKE` whose pattern may be slow with `LIKE ANY`, which a timeout can stop.
pub(super) fn replace_slow_like(expr: &Expr, _: &RewriteContext<'_>) -> Result<Option<Expr>> {
    let Expr::Like(Like { negated, expr: text, pattern, case_insensitive, .. }) = expr else {
        return Ok(None);
    };
    if constant_text(pattern).is_some_and(|pattern| !is_slow_like(pattern, *case_insensitive)) {
        return Ok(None);
    }

    let operator = match (negated, case_insensitive) {
        (false, false) => Operator::LikeMatch,
        (false, true) => Operator::ILikeMatch,
        (true, false) => Operator::NotLikeMatch,
        (true, true) => Operator::NotILikeMatch,
    };
    let patterns = call("make_array", vec![cast((**pattern).clone(), TEXT)])?;
    call(&any_function_name(operator), vec![cast((**text).clone(), TEXT), patterns]).map(Some)
}

/// Returns the text of a literal, which type coercion may have wrapped in a cast.
fn constant_text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Cast(coercion) if coercion.field.data_type().is_string() => constant_text(&coercion.expr),
        _ => text_literal(expr),
    }
}

/// Returns whether a pattern is a constant with only text, anchors, groups and alternatives, and has no long matches.
fn is_plain_text(pattern: &Expr) -> bool {
    let Some(pattern) = constant_text(pattern) else {
        return false;
    };

    let is_short = |text: &str| text.len() <= MAX_UNCHECKED_PATTERN_BYTES;
    let is_list = pattern.matches('(').count() <= 1 && pattern.split('|').all(is_short);
    if !is_short(pattern) && !is_list {
        return false;
    }

    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        let is_plain = match character {
            '\\' => characters.next().is_some_and(|escaped| ".[]{}()?*+|^$-/".contains(escaped)),
            _ => !".[{?*+".contains(character),
        };
        if !is_plain {
            return false;
        }
    }
    true
}
