//! The functions of Alertmanager 0.34. Those that Prometheus also has come from the engine.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tricord_template::dialect::ParameterType::{Any, Named, Text, Time};
use tricord_template::dialect::{FunctionArgs, FunctionResult};
use tricord_template::escape::unescape_query;
use tricord_template::text::to_str_lossy;
use tricord_template::time::{self, GoTime};
use tricord_template::to_title_case;
use tricord_template::value::{IntKind, MapEntries, Value};

use super::data::{self, STRINGS_TYPE};
use super::dialect::{Env, Function};
use super::json;
use super::provenance::to_element;

const LIST_TYPE: &str = "[]interface {}";
/// The maximum nesting of lists and maps. Printing and dropping them is recursive.
const MAX_NESTING: usize = 50;

/// Looks up a function that is not a built-in.
pub(super) fn find(name: &str) -> Option<&'static Function> {
    if name == "humanizeDuration" {
        return Function::find(&[Function::HUMANIZE_FUNCTIONS], name);
    }
    let tables = [Function::TEXT_FUNCTIONS, Function::PATTERN_FUNCTIONS, STRINGS, TIMES, COLLECTIONS];
    Function::find(&tables, name)
}

/// Looks up a method of a time or duration. Unlike in other dialects, `.Local` is not always UTC.
pub(super) fn find_time_method(receiver: &Value<'_>, name: &str) -> Option<&'static Function> {
    match (receiver, name) {
        (Value::Time(_), "Local") => Some(&LOCAL_METHOD),
        _ => Function::find_time_method(receiver, name),
    }
}

static LOCAL_METHOD: Function =
    Function::new("Local", &[], |env, args| Ok(to_local_time(env, args.time(0).timestamp)));

static STRINGS: &[Function] = &[
    // Unlike Prometheus, Alertmanager converts the rest of each word to lowercase.
    Function::new("title", &[Text], |env, args| {
        env.text_result(to_title_case(&to_str_lossy(args.text(0)).to_lowercase()))
    }),
    Function::new("trimSpace", &[Text], |env, args| env.text_result(to_str_lossy(args.text(0)).trim())),
    Function::new("join", &[Text, Named(STRINGS_TYPE)], |env, args| {
        data::join(env, args.get(1), args.text(0))
    }),
    // The dialect marks the result as a URL.
    Function::new("safeUrl", &[Text], |env, args| env.text_result(args.text(0))),
    Function::new("urlUnescape", &[Text], |env, args| env.text_result(unescape_query(args.text(0))?)),
    Function::new("base64encode", &[Text], |env, args| env.text_result(URL_SAFE.encode(args.text(0)))),
    Function::new("base64decode", &[Text], |env, args| {
        env.text_result(URL_SAFE.decode(args.text(0)).map_err(|_| "illegal base64 data")?)
    }),
    Function::new("toJson", &[Any], |env, args| env.text_result(json::to_json(env.builder(), args.get(0))?)),
    // Routes have no labels in Tricord, and a missing label is empty.
    Function::new("routeLabels", &[Text], |_, _| Ok(Value::text(""))),
];

static TIMES: &[Function] = &[
    Function::new("now", &[], |env, _| Ok(to_local_time(env, env.context.now.timestamp()))),
    Function::new("since", &[Time], |env, args| {
        let ns = env.context.now.timestamp().duration_since(args.time(0).timestamp).as_nanos();
        Ok(Value::Int(ns.clamp(i64::MIN.into(), i64::MAX.into()) as i64, IntKind::Duration))
    }),
    Function::new("date", &[Text, Time], |env, args| {
        env.text_result(args.time(1).format(&to_str_lossy(args.text(0))))
    }),
    Function::new("tz", &[Text, Time], |env, args| {
        let zone = match &*to_str_lossy(args.text(0)) {
            "" | "UTC" => TimeZone::UTC,
            "Local" => env.context.now.time_zone().clone(),
            name => TimeZone::get(name).map_err(|_| format!("unknown time zone {name}"))?,
        };
        Ok(Value::Time(GoTime::from_timestamp_in_zone(args.time(1).timestamp, &zone)))
    }),
    Function::new("toDate", &[Text, Text], |_, args| {
        Ok(Value::Time(parse_time(&args).unwrap_or_else(|_| GoTime::zero())))
    }),
    Function::new("mustToDate", &[Text, Text], |_, args| parse_time(&args).map(Value::Time)),
];

static COLLECTIONS: &[Function] = &[
    Function::variadic("stringSlice", &[], Text, |env, args| {
        Ok(Value::list(STRINGS_TYPE, to_elements(env, &args.0)?))
    }),
    Function::variadic("list", &[], Any, |env, args| Ok(Value::list(LIST_TYPE, to_elements(env, &args.0)?))),
    Function::variadic("append", &[Named(LIST_TYPE)], Any, |env, args| {
        let mut items = data::elements(args.get(0));
        // A low cost per element lets a loop append once for each of 10,000 alerts.
        env.budget.spend(items.len() * 4)?;
        items.extend(to_elements(env, &args.0[1..])?);
        Ok(Value::list(LIST_TYPE, items))
    }),
    Function::variadic("dict", &[], Any, build_dict),
];

fn to_local_time(env: &Env<'_>, timestamp: Timestamp) -> Value<'static> {
    Value::Time(GoTime::from_timestamp_in_zone(timestamp, env.context.now.time_zone()))
}

fn parse_time(args: &FunctionArgs<'_>) -> Result<GoTime, String> {
    let (layout, text) = (to_str_lossy(args.text(0)), to_str_lossy(args.text(1)));
    time::parse(&layout, &text, &TimeZone::UTC)
        .ok_or_else(|| format!("cannot parse time {text:?} as {layout:?}"))
}

fn build_dict<'a>(env: &Env<'a>, args: FunctionArgs<'a>) -> FunctionResult<'a> {
    let mut entries = MapEntries::new();
    for entry in to_elements(env, &args.0)?.chunks(2) {
        match entry {
            [Value::Text(key), value] => entries.insert(key[..].into(), value.clone()),
            [_, _] => return Err("dict keys must be strings".into()),
            _ => return Err("dict requires an even number of arguments".into()),
        };
    }
    Ok(Value::map(entries))
}

/// Converts arguments to the elements of a new list or map.
fn to_elements(env: &Env<'_>, values: &[Value<'_>]) -> Result<Vec<Value<'static>>, String> {
    values.iter().map(|value| check_nesting(env, value, 1).map(|()| to_element(env, value))).collect()
}

/// Fails if `value`, which is inside `depth` lists and maps, is nested too deeply.
fn check_nesting(env: &Env<'_>, value: &Value<'_>, depth: usize) -> Result<(), String> {
    env.budget.spend(size_of::<Value<'_>>())?;
    if depth > MAX_NESTING {
        return Err(format!("lists and maps are nested more than {MAX_NESTING} deep"));
    }
    // Only `list`, `append` and `dict` build values that can contain their own kind.
    match value {
        Value::List(list) if value.type_name() == LIST_TYPE => {
            list.items().iter().try_for_each(|item| check_nesting(env, item, depth + 1))
        }
        Value::Map(map) if !data::has_pairs(value) => {
            map.entries().values().try_for_each(|item| check_nesting(env, item, depth + 1))
        }
        _ => Ok(()),
    }
}
