//! The functions that Go's templates have by themselves.

use std::cell::RefCell;
use std::rc::Rc;

use crate::budget::Builder;
use crate::compare::{equal, order};
use crate::functions::{Args, Env, Function, Kind};
use crate::value::{Datum, Whole};
use crate::{escape, print, printf};

const RAW: &[Kind] = &[Kind::Raw];
const TWO: &[Kind] = &[Kind::Raw, Kind::Raw];

pub(crate) static TABLE: &[Function] = &[
    // These three are evaluated where their arguments are.
    Function::open("and", RAW, Kind::Raw, |_, args| Ok(args.get(0).clone())),
    Function::open("or", RAW, Kind::Raw, |_, args| Ok(args.get(0).clone())),
    Function::open("call", RAW, Kind::Raw, |_, args| Ok(args.get(0).clone())),
    Function::new("not", RAW, |_, args| Ok(Datum::Bool(!args.get(0).is_true()))),
    Function::new("len", RAW, |_, args| length(args.get(0)).map(Datum::size)),
    Function::open("index", RAW, Kind::Raw, |_, args| index(args)),
    Function::open("slice", RAW, Kind::Raw, slice),
    Function::open("print", &[], Kind::Any, |env, args| env.text(print::joined(&args.0, print::value)?)),
    Function::open("println", &[], Kind::Any, |env, args| {
        let mut out = Builder::default();
        for (index, value) in args.0.iter().enumerate() {
            if index > 0 {
                out.push(b" ")?;
            }
            print::value(&mut out, value)?;
        }
        out.push(b"\n")?;
        env.text(out.0)
    }),
    Function::open("printf", &[Kind::Text], Kind::Any, |env, args| env.text(printf::printf(args)?)),
    Function::open("html", &[], Kind::Any, |env, args| env.text(escape::html(&written(args)?))),
    Function::open("js", &[], Kind::Any, |env, args| env.text(escape::js(&written(args)?))),
    Function::open("urlquery", &[], Kind::Any, |env, args| env.text(escape::url(&written(args)?))),
    Function::open("eq", RAW, Kind::Raw, |_, args| equal(args.get(0), &args.0[1..]).map(Datum::Bool)),
    Function::new("ne", TWO, |_, args| Ok(Datum::Bool(!equal(args.get(0), &args.0[1..])?))),
    Function::new("lt", TWO, |_, args| {
        Ok(Datum::Bool(order(args.get(0), args.get(1))?.is_some_and(|o| o.is_lt())))
    }),
    Function::new("le", TWO, |_, args| {
        Ok(Datum::Bool(order(args.get(0), args.get(1))?.is_some_and(|o| o.is_le())))
    }),
    // Where there is no order, as with NaN, Go takes the opposite of the two above.
    Function::new("gt", TWO, |_, args| {
        Ok(Datum::Bool(order(args.get(0), args.get(1))?.is_none_or(|o| o.is_gt())))
    }),
    Function::new("ge", TWO, |_, args| {
        Ok(Datum::Bool(order(args.get(0), args.get(1))?.is_none_or(|o| o.is_ge())))
    }),
];

/// The arguments as actions write them.
fn written(args: &Args) -> Result<Vec<u8>, String> {
    let text = |value: &Datum| {
        if value.is_nothing() { Datum::text("<no value>") } else { value.clone() }
    };
    print::joined(&args.0.iter().map(text).collect::<Vec<_>>(), print::written)
}

fn length(value: &Datum) -> Result<usize, String> {
    Ok(match value {
        Datum::Text(text) | Datum::Html(text) => text.len(),
        Datum::Labels(map) => map.len(),
        Datum::Arguments(arguments) => arguments.values.len(),
        Datum::Samples(samples) => samples.borrow().len(),
        Datum::Floats(floats) => floats.len(),
        Datum::Missing => return Err("reflect: call of reflect.Value.Type on zero Value".into()),
        Datum::Nil => return Err("len of nil pointer".into()),
        other => return Err(format!("len of type {}", pointed_type(other))),
    })
}

/// The type that is left when pointers are followed.
fn pointed_type(value: &Datum) -> &'static str {
    value.type_name().trim_start_matches('*')
}

/// A place in a list or a text, or its end.
fn place(index: &Datum, length: usize) -> Result<usize, String> {
    let index = match index {
        Datum::Whole(index, _) => *index,
        Datum::Missing | Datum::Nil => return Err("cannot index slice/array with nil".into()),
        other => return Err(format!("cannot index slice/array with type {}", other.type_name())),
    };
    let place = usize::try_from(index).ok().filter(|&place| place <= length);
    place.ok_or_else(|| format!("index out of range: {index}"))
}

/// What is at a place. Go notices late that there is nothing at the end.
fn at<T: Clone>(items: &[T], index: &Datum, what: &str) -> Result<T, String> {
    let item = items.get(place(index, items.len())?).cloned();
    item.ok_or_else(|| format!("reflect: {what} index out of range"))
}

fn index(args: &Args) -> Result<Datum, String> {
    let mut item = args.get(0).clone();
    if item.is_nothing() {
        return Err("index of untyped nil".into());
    }
    for index in &args.0[1..] {
        let named = || match index {
            Datum::Text(name) => Ok(crate::value::characters(name)),
            Datum::Missing | Datum::Nil => Err("value is nil; should be of type string".to_owned()),
            other => Err(format!("value has type {}; should be string", other.type_name())),
        };
        item = match &item {
            Datum::Text(text) | Datum::Html(text) => {
                Datum::Whole(at(text, index, "string")?.into(), Whole::Byte)
            }
            Datum::Floats(floats) => Datum::Float(at(floats, index, "slice")?),
            Datum::Samples(samples) => Datum::Row(at(&samples.borrow(), index, "slice")?),
            Datum::Labels(map) => Datum::text(map.get(&*named()?).map_or("", String::as_str)),
            Datum::Arguments(arguments) => arguments.values.get(&*named()?).cloned().unwrap_or(Datum::Nil),
            Datum::Missing | Datum::Nil => return Err("index of nil pointer".into()),
            other => return Err(format!("can't index item of type {}", pointed_type(other))),
        };
    }
    Ok(item)
}

fn slice(env: &Env<'_>, args: &Args) -> Result<Datum, String> {
    let (item, indexes) = (args.get(0), &args.0[1..]);
    if item.is_nothing() {
        return Err("slice of untyped nil".into());
    }
    if indexes.len() > 3 {
        return Err(format!("too many slice indexes: {}", indexes.len()));
    }
    let length = match item {
        Datum::Text(_) | Datum::Html(_) if indexes.len() == 3 => {
            return Err("cannot 3-index slice a string".into());
        }
        Datum::Text(_) | Datum::Html(_) | Datum::Samples(_) | Datum::Floats(_) => length(item)?,
        other => return Err(format!("can't slice item of type {}", pointed_type(other))),
    };
    let mut range = [0, length, length];
    for (bound, index) in range.iter_mut().zip(indexes) {
        *bound = place(index, length)?;
    }
    let [begin, end, limit] = range;
    for (first, second) in [(begin, end), (end, limit)] {
        if first > second {
            return Err(format!("invalid slice index: {first} > {second}"));
        }
    }
    env.budget.spend(end - begin)?;
    Ok(match item {
        Datum::Text(text) => Datum::text(&text[begin..end]),
        Datum::Html(text) => Datum::Html(text[begin..end].into()),
        Datum::Floats(floats) => Datum::Floats(floats[begin..end].into()),
        Datum::Samples(samples) => {
            let part = samples.borrow()[begin..end].to_vec();
            Datum::Samples(Rc::new(RefCell::new(part)))
        }
        other => other.clone(),
    })
}
