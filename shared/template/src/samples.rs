//! Functions for the results of queries, and `args`.

use std::cell::RefCell;
use std::rc::Rc;

use crate::Sample;
use crate::budget::QUERY;
use crate::functions::{Args, Env, Function, Kind};
use crate::value::{Arguments, Datum, Row, characters};

/// How deep `args` may lie in each other.
const MAX_DEPTH: usize = 50;

pub(crate) static TABLE: &[Function] = &[
    Function::new("query", &[Kind::Text], query),
    Function::new("first", &[Kind::Samples], |_, args| match args.get(0) {
        Datum::Samples(samples) if !samples.borrow().is_empty() => {
            Ok(Datum::Row(Rc::clone(&samples.borrow()[0])))
        }
        _ => Err("first() called on vector with no elements".into()),
    }),
    Function::new("label", &[Kind::Text, Kind::Row], |env, args| {
        env.text(label(args.row(1)?, &characters(args.text(0))))
    }),
    Function::new("value", &[Kind::Row], |_, args| Ok(args.row(0)?.value.clone())),
    Function::new("strvalue", &[Kind::Row], |env, args| env.text(label(args.row(0)?, "__value__"))),
    Function::new("sortByLabel", &[Kind::Text, Kind::Samples], |env, args| {
        let name = characters(args.text(0));
        if let Datum::Samples(samples) = args.get(1) {
            let mut samples = samples.borrow_mut();
            env.budget.spend(samples.len().saturating_mul(16))?;
            samples.sort_by(|one, other| label(one, &name).cmp(label(other, &name)));
        }
        Ok(args.get(1).clone())
    }),
    Function::open("args", &[], Kind::Any, arguments),
];

fn label<'r>(row: &'r Row, name: &str) -> &'r str {
    row.labels.get(name).map_or("", String::as_str)
}

/// Arguments that hold others are freed and printed from the outside in, which must not take all of the stack.
fn arguments(_: &Env<'_>, args: &Args) -> Result<Datum, String> {
    let depth = |value: &Datum| if let Datum::Arguments(inner) = value { inner.depth } else { 0 };
    let depth = 1 + args.0.iter().map(depth).max().unwrap_or_default();
    if depth > MAX_DEPTH {
        return Err(format!("arguments are nested more than {MAX_DEPTH} deep"));
    }
    let named = args.0.iter().enumerate().map(|(index, value)| (format!("arg{index}"), value.clone()));
    Ok(Datum::Arguments(Rc::new(Arguments { values: named.collect(), depth })))
}

fn query(env: &Env<'_>, args: &Args) -> Result<Datum, String> {
    env.budget.spend(QUERY)?;
    let samples = (env.data.query)(&characters(args.text(0)))?;
    let size = |sample: &Sample| {
        64 + sample.labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    };
    env.budget.spend(samples.iter().map(size).sum())?;
    let rows = samples
        .into_iter()
        .map(|Sample { labels, value }| Rc::new(Row { labels: Rc::new(labels), value: value.into() }));
    Ok(Datum::Samples(Rc::new(RefCell::new(rows.collect()))))
}
