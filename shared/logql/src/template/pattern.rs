//! Loki's regular expression functions.

use tricord_model::{allocation, search_checkpoint};
use tricord_template::dialect::{FunctionArgs, FunctionResult, ParameterType};
use tricord_template::pattern::replace_all;
use tricord_template::value::Value;

use super::{Env, Function};

const REPLACE_ARGS: &[ParameterType] = &[ParameterType::Regex, ParameterType::Text, ParameterType::Text];

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new("regexReplaceAll", REPLACE_ARGS, |env, args| replace(env, &args, true)),
    Function::new("regexReplaceAllLiteral", REPLACE_ARGS, |env, args| replace(env, &args, false)),
    Function::new("count", &[ParameterType::Regex, ParameterType::Text], |env, args| {
        let regex = env.regex(args.get(0))?;
        search_checkpoint(&regex, args.text(1));
        let count = regex.find_iter(args.text(1)).inspect(|_| allocation::stop_if_abandoned()).count();
        Ok(Value::from_usize(count))
    }),
];

fn replace(env: &Env<'_>, args: &FunctionArgs<'_>, expand_groups: bool) -> FunctionResult<'static> {
    let regex = env.regex(args.get(0))?;
    env.text_result(replace_all(env.builder(), &regex, args.text(1), args.text(2), expand_groups, None)?)
}
