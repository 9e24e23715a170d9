//! The methods of times, lengths of time and histograms.

use tricord_promql::histogram::test_expression;

use crate::functions::{Function, Kind, span as to_span};
use crate::time::Moment;
use crate::value::{Datum, Whole};
use crate::{layout, print, span};

/// The method of a value, if it has one of this name.
pub(crate) fn find(value: &Datum, name: &str) -> Option<&'static Function> {
    let table = match value {
        Datum::Time(_) | Datum::TimePointer(_) => TIME,
        Datum::SpanPointer(_) | Datum::Whole(_, Whole::Span) => SPAN,
        Datum::Whole(_, Whole::Month | Whole::Weekday) => NAMED,
        Datum::Histogram(_) => HISTOGRAM,
        _ => &[],
    };
    table.iter().find(|method| method.name == name)
}

/// A number of the clock or the calendar.
fn part(value: impl Into<i64>) -> Result<Datum, String> {
    Ok(Datum::int(value.into()))
}

/// Time since the Unix epoch in units of so many nanoseconds.
fn since_epoch(time: Moment, unit: i128) -> Result<Datum, String> {
    // Where it does not fit, Go's number overflows in the same way.
    Ok(Datum::Whole(time.nanoseconds().div_euclid(unit) as i64, Whole::Int64))
}

fn is(value: bool) -> Result<Datum, String> {
    Ok(Datum::Bool(value))
}

const STRING: Function = Function::new("String", &[], |env, args| env.text(print::shown(args.get(0))?));

static TIME: &[Function] = &[
    Function::new("Format", &[Kind::Text], |env, args| {
        env.text(layout::format(args.time(0), &crate::value::characters(args.text(1))))
    }),
    STRING,
    Function::new("Unix", &[], |_, args| since_epoch(args.time(0), 1_000_000_000)),
    Function::new("UnixMilli", &[], |_, args| since_epoch(args.time(0), 1_000_000)),
    Function::new("UnixMicro", &[], |_, args| since_epoch(args.time(0), 1_000)),
    Function::new("UnixNano", &[], |_, args| since_epoch(args.time(0), 1)),
    Function::new("Year", &[], |_, args| part(args.time(0).civil().year())),
    Function::new("Month", &[], |_, args| {
        Ok(Datum::Whole(args.time(0).civil().month().into(), Whole::Month))
    }),
    Function::new("Day", &[], |_, args| part(args.time(0).civil().day())),
    Function::new("Weekday", &[], |_, args| {
        let day = args.time(0).civil().weekday().to_sunday_zero_offset();
        Ok(Datum::Whole(day.into(), Whole::Weekday))
    }),
    Function::new("YearDay", &[], |_, args| part(args.time(0).civil().date().day_of_year())),
    Function::new("Hour", &[], |_, args| part(args.time(0).civil().hour())),
    Function::new("Minute", &[], |_, args| part(args.time(0).civil().minute())),
    Function::new("Second", &[], |_, args| part(args.time(0).civil().second())),
    Function::new("Nanosecond", &[], |_, args| part(args.time(0).civil().subsec_nanosecond())),
    Function::new("IsZero", &[], |_, args| is(args.time(0).is_zero())),
    Function::new("IsDST", &[], |_, _| is(false)),
    // Where rules are evaluated, local time is UTC.
    Function::new("UTC", &[], |_, args| Ok(Datum::Time(args.time(0)))),
    Function::new("Local", &[], |_, args| Ok(Datum::Time(args.time(0)))),
    Function::new("Add", &[Kind::Span], |_, args| Ok(Datum::Time(args.time(0).after(args.whole(1))?))),
    Function::new("AddDate", &[Kind::Int, Kind::Int, Kind::Int], |_, args| {
        Ok(Datum::Time(args.time(0).shifted(args.whole(1), args.whole(2), args.whole(3))?))
    }),
    Function::new("Sub", &[Kind::Time], |_, args| Ok(to_span(args.time(0).since(args.time(1))))),
    Function::new("Before", &[Kind::Time], |_, args| is(args.time(0) < args.time(1))),
    Function::new("After", &[Kind::Time], |_, args| is(args.time(0) > args.time(1))),
    Function::new("Equal", &[Kind::Time], |_, args| is(args.time(0) == args.time(1))),
    Function::new("Compare", &[Kind::Time], |_, args| part(args.time(0).cmp(&args.time(1)) as i8)),
    Function::new("Truncate", &[Kind::Span], |_, args| {
        let (time, step) = (args.time(0), args.whole(1));
        Ok(Datum::Time(if step <= 0 { time } else { time.after(-time.behind(step))? }))
    }),
    Function::new("Round", &[Kind::Span], |_, args| {
        let (time, step) = (args.time(0), args.whole(1));
        let behind = time.behind(step);
        let down = behind < step - behind;
        Ok(Datum::Time(match step {
            ..=0 => time,
            _ if down => time.after(-behind)?,
            _ => time.after(step - behind)?,
        }))
    }),
    Function::refused("Date", "function Date has 3 return values; should be 1 or 2"),
    Function::refused("Clock", "function Clock has 3 return values; should be 1 or 2"),
    Function::refused(
        "ISOWeek",
        "invalid function signature for ISOWeek: second return value should be error; is int",
    ),
    Function::refused(
        "Zone",
        "invalid function signature for Zone: second return value should be error; is int",
    ),
];

static SPAN: &[Function] = &[
    STRING,
    Function::new("Hours", &[], |_, args| Ok(Datum::Float(span::units(args.whole(0), 3_600_000_000_000)))),
    Function::new("Minutes", &[], |_, args| Ok(Datum::Float(span::units(args.whole(0), 60_000_000_000)))),
    Function::new("Seconds", &[], |_, args| Ok(Datum::Float(span::seconds(args.whole(0))))),
    Function::new("Milliseconds", &[], |_, args| Ok(Datum::Whole(args.whole(0) / 1_000_000, Whole::Int64))),
    Function::new("Microseconds", &[], |_, args| Ok(Datum::Whole(args.whole(0) / 1_000, Whole::Int64))),
    Function::new("Nanoseconds", &[], |_, args| Ok(Datum::Whole(args.whole(0), Whole::Int64))),
    Function::new("Abs", &[], |_, args| Ok(to_span(args.whole(0).saturating_abs()))),
    Function::new("Truncate", &[Kind::Span], |_, args| {
        Ok(to_span(span::truncate(args.whole(0), args.whole(1))))
    }),
    Function::new("Round", &[Kind::Span], |_, args| Ok(to_span(span::round(args.whole(0), args.whole(1))))),
];

static NAMED: &[Function] = &[STRING];

static HISTOGRAM: &[Function] = &[
    STRING,
    Function::new("TestExpression", &[], |env, args| match args.get(0) {
        Datum::Histogram(histogram) => env.text(test_expression(histogram)),
        _ => Ok(Datum::Missing),
    }),
    Function::new("UsesCustomBuckets", &[], |_, args| {
        is(matches!(args.get(0), Datum::Histogram(histogram) if histogram.uses_custom_buckets()))
    }),
];
