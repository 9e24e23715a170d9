//! Loki's regular expression functions.

use tricord_template::dialect::{Args, FunctionResult, Kind};
use tricord_template::pattern::replace_all;
use tricord_template::value::Value;

use super::{Env, Function};

const THREE: &[Kind] = &[Kind::Regex, Kind::Text, Kind::Text];

pub(super) static TABLE: &[Function] = &[
    Function::new("regexReplaceAll", THREE, |env, args| replace(env, &args, true)),
    Function::new("regexReplaceAllLiteral", THREE, |env, args| replace(env, &args, false)),
    Function::new("count", &[Kind::Regex, Kind::Text], |env, args| {
        let regex = env.regex(args.get(0))?;
        let count = regex.find_iter(args.text(1)).count();
        Ok(Value::size(count))
    }),
];

fn replace(env: &Env<'_>, args: &Args<'_>, expands: bool) -> FunctionResult<'static> {
    let regex = env.regex(args.get(0))?;
    env.text(replace_all(env.builder(), &regex, args.text(1), args.text(2), expands)?)
}
