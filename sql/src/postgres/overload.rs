//! One signature of a function, with its implementation.

use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::Result;
use datafusion::logical_expr::ColumnarValue;
use jiff::tz::TimeZone;

use super::types::{SAME_TYPE_COST, SqlType};
use super::value::{Input, Output};

/// The number of distinct patterns that [`CallContext::parse_once`] keeps.
const MAX_PARSED_TEXTS: usize = 64;

/// Computes the result of one row.
pub type RowKernel = for<'a> fn(&[Input<'a>], &CallContext<'_>) -> Result<Output<'a>>;
/// Computes the results of a whole batch, or returns `None` to leave the batch to the [`RowKernel`].
pub type BatchKernel = fn(&[ColumnarValue], &CallContext<'_>) -> BatchResult;
/// The result of a [`BatchKernel`].
pub type BatchResult = Result<Option<ColumnarValue>>;

/// One signature of a function. [`overloads!`](crate::overloads) creates a table of them.
#[derive(Debug)]
pub struct Overload {
    /// The name of the function.
    pub name: &'static str,
    /// The types of the arguments.
    pub arguments: &'static [SqlType],
    /// Whether the last argument can occur any number of times, including zero.
    pub is_variadic: bool,
    /// The type of the result.
    pub result: SqlType,
    /// The implementation.
    pub row_kernel: RowKernel,
    /// A vectorized implementation, for functions that are often applied to every row of a scan.
    pub batch_kernel: Option<BatchKernel>,
}

impl Overload {
    /// Returns the declared type of each of `count` arguments, or `None` if the count is wrong.
    pub(super) fn argument_types(&self, count: usize) -> Option<impl Iterator<Item = SqlType>> {
        let declared = self.arguments;
        let has_count = if self.is_variadic { count + 1 >= declared.len() } else { count == declared.len() };
        has_count.then(|| (0..count).map(move |index| declared[index.min(declared.len() - 1)]))
    }

    /// Returns the cost of converting arguments for this overload, or `None` if it does not accept them.
    pub(super) fn conversion_cost(&self, types: &[DataType]) -> Option<u32> {
        let pairs = self.argument_types(types.len())?.zip(types);
        pairs.map(|(declared, actual)| declared.conversion_cost(actual)).sum()
    }

    pub(super) fn accepts_without_conversion(&self, types: &[DataType]) -> bool {
        let Some(declared) = self.argument_types(types.len()) else { return false };
        declared.zip(types).all(|(declared, actual)| {
            declared.conversion_cost(actual).is_some_and(|cost| cost <= SAME_TYPE_COST)
        })
    }
}

/// The state that the rows of one batch share.
pub struct CallContext<'a> {
    /// The time zone of the session.
    pub zone: TimeZone,
    /// The arguments' types, which a function needs for arguments of type [`SqlType::Any`].
    pub argument_fields: &'a [FieldRef],
    pub(super) last_parsed: RefCell<Vec<(String, Rc<dyn Any>)>>,
}

impl CallContext<'_> {
    /// Returns the type of the argument at `index`, or `Null` if there is none.
    #[must_use]
    pub fn argument_type(&self, index: usize) -> &DataType {
        self.argument_fields.get(index).map_or(&DataType::Null, |field| field.data_type())
    }

    /// Returns `parse(text)`. The result is reused for other rows with the same text, such as a pattern.
    ///
    /// # Errors
    /// Returns the error of `parse`.
    pub fn parse_once<T: 'static>(&self, text: &str, parse: impl FnOnce(&str) -> Result<T>) -> Result<Rc<T>> {
        let cached =
            self.last_parsed.borrow().iter().rfind(|(key, _)| key == text).map(|(_, value)| Rc::clone(value));
        if let Some(value) = cached.and_then(|value| value.downcast().ok()) {
            return Ok(value);
        }

        let value = Rc::new(parse(text)?);
        let mut parsed = self.last_parsed.borrow_mut();
        parsed.truncate(MAX_PARSED_TEXTS - 1);
        parsed.push((text.to_owned(), Rc::clone(&value) as Rc<dyn Any>));
        Ok(value)
    }
}

/// Creates a table of [`Overload`]s.
///
/// An entry is `"name"(argument: Type, …) -> Type = expression;`, with the variants of [`SqlType`] as types.
/// `[context]` after the name binds the [`CallContext`], and `, batch = kernel` after the expression adds a
/// [`BatchKernel`]. The expression may use `?`, and has any type that converts into an [`Output`]. The result
/// is NULL if an argument is NULL, unless that argument has the type `Any`. If several overloads fit a call
/// equally well, the first one is chosen.
#[macro_export]
macro_rules! overloads {
    ($(
        $name:literal $([$context:ident])? ($($argument:ident: $type:ident),*) -> $result:ident
            = $body:expr $(, batch = $batch:expr)?;
    )*) => {
        &[$($crate::postgres::Overload {
            name: $name,
            arguments: &[$($crate::postgres::SqlType::$type),*],
            is_variadic: false,
            result: $crate::postgres::SqlType::$result,
            row_kernel: |inputs, _context| {
                $(let $context = _context;)?
                let &[$($crate::overloads!(@pattern $type $argument)),*] = inputs else {
                    return Ok($crate::postgres::Output::Null);
                };
                Ok($crate::postgres::Output::from($body))
            },
            batch_kernel: $crate::overloads!(@batch $($batch)?),
        }),*]
    };
    (@batch) => { None };
    (@batch $kernel:expr) => { Some($kernel) };
    (@pattern Any $name:ident) => { $name };
    (@pattern Bool $name:ident) => { $crate::postgres::Input::Bool($name) };
    (@pattern Float4 $name:ident) => { $crate::postgres::Input::Float($name) };
    (@pattern Float8 $name:ident) => { $crate::postgres::Input::Float($name) };
    (@pattern Text $name:ident) => { $crate::postgres::Input::Text($name) };
    (@pattern Bytea $name:ident) => { $crate::postgres::Input::Bytes($name) };
    (@pattern Interval $name:ident) => { $crate::postgres::Input::Interval($name) };
    (@pattern TextArray $name:ident) => { $crate::postgres::Input::List($name) };
    (@pattern Int8Array $name:ident) => { $crate::postgres::Input::List($name) };
    (@pattern $integer:ident $name:ident) => { $crate::postgres::Input::Int($name) };
}
