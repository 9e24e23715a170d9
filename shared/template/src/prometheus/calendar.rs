//! The time functions `now`, `toTime`, `toDuration` and `parseDuration`.

use std::rc::Rc;

use tricord_model::duration::parse_prometheus_duration_ms;
use tricord_model::time_units::NANOS_PER_MS;

use super::Function;
use crate::dialect::ParameterType;
use crate::library::humanize::to_float;
use crate::library::time::{from_seconds, to_int64};
use crate::text::to_str_lossy;
use crate::value::Value;

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new("now", &[], |env, _| Ok(Value::Float(env.context.now_ms as f64 / 1000.0))),
    Function::new("toTime", &[ParameterType::Any], |_, args| {
        Ok(Value::TimePointer(Rc::new(from_seconds(to_float(args.get(0))?)?)))
    }),
    Function::new("toDuration", &[ParameterType::Any], |_, args| {
        Ok(Value::DurationPointer(Rc::new(to_int64(to_float(args.get(0))? * 1e9))))
    }),
    Function::new("parseDuration", &[ParameterType::Text], |_, args| {
        let text = to_str_lossy(args.text(0));
        let (sign, unsigned) = text.strip_prefix('-').map_or((1, &*text), |unsigned| (-1, unsigned));
        let ms = parse_prometheus_duration_ms(unsigned).map_err(|error| error.to_string())?;
        Ok(Value::Float((sign * ms * NANOS_PER_MS) as f64 / 1e9))
    }),
];
