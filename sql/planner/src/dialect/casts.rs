//! Replaces the casts whose result in Arrow differs from PostgreSQL's.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable};
use tricord_sql::postgres::{self, SqlType};

use super::{RewriteContext, call};

/// Replaces an explicit or implicit cast with the function `cast_to_TYPE`, if that has an overload for it.
pub(super) fn replace_cast(expr: &Expr, context: &RewriteContext<'_>) -> Result<Option<Expr>> {
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) = expr
    else {
        return Ok(None);
    };
    let source = value.get_type(context.schema)?;
    let target = field.data_type();
    let is_try = matches!(expr, Expr::TryCast(_));
    let can_replace = source != *target && postgres::zone::own_zone(&source).is_none();
    let Some((name, overload)) = postgres::find_cast(&source, target, is_try).filter(|_| can_replace) else {
        return Ok(None);
    };

    let argument = match overload.arguments[0] {
        SqlType::Any | SqlType::Interval => (**value).clone(),
        declared => convert((**value).clone(), &source, &declared.arrow_type()),
    };
    Ok(Some(convert(call(&name, vec![argument])?, &overload.result.arrow_type(), target)))
}

/// Changes the width, unit or encoding of a value.
pub(super) fn convert(value: Expr, from: &DataType, to: &DataType) -> Expr {
    if from == to { value } else { Expr::Cast(Cast::new(Box::new(value), to.clone())) }
}
