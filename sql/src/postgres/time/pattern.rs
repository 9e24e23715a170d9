//! The patterns of `to_char`, `to_timestamp` and `to_date`. A pattern in the style of `strftime` is passed to
//! DataFusion's function of the same name.

use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, exec_err};
use datafusion::functions::datetime;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF};

use crate::postgres::{BatchResult, CallContext, SqlType};

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(super) const WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

const MAX_PATTERN_BYTES: usize = 4_096;
/// A keyword precedes the keywords that are its prefixes.
const KEYWORDS: &str = "A.D. A.M. AD AM B.C. BC CC DAY DDD DD DY D FF1 FF2 FF3 FF4 FF5 FF6 FX HH24 HH12 HH IDDD ID \
    IW IYYY IYY IY I J MI MM MONTH MON MS OF P.M. PM Q RM SSSSS SSSS SS TZH TZM TZ US WW W Y,YYY YYYY YYY YY Y";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LetterCase {
    Upper,
    Lower,
    Capitalized,
}

impl LetterCase {
    /// Converts a text. [`Self::Capitalized`] keeps it as it is.
    pub(super) fn apply(self, text: &str) -> String {
        match self {
            Self::Upper => text.to_ascii_uppercase(),
            Self::Lower => text.to_ascii_lowercase(),
            Self::Capitalized => text.to_owned(),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct PatternField {
    /// The keyword in uppercase.
    pub(super) keyword: &'static str,
    pub(super) case: LetterCase,
    /// Whether the prefix `FM` or `TM` is absent.
    pub(super) is_padded: bool,
    /// The case of the suffix `TH`.
    pub(super) ordinal: Option<LetterCase>,
}

#[derive(Clone, Copy)]
pub(super) enum Token {
    Field(PatternField),
    Literal(char),
    Quoted(char),
}

pub(super) fn tokenize(pattern: &str) -> Result<Vec<Token>> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return exec_err!("the pattern is too long: the limit is {MAX_PATTERN_BYTES} bytes");
    }
    if is_strftime(pattern) {
        return exec_err!("a column cannot mix patterns with % and PostgreSQL's patterns");
    }

    let mut tokens = Vec::new();
    let mut is_quoted = false;
    let mut characters = pattern.chars();
    loop {
        if !is_quoted && let Some((field, rest)) = read_field(characters.as_str()) {
            tokens.push(Token::Field(field));
            characters = rest.chars();
            continue;
        }
        match characters.next() {
            None => return Ok(tokens),
            Some('"') => is_quoted = !is_quoted,
            Some('\\') if is_quoted || characters.as_str().starts_with('"') => {
                tokens.push(Token::Quoted(characters.next().unwrap_or('\\')));
            }
            Some(character) if is_quoted => tokens.push(Token::Quoted(character)),
            Some(character) => tokens.push(Token::Literal(character)),
        }
    }
}

fn read_field(text: &str) -> Option<(PatternField, &str)> {
    let prefix = ["FM", "fm", "TM", "tm"].into_iter().find(|prefix| text.starts_with(prefix));
    let text = &text[prefix.map_or(0, str::len)..];

    let (keyword, case) = KEYWORDS.split(' ').find_map(|keyword| {
        let case = match text.get(..keyword.len()).filter(|start| start.eq_ignore_ascii_case(keyword))? {
            "Day" | "Dy" | "Month" | "Mon" => LetterCase::Capitalized,
            start if start == keyword => LetterCase::Upper,
            start if start == keyword.to_ascii_lowercase() => LetterCase::Lower,
            _ => return None,
        };
        Some((keyword, case))
    })?;

    let rest = &text[keyword.len()..];
    let (ordinal, rest) = match rest.split_at_checked(2) {
        Some(("TH", rest)) => (Some(LetterCase::Upper), rest),
        Some(("th", rest)) => (Some(LetterCase::Lower), rest),
        _ => (None, rest),
    };
    let is_name = case == LetterCase::Capitalized || matches!(keyword, "DAY" | "MONTH");
    let is_padded = prefix.is_none_or(|prefix| prefix.eq_ignore_ascii_case("TM") && !is_name);
    Some((PatternField { keyword, case, is_padded, ordinal }, rest))
}

/// Returns whether a pattern has a `strftime` specifier, or names one of DataFusion's formats for durations.
fn is_strftime(pattern: &str) -> bool {
    let starts_specifier =
        |character: char| character.is_ascii_alphanumeric() || "-_.:#+".contains(character);
    matches!(pattern, "pretty" | "ISO8601")
        || pattern.split('%').skip(1).any(|rest| rest.starts_with(starts_specifier))
}

pub(super) fn strftime_to_char(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    call_if_strftime(&datetime::to_char(), arguments, context, SqlType::Text)
}

pub(super) fn strftime_to_date(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    call_if_strftime(&datetime::to_date(), arguments, context, SqlType::Date)
}

pub(super) fn strftime_to_timestamp(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    call_if_strftime(&datetime::to_timestamp(&Default::default()), arguments, context, SqlType::TimestampTz)
}

fn call_if_strftime(
    function: &ScalarUDF,
    arguments: &[ColumnarValue],
    context: &CallContext<'_>,
    result: SqlType,
) -> BatchResult {
    let [value, pattern] = arguments else { return Ok(None) };
    let patterns = pattern.to_array(1)?;
    let Some(texts) = patterns.as_string_view_opt().filter(|texts| texts.null_count() < texts.len()) else {
        return Ok(None);
    };
    if !texts.iter().flatten().all(is_strftime) {
        return Ok(None);
    }

    let row_count = value.to_array(patterns.len())?.len();
    let output = function.inner().invoke_with_args(ScalarFunctionArgs {
        args: vec![value.clone(), pattern.cast_to(&DataType::Utf8, None)?],
        arg_fields: context.argument_fields.to_vec(),
        number_rows: row_count,
        return_field: Arc::new(Field::new("", result.arrow_type(), true)),
        config_options: Arc::default(),
    })?;
    output.cast_to(&result.arrow_type(), None).map(Some)
}
