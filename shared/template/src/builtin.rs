//! The functions that are predefined in Go's templates.

mod compare;
mod time;

use std::cmp::Ordering;

use self::compare::{checked_compare, equals_any};
use crate::dialect::{
    Dialect, FunctionArgs, FunctionBody, FunctionEnv, FunctionResult, ParameterType, TemplateFunction,
};
use crate::value::{IntKind, Value};
use crate::{escape, print, printf};

const ONE_PARAMETER: &[ParameterType] = &[ParameterType::Raw];
const TWO_PARAMETERS: &[ParameterType] = &[ParameterType::Raw, ParameterType::Raw];

impl<D: Dialect> TemplateFunction<D> {
    /// The functions that every dialect has.
    pub const BUILTINS: &'static [Self] = &[
        Self::intrinsic("and", FunctionBody::ShortCircuit(false)),
        Self::intrinsic("or", FunctionBody::ShortCircuit(true)),
        Self::intrinsic("call", FunctionBody::Indirect),
        Self::new("not", ONE_PARAMETER, |_, args| Ok(Value::Bool(!args.get(0).is_true()))),
        Self::new("len", ONE_PARAMETER, |_, args| Ok(Value::from_usize(length::<D>(args.get(0))?))),
        Self::variadic("index", ONE_PARAMETER, ParameterType::Raw, index::<D>),
        Self::variadic("slice", ONE_PARAMETER, ParameterType::Raw, slice::<D>),
        Self::variadic("print", &[], ParameterType::Any, |env, args| {
            env.text_result(print::join_values(env.builder(), &args.0, print::write_default)?)
        }),
        Self::variadic("println", &[], ParameterType::Any, |env, args| {
            let mut out = env.builder();
            for (position, value) in args.0.iter().enumerate() {
                if position > 0 {
                    out.push(b" ")?;
                }
                print::write_default(&mut out, value)?;
            }
            out.push(b"\n")?;
            env.text_result(out.into_bytes())
        }),
        Self::variadic("printf", &[ParameterType::Text], ParameterType::Any, |env, args| {
            env.text_result(printf::printf(env.builder(), args.text(0), &args.0[1..])?)
        }),
        Self::variadic("html", &[], ParameterType::Any, |env, args| {
            env.text_result(escape::escape_html(&escape_input(env, args)?))
        }),
        Self::variadic("js", &[], ParameterType::Any, |env, args| {
            env.text_result(escape::escape_js(&escape_input(env, args)?, D::JS_ESCAPES_DELETE))
        }),
        Self::variadic("urlquery", &[], ParameterType::Any, |env, args| {
            env.text_result(escape::escape_query(&escape_input(env, args)?))
        }),
        Self::variadic("eq", ONE_PARAMETER, ParameterType::Raw, |_, args| {
            Ok(Value::Bool(equals_any::<D>(args.get(0), &args.0[1..])?))
        }),
        Self::new("ne", TWO_PARAMETERS, |_, args| {
            Ok(Value::Bool(!equals_any::<D>(args.get(0), &args.0[1..])?))
        }),
        Self::new("lt", TWO_PARAMETERS, |_, args| test_order(&args, Ordering::is_lt, false)),
        Self::new("le", TWO_PARAMETERS, |_, args| test_order(&args, Ordering::is_le, false)),
        Self::new("gt", TWO_PARAMETERS, |_, args| test_order(&args, Ordering::is_gt, D::NAN_IS_GREATER)),
        Self::new("ge", TWO_PARAMETERS, |_, args| test_order(&args, Ordering::is_ge, D::NAN_IS_GREATER)),
    ];
}

/// Looks up a function among the built-ins and in the dialect's table.
pub(crate) fn find_function<D: Dialect>(name: &str) -> Option<&'static TemplateFunction<D>> {
    TemplateFunction::<D>::find(&[TemplateFunction::<D>::BUILTINS], name).or_else(|| D::find_function(name))
}

/// Tests the order of two arguments. Returns `if_nan` if either is NaN.
fn test_order(args: &FunctionArgs<'_>, test: fn(Ordering) -> bool, if_nan: bool) -> FunctionResult<'static> {
    Ok(Value::Bool(checked_compare(args.get(0), args.get(1))?.map_or(if_nan, test)))
}

/// Returns the input of an escaping function: its arguments, printed as an action would print them.
fn escape_input<D: Dialect>(env: &FunctionEnv<'_, D>, mut args: FunctionArgs<'_>) -> Result<Vec<u8>, String> {
    for value in args.0.iter_mut().filter(|value| value.is_nil()) {
        *value = Value::text("<no value>");
    }
    print::join_values(env.builder(), &args.0, print::write_action_value)
}

fn length<D: Dialect>(value: &Value<'_>) -> Result<usize, String> {
    match value {
        Value::Text(text) | Value::Html(text) => Ok(text.len()),
        Value::List(list) => Ok(list.items.borrow().len()),
        Value::Map(map) => Ok(map.entries.len()),
        Value::Nil if !D::ERROR_STYLE.is_loki() => Err("len of nil pointer".into()),
        Value::Missing | Value::Nil => Err("reflect: call of reflect.Value.Type on zero Value".into()),
        other => Err(format!("len of type {}", pointee_type(other))),
    }
}

/// Returns the name of the value's type after dereferencing pointers.
fn pointee_type(value: &Value<'_>) -> &'static str {
    value.type_name().trim_start_matches('*')
}

/// Converts `index` to a position in `0..=length`.
fn checked_index(index: &Value<'_>, length: usize) -> Result<usize, String> {
    let index = match index {
        Value::Int(index, _) => *index,
        Value::Missing | Value::Nil => return Err("cannot index slice/array with nil".into()),
        other => return Err(format!("cannot index slice/array with type {}", other.type_name())),
    };
    let position = usize::try_from(index).ok().filter(|&position| position <= length);
    position.ok_or_else(|| format!("index out of range: {index}"))
}

/// Converts `index` to a position in `0..length`. `container` names the indexed type in the error.
fn element_position<D: Dialect>(index: &Value<'_>, length: usize, container: &str) -> Result<usize, String> {
    match checked_index(index, length)? {
        position if position < length => Ok(position),
        _ if D::ERROR_STYLE.is_loki() => Err(format!("index out of range: {length}")),
        _ => Err(format!("reflect: {container} index out of range")),
    }
}

fn map_key<'v>(index: &'v Value<'_>) -> Result<&'v [u8], String> {
    match index {
        Value::Text(key) => Ok(&key[..]),
        Value::Missing | Value::Nil => Err("value is nil; should be of type string".into()),
        other => Err(format!("value has type {}; should be string", other.type_name())),
    }
}

fn index<'a, D: Dialect>(env: &FunctionEnv<'a, D>, mut args: FunctionArgs<'a>) -> FunctionResult<'a> {
    let mut item = args.take(0);
    if item.is_nil() {
        return Err("index of untyped nil".into());
    }
    for index in &args.0[1..] {
        item = match &item {
            Value::Text(text) | Value::Html(text) => {
                let position = element_position::<D>(index, text.len(), "string")?;
                Value::Int(i64::from(text[position]), IntKind::Byte)
            }
            Value::List(list) => {
                let items = list.items.borrow();
                items[element_position::<D>(index, items.len(), "slice")?].clone()
            }
            Value::Map(map) => map.get(map_key(index)?),
            Value::Labels => {
                Value::text(D::label(env, std::str::from_utf8(map_key(index)?).unwrap_or_default()))
            }
            Value::Missing | Value::Nil => return Err("index of nil pointer".into()),
            other => return Err(format!("can't index item of type {}", pointee_type(other))),
        };
    }
    Ok(item)
}

fn slice<'a, D: Dialect>(env: &FunctionEnv<'a, D>, mut args: FunctionArgs<'a>) -> FunctionResult<'a> {
    let item = args.take(0);
    let indexes = &args.0[1..];
    if item.is_nil() {
        return Err("slice of untyped nil".into());
    }
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()));
    }
    let (length, element_cost) = match &item {
        Value::Text(_) | Value::Html(_) if indexes.len() == 3 => {
            return Err("cannot 3-index slice a string".into());
        }
        Value::Text(text) | Value::Html(text) => (text.len(), usize::from(D::SHARES_TEXT)),
        Value::List(list) => (list.items.borrow().len(), D::LIMITS.slice_element_cost),
        other => return Err(format!("can't slice item of type {}", pointee_type(other))),
    };
    let mut bounds = [0, length, length];
    for (slot, index) in bounds.iter_mut().zip(indexes) {
        *slot = checked_index(index, length)?;
    }
    let [start, end, limit] = bounds;
    for (first, second) in [(start, end), (end, limit)] {
        if first > second {
            return Err(format!("invalid slice index: {first} > {second}"));
        }
    }
    env.budget.spend((end - start) * element_cost)?;
    Ok(match item {
        Value::Text(text) => Value::Text(text.slice(start..end)),
        Value::Html(text) => Value::Html(text.slice(start..end)),
        Value::List(list) => {
            let items = list.items.borrow()[start..end].to_vec();
            Value::list(list.type_name, items)
        }
        other => other,
    })
}
