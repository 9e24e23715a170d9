//! The functions, operators and casts for which DataFusion has no implementation or differs from PostgreSQL.
//!
//! Each area lists its [`Overload`]s in a table. The overloads with the same name form one SQL function, which
//! falls back to DataFusion's function of that name for other argument types. The planner's `dialect` module
//! turns operators and casts into calls of these functions.
//!
//! The overloads named `cast_to_TYPE` replace Arrow's cast from their argument's type to `TYPE`.

pub mod array;
mod function;
pub(crate) mod json;
pub mod number;
mod overload;
mod regex;
mod text;
pub mod time;
mod types;
mod value;
pub mod zone;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::ScalarUDF;

use function::OverloadedFunction;
pub use overload::{BatchKernel, BatchResult, CallContext, Overload, RowKernel};
pub use types::SqlType;
pub use value::{Input, ListInput, Output};

const CAST_PREFIX: &str = "cast_to_";
/// The prefix of the variant of a cast that returns NULL instead of an error.
const TRY_PREFIX: &str = "try_";

const TABLES: &[&[Overload]] = &[
    array::FUNCTIONS,
    json::FUNCTIONS,
    regex::FUNCTIONS,
    text::FORMAT,
    text::FUNCTIONS,
    time::CASTS,
    time::OPERATORS,
    time::FUNCTIONS,
    time::EXTRACT,
    time::DATE_PART,
    number::OPERATORS,
    number::CASTS,
    number::FUNCTIONS,
    number::NULL_COUNTS,
];

/// The overloads of each function.
static OVERLOADS: LazyLock<BTreeMap<&str, Vec<&Overload>>> = LazyLock::new(|| {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for overload in TABLES.iter().copied().flatten() {
        groups.entry(overload.name).or_default().push(overload);
    }
    groups
});

/// Adds this module's functions to DataFusion's `functions`, and replaces those with the same names.
pub(crate) fn add_functions(functions: &mut Vec<Arc<ScalarUDF>>) {
    functions.extend(array::any_functions());

    for (name, overloads) in OVERLOADS.iter() {
        let position = functions.iter().position(|function| function.name() == *name);
        let fallback = position.map(|position| functions.swap_remove(position));
        functions.push(OverloadedFunction::new(name, overloads, fallback).into_udf());

        if name.starts_with(CAST_PREFIX) {
            let function = OverloadedFunction::new(&format!("{TRY_PREFIX}{name}"), overloads, None);
            functions.push(function.ignoring_errors().into_udf());
        }
    }
}

/// Returns the overload of a function that takes these types with at most a change of width or unit.
#[must_use]
pub fn find_overload(name: &str, types: &[DataType]) -> Option<&'static Overload> {
    let accepts = |overload: &&Overload| overload.accepts_without_conversion(types);
    OVERLOADS.get(name)?.iter().copied().find(accepts)
}

/// Returns the name of the function that replaces a cast, and its overload.
#[must_use]
pub fn find_cast(from: &DataType, to: &DataType, is_try: bool) -> Option<(String, &'static Overload)> {
    let name = format!("{CAST_PREFIX}{}", SqlType::from_arrow(to)?.name());
    let overload = find_overload(&name, std::slice::from_ref(from))?;
    Some((if is_try { format!("{TRY_PREFIX}{name}") } else { name }, overload))
}
