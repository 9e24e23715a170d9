//! The `query` function, the functions that read its results, and `args`.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::histogram::HistogramObject;
use super::{Function, PrometheusEnv, QuerySample};
use crate::dialect::{FunctionArgs, FunctionResult, ParameterType};
use crate::text::to_str_lossy;
use crate::value::{MapValue, TemplateObject, Value};

/// The maximum nesting of `args` results. Printing and dropping them is recursive.
const MAX_ARGS_DEPTH: usize = 50;
/// The bytes that one query deducts from the work budget, which therefore allows 1,024 queries.
const QUERY_COST: usize = 64 << 10;

const RESULT_TYPE: &str = "template.queryResult";
const SAMPLE_TYPE: &str = "*template.sample";
const RESULT_PARAMETER: ParameterType = ParameterType::Named(RESULT_TYPE);
const SAMPLE_PARAMETER: ParameterType = ParameterType::Named(SAMPLE_TYPE);

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new("query", &[ParameterType::Text], run_query),
    Function::new("first", &[RESULT_PARAMETER], |_, args| match args.get(0) {
        Value::List(samples) if !samples.items.borrow().is_empty() => Ok(samples.items.borrow()[0].clone()),
        _ => Err("first() called on vector with no elements".into()),
    }),
    Function::new("label", &[ParameterType::Text, SAMPLE_PARAMETER], |env, args| {
        env.text_result(expect_sample(args.get(1))?.label(args.text(0)))
    }),
    Function::new("value", &[SAMPLE_PARAMETER], |_, args| Ok(expect_sample(args.get(0))?.value.clone())),
    Function::new("strvalue", &[SAMPLE_PARAMETER], |env, args| {
        env.text_result(expect_sample(args.get(0))?.label(b"__value__"))
    }),
    Function::new("sortByLabel", &[ParameterType::Text, RESULT_PARAMETER], |env, args| {
        if let Value::List(samples) = args.get(1) {
            let mut samples = samples.items.borrow_mut();
            env.budget.spend(samples.len().saturating_mul(16))?;
            let name = args.text(0);
            samples.sort_by(|left, right| sort_key(left, name).cmp(sort_key(right, name)));
        }
        Ok(args.get(1).clone())
    }),
    Function::variadic("args", &[], ParameterType::Any, build_args_map),
];

/// An element of a query result.
#[derive(Debug)]
struct SampleObject {
    labels: Value<'static>,
    value: Value<'static>,
}

impl SampleObject {
    /// Returns the value of a label, which is empty if the label is missing.
    fn label(&self, name: &[u8]) -> &[u8] {
        let Value::Map(labels) = &self.labels else { return &[] };
        labels.entries.get(name).map(|value| value.bytes()).unwrap_or_default()
    }
}

impl TemplateObject for SampleObject {
    fn type_name(&self) -> &'static str {
        SAMPLE_TYPE
    }

    fn field(&self, name: &str) -> Option<(Value<'static>, bool)> {
        match name {
            "Labels" => Some((self.labels.clone(), false)),
            "Value" => Some((self.value.clone(), true)),
            _ => None,
        }
    }

    fn printed_fields(&self) -> &'static [&'static str] {
        &["Labels", "Value"]
    }
}

pub(super) fn label_map(labels: &BTreeMap<String, String>) -> Value<'static> {
    let entries = labels
        .iter()
        .map(|(name, value)| (Box::<[u8]>::from(name.as_bytes()), Value::shared_text(value.as_bytes())));
    Value::string_map(entries.collect())
}

pub(super) fn sample_value(value: tricord_model::SampleValue) -> Value<'static> {
    match value {
        tricord_model::SampleValue::Float(value) => Value::Float(value),
        tricord_model::SampleValue::Histogram(histogram) => {
            Value::Object(Rc::new(HistogramObject(histogram)))
        }
    }
}

/// Returns a sample argument. Nil passes the type check and fails here, as in Go.
fn expect_sample<'v>(argument: &'v Value<'_>) -> Result<&'v SampleObject, String> {
    let sample = argument.as_object::<SampleObject>();
    sample.ok_or_else(|| "runtime error: invalid memory address or nil pointer dereference".to_owned())
}

fn sort_key<'v>(sample: &'v Value<'_>, label: &[u8]) -> &'v [u8] {
    sample.as_object::<SampleObject>().map(|sample| sample.label(label)).unwrap_or_default()
}

fn build_args_map<'a>(_: &PrometheusEnv<'a>, args: FunctionArgs<'a>) -> FunctionResult<'a> {
    let depths = args.0.iter().map(|value| if let Value::Map(inner) = value { inner.depth } else { 0 });
    let depth = 1 + depths.max().unwrap_or_default();
    if depth > MAX_ARGS_DEPTH {
        return Err(format!("arguments are nested more than {MAX_ARGS_DEPTH} deep"));
    }
    let entries = args
        .0
        .iter()
        .enumerate()
        .map(|(index, value)| (format!("arg{index}").into_bytes().into_boxed_slice(), value.to_static()));
    Ok(Value::Map(Rc::new(MapValue { entries: entries.collect(), is_string_map: false, depth })))
}

fn run_query<'a>(env: &PrometheusEnv<'a>, args: FunctionArgs<'a>) -> FunctionResult<'a> {
    env.budget.spend(QUERY_COST)?;
    let samples = (env.context.query)(&to_str_lossy(args.text(0)))?;
    let size = |sample: &QuerySample| {
        64 + sample.labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    };
    env.budget.spend(samples.iter().map(size).sum())?;
    let objects = samples.into_iter().map(|QuerySample { labels, value }| {
        Value::Object(Rc::new(SampleObject { labels: label_map(&labels), value: sample_value(value) }))
    });
    Ok(Value::list(RESULT_TYPE, objects.collect()))
}
